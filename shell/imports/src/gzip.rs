//! Unpacks a disk that an OVF package has compressed with gzip, because a VMDK is not read in order.
//!
//! The result is a file without a name in the data directory, so neither a dry run nor a crash can leave it behind.
//! Zeros take no space in it. It can outgrow neither its disk nor the free space (docs/design/vms.md#vmdk).

use super::invalid;
use super::package::pieces;
use flate2::read::MultiGzDecoder;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use holdfast_api::size::show;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::MAX_VOLUME_BYTES;
use holdfast_consensus::blocking;
use holdfast_image_files::folder::{Entry, Folder};
use rustix::fs::{Mode, OFlags};
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Space that must stay free in the data directory, where the control plane has its database.
const SPARE_BYTES: u64 = 1 << 30;
/// A VMDK may exceed its disk by this much and by an eighth, for its tables and markers.
const OVERHEAD_BYTES: u64 = 16 << 20;
/// The unit in which zeros are left out.
const PIECE_BYTES: u64 = 1 << 20;
const UNPACK_BY_HAND: &str = "unpack it with `gunzip`, correct its name and remove its compression in the OVF file, and delete the manifest";

/// Unpacks the gzip file `name`, and returns its length. `each` gets every piece that is not all zeros, with its offset.
///
/// Fails if the file is damaged or cut, and before it exceeds `most_bytes`.
pub fn gunzip(
    name: &str,
    packed: impl Read,
    most_bytes: u64,
    mut each: impl FnMut(u64, &[u8]) -> Result<(), ApiError>,
) -> Result<u64, ApiError> {
    static ZEROS: [u8; 4096] = [0; 4096];
    let mut decoder = MultiGzDecoder::new(packed);
    let mut piece = Vec::new();
    let mut length = 0;
    loop {
        piece.clear();
        let bytes = decoder.by_ref().take(PIECE_BYTES).read_to_end(&mut piece).map_err(|error| {
            invalid(format!("{name} is not a complete gzip file: {error}")).hint("copy or export it again")
        })? as u64;
        if bytes == 0 {
            return Ok(length);
        }
        if length + bytes > most_bytes {
            let what =
                format!("{name} unpacks to more than {}, which is too much for its disk", show(most_bytes));
            return Err(invalid(what).hint(format!("if you trust the file, {UNPACK_BY_HAND}")));
        }

        if !piece.chunks(ZEROS.len()).all(|part| ZEROS.starts_with(part)) {
            each(length, &piece)?;
        }
        length += bytes;
    }
}

/// A folder in which one file appears unpacked.
pub(super) struct Unpacked {
    inner: Arc<dyn Folder>,
    /// The compressed file, as it was before it was read.
    packed: Entry,
    content: Arc<Content>,
}

/// The temporary file.
struct Content {
    file: File,
    length: u64,
    /// The ranges that are not holes.
    filled: Vec<Range<u64>>,
}

impl Unpacked {
    /// Unpacks a file of `inner` into the directory `scratch`. `capacity` is the stated size of its disk.
    pub(super) async fn new(
        inner: Arc<dyn Folder>,
        packed: Entry,
        capacity: Option<u64>,
        scratch: PathBuf,
    ) -> Result<Self, ApiError> {
        let capacity = capacity.unwrap_or(MAX_VOLUME_BYTES).min(MAX_VOLUME_BYTES);
        let most_bytes = capacity + capacity / 8 + OVERHEAD_BYTES;
        let (sender, receiver) = mpsc::channel(1);

        // The thread sees the end of its input if a read fails, or if this future is dropped.
        let feed = async {
            let sender = sender;
            let mut pieces = pieces(&*inner, &packed.name, 0..packed.length);
            while let Some(piece) = pieces.try_next().await? {
                if sender.send(piece).await.is_err() {
                    break;
                }
            }
            Ok::<_, ApiError>(())
        };
        let name = packed.name.clone();
        let input = Received { receiver, current: Cursor::default() };
        let unpack = blocking(move || Content::unpack(&name, input, most_bytes, &scratch, SPARE_BYTES));

        let (fed, content) = tokio::join!(feed, unpack);
        fed?;
        Ok(Self { inner, packed, content: Arc::new(content?) })
    }

    pub(super) fn length(&self) -> u64 {
        self.content.length
    }
}

