//! Endpoints that read a backup without a restore, and the protocol for its files.
//!
//! A client sends one [`FileRequest`] at a time, as a line of JSON. It receives lines of [`FileReply`], up to `done` or
//! `failed`. Every name and path is [escaped](escape), because a guest can use any bytes.

use crate::endpoint::{Empty, Endpoint, Role, Scope};
use serde::{Deserialize, Serialize};

pub const BACKUP_NBD: Endpoint<(String, String), Empty, Empty, Empty> =
    Endpoint::get("/v1/backup-targets/{target}/backups/{backup}/nbd", "Read the disks of a backup over NBD")
        .require_role(Role::Admin)
        .scoped(Scope::Backup);
pub const BACKUP_FILES: Endpoint<(String, String), Empty, Empty, Empty> = Endpoint::get(
    "/v1/backup-targets/{target}/backups/{backup}/files",
    "List and read the files in a backup",
)
.require_role(Role::Admin)
.scoped(Scope::Backup);

/// Maximum length of a line, and of the data after one.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// A request for files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "kebab-case")]
pub enum FileRequest {
    /// Chooses what paths refer to. The default is the guest's own tree, or else the only file system.
    Mount { filesystem: Option<String> },
    /// Asks for the entry of `path`, with links followed. The entries of a folder come after it.
    List { path: String },
    /// Asks for the content of a regular file.
    Read { path: String },
}

/// A line of a response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "kebab-case")]
pub enum FileReply {
    Filesystem(Filesystem),
    Mounted(Mount),
    Entry(FileEntry),
    /// The announcement of raw bytes, which follow the line. They are valid only if the response ends with `done`.
    Data {
        bytes: usize,
    },
    /// A run of zeros in a file, which is not sent.
    Hole {
        length: u64,
    },
    /// A place that is missing from the response.
    Unreadable(Omission),
    Done,
    Failed {
        message: String,
    },
}

/// A file system in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filesystem {
    /// Name such as `/dev/sdb1` or `/dev/GROUP/VOLUME`. The first disk is always `/dev/sda`.
    pub device: String,
    /// Type, such as `ext4`.
    pub format: String,
    /// Name of the volume that has the file system, if that is known.
    #[serde(default)]
    pub disk: Option<String>,
}

/// The origin of the files below a path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    pub path: String,
    /// The [`Filesystem::device`].
    pub device: String,
    /// The name that the disk's volume had. `None` for a device that may span disks, such as a logical volume.
    pub disk: Option<String>,
}

/// An entry of a folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEntry {
    pub name: String,
    pub kind: FileKind,
    pub size: u64,
    /// Permission bits.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub modified_ms: u64,
    /// Target of a symbolic link.
    pub link: Option<String>,
}

/// The type of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileKind {
    File,
    Folder,
    Link,
    /// A device, pipe or socket.
    Special,
}

/// A path that was left out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omission {
    pub path: String,
    pub reason: String,
}

/// Returns the path of an entry.
pub fn join(folder: &str, name: &str) -> String {
    format!("{}/{name}", folder.trim_end_matches('/'))
}

/// Returns true if `name` can only mean an entry directly inside a folder.
pub fn is_entry_name(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/') && !name.contains(&0)
}

/// Writes backslashes, invalid UTF-8, and characters that control a terminal or the direction of text as `\xNN`.
pub fn escape(bytes: &[u8]) -> String {
    let hex = |byte: &u8| format!("\\x{byte:02x}");
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c.is_control() || matches!(c, '\\' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
                true => text.extend(c.to_string().as_bytes().iter().map(hex)),
                false => text.push(c),
            }
        }
        text.extend(chunk.invalid().iter().map(hex));
    }
    text
}

/// Reverses [`escape`]. Any other backslash stands for itself.
pub fn unescape(text: &str) -> Vec<u8> {
    let mut rest = text.as_bytes();
    let mut bytes = Vec::new();
    while let [first, after @ ..] = rest {
        if let [b'\\', b'x', high, low, after @ ..] = rest
            && let Ok(byte) = hex::decode([*high, *low])
        {
            bytes.extend(byte);
            rest = after;
        } else {
            bytes.push(*first);
            rest = after;
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_becomes_printable_and_returns_unchanged() {
        assert_eq!(escape("ü\x1b\\x41\u{202e}".as_bytes()), r"ü\x1b\x5cx41\xe2\x80\xae");
        let all: Vec<u8> = (0..=255).chain(*br"\x41\x").collect();
        assert_eq!(unescape(&escape(&all)), all);
    }
}
