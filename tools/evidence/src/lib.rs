//! Parsers for log formats, timestamps and configuration files.
//!
//! Turns untrusted bytes into typed records with their exact location (file, line, byte offset). This crate
//! never panics on bad input, follows a link or writes a file. Memory use does not grow with the input.
//! Interpreting a line is left to `holdfast-diagnose`.

pub mod civil;
pub mod crontab;
pub mod format;
pub mod nul;
pub mod place;
pub mod read;
pub mod stamp;
pub mod text;
pub mod wtmp;
pub mod zone;

pub use civil::Civil;
pub use format::{Record, parse_line};
pub use nul::{NulCause, NulMap, NulRun};
pub use place::{FileKind, Place};
pub use read::{Limits, Notice, NoticeKind, Source, SourceError};
pub use stamp::Stamp;
