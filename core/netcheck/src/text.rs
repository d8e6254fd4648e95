//! Lists in the summaries of faults.

use alloc::string::{String, ToString};
use alloc::{format, vec::Vec};

const MAX_LISTED: usize = 8;

/// Formats a list of bounded length, as in "network lan" or "VLANs 10, 20".
pub(crate) fn list<T: ToString>(noun: &str, items: impl IntoIterator<Item = T>) -> String {
    let items = Vec::from_iter(items);
    let plural = if items.len() == 1 { "" } else { "s" };
    format!("{noun}{plural} {}", join(items))
}

/// Joins the first items with commas, and counts the others.
pub(crate) fn join<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    holdfast_types::text::name_some(items, MAX_LISTED)
}
