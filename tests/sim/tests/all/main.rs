//! Tests of the engine in the simulator.

mod breaches;
mod bursts;
mod common;
mod disks;
mod lost_segments;
mod reservations;
mod rooms;
mod seeds;
mod self_repair;
mod shards;
mod sizes;
mod snapshots;
mod vms;
