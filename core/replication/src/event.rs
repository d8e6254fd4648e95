//! Replication events for the event log. This module contains no decision logic.

use core::fmt;
use holdfast_types::{BlockIndex, Duration, Epoch, LogPosition, Lsn, ReplicaRef};

/// A replication event that may be of interest to an operator.
#[derive(Clone, Debug, PartialEq)]
pub enum ReplicationEvent {
    /// The owner entered a new phase.
    Phase { epoch: Epoch, phase: &'static str },
    /// The control plane recorded the epoch as active, and the owner is serving requests.
    Activated {
        epoch: Epoch,
        /// Position of the epoch's START record.
        tail: LogPosition,
        /// Time since the grant arrived.
        took: Duration,
    },
    /// A newer grant replaced this owner.
    Superseded {
        /// The epoch that ended.
        epoch: Epoch,
    },
    /// This host cannot become the owner, because the other copies have already trimmed records that its copy
    /// lacks.
    OwnCopyTooOld {
        /// End of the local log.
        last: LogPosition,
    },
    /// The sealed copies lack a record that they once held. The activation waits for a copy that has it.
    CopiesOutdated {
        /// End of the best log.
        last: LogPosition,
        /// Position of the last activation in the cluster map.
        recorded: LogPosition,
    },
    /// The local copy lost some of its data. This host cannot become the owner until another owner has
    /// repaired the copy.
    OwnCopyIncomplete,
    /// A copy is being dropped from the in-sync set S.
    Dropping {
        replica: ReplicaRef,
        /// Lag in records.
        behind: u64,
        why: DropReason,
    },
    /// The in-sync set S has only one copy, so losing its disk would lose data.
    OneCopyLeft { replica: ReplicaRef },
    /// A learner is complete and is being added to the in-sync set S.
    Adding { replica: ReplicaRef },
    ResyncStarted {
        replica: ReplicaRef,
        /// Number of extents to compare or copy. Zero if replaying the log is enough.
        extents: u32,
        /// The LSN up to which the copy already has the data.
        since: Lsn,
    },
    /// A resync finished, including the checksum comparison.
    ResyncFinished {
        replica: ReplicaRef,
        /// Number of images transferred. An image holds the changed blocks of one extent.
        images: u64,
        /// Total bytes of data in the images.
        bytes: u64,
        took: Duration,
    },
    /// Some blocks of a learner differ from the owner's and are copied again.
    ResyncDiffers {
        replica: ReplicaRef,
        /// Number of differing blocks.
        blocks: u32,
    },
    /// A learner holds other data than the owner for the same write. A resync cannot mend that.
    ResyncConflicts { replica: ReplicaRef },
    /// A block failed its checksum.
    BadBlock { replica: ReplicaRef, block: BlockIndex },
    /// A damaged block was replaced by a good copy.
    Healed {
        replica: ReplicaRef,
        block: BlockIndex,
        /// The copy that supplied the good block.
        from: ReplicaRef,
    },
    /// No copy has an intact version of the block.
    Unreadable { block: BlockIndex },
    /// Requests are waiting, and nothing has been committed for a while.
    Stalled {
        /// Number of waiting requests.
        requests: u64,
        /// Duration of the stall so far.
        since: Duration,
    },
    /// Stalled requests are making progress again.
    Resumed,
    /// A copy lost records that it had acknowledged (replication.md H20).
    Regressed {
        replica: ReplicaRef,
        /// The highest LSN that the copy acknowledged.
        acknowledged: Lsn,
        /// The current end of the copy's log.
        last: LogPosition,
    },
    /// A copy or its owner has found an invariant broken. The copy keeps its data, and ignores all further requests.
    Breached { replica: ReplicaRef, breach: Breach },
    /// A copy's disk has no space for new data.
    DiskFull { replica: ReplicaRef },
    /// A copy's disk that was full has free space again.
    SpaceAvailable { replica: ReplicaRef },
    /// A copy's store refused an operation.
    StoreRefused { replica: ReplicaRef, reason: holdfast_types::StoreRefusal },
}

/// A broken invariant of the replication (docs/design/copies.md#broken-invariants). The host that finds it need not be at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Breach {
    /// A gap in a log, or a falling epoch (I4).
    #[error("record {next} cannot follow {last}")]
    OutOfOrder { last: LogPosition, next: LogPosition },
    /// The truncation of applied records (I6).
    #[error("the log is applied up to {applied}, but was to be truncated after {at}")]
    Diverged { applied: Lsn, at: Lsn },
    /// The commit of a record that the log lacks (I7).
    #[error("record {commit} was to be committed, but the log ends at {last}")]
    CommitBeyondLog { commit: Lsn, last: Lsn },
}

