//! Builds the parts of messages that several crates need.

use alloc::{format, string::String, string::ToString, vec::Vec};

/// Joins the first `limit` names for a sentence, and counts the others: "a, b and 3 more".
pub fn name_some(names: impl IntoIterator<Item: ToString>, limit: usize) -> String {
    let mut names = names.into_iter();
    let named = Vec::from_iter(names.by_ref().take(limit).map(|name| name.to_string())).join(", ");
    match names.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
