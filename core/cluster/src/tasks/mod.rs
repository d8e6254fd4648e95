//! Tasks, which are long operations on one node.

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod record;

pub(crate) use apply::*;
