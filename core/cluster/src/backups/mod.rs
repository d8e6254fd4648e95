//! Backups: targets, schedules and jobs.

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod coverage;
pub(crate) mod integrity;
pub(crate) mod ledger;
mod planning;
pub(crate) mod policy;
pub(crate) mod record;
pub(crate) mod rehearsal;
pub(crate) mod restore;
pub(crate) mod site;
pub(crate) mod succession;

pub(crate) use apply::*;
