//! The update of the hosts' packages, one host after the other (docs/design/control-plane.md#updates).
//!
//! The map holds all of its progress, so any leader can continue it. holdfast-director chooses the steps.

pub(crate) mod command;
pub(crate) mod order;
pub(crate) mod record;
