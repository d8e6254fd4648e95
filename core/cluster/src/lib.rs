//! The cluster map, and the pure function that changes it.
//!
//! Each kind of object has a folder, with its `record`, its `command`, their handlers in `apply`, and its queries.
//!
//! Promise: for the same command, [`apply`] produces the same map and the same result on every host. It
//! preserves the control plane's invariants from replication.md: granted epochs only rise, each segment has
//! two configurations, and every deletion leaves a tombstone.
//!
//! This crate does not order commands (shell/consensus does), read a clock, or contact a host. Copy placement
//! is planned by holdfast-placement, which depends on neither the map nor the commands.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(test)]
extern crate std;

mod access;
mod apply;
mod backups;
mod command;
mod disks;
mod error;
mod format;
mod hosts;
mod identity;
mod images;
mod limits;
mod map;
mod networks;
mod placement;
mod pools;
mod recover;
mod reservations;
mod segments;
mod sessions;
mod shutdown;
mod snapshots;
mod tasks;
mod trash;
mod trust;
mod update;
mod uptime;
mod vms;
mod volumes;

pub use access::apply::tokens::{EndedJoinToken, Misuse};
pub use access::apply::users::PeopleCommand;
pub use access::chain::Chain;
pub use access::command::*;
pub use access::creators::{Creator, Credential, NewCredential, Origin};
pub use access::logouts::{ConsoleSession, Logouts};
pub use access::people::*;
pub use access::providers::LoginProvider;
pub use access::reach::Reach;
pub use access::record::{
    ApiToken, ConsoleCertificate, IdempotentRequest, RequestKey, Role, Token, TokenHash,
};
pub use access::rights::Rights;
pub use apply::apply;
pub use backups::command::BackupCommand;
pub use backups::integrity::{CHECK_SLICES, CheckResult, Integrity, MAX_FINDINGS, PassedBackup};
pub use backups::ledger::{BackupKey, BackupLedger};
pub use backups::policy::{BackupPlan, BackupPolicy};
pub use backups::record::{
    Attempt, BackupDamage, BackupJob, BackupState, BackupTarget, BackupWork, MAX_VANISHED_BACKUPS, Restored,
    StoredBackup,
};
pub use backups::rehearsal::{
    BootVerdict, Rehearsal, RehearsalCommand, RehearsalPlan, Rehearsals, Rehearsing, rehearsal_name,
};
pub use backups::restore::{RestoreCommand, RestorePoint, RestoreState};
pub use backups::site::{AdoptedBackups, Heir, SiteCommand};
pub use backups::succession::FormerPlans;
pub use command::{Command, CommandOf, CommandResult, NoBatch, ResultOf, SingleCommand, SingleResult};
pub use disks::command::*;
pub use disks::encryption::Encryption;
pub use disks::errors::{DiskErrors, KeepDisk, segments_needing_disk};
pub use disks::failing::{DAMAGE_MEMORY_DAYS, DiskWear, FAILING_EXTENTS, Smart, Symptom};
pub use disks::headroom::{COPY_MEMORY_BYTES, JOURNAL_WARNING_PERCENT};
pub use disks::record::*;
pub use disks::shortage::{MAX_RECLAIMABLE, Reclaimable, RecoveryPoint, SHORTAGE_PERCENT};
pub use error::{CommandError, NameFault, ProposeError, VmResource};
pub use format::{Format, FormatSupport, Upgrade};
pub use holdfast_alarm::ObjectType;
pub use holdfast_placement::BalanceMove;
pub use holdfast_settings::{
    BootDevice, DiskBus, DiskSettings, ImageKind, InterfaceModel, InterfaceSettings, Readiness, VmSettings,
    VmSettingsPatch,
};
pub use holdfast_types::text::copies_text;
pub use holdfast_types::{UnixSeconds, Uptime};
pub use hosts::command::*;
pub use hosts::cpu::{GuestCpu, HostCpu};
pub use hosts::leases::{FormerLeases, RESTART_WITHIN, TAKEOVER_SECONDS};
pub use hosts::record::*;
pub use hosts::service::{
    CRASH_LOOP_STARTS, ClientReport, HostFault, HostService, ServicePhase, ServiceReport,
};
pub use hosts::tie_breaker::DEFAULT_COPIES;
pub use identity::{AssignedIds, Identity, Selector};
pub use images::command::*;
pub use images::record::*;
pub use limits::*;
pub use map::ClusterMap;
pub use networks::command::*;
pub use networks::record::{MAX_DEVICE_BYTES, Network, NetworkChange, NetworkDevice, USER_NETWORK};
pub use networks::user::{UserNetwork, UserNetworkChange};
pub use placement::book::{BoundRule, RuleBook, RuleMember};
pub use placement::command::PlacementCommand;
pub use placement::contradictions::RuleFault;
pub use placement::record::*;
pub use pools::balance::{MoveObstacle, plan_balance, start_balancing};
pub use pools::command::*;
pub use pools::record::*;
pub use pools::spreading::{Spreading, start_spreading};
pub use recover::recover;
pub use reservations::apply::ChangeVerdict;
pub use reservations::command::{Requester, ReservationCommand};
pub use reservations::record::VolumeReservations;
pub use segments::command::*;
pub use segments::copies::Tombstone;
pub use segments::damage::{CopyCondition, CopyReport, segments_to_salvage};
pub use segments::departures::Departures;
pub use segments::differences::Difference;
pub use segments::exposure::{Exposure, misplaced_copies};
pub use segments::gone::LostBlocks;
pub use segments::loss::{Loss, losses, losses_without};
pub use segments::outages::{CopyKey, ExpiredOutages, OutageTracker};
pub use segments::plan::{BlockedSegment, ControlPlan, plan_grants};
pub use segments::record::Segments;
pub use segments::replace::{
    Replacement, ReplacementPlan, ReplacementReason, Unplaced, Waiting, plan_replacements, unmovable_copies,
    unplaced_copies,
};
pub use segments::scrub::due_for_scrub;
pub use segments::slots::Slots;
pub use segments::stale::{Mixing, StaleVolume};
pub use sessions::abandoned::abandoned_sessions;
pub use sessions::command::*;
pub use sessions::record::*;
pub use sessions::siblings::SiblingSessions;
pub use shutdown::*;
pub use snapshots::calendar::Zone;
pub use snapshots::command::SnapshotCommand;
pub use snapshots::flatten::FlattenPlan;
pub use snapshots::held::{Held, Holder, Holders};
pub use snapshots::record::{LeftOut, NewClone, NewSnapshot, Rollback, Subject};
pub use snapshots::schedule::{Retention, Schedule};
pub use tasks::command::*;
pub use tasks::preparation::NewPreparation;
pub use tasks::record::*;
pub use trash::command::*;
pub use trash::record::BinEntry;
pub use trust::command::TrustCommand;
pub use trust::record::{ResetPhase, ResetStage, Trust, TrustReset};
pub use trust::steps::{RESET_PATIENCE_SECONDS, TrustFacts, TrustStep};
pub use update::command::{UpdateChange, UpdateCommand};
pub use update::order::*;
pub use update::record::*;
pub use uptime::Moment;
pub use vms::apply::devices::check_boots;
pub use vms::command::*;
pub use vms::imports::{Checkpoint, ImportRun, MAX_DISK_LAYERS, UnfinishedImport};
pub use vms::locality::start_localizing;
pub use vms::memory::{HOST_RESERVE_PER_CENT, needed_mib, usable_mib};
pub use vms::record::*;
pub use vms::start_order::*;
pub use vms::unplanned_boot::*;
pub use volumes::command::*;
pub use volumes::names::follow_owner;
pub use volumes::record::*;
pub use volumes::space::{Shortage, SpaceNeed, VolumeSpace};
