//! Tests of the Raft group.

mod common;
mod director;
mod group;
mod raft_state_lost;
mod recover;
