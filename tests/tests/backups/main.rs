//! Tests of backups, with real daemons and real targets.

mod basics;
mod files;
mod histories;
mod policies;
mod rehearsals;
mod restores;
mod site;
mod targets;
