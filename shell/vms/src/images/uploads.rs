//! Keeps the files of unfinished uploads in the data directory (docs/design/vms.md#images).
//!
//! The cluster map knows nothing of an upload, so an incomplete one cannot become an image. Stored bytes never change,
//! so a file that was checked stays as it was. The file is deleted when the upload ends, fails or is abandoned.

use super::TEMPORARY;
use holdfast_api::images::{AddImage, BeginUpload, Upload};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_consensus::blocking;
use holdfast_image_files::fetch::check_room;
use holdfast_image_files::image_file::check_not_foreign;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Time without new data after which an upload counts as abandoned.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// The same for an OVA, whose plan the operator reads before the import. Each plan and import begins this time anew.
const IMPORT_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
const MAX_UPLOADS: usize = 32;
/// Amount of data between two flushes. A large backlog would delay the control plane's database on the same disk.
const FLUSH_BYTES: u64 = 16 << 20;

/// The unfinished uploads of this host, by ID.
#[derive(Clone, Default)]
pub struct Uploads(Arc<Mutex<BTreeMap<String, Arc<Entry>>>>);

struct Entry {
    /// The file, or the reason why it is gone. A client that is still sending may miss an error, and asks later.
    file: Mutex<Result<PartialFile, ApiError>>,
    written: Notify,
}

/// A file that is deleted when this value is dropped.
struct PartialFile {
    path: PathBuf,
    file: File,
    /// The image to create, or `None` for an OVA.
    image: Option<AddImage>,
    upload: Upload,
}

impl Uploads {
    /// Creates an empty file in `folder`, if the whole upload fits there.
    pub async fn begin(&self, folder: &Path, request: BeginUpload) -> Result<Upload, ApiError> {
        let id = format!("{:032x}", holdfast_host::random_u128());
        let path = folder.join(format!("upload-{id}.{TEMPORARY}"));
        let idle_timeout = if request.for_import { IMPORT_IDLE_TIMEOUT } else { IDLE_TIMEOUT };
        let idle_timeout_ms = idle_timeout.as_millis() as u64;
        let upload = Upload { id: id.clone(), size: request.size, received: 0, idle_timeout_ms };
        let image = (!request.for_import).then_some(request.image);
        let file = blocking(move || PartialFile::create(path, image, upload)).await?;
        let upload = file.upload.clone();
        let mut all = self.0.lock();
        if all.len() >= MAX_UPLOADS {
            let what = format!("this host already has {MAX_UPLOADS} unfinished uploads");
            return Err(refused(what).hint("wait until one has ended, or use another host"));
        }
        let entry = Arc::new(Entry { file: Mutex::new(Ok(file)), written: Notify::new() });
        all.insert(id.clone(), entry.clone());
        let uploads = self.clone();
        tokio::spawn(async move {
            while tokio::time::timeout(idle_timeout, entry.written.notified()).await.is_ok() {}
            uploads.remove(&id).await;
        });
        Ok(upload)
    }

    pub async fn show(&self, id: &str) -> Result<Upload, ApiError> {
        self.read(id, |file| file.upload.clone()).await
    }

    /// Stores those bytes of `data` that are new. An error ends the upload.
    pub async fn write(&self, id: &str, offset: u64, data: Vec<u8>) -> Result<(), ApiError> {
        let entry = self.find(id)?;
        entry.written.notify_one();
        blocking(move || {
            let mut file = entry.file.lock();
            let written = file.as_mut().map_err(|error| error.clone())?.write(offset, &data);
            written.inspect_err(|error| *file = Err(error.clone()))
        })
        .await
    }

    /// Returns the requested image and the path of its file. Fails unless all bytes have arrived.
    pub async fn complete_file(&self, id: &str) -> Result<(AddImage, PathBuf), ApiError> {
        let (image, path) = self.complete(id).await?;
        let is_ova = ApiError::new(ErrorKind::Conflict, "this upload is an OVA").hint("name it in an import");
        Ok((image.ok_or(is_ova)?, path))
    }

    /// Returns the path of a complete upload that an import reads, and postpones its deletion.
    pub async fn file_for_import(&self, id: &str) -> Result<PathBuf, ApiError> {
        self.find(id)?.written.notify_one();
        Ok(self.complete(id).await?.1)
    }

    async fn complete(&self, id: &str) -> Result<(Option<AddImage>, PathBuf), ApiError> {
        let Upload { size, received, .. } = self.show(id).await?;
        if received < size {
            let what = format!("only {received} of the upload's {size} bytes have arrived");
            return Err(ApiError::new(ErrorKind::Conflict, what).hint("send the rest first"));
        }
        self.read(id, |file| (file.image.clone(), file.path.clone())).await
    }

