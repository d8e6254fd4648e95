//! Hosts: their life cycle, and their reports.

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod cpu;
mod domains;
pub(crate) mod expel;
pub(crate) mod leases;
pub(crate) mod record;
pub(crate) mod service;
pub(crate) mod tie_breaker;

pub(crate) use apply::*;
