//! The usual forms of texts that the cluster respells or refuses. A text that cannot be read stays as it is, and the
//! cluster then says what is wrong with it.

use base64::prelude::{BASE64_STANDARD, Engine};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Removes the byte order mark and the white space that `file()` leaves at the start of a text.
pub fn visible_start(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_start()
}

/// Returns a public SSH key as the one line that the cluster stores.
pub fn ssh_key(text: &str) -> String {
    let text = visible_start(text).trim_end();
    putty_key(text).unwrap_or_else(|| text.replace('\t', " "))
}

/// Converts the form of RFC 4716.
fn putty_key(text: &str) -> Option<String> {
    let inner = text
        .strip_prefix("---- BEGIN SSH2 PUBLIC KEY ----")?
        .strip_suffix("---- END SSH2 PUBLIC KEY ----")?;
    let inner = inner.replace('\r', "").replace("\\\n", "");
    let base64: String = inner.lines().filter(|line| !line.contains(':')).map(str::trim).collect();
    let comment = inner.lines().find_map(|line| line.strip_prefix("Comment:")).unwrap_or_default();

    // A key begins with the name of its type, after the four bytes of that name's length.
    let key = BASE64_STANDARD.decode(&base64).ok()?;
    let name = str::from_utf8(key.get(4..4 + usize::from(*key.get(3)?))?).ok()?;
    Some(format!("{name} {base64} {}", comment.trim().trim_matches('"')).trim_end().into())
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