    /// Deletes the upload's file. A task that has opened the file can still read it.
    pub async fn remove(&self, id: &str) {
        let Some(entry) = self.0.lock().remove(id) else { return };
        blocking(move || *entry.file.lock() = Err(unknown())).await;
    }

    /// Waits for the file on another thread, because a writer keeps it locked during a flush.
    async fn read<T: Send + 'static>(&self, id: &str, get: fn(&PartialFile) -> T) -> Result<T, ApiError> {
        let entry = self.find(id)?;
        blocking(move || entry.file.lock().as_ref().map(get).map_err(ApiError::clone)).await
    }

    fn find(&self, id: &str) -> Result<Arc<Entry>, ApiError> {
        self.0.lock().get(id).cloned().ok_or_else(unknown)
    }
}

impl PartialFile {
    fn create(path: PathBuf, image: Option<AddImage>, upload: Upload) -> Result<Self, ApiError> {
        check_room("upload", &path, upload.size).map_err(refused)?;
        let file =
            File::options().write(true).create_new(true).mode(0o600).open(&path).map_err(not_stored)?;
        Ok(Self { path, file, image, upload })
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), ApiError> {
        let Upload { size, received, .. } = self.upload;
        let end = offset.saturating_add(data.len() as u64);
        if offset > received || end > size {
            let what = format!(
                "bytes {offset} to {end} do not continue an upload that has {received} of {size} bytes"
            );
            return Err(ApiError::new(ErrorKind::Invalid, what).hint("upload the file again"));
        }
        if let Some(image) = self.image.as_ref().filter(|_| offset == 0) {
            // Nobody should wait for hours to learn that the file is an archive.
            check_not_foreign(image.source.as_deref().unwrap_or_default(), data)?;
        }
        // Other uploads and programs use the same file system.
        check_room("upload", &self.path, size - received).map_err(refused)?;
        self.file
            .write_all(data.get((received - offset) as usize..).unwrap_or_default())
            .map_err(not_stored)?;
        self.upload.received = received.max(end);
        if end / FLUSH_BYTES > received / FLUSH_BYTES {
            self.file.sync_data().map_err(not_stored)?;
        }
        Ok(())
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the file of an upload");
        }
    }
}

fn refused(what: String) -> ApiError {
    ApiError::new(ErrorKind::Refused, what)
}

fn not_stored(error: io::Error) -> ApiError {
    refused(format!("cannot store the upload: {error}"))
        .hint("check the host's system disk, or use another host")
}

fn unknown() -> ApiError {
    ApiError::new(
        ErrorKind::NotFound,
        "this host does not have the upload; it has ended, or the daemon has restarted",
    )
    .hint("upload the file again, unless its image or its VMs exist")
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn begin(uploads: &Uploads, folder: &Path, size: u64) -> Result<String, ApiError> {
        Ok(uploads
            .begin(folder, BeginUpload { size, for_import: false, image: AddImage::default() })
            .await?
            .id)
    }

    fn is_empty(folder: &Path) -> bool {
        folder.read_dir().unwrap().next().is_none()
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_upload_resumes_without_changing_stored_bytes_and_an_abandoned_one_is_deleted() {
        let uploads = Uploads::default();
        let folder = tempfile::tempdir().unwrap();
        let id = begin(&uploads, folder.path(), 6).await.unwrap();
        for (offset, data) in [(0, "abc"), (0, "X"), (2, "Xdef")] {
            assert_eq!(uploads.complete_file(&id).await.unwrap_err().kind, ErrorKind::Conflict);
            tokio::time::sleep(IDLE_TIMEOUT * 3 / 4).await;
            uploads.write(&id, offset, data.into()).await.unwrap();
        }
        assert_eq!(std::fs::read(uploads.complete_file(&id).await.unwrap().1).unwrap(), b"abcdef");
        // The paused clock does not advance while a blocking task runs.
        tokio::time::sleep(IDLE_TIMEOUT * 2).await;
        assert!(is_empty(folder.path()));
        assert_eq!(uploads.show(&id).await, Err(unknown()));
    }

    #[tokio::test]
    async fn a_failed_upload_leaves_only_its_reason() {
        let uploads = Uploads::default();
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(begin(&uploads, folder.path(), 1 << 60).await.unwrap_err().kind, ErrorKind::Refused);
        for (offset, data) in [(1, "gap"), (0, "too long"), (0, "PK\x03\x04")] {
            let id = begin(&uploads, folder.path(), 6).await.unwrap();
            let error = uploads.write(&id, offset, data.into()).await.unwrap_err();
            assert_eq!(uploads.show(&id).await, Err(error));
            assert!(is_empty(folder.path()));
        }
    }
}
