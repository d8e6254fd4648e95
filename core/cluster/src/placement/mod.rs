//! The operator's wishes about which host runs a VM: rules, balancing, and the return after maintenance.
//! core/director acts on them (docs/design/failover.md#rules).

pub(crate) mod apply;
pub(crate) mod book;
pub(crate) mod command;
pub(crate) mod contradictions;
pub(crate) mod record;
mod selection;
