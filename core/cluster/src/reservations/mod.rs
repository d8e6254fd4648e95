//! The SCSI reservations of volumes. `holdfast-scsi` has their rules, and this folder orders and fences their changes
//! (replication.md P1 to P9).

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod record;
