//! Virtual machines: their life cycle, devices and migration.

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod record;

pub(crate) use apply::*;
