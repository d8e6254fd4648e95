//! Checks that version 0.2 could read all that a cluster in the previous format stores and sends (docs/design/control-plane.md#confirming-an-upgrade).
//!
//! The check uses the list of types in that release's samples. It does not depend on the product's tables of formats.

mod schema;

pub use schema::{Schema, Shape};

use holdfast_cluster::{ClusterMap, CommandError, CommandResult};
use holdfast_replication::wire::Frame;
use std::sync::LazyLock;

const TYPES: &str = include_str!("../../../samples/0.2.0/types.txt");

static MAP: LazyLock<Shape> = LazyLock::new(|| Schema::new(TYPES, "map").shape("ClusterMap"));
static ANSWER: LazyLock<Shape> =
    LazyLock::new(|| Schema::new(TYPES, "map").shape("Result<CommandResult, CommandError>"));
static MESSAGE: LazyLock<Shape> = LazyLock::new(|| Schema::new(TYPES, "data").shape("Head"));

/// Panics unless a host of version 0.2 would have the same map, and could read the answer of the command that led to it.
pub(crate) fn assert_step_is_read(map: &ClusterMap, answer: &Result<CommandResult, CommandError>) {
    let encoded = postcard::to_vec(map).expect("memory can be written");
    assert_eq!(MAP.check(&encoded), Ok(()), "version 0.2 would have another map");

    let encoded = postcard::to_vec(answer).expect("memory can be written");
    assert_eq!(ANSWER.check(&encoded), Ok(()), "version 0.2 cannot read {answer:?}");
}

/// Panics unless a host of version 0.2 could decode the frame.
pub(crate) fn assert_frame_is_read(frame: &Frame) {
    assert_eq!(MESSAGE.check(&frame.header[1..]), Ok(()), "version 0.2 cannot read a message");
}
