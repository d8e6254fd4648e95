//! Follows which hosts belong to the cluster, and which of them vote.

pub mod members;
pub mod raft_group;
