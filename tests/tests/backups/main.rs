//! Tests of backups, with real daemons and real targets.

mod basics;
mod histories;
mod targets;
