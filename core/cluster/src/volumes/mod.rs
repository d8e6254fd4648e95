//! Volumes: their life cycle, names and space.

pub(crate) mod apply;
pub(crate) mod clients;
pub(crate) mod command;
pub(crate) mod names;
pub(crate) mod record;
pub(crate) mod space;

pub(crate) use apply::*;
