//! Tests of connections between nodes.

mod activation;
mod frames;
mod relayed;
mod strangers;
