//! Read-only access to the files of a foreign VM, wherever they are (docs/design/vms.md#vmdk).

use futures::future::BoxFuture;
use holdfast_api::ApiError;
pub use holdfast_host::system::folder_job::Entry;
use holdfast_host::system::path_job::refused;
use holdfast_import::FileName;
use holdfast_import::disk::DiskError;
use std::ops::Range;

/// Maximum length of one read.
pub const MAX_READ_BYTES: usize = 8 << 20;

/// The code of the error for a file that its server refuses to open or read, as ESXi does with a locked disk.
pub const SOURCE_UNREADABLE: &str = "source-unreadable";
/// The code of the error for a server that stays away, or denies the login.
pub const SOURCE_UNREACHABLE: &str = "source-unreachable";

/// The place in which the path of a file is written.
#[derive(Clone, Copy)]
pub enum Referrer<'a> {
    /// A drive in the description of a VM.
    Drive,
    /// An extent in the descriptor with this name.
    ExtentOf(&'a str),
    /// The parent in the descriptor with this name.
    ParentOf(&'a str),
}

impl<'a> Referrer<'a> {
    /// Returns the name of the descriptor, or `None` for a drive.
    pub fn file(self) -> Option<&'a str> {
        match self {
            Self::Drive => None,
            Self::ExtentOf(name) | Self::ParentOf(name) => Some(name),
        }
    }
}

/// A directory, an archive or a directory of another machine. Names have no slash, unless [`Self::follow`] has led to
/// another directory.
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

    /// Returns the name of the file to which a path leads. Later listings have that file, if it exists, and its neighbours.
    ///
    /// Most folders accept only a plain name.
    fn follow<'a>(&'a self, path: &'a str, by: Referrer<'a>) -> BoxFuture<'a, Result<String, ApiError>> {
        let outside = |_| refused(by.file().unwrap_or("the VM"), DiskError::Outside { name: path.into() });
        Box::pin(std::future::ready(FileName::new(path).map(|name| name.to_string()).map_err(outside)))
    }
}