/// The reason why a copy is dropped from the in-sync set S.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// The copy's host is unreachable.
    Unreachable,
    /// The copy has stopped acknowledging records.
    Stuck,
    /// The copy's disk has no space for data that the other copies hold.
    Full,
    /// The records that the copy needs have been trimmed.
    TooFarBehind,
    /// The copy lost records that it had acknowledged.
    Regressed,
    /// The copy lost some of its data.
    Incomplete,
}

impl fmt::Display for DropReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DropReason::Unreachable => "its host is not reachable",
            DropReason::Stuck => "it does not acknowledge writes",
            DropReason::Full => "its disk is full",
            DropReason::TooFarBehind => "it is too far behind",
            DropReason::Regressed => "it lost acknowledged writes",
            DropReason::Incomplete => "it lost part of its data",
        })
    }
}

impl fmt::Display for ReplicationEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use ReplicationEvent as E;
        let host_of = |r: &ReplicaRef| r.host;
        match self {
            E::Phase { epoch, phase } => write!(f, "epoch {epoch}: {phase}"),
            E::Activated { epoch, tail, took } => {
                write!(f, "epoch {epoch} active at {tail} after {} ms", took.as_millis())
            }
            E::Superseded { epoch } => write!(f, "epoch {epoch} ended: replaced by a newer grant"),
            E::OwnCopyTooOld { last } => write!(f, "own copy ends at {last}, before the others' logs begin"),
            E::CopiesOutdated { last, recorded } => write!(
                f,
                "the copies that answered are older than the cluster map (they end at {last}, before {recorded}), so I/O \
                 waits for another; `holdfast status` says if there is none"
            ),
            E::OwnCopyIncomplete => {
                f.write_str("the local copy lost data: another host must take over and repair it")
            }
            E::Dropping { replica, behind, why } => {
                write!(f, "copy on host {} leaves the set ({why}), {behind} records behind", host_of(replica))
            }
            E::OneCopyLeft { replica } => write!(f, "only the copy on host {} is left", host_of(replica)),
            E::Adding { replica } => {
                write!(f, "copy on host {} is complete and enters the set", host_of(replica))
            }
            E::ResyncStarted { replica, extents, since } => {
                write!(
                    f,
                    "resync of the copy on host {}: {extents} extents newer than {since}",
                    host_of(replica)
                )
            }
            E::ResyncFinished { replica, images, bytes, took } => write!(
                f,
                "resync of the copy on host {} done: {images} images, {bytes} bytes, {:.1} s",
                host_of(replica),
                took.as_secs_f64()
            ),
            E::ResyncDiffers { replica, blocks } => {
                write!(f, "{blocks} blocks on host {} differ; copied again", host_of(replica))
            }
            E::ResyncConflicts { replica } => {
                write!(f, "the copy on host {} holds other data than the owner's", host_of(replica))
            }
            E::BadBlock { replica, block } => {
                write!(f, "block {} on host {} is damaged", block.0, host_of(replica))
            }
            E::Healed { replica, block, from } => {
                write!(
                    f,
                    "block {} on host {} repaired from host {}",
                    block.0,
                    host_of(replica),
                    host_of(from)
                )
            }
            E::Unreadable { block } => write!(f, "no copy of block {} is readable", block.0),
            E::Stalled { requests, since } => {
                write!(f, "{requests} requests wait, nothing committed for {} ms", since.as_millis())
            }
            E::Resumed => f.write_str("requests have resumed"),
            E::Regressed { replica, acknowledged, last } => {
                write!(
                    f,
                    "copy on host {} acknowledged {acknowledged} and now ends at {last}",
                    host_of(replica)
                )
            }
            E::Breached { replica, breach } => {
                write!(f, "copy on host {} is halted: {breach}", host_of(replica))
            }
            E::DiskFull { replica } => write!(
                f,
                "disk of host {} is full: new data is refused with \"no space\"; `holdfast status` says how to free space",
                host_of(replica)
            ),
            E::SpaceAvailable { replica } => {
                write!(f, "disk of host {} has free space again", host_of(replica))
            }
            E::StoreRefused { replica, reason } => write!(f, "store of host {}: {reason}", host_of(replica)),
        }
    }
}
