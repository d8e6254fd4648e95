//! Read-only access to the files of a foreign VM, wherever they are (docs/decisions/0123).

pub use crate::system::folder_job::Entry;
use futures::future::BoxFuture;
use holdfast_api::ApiError;
use std::ops::Range;

/// Maximum length of one read.
pub const MAX_READ_BYTES: usize = 8 << 20;

/// A directory, an archive or a directory of another machine. Names have no slash.
///
/// Several calls may run at once, on any thread. A future may be dropped at any time.
pub trait Folder: Send + Sync {
    /// Returns the entries as they are now.
    fn list(&self) -> BoxFuture<'_, Result<Vec<Entry>, ApiError>>;

    /// Reads exactly `length` bytes, or fails. A broken connection is retried here, so that a copy resumes.
    fn read<'a>(
        &'a self,
        name: &'a str,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>>;

    /// Returns the ascending ranges outside of which a file has only holes, if that is known.
    fn data_ranges<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Result<Option<Vec<Range<u64>>>, ApiError>> {
        Box::pin(async { Ok(None) })
    }
}
