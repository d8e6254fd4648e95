//! Tests the replication rules, with one test per failure that a rule prevents. The real owner runs against
//! scripted copies, and the real replica against a scripted owner. Each test cites the entry in
//! replication.md §3 that explains how a write is lost or invented without the rule.
//!
//! Rules implemented elsewhere are tested there:
//!
//! - H4, H5, H19, H20 and H22 also in the cluster map (`core/cluster`)
//! - H13 also with real daemons (`tests/tests/storage/late_writes.rs`)
//! - H14, H15 and H16 in the store (`core/store/tests`)
//! - H18 in the gateway's request splitting and in the SCSI target

mod activation;
mod behind;
mod check;
mod copies;
mod full_disk;
mod moves;
mod reads;
mod replica_log;
mod resync;
mod rewrites;
mod script;
mod space;
#[allow(dead_code, reason = "only the network tests use all of the store")]
#[path = "../network/store.rs"]
mod store;
mod stuck;
mod writers;
mod writes;
