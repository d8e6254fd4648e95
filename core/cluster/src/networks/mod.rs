//! Networks of VMs.

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod record;
pub(crate) mod user;

pub(crate) use apply::*;
