//! Lists in the summaries of faults.

use alloc::string::{String, ToString};
use alloc::{format, vec::Vec};

const MAX_LISTED: usize = 8;

/// Formats a list of bounded length, as in "host 2" or "VLANs 10, 20".
pub(crate) fn list<T: ToString>(noun: &str, items: impl IntoIterator<Item = T>) -> String {
    let mut items = items.into_iter();
    let listed = Vec::from_iter(items.by_ref().take(MAX_LISTED).map(|item| item.to_string()));
    let text = format!("{noun}{} {}", if listed.len() == 1 { "" } else { "s" }, listed.join(", "));
    match items.count() {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}
