//! Tasks, which are long operations on one host.

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod preparation;
pub(crate) mod record;

pub(crate) use apply::*;
