//! Tests of the control plane and of the network between the hosts, with real daemons.

mod activation;
mod addresses;
mod clocks;
mod deaf;
mod host_backup;
mod idle;
mod load;
mod network_check;
mod old_formats;
mod partition;
mod promise;
mod quorum;
mod raft_state_lost;
mod recover;
mod rename;
mod service;
mod stop;
mod unwritable;
mod update;
mod voters;
