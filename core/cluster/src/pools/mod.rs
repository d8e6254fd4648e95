//! Pools of disks, and their balance.

pub(crate) mod apply;
pub(crate) mod balance;
pub(crate) mod candidates;
pub(crate) mod command;
pub(crate) mod record;
pub(crate) mod spreading;

pub(crate) use apply::*;
