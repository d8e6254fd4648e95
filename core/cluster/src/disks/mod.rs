//! Disks: their life cycle, wear and shortage of space.

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod encryption;
pub(crate) mod errors;
pub(crate) mod failing;
pub(crate) mod headroom;
pub(crate) mod record;
pub(crate) mod shortage;

pub(crate) use apply::*;
