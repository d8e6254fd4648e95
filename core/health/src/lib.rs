//! Derives a cluster's problems from the facts that a host knows.
//!
//! The same facts always produce the same problems, most severe first. This crate does not collect the facts
//! (see shell/observe) or explain causes (see holdfast-why).
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(test)]
extern crate std;

mod backup_problems;
mod clients;
mod coverage_problems;
mod disk_problems;
mod domain_outage;
mod find;
mod first_seen;
mod guard_problems;
mod host_problems;
mod maintenance;
mod path_problems;
mod promise_problem;
mod rebuild;
mod rehearsal_problems;
mod restarts;
mod segments;
mod shutdown;
mod stale;
mod task_forecast;
mod update;
mod vm_problems;
mod vm_summary;

pub use clients::{ClientWatch, GuestState};
pub use disk_problems::unplaced_problems;
pub use find::{HealthFacts, Isolation, health, problems};
pub use first_seen::FirstSeen;
pub use guard_problems::witness_findings;
pub use holdfast_alarm::Health;
pub use host_problems::{HostFacts, SpaceHistory, hosts as host_problems};
pub use path_problems::format_packet_loss;
pub use rebuild::{Backlog, Outlook, RebuildForecast};
pub use restarts::restart_report;
pub use segments::{SegmentHealth, UnhealthySegments};
pub use shutdown::excuse_for_shutdown;
pub use stale::{
    EndangeredVolumes, awaited_copies_advice, damage_losses, gone_losses, lost_disk_losses, stale_losses,
};
pub use task_forecast::TaskForecast;
pub use update::{update_delay, warnings_before_update};
pub use vm_problems::unfit_hosts;
pub use vm_summary::{Protection, RestartGroup, group_restarts, last_backup, protection, recent_restart};
