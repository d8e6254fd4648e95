//! Initiator sessions.

pub(crate) mod abandoned;
pub(crate) mod apply;
pub(crate) mod chap;
pub(crate) mod command;
pub(crate) mod record;
pub(crate) mod siblings;

pub(crate) use apply::*;
