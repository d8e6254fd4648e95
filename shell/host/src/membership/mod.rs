//! Follows which hosts belong to the cluster, which of them vote, and when this one is updated.

pub mod members;
pub mod raft_group;
pub mod update_orders;
