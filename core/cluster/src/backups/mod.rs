//! Backups: targets, schedules and jobs.

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod integrity;
pub(crate) mod record;

pub(crate) use apply::*;
