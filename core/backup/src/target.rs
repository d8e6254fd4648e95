//! The place of a repository and the secrets that open it. This module parses, and does no I/O.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::PART_BYTES;
use crate::error::{Error, ErrorKind, Result};

const SSH_PORT: u16 = 22;
/// Default size of the unit of deduplication. Data on a disk does not shift, so fixed sizes suffice.
pub const DEFAULT_CHUNK_BYTES: u64 = 1 << 20;
/// Minimum size of a chunk. With smaller chunks, the repository's index would not fit into memory.
const CHUNK_BYTES_MIN: u64 = 64 << 10;
/// Lowest bandwidth limit, at which a pack is still sent before its request times out.
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;

/// A repository's location and secrets. `Debug` hides the secrets; serialisation does not.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// `/folder`, `s3:https://host[:port]/bucket[/path]`, `rest:https://host[:port][/path]` or `sftp:user@host[:port]:/path`.
    pub location: String,
    pub password: String,
    /// S3 needs `access-key` and `secret-key`, and accepts `region`. SFTP needs `key-file` and
    /// `known-hosts-file`. A REST server accepts `rest-user` and `rest-password`.
    #[serde(default)]
    pub credentials: BTreeMap<String, String>,
    /// The ID that the repository must have. `None` accepts any repository that the password opens.
    pub repository: Option<String>,
    pub options: Options,
    /// A folder of this host for copies of a server's snapshot and index files. `None` downloads them each time.
    pub cache: Option<String>,
}

/// The operator's choices for a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// True if nothing but locks may be deleted.
    pub is_append_only: bool,
    /// Limit for the data that one open repository reads and writes.
    pub bytes_per_second: Option<u64>,
    /// Unit of deduplication. It applies only when a repository is created.
    pub chunk_bytes: Option<u64>,
    /// Timeout, counted from opening the repository, for a listing that fills the cache. The listing then ends with
    /// [`ErrorKind::Unfinished`].
    pub listing_seconds: Option<u64>,
    /// The ID of the cluster that uses the repository, and the number of its adoption. A cluster that another has replaced
    /// may not change the repository.
    pub user: Option<(String, u64)>,
    /// The key that an earlier job has unlocked.
    pub unlocked: Option<UnlockedKey>,
}

/// A repository's master key. A job that has it need not derive it from the password, which is slow on purpose.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnlockedKey {
    /// The key file's ID, and the hash of that file and the password. A change of either demands a new derivation.
    pub source: String,
    /// The key in restic's JSON form.
    pub key: String,
}

impl fmt::Debug for UnlockedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnlockedKey").finish_non_exhaustive()
    }
}

impl Options {
    /// Refuses a chunk size or a bandwidth that cannot work.
    pub fn check(&self) -> Result<()> {
        let is_chunk =
            |bytes: &u64| bytes.is_power_of_two() && (CHUNK_BYTES_MIN..=PART_BYTES).contains(bytes);
        let message = if let Some(bytes) = self.chunk_bytes.filter(|bytes| !is_chunk(bytes)) {
            let min = CHUNK_BYTES_MIN >> 10;
            let max = PART_BYTES >> 20;
            format!("a chunk cannot have {bytes} bytes; choose a power of two from {min}K to {max}M")
        } else if let Some(rate) = self.bytes_per_second.filter(|rate| *rate < BYTES_PER_SECOND_MIN) {
            format!("{rate} bytes per second are too slow; allow at least {}K", BYTES_PER_SECOND_MIN >> 10)
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::Invalid, message))
    }
}

impl Target {
    /// Returns the files of this host that the credentials name.
    pub fn host_files(&self) -> impl Iterator<Item = &String> {
        ["key-file", "known-hosts-file"].into_iter().filter_map(|name| self.credentials.get(name))
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // An invalid location may contain a password.
        let location = if check_location(&self.location).is_ok() { &self.location } else { "(invalid)" };
        f.debug_struct("Target")
            .field("location", &location)
            .field("credentials", &self.credentials.keys())
            .finish_non_exhaustive()
    }
}

/// Checks the syntax of a location, without contacting it.
pub fn check_location(location: &str) -> Result<()> {
    Location::parse(location).map(drop)
}

/// The parsed location of a repository.
#[derive(Debug, PartialEq, Eq)]
pub enum Location {
    Folder(String),
    Rest { url: String },
    S3 { endpoint: String, path: String },
    Sftp { user: String, host: String, port: u16, path: String },
}

impl Location {
    /// Parses a location. The error does not repeat it, because a wrong location may contain a password.
    pub fn parse(text: &str) -> Result<Self> {
        let (location, form) = if let Some(rest) = text.strip_prefix("s3:") {
            (Self::s3(rest), "s3:https://HOST[:PORT]/BUCKET[/PATH], without keys")
        } else if let Some(rest) = text.strip_prefix("sftp:") {
            (Self::sftp(rest), "sftp:USER@HOST[:PORT]:/PATH, without a password")
        } else if let Some(url) = text.strip_prefix("rest:") {
            (Self::rest(url), "rest:https://HOST[:PORT][/PATH], without a user or a password")
        } else {
            let folder = text.starts_with('/').then(|| Self::Folder(text.into()));
            (folder, "/FOLDER, s3:https://HOST/BUCKET, rest:https://HOST/PATH or sftp:USER@HOST:/PATH")
        };
        location.filter(|_| !text.contains(char::is_control)).ok_or_else(|| {
            Error::new(ErrorKind::Invalid, format!("the location is not valid; write it as {form}"))
        })
    }

    fn s3(text: &str) -> Option<Self> {
        let (scheme, rest) =
            text.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme))?;
        let (server, path) = rest.split_once('/')?;
        host_and_port(server)?;
        let path = path.trim_end_matches('/');
        let valid = path.split('/').all(|folder| !["", ".", ".."].contains(&folder)) && !path.contains('@');
        valid.then(|| Self::S3 { endpoint: format!("{scheme}://{server}"), path: path.to_owned() })
    }

    fn rest(text: &str) -> Option<Self> {
        let url = text.trim_end_matches('/');
        let mut names = url.strip_prefix("https://").or(url.strip_prefix("http://"))?.split('/');
        host_and_port(names.next()?)?;
        let is_plain = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "-._~".contains(c));
        names
            .all(|name| is_plain(name) && !["", ".", ".."].contains(&name))
            .then(|| Self::Rest { url: url.into() })
    }

    fn sftp(text: &str) -> Option<Self> {
        let (login, path) = text.split_once(":/")?;
        let (user, server) = login.rsplit_once('@')?;
        let (host, port) = host_and_port(server)?;
        (!user.is_empty() && !user.contains([':', '/', ' '])).then(|| Self::Sftp {
            user: user.to_owned(),
            host: host.to_owned(),
            port: port.unwrap_or(SSH_PORT),
            path: format!("/{path}"),
        })
    }
}

/// Splits `host[:port]`. An IPv6 address keeps its brackets.
fn host_and_port(text: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, Some(port.parse().ok().filter(|p| *p != 0)?)),
        _ => (text, None),
    };
    let valid = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<core::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)),
    };
    valid.then_some((host, port))
}
