//! The bin, which keeps deleted volumes, VMs and images for a while.

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod record;

pub(crate) use apply::*;