impl Content {
    /// Fills a new file in `scratch`, and leaves `spare_bytes` free there. This call blocks.
    fn unpack(
        name: &str,
        packed: impl Read,
        most_bytes: u64,
        scratch: &Path,
        spare_bytes: u64,
    ) -> Result<Self, ApiError> {
        let failed = |why: io::Error| {
            ApiError::new(ErrorKind::Refused, format!("cannot unpack {name} in {}: {why}", scratch.display()))
                .hint(format!("free space there; or {UNPACK_BY_HAND}"))
        };
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let opened = rustix::fs::open(scratch, flags, Mode::RUSR | Mode::WUSR);
        let file = File::from(opened.map_err(|error| failed(error.into()))?);

        let mut filled: Vec<Range<u64>> = Vec::new();
        let length = gunzip(name, packed, most_bytes, |start, piece| {
            // Other imports and downloads use the same space, so it is measured for each piece.
            let space = rustix::fs::fstatvfs(&file).map_err(|error| failed(error.into()))?;
            if space.f_bavail.saturating_mul(space.f_frsize) < spare_bytes.saturating_add(PIECE_BYTES) {
                return Err(failed(io::Error::other(format!(
                    "less than {} would stay free",
                    show(spare_bytes)
                ))));
            }
            file.write_all_at(piece, start).map_err(failed)?;

            let end = start + piece.len() as u64;
            match filled.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ => filled.push(start..end),
            }
            Ok(())
        })?;

        file.set_len(length).map_err(failed)?;
        Ok(Self { file, length, filled })
    }
}

/// The pieces of a file that another task reads.
struct Received {
    receiver: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Read for Received {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            self.current = Cursor::new(self.receiver.blocking_recv().unwrap_or_default());
        }
        self.current.read(buffer)
    }
}

impl Folder for Unpacked {
    fn list(&self) -> BoxFuture<'_, Result<Vec<Entry>, ApiError>> {
        Box::pin(async {
            // A compressed file that has changed keeps its own entry, so that the copy notices the change.
            let mut entries = self.inner.list().await?;
            entries.iter_mut().filter(|it| **it == self.packed).for_each(|it| it.length = self.length());
            Ok(entries)
        })
    }

    fn read<'a>(
        &'a self,
        name: &'a str,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>> {
        if name != self.packed.name {
            return self.inner.read(name, offset, length);
        }
        let content = self.content.clone();
        Box::pin(async move {
            let read = blocking(move || {
                let mut bytes = vec![0; length];
                content.file.read_exact_at(&mut bytes, offset).map(|()| bytes)
            });
            read.await.map_err(|error| {
                ApiError::new(ErrorKind::Refused, format!("cannot read the unpacked copy of {name}: {error}"))
                    .hint("check this host's system disk, and repeat the import")
            })
        })
    }

    fn data_ranges<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Vec<Range<u64>>>, ApiError>> {
        match name == self.packed.name {
            true => Box::pin(async { Ok(Some(self.content.filled.clone())) }),
            false => self.inner.data_ranges(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    fn packed(data: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        flate2::read::GzEncoder::new(data, flate2::Compression::fast()).read_to_end(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn a_file_is_unpacked_without_a_name_and_within_its_limits() {
        const LENGTH: u64 = 4 * PIECE_BYTES;
        let scratch = tempfile::tempdir().unwrap();
        let unpack = |bytes: &[u8], most, spare| Content::unpack("a", bytes, most, scratch.path(), spare);
        // A gzip file may have several members.
        let whole = [packed(b"data"), packed(&vec![0; LENGTH as usize - 4])].concat();

        let content = unpack(&whole, LENGTH, 0).unwrap();
        let stored = content.file.metadata().unwrap();
        assert_eq!(
            (content.length, stored.len(), content.filled.last()),
            (LENGTH, LENGTH, Some(&(0..PIECE_BYTES)))
        );
        assert!(stored.blocks() * 512 < 2 * PIECE_BYTES && scratch.path().read_dir().unwrap().count() == 0);

        let mut altered = whole.clone();
        altered[whole.len() - 5] ^= 1;
        for (bytes, most, spare, why) in [
            (&whole[..], LENGTH - 1, 0, "too much for its disk"),
            (&whole, LENGTH, u64::MAX, "would stay free"),
            (&whole[..whole.len() - 1], LENGTH, 0, "not a complete gzip"),
            (&altered, LENGTH, 0, "not a complete gzip"),
            (b"", LENGTH, 0, "not a complete gzip"),
        ] {
            assert!(unpack(bytes, most, spare).is_err_and(|error| error.message.contains(why)), "{why}");
        }
    }
}
