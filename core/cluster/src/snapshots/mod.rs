//! Snapshots, clones, rollbacks and schedules.

pub(crate) mod apply;
pub(crate) mod calendar;
pub(crate) mod command;
pub(crate) mod flatten;
pub(crate) mod held;
pub(crate) mod record;
pub(crate) mod schedule;

pub(crate) use apply::*;
