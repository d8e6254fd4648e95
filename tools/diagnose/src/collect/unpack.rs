//! Unpacks a compressed log or an archive, so that its secrets can be redacted.

use parking_lot::Mutex;
use std::io::{self, Write};
use std::path::Path;

use holdfast_evidence::read::{Limits, NoticeKind, Progress, Source, read_all};

use super::{Collected, EXCLUDED_NAMES, MAX_FILE, is_journal, is_login_record, redact};

/// Name, modification time and gzip-compressed content of an extracted file.
pub(super) type Leaf = (String, u64, Vec<u8>);

/// The files extracted from an archive or compressed file.
struct Extracted {
    leaves: Vec<Leaf>,
    left_out: Vec<String>,
    /// Remaining byte budget for further files.
    remaining: usize,
}

/// Extracts an archive or compressed file. Each extracted file has its secrets redacted and is recompressed
/// with gzip.
///
/// `shown` is the file's name in the notes that go into `done`. `mtime` is used for members without a time of their own.
/// All members together may take `MAX_FILE` bytes.
pub(super) fn unpack(path: &Path, mtime: u64, shown: &str, done: &mut Collected) -> Vec<Leaf> {
    let found =
        Mutex::new(Extracted { leaves: Vec::new(), left_out: Vec::new(), remaining: MAX_FILE as usize });
    let pack = |source: Source<'_>| {
        let mut found = found.lock();
        let name = source.path.rsplit('/').next().unwrap_or_default();
        if source.link.is_some() {
            return;
        }
        if is_journal(name) || EXCLUDED_NAMES.iter().any(|n| source.path.contains(n)) {
            found.left_out.push(format!("{shown}, {}: may hold secrets", source.path));
            return;
        }

        let mtime = source.mtime.and_then(|m| u64::try_from(m).ok()).unwrap_or(mtime);
        let into = BoundedBuffer { bytes: Vec::new(), limit: found.remaining };
        let mut packer = flate2::GzBuilder::new()
            .mtime(u32::try_from(mtime).unwrap_or(0))
            .write(into, flate2::Compression::fast());
        let copied = if is_login_record(name) {
            io::copy(source.body, &mut packer).map(|_| ())
        } else {
            redact::redact_into(source.body, &mut packer)
        };

        let packed = packer.finish();
        if let Some(e) = copied.as_ref().err().or(packed.as_ref().err()) {
            found.left_out.push(format!("{shown}: {e}"));
        }
        // Keep the data that was read before an error.
        if let Ok(packed) = packed {
            found.remaining -= packed.bytes.len();
            found.leaves.push((source.path.to_string(), mtime, packed.bytes));
        }
    };

    // Use one thread to preserve the order of the archive members.
    let limits = Limits { threads: 1, ..Limits::default() };
    let read = read_all(&[path.to_owned()], &limits, &Progress::default(), &pack);

    let found = found.into_inner();
    done.left_out.extend(found.left_out);
    match read {
        Ok(notices) => {
            for notice in &notices {
                let refused = notice.kind == NoticeKind::Unreadable;
                let list = if refused { &mut done.refused } else { &mut done.left_out };
                list.push(format!("{shown}: {}", notice.detail));
            }
        }
        Err(e) => done.refused.push(format!("{shown}: {e}")),
    }
    found.leaves
}

/// Buffer for one recompressed file, which fails a write beyond `limit` bytes. All files of an archive share
/// one size budget, and `limit` is the part that is left.
struct BoundedBuffer {
    bytes: Vec<u8>,
    limit: usize,
}

impl Write for BoundedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.limit {
            return Err(io::Error::other(format!(
                "what is in it packs to more than {MAX_FILE} bytes; the rest is left out"
            )));
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
