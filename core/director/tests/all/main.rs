//! Tests of the leader's decisions.

mod clocks;
mod common;
mod cpus;
mod damage;
mod delegation;
mod disks;
mod fit;
mod ha;
mod leader;
mod locality;
mod majority;
mod migration;
mod moves;
mod new_vm;
mod outlook;
mod policies;
mod protection;
mod rehearsals;
mod rules;
mod service;
mod start_order;
mod templates;
mod update;
mod vm_requests;
mod vms;
mod voters;
