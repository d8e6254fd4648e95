//! The names, ports and paths on which a host and its command line agree.

use std::path::{Path, PathBuf};

/// Maximum length of a host, cluster, pool or volume name.
pub const MAX_NAME: usize = 63;

/// Returns true if `name` is valid for a host, cluster, pool or volume: 1 to 63 characters from a-z, 0-9 and
/// inner hyphens.
pub fn is_valid_name(name: &str) -> bool {
    let inner = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    (1..=MAX_NAME).contains(&name.len())
        && name.bytes().all(inner)
        && !name.starts_with('-')
        && !name.ends_with('-')
}

/// The TCP ports on which a host listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// Port for connections from other hosts.
    pub host: u16,
    /// Port of the API over TLS.
    pub api: u16,
    /// Port of the metrics page.
    pub metrics: u16,
    pub iscsi: u16,
    pub nbd: u16,
}

impl Default for Ports {
    fn default() -> Self {
        Self { host: 7400, api: 7402, metrics: 7403, iscsi: 3260, nbd: 10809 }
    }
}

/// Returns the path of the API's Unix socket in a data directory.
pub fn api_socket(dir: &Path) -> PathBuf {
    dir.join("run/api.sock")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_lower_case_words() {
        for good in ["a", "host-1", "0", &"x".repeat(MAX_NAME)] {
            assert!(is_valid_name(good), "{good}");
        }
        for bad in ["", "-a", "a-", "A", "a.b", "ä", "a b", &"x".repeat(MAX_NAME + 1)] {
            assert!(!is_valid_name(bad), "{bad}");
        }
    }
}
