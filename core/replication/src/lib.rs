//! Replication of a segment, as specified in replication.md: the owner that sequences writes, the replicas
//! that store them, and the messages between them. Owner and replica are state machines without I/O.
//!
//! The crate guarantees invariants I1 to I15 of that document, provided that the store and the control plane
//! keep their contracts (`holdfast_types::order`, `holdfast_types::segment`). It learns about disks,
//! connections, initiators and time only through its inputs.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod config;
pub mod dedup;
pub mod event;
pub mod index;
pub mod message;
pub mod owner;
pub mod replica;
pub mod wire;

pub use config::{OwnerConfig, ReadCheck, ReplicaConfig};
pub use event::{Breach, DropReason, ReplicationEvent};
pub use message::{
    Body, Envelope, Message, SealState, SegmentOp, SegmentReply, SegmentRequest, SegmentResult,
};
pub use owner::{
    CheckDifference, CheckReport, CopyRole, CopyStatus, DifferenceKind, Owner, OwnerOutput, OwnerStatus,
    QueuedWork, RecordTimes, ResyncDemand, ResyncShare, ResyncStatus, ResyncUrgency, Verdict, WriteTimes,
    data_reply, status_reply,
};
pub use replica::{Replica, ReplicaOutput, ReplicaStatus};
