//! Tests of volumes, disks, snapshots and backups, with real daemons and initiators.

mod backup;
mod balance;
mod bitrot;
mod conformance;
mod disk_files;
mod evacuate;
mod failover;
mod garbage;
mod incident;
mod initiators;
mod lagging_copy;
mod late_writes;
mod new_sessions;
mod power;
mod quorum_reads;
mod random_histories;
mod replace;
mod resync;
mod resync_resume;
mod salvage;
mod scrub;
mod silent;
mod slow;
mod snapshots;
mod space;
mod wipe;
