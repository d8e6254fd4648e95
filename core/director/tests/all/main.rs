//! Tests of the leader's decisions.

mod common;
mod disks;
mod ha;
mod leader;
mod migration;
mod protection;
mod vms;
