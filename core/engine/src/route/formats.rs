//! The data messages and the version of disks that each format of the cluster allows (docs/design/control-plane.md#confirming-an-upgrade).
//!
//! A host of an earlier version drops a message that it cannot decode, and its sender would wait for ever. These
//! tables have no default arm, so a new variant does not compile until its author has named its format.

use holdfast_cluster::Format;
use holdfast_replication::{Body, Message, SegmentOp, SegmentResult};
use holdfast_store::format;
use holdfast_types::{
    BlockContent, BlockError, BlockReply, Record, RecordBody, SnapshotAnswer, SnapshotOp, StoreRefusal,
    WantedSpace,
};

/// Returns the version that the disks of a cluster in this format get.
pub(super) fn disk_version(format: Format) -> u16 {
    if format >= Format::OLDEST_SERVED { format::VERSION_0_2 } else { format::FIRST_VERSION }
}

/// Returns the first format whose builds all decode the message.
pub(super) fn message_format(message: &Message) -> Format {
    match message {
        Message::Replication(envelope) => body_format(&envelope.body),
        Message::Request(request) => op_format(&request.op),
        Message::Reply(reply) => result_format(&reply.result),
        Message::SnapshotRequest { op, .. } => snapshot_op_format(op),
        Message::SnapshotReply { answer, .. } => snapshot_answer_format(answer),
    }
}

/// Returns the oldest format that can express this replication message, including the values that it carries.
fn body_format(body: &Body) -> Format {
    match body {
        Body::Seal { .. }
        | Body::SealReply(..)
        | Body::Appended { .. }
        | Body::Need { .. }
        | Body::Rejected { .. }
        | Body::Lease { .. }
        | Body::LeaseReply { .. }
        | Body::Probe { .. }
        | Body::ProbeReply { .. }
        | Body::Fetch { .. }
        | Body::Read { .. }
        | Body::ReadReply { .. }
        | Body::Heal { .. }
        | Body::HealReply { .. }
        | Body::Learn { .. }
        | Body::LearnReply { .. }
        | Body::Image { .. }
        | Body::ImageReply { .. }
        | Body::Digest { .. }
        | Body::ReserveSpace { wanted: WantedSpace::Extent(..) | WantedSpace::Versions { .. }, .. }
        | Body::Finish { .. }
        | Body::FinishReply
        | Body::Release { .. }
        | Body::ListExtents { .. }
        | Body::ExtentsReply { .. } => Format::OLDEST_SERVED,
        Body::Refused { reason } => refusal_format(reason),
        Body::ReserveSpaceReply { refusal, .. } => latest(refusal.iter().map(refusal_format)),
        Body::DigestReply { blocks, .. } => latest(blocks.iter().map(|block| content_format(&block.content))),
        Body::Append { records, .. } | Body::FetchReply { records, .. } => {
            latest(records.iter().map(record_format))
        }
        Body::Snapshot { op, .. } => snapshot_op_format(op),
        Body::SnapshotReply { answer, .. } => snapshot_answer_format(answer),
    }
}

fn latest(formats: impl Iterator<Item = Format>) -> Format {
    formats.max().unwrap_or_default()
}

fn record_format(record: &Record) -> Format {
    match record.body {
        RecordBody::Start | RecordBody::Write(..) | RecordBody::Zero(..) | RecordBody::Fence { .. } => {
            Format::OLDEST_SERVED
        }
    }
}

fn content_format(content: &BlockContent) -> Format {
    match content {
        BlockContent::Absent | BlockContent::Good(..) | BlockContent::Bad(..) => Format::OLDEST_SERVED,
    }
}

fn refusal_format(refusal: &StoreRefusal) -> Format {
    match refusal {
        StoreRefusal::Full
        | StoreRefusal::Failed
        | StoreRefusal::Unknown
        | StoreRefusal::Later
        | StoreRefusal::Incomplete
        | StoreRefusal::Backlog => Format::OLDEST_SERVED,
    }
}

fn op_format(op: &SegmentOp) -> Format {
    match op {
        SegmentOp::Read { .. }
        | SegmentOp::Write { .. }
        | SegmentOp::Zero { .. }
        | SegmentOp::CompareAndWrite { .. }
        | SegmentOp::Status { .. }
        | SegmentOp::Rewrite { .. }
        | SegmentOp::Unwrite { .. } => Format::OLDEST_SERVED,
    }
}

fn result_format(result: &SegmentResult) -> Format {
    match result {
        SegmentResult::Ok(BlockReply::Done | BlockReply::Data(..) | BlockReply::Status(..))
        | SegmentResult::Failed(
            BlockError::Miscompare { .. }
            | BlockError::OutOfRange
            | BlockError::NoSpace
            | BlockError::Unreadable
            | BlockError::Gone
            | BlockError::Fenced
            | BlockError::InUse
            | BlockError::Reservation(..)
            | BlockError::Invalid,
        )
        | SegmentResult::NotOwner
        | SegmentResult::Busy
        | SegmentResult::Fenced
        | SegmentResult::Superseded { .. } => Format::OLDEST_SERVED,
    }
}

fn snapshot_op_format(op: &SnapshotOp) -> Format {
    match op {
        SnapshotOp::Read { .. }
        | SnapshotOp::Status { .. }
        | SnapshotOp::Changed { .. }
        | SnapshotOp::Usage
        | SnapshotOp::Boundaries
        | SnapshotOp::Resume { .. }
        | SnapshotOp::List { .. }
        | SnapshotOp::Missing { .. }
        | SnapshotOp::Fetch { .. }
        | SnapshotOp::Install { .. } => Format::OLDEST_SERVED,
    }
}

fn snapshot_answer_format(answer: &SnapshotAnswer) -> Format {
    match answer {
        SnapshotAnswer::Blocks { .. }
        | SnapshotAnswer::Changed(..)
        | SnapshotAnswer::Usage(..)
        | SnapshotAnswer::Boundaries(..)
        | SnapshotAnswer::Resumed(..)
        | SnapshotAnswer::Listed { .. }
        | SnapshotAnswer::Versions { .. }
        | SnapshotAnswer::Installed
        | SnapshotAnswer::Damaged(..) => Format::OLDEST_SERVED,
        SnapshotAnswer::Refused(refusal) => refusal_format(refusal),
    }
}
