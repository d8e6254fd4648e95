//! The cluster map, the pure function that changes it, the failure detector, and path selection.
//!
//! Promise: for the same command, [`apply`] produces the same map and the same result on every node. It
//! preserves the control plane's invariants from replication.md: granted epochs only rise, each segment has
//! two configurations, and every deletion leaves a tombstone.
//!
//! This crate does not order commands (shell/consensus does), read a clock, or contact a node. Copy placement
//! is planned by holdfast-placement, which depends on neither the map nor the commands.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(test)]
extern crate std;

mod abandoned;
mod access;
mod apply;
mod attention;
mod backups;
mod balance;
mod bin;
mod candidates;
mod command;
mod damage;
mod detector;
mod error;
mod evacuate;
mod failing;
mod flatten;
mod format;
mod held;
mod limits;
mod loss;
mod map;
mod mix;
mod names;
mod network;
mod outages;
mod packets;
mod paths;
mod plan;
mod recover;
mod replace;
mod schedule;
mod scrub;
mod segments;
mod service;
mod shortage;
mod siblings;
mod snapshots;
mod space;
mod uptime;
mod vm;

pub use abandoned::abandoned_sessions;
pub use access::{ApiToken, ConsoleCertificate, IdempotentRequest, RequestKey, Role};
pub use apply::apply;
pub use backups::{
    Attempt, BackupCommand, BackupDamage, BackupJob, BackupState, BackupTarget, BackupWork,
    MAX_VANISHED_BACKUPS, Restored, StoredBackup,
};
pub use balance::{MoveObstacle, plan_balance, start_balancing};
pub use bin::BinEntry;
pub use command::{
    Command, CommandOf, CommandResult, FenceTarget, NewNode, NoBatch, ResultOf, SingleCommand, SingleResult,
};
pub use damage::{CopyCondition, CopyReport, segments_to_salvage};
pub use detector::{Detector, DetectorConfig, Liveness, LivenessChange};
pub use error::{CommandError, NameFault};
pub use failing::{DAMAGE_MEMORY_DAYS, DiskWear, FAILING_EXTENTS, Symptom};
pub use flatten::FlattenPlan;
pub use format::Format;
pub use held::{Held, Holder, Holders};
pub use holdfast_placement::BalanceMove;
pub use holdfast_types::{UnixSeconds, Uptime};
pub use limits::*;
pub use loss::{Loss, losses, losses_without, segments_needing_disk};
pub use map::*;
pub use network::{MAX_DEVICE_BYTES, Network, USER_NETWORK};
pub use outages::{CopyKey, ExpiredOutages, OutageTracker};
pub use paths::{PathChange, PathConfig, PathEvent, PathFault, Paths};
pub use plan::{BlockedSegment, ControlPlan, plan_grants};
pub use recover::recover;
pub use replace::{
    Replacement, ReplacementPlan, ReplacementReason, Unplaced, Waiting, plan_replacements, unmovable_copies,
};
pub use schedule::{Retention, Schedule};
pub use scrub::due_for_scrub;
pub use segments::Segments;
pub use service::{CRASH_LOOP_STARTS, NodeFault, NodeService, ServicePhase, ServiceReport};
pub use shortage::{MAX_RECLAIMABLE, Reclaimable, RecoveryPoint, SHORTAGE_PERCENT};
pub use siblings::SiblingSessions;
pub use snapshots::{LeftOut, NewSnapshot, Rollback, SnapshotCommand, Subject};
pub use space::{Shortage, SpaceNeed, VolumeSpace};
pub use uptime::Moment;
pub use vm::*;
