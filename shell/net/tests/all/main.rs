//! Tests of connections between hosts.

mod activation;
mod frames;
mod relayed;
mod strangers;
mod stripes;
