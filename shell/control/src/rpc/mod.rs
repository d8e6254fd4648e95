//! Sends requests to other hosts and to the data thread, and waits for their replies.

pub(crate) mod engine_replies;
pub mod fences;
pub mod peers;
