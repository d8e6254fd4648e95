//! The decision logic of the control plane's leader. It marks hosts down or up, reassigns segments that lost
//! their owner or write quorum, and replaces lost copies. It also balances disks, places VMs and raises the
//! cluster's format.
//!
//! Promise: the same input yields the same commands, and each command is a compare-and-set. Two simultaneous
//! leaders, or a leader with a stale map, therefore do no harm.
//!
//! Other crates detect failures (holdfast-cluster), agree on the commands (shell/consensus) and plan
//! individual segments (holdfast-placement). The daemon and the simulator drive the same code.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod backup_losses;
mod candidacy;
mod decision;
pub mod delegation;
mod disks;
pub mod divergence;
pub mod fit;
pub mod ha;
mod hearing;
mod host_index;
mod hosts;
mod leader;
mod majority;
pub mod migration;
mod mover;
pub mod moves;
mod network_faults;
pub mod new_vm;
pub mod obstacles;
pub mod outage;
pub mod outlook;
pub mod promise;
pub mod protection;
mod reclaim;
pub mod references;
mod refuges;
pub mod rehearsals;
mod restarts;
pub mod rooms;
mod rules;
pub mod schedules;
mod service;
pub mod spread_plan;
mod start_order;
mod stays;
pub mod update;
mod uptime;
pub mod vm_requests;
pub mod vms;
mod voters;
mod waiting;

pub use candidacy::{Candidacy, is_majority};
pub use decision::{Decision, DecisionOutcome};
pub use disks::BALANCE_PAUSE;
pub use hearing::{DeafnessTracker, LeaderSearch};
pub use host_index::{HostIndex, has_kvm};
pub use hosts::HostObservation;
pub use leader::{ACTIVATION_TIMEOUT, Leader, LeaderTimeouts};
pub use majority::MajorityClock;
pub use mover::{CALM_BEFORE_MOVES, MoverStep};
pub use service::{PROBE_INTERVAL, Probes, ServiceMonitor};
pub use start_order::Waited;
pub use voters::{MAX_VOTERS, MIN_VOTERS, VoterPlanner, VoterSwap};
pub use waiting::waits_for_host;
