//! The usual forms of texts that the cluster respells or refuses. A text that cannot be read stays as it is, and the
//! cluster then says what is wrong with it.

use std::collections::BTreeSet;
use std::net::IpAddr;

/// Removes the white space around a text, such as the last newline of a file.
pub fn trimmed(text: &str) -> String {
    text.trim().into()
}

/// Respells an IP address, which may have a prefix length.
pub fn address(text: &str) -> String {
    let (address, prefix) = text.split_at(text.find('/').unwrap_or(text.len()));
    address.parse::<IpAddr>().map_or_else(|_| text.into(), |address| format!("{address}{prefix}"))
}

/// Sorts the VLANs of a trunk, and joins neighbours into ranges.
pub fn trunk(text: &str) -> String {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.trim().parse::<u16>().ok()?..=last.trim().parse().ok()?).filter(|range| !range.is_empty())
    };
    let Some(ranges) = text.split(',').map(range).collect::<Option<Vec<_>>>() else { return text.into() };

    let ids = Vec::from_iter(BTreeSet::from_iter(ranges.into_iter().flatten()));
    let write = |run: &[u16]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    Vec::from_iter(ids.chunk_by(|one, next| next - one == 1).map(write)).join(",")
}
