//! The decisions of `holdfast guard` (docs/design/guard.md#separate-program).
//!
//! - [`ProcessTable`] knows the lineage of every process, also after it has exited.
//! - [`PendingWrites`] and [`LinkAuthors`] join changes of files and network interfaces to their authors.
//! - [`FileHistory`], [`LinkLog`] and [`InstallLog`] keep those changes within bounds.
//! - [`Judge`] turns the facts about files into findings, and chooses the version to restore.
//! - [`Window`] says which changes are planned work, and [`stories`] groups the others by their authors.
//! - [`ObservedProcess`] and [`FloodMeter`] judge what the host is doing now.
//! - [`JournalPolicy`] fills the chain of [`Entry`], and [`Witness`] follows it on another host.
//!
//! This crate reads no file and parses none; `tools/guard` does. Paths and names are printable text.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod approval;
mod author;
mod budget;
mod finding;
mod floods;
mod history;
mod installs;
mod journal;
mod lineage;
mod links;
mod logins;
mod losses;
mod processes;
mod repair;
mod story;
mod verdict;
mod witness;
mod writes;

pub use approval::{SharedApprovals, Window, approval_key, approving_host, is_needed};
pub use author::{Author, Certainty, Process};
pub use finding::{Condition, Fact, Finding, FindingCode, Fingerprint, Level, summarise};
pub use floods::{Flood, FloodMeter, SentCounters};
pub use history::{Change, FileHistory, FileState, Source, Version};
pub use installs::InstallLog;
pub use journal::{Entry, GuardRequest, JournalPolicy, PAGE_ENTRIES, Record, RecordKind};
pub use lineage::{ProcessEvent, ProcessTable, RunningProcess};
pub use links::{LinkAuthors, LinkChange, LinkLog};
pub use logins::{BURST_SECONDS, LoginAttempt, logins_after_failures};
pub use losses::Losses;
pub use processes::{Listener, ObservedProcess, Origin};
pub use repair::{Doubt, has_later_deletion, has_later_edit};
pub use story::{Actor, stories};
pub use verdict::{Acceptance, Accepted, ExaminedFile, Judge};
pub use witness::{JournalReply, Notice, WITNESSES, Witness, WitnessMemory, overrulings, witnesses_of};
pub use writes::{PendingWrites, Write, Writers};
