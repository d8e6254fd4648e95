//! Encodes and validates the messages about snapshots. Their block data travels in the payload.

use super::{MAX_REQUEST_BYTES, PayloadReader, WireError, ensure, validate_range};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{
    BLOCK_BYTES, DISCARD_EXTENT, EXTENT_BLOCKS, STORED_BLOCKS, SnapshotAnswer, SnapshotNumber, SnapshotOp,
    Version,
};

pub(super) fn op_head(op: &SnapshotOp, payload: &mut Vec<Bytes>) -> SnapshotOp {
    let mut head = op.clone();
    if let SnapshotOp::Install { data, .. } = &mut head {
        payload.append(data);
    }
    head
}

pub(super) fn answer_head(answer: &SnapshotAnswer, payload: &mut Vec<Bytes>) -> SnapshotAnswer {
    let mut head = answer.clone();
    if let SnapshotAnswer::Blocks { data, .. } | SnapshotAnswer::Versions { data, .. } = &mut head {
        payload.append(data);
    }
    head
}

/// Validates a request that any host may send. Such requests change nothing, and never read the live volume's data.
pub(super) fn read_of(op: SnapshotOp) -> Result<SnapshotOp, WireError> {
    match &op {
        SnapshotOp::Read { snapshot, range } | SnapshotOp::Status { snapshot, range } => {
            validate_range(*range)?;
            let is_status = matches!(op, SnapshotOp::Status { .. });
            let is_live_data = *snapshot == SnapshotNumber::LIVE && range.start.extent() != DISCARD_EXTENT;
            ensure(is_status || range.bytes() <= MAX_REQUEST_BYTES && !is_live_data, "request")?;
        }
        SnapshotOp::Changed { .. } | SnapshotOp::Usage => {}
        _ => ensure(false, "request")?,
    }
    Ok(op)
}

/// Validates a request that only an owner may send, and attaches its data.
pub(super) fn repair_of(mut op: SnapshotOp, payload: &mut PayloadReader) -> Result<SnapshotOp, WireError> {
    match &mut op {
        SnapshotOp::Missing { versions, .. } | SnapshotOp::Fetch { versions } => validate_versions(versions)?,
        SnapshotOp::Install { versions, data } => {
            validate_versions(versions)?;
            *data = blocks(versions.len(), payload)?;
        }
        SnapshotOp::Resume { boundaries, .. } => {
            ensure(boundaries.iter().all(|boundary| boundary.snapshot < SnapshotNumber::LIVE), "boundaries")?;
        }
        SnapshotOp::Boundaries | SnapshotOp::List { .. } => {}
        _ => ensure(false, "request")?,
    }
    Ok(op)
}

/// Validates an answer and attaches its data. An answer has either all of its data or none.
pub(super) fn answer_of(
    mut answer: SnapshotAnswer,
    payload: &mut PayloadReader,
) -> Result<SnapshotAnswer, WireError> {
    let has_data = !payload.payload.is_empty();
    match &mut answer {
        SnapshotAnswer::Blocks { runs, data } => {
            let count =
                |all: bool| runs.iter().filter(|run| all || run.1).map(|run| u64::from(run.0)).sum::<u64>();
            ensure(count(true) <= u64::from(STORED_BLOCKS), "blocks")?;
            if has_data {
                *data = vec![payload.take(count(false) as usize * BLOCK_BYTES)?];
            }
        }
        SnapshotAnswer::Versions { versions, data } => {
            validate_versions(versions)?;
            *data = blocks(if has_data { versions.len() } else { 0 }, payload)?;
        }
        SnapshotAnswer::Listed { versions, .. } => validate_versions(versions)?,
        _ => {}
    }
    Ok(answer)
}

fn blocks(count: usize, payload: &mut PayloadReader) -> Result<Vec<Bytes>, WireError> {
    (0..count).map(|_| payload.take(BLOCK_BYTES)).collect()
}

fn validate_versions(versions: &[Version]) -> Result<(), WireError> {
    let is_valid =
        |v: &Version| v.block.0 < STORED_BLOCKS && v.first <= v.last && v.last < SnapshotNumber::LIVE;
    ensure(versions.len() <= EXTENT_BLOCKS as usize && versions.iter().all(is_valid), "versions")
}
