//! Images, from which the disks of VMs are cloned.

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod record;

pub(crate) use apply::*;
