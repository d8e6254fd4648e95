//! Reads a bundle of logs on all cores: directories, nested archives, and compressed or rotated logs.
//!
//! The caller receives every leaf file (a file that needs no further unpacking) once, as a stream. Each has a
//! logical path, in which archives appear as directories. Nothing is written, links are not followed, and
//! names cannot escape the bundle. Decompression bombs are rejected by their compression ratio. A read
//! failure produces a [`Notice`], and reading continues. [`Limits`] bounds the memory use regardless of the
//! input.

mod archive;
mod blocks;
mod pool;
mod zstd;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use archive::is_packed;
pub use blocks::{Block, BlockEnd, for_each_block};
pub use pool::{Progress, error_kind, read_all};

/// Resource limits for reading a bundle.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Maximum nesting depth of archives.
    pub max_depth: u32,
    /// Maximum total number of files and archive members.
    pub max_files: u64,
    /// Maximum ratio of decompressed to compressed bytes. Enforced after `ratio_grace` bytes of output.
    pub max_ratio: u64,
    /// Number of decompressed bytes allowed before `max_ratio` applies.
    pub ratio_grace: u64,
    /// Maximum size in bytes of an archive member that is buffered and passed to another thread.
    pub buffer_member: u64,
    /// Number of worker threads.
    pub threads: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        let threads = std::thread::available_parallelism().map_or(1, |n| n.get());
        Limits {
            max_depth: 6,
            max_files: 1_000_000,
            max_ratio: 400,
            ratio_grace: 64 << 20,
            buffer_member: 4 << 20,
            threads,
        }
    }
}

/// The reason why a file was skipped or only partly read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoticeKind {
    /// The operating system returned an error (permission denied, I/O error).
    Unreadable,
    /// The compressed data ended early. The data up to that point was read.
    Truncated,
    /// The compressed data is corrupt. The data before the damage was read.
    Damaged,
    /// A decompression bomb: the output exceeded the maximum compression ratio.
    Bomb,
    /// The name of an archive member was absolute or contained `..` or a backslash. The file was read under a
    /// sanitised name.
    UnsafeName,
    /// A link. Links are never followed.
    Link,
    /// A pipe, socket or device. These are never opened.
    Special,
    /// Archives are nested too deeply, or there are too many files.
    Limit,
    /// A host did not send its logs. The path is its name.
    SilentHost,
    /// The file is not text.
    Binary,
    /// Lines longer than the read buffer were truncated.
    LongLine,
    /// A binary journal or memory image, which needs its own tool.
    NeedsTool,
    /// Identical content was already read under another name.
    Duplicate,
    /// The file was omitted or truncated when the bundle was created.
    LeftOut,
    /// The timestamps in the file go backwards.
    TimeGoesBack,
}

/// A problem encountered while reading a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Notice {
    /// Path of the file within the bundle. Archives appear as directories.
    pub path: String,
    pub kind: NoticeKind,
    /// Human-readable description.
    pub detail: String,
}

/// A file of the bundle after all unpacking and decompression, as a stream.
pub struct Source<'a> {
    /// Path of the file within the bundle. Archives appear as directories.
    pub path: Arc<str>,
    /// Modification time in epoch seconds, from the archive or the file system, or from the gzip header.
    pub mtime: Option<i64>,
    /// The link target, if the file is a link. The body is then empty.
    pub link: Option<String>,
    /// Decompressed content.
    pub body: &'a mut dyn Read,
}

/// An error that makes an input completely unusable.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The path does not exist or is not readable.
    #[error("{path}: {source}")]
    Open {
        /// The path as given by the caller.
        path: PathBuf,
        source: std::io::Error,
    },
}

/// Sanitises the name of an archive member: removes a leading `/` and every `..`, and uses forward slashes.
/// The returned flag is true if the name was unsafe.
pub(crate) fn safe_name(raw: &str) -> (String, bool) {
    let mut unsafe_part = raw.starts_with('/') || raw.contains('\\');
    let mut parts = Vec::new();
    for part in raw.split(['/', '\\']) {
        match part {
            "" | "." => {}
            ".." => unsafe_part = true,
            part => parts.push(part),
        }
    }
    (parts.join("/"), unsafe_part)
}

/// Returns the last component of `path`, or `bundle` if there is none.
pub(crate) fn bundle_name(path: &Path) -> String {
    path.file_name().map_or_else(|| "bundle".to_owned(), |n| n.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests;
