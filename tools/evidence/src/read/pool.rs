//! The worker threads that read a bundle, and their job queue.
//!
//! Every file is read once. Unpacked files reach the `consume` callback in no fixed order, so the caller must
//! sort by path for deterministic results. The queue holds a bounded number of buffered archive members. If
//! it is full, a worker processes the member itself.

use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use super::{Limits, Notice, NoticeKind, Source, SourceError, archive, bundle_name};
use crate::text::printable;

/// Maximum number of characters of a path in a bundle. Its control characters are escaped, because reports print it.
const MAX_PATH: usize = 4096;

/// Maximum number of buffered archive members in the queue.
const MAX_BUFFERED: usize = 4;
/// Maximum number of notices stored, so that a bundle of broken files cannot exhaust memory.
const MAX_NOTICES: usize = 10_000;

enum Job {
    File { disk: PathBuf, logical: String },
    Member { logical: String, mtime: Option<i64>, bytes: Vec<u8>, depth: u32 },
}

#[derive(Default)]
struct Queue {
    files: VecDeque<Job>,
    members: VecDeque<Job>,
    busy: usize,
}

/// Progress counters for reading a bundle.
#[derive(Debug, Default)]
pub struct Progress {
    /// Total on-disk size of all files, in bytes.
    pub total: AtomicU64,
    /// On-disk bytes read so far.
    pub done: AtomicU64,
    /// Number of unpacked files passed to the `consume` callback of [`read_all`].
    pub leaves: AtomicU64,
}

struct Shared<'a> {
    limits: &'a Limits,
    queue: Mutex<Queue>,
    wake: Condvar,
    notices: Mutex<Vec<Notice>>,
    files: AtomicU64,
    progress: &'a Progress,
    consume: &'a (dyn Fn(Source<'_>) + Sync),
}

/// A reader thread's handle to the shared state.
pub(super) struct Worker<'a> {
    shared: &'a Shared<'a>,
}

impl Worker<'_> {
    pub(super) fn limits(&self) -> &Limits {
        self.shared.limits
    }

    pub(super) fn notice(&self, path: &str, kind: NoticeKind, detail: String) {
        let mut notices = self.shared.notices.lock();
        if notices.len() < MAX_NOTICES {
            notices.push(Notice { path: path.to_owned(), kind, detail });
        }
    }

    pub(super) fn stream_error(&self, path: &str, error: &io::Error) {
        let (kind, detail) = classify(error);
        self.notice(path, kind, detail);
    }

    pub(super) fn leaf(&self, source: Source<'_>) {
        self.shared.progress.leaves.fetch_add(1, Ordering::Relaxed);
        (self.shared.consume)(Source { path: printable(source.path.as_bytes(), MAX_PATH).into(), ..source });
    }

    pub(super) fn link(&self, path: &str, target: String) {
        let mut empty = io::empty();
        self.leaf(Source { path: path.into(), mtime: None, link: Some(target), body: &mut empty });
    }

    /// Counts a file. Returns false if the bundle exceeds `max_files`.
    pub(super) fn count_file(&self, path: &str) -> bool {
        let seen = self.shared.files.fetch_add(1, Ordering::Relaxed);
        if seen == self.limits().max_files {
            self.notice(
                path,
                NoticeKind::Limit,
                format!("more than {} files; the rest is not read", self.limits().max_files),
            );
        }
        seen < self.limits().max_files
    }

    /// Queues an in-memory archive member for another thread. Processes it inline if the queue is full or
    /// there is only one thread.
    pub(super) fn submit_member(&self, logical: String, mtime: Option<i64>, bytes: Vec<u8>, depth: u32) {
        let job = Job::Member { logical, mtime, bytes, depth };
        let mut queue = self.shared.queue.lock();
        if queue.members.len() < MAX_BUFFERED && self.limits().threads > 1 {
            queue.members.push_back(job);
            drop(queue);
            self.shared.wake.notify_one();
        } else {
            drop(queue);
            self.run(job);
        }
    }

    fn run(&self, job: Job) {
        match job {
            Job::Member { logical, mtime, bytes, depth } => {
                archive::open(self, &logical, mtime, Box::new(Cursor::new(bytes)), depth);
            }
            Job::File { disk, logical } => self.open_file(&disk, &logical),
        }
    }

    fn open_file(&self, disk: &Path, logical: &str) {
        let opened = File::open(disk).and_then(|f| f.metadata().map(|m| (f, m)));
        let (mut file, meta) = match opened {
            Ok(pair) => pair,
            Err(e) => return self.notice(logical, NoticeKind::Unreadable, e.to_string()),
        };
        let mtime = meta
            .modified()
            .ok()
            .and_then(|m| m.duration_since(std::time::UNIX_EPOCH).ok())
            .map(|d| d.as_secs() as i64);

        let mut head = [0u8; 4];
        let is_zip = file.read_exact(&mut head).is_ok() && archive::is_zip(&head);
        if let Err(e) = io::Seek::rewind(&mut file) {
            return self.notice(logical, NoticeKind::Unreadable, e.to_string());
        }

        if is_zip {
            archive::zip(self, logical, file, 0);
            self.shared.progress.done.fetch_add(meta.len(), Ordering::Relaxed);
        } else {
            let counted = Metered { inner: file, done: &self.shared.progress.done };
            archive::open(self, logical, mtime, Box::new(counted), 0);
        }
    }
}

/// Maps an I/O error on a stream to the kind and text of a notice.
pub(super) fn classify(error: &io::Error) -> (NoticeKind, String) {
    if archive::is_bomb(error) {
        return (NoticeKind::Bomb, error.to_string());
    }
    let text = error.to_string();
    let kind = match error.kind() {
        io::ErrorKind::UnexpectedEof => NoticeKind::Truncated,
        io::ErrorKind::PermissionDenied => NoticeKind::Unreadable,
        _ if text.contains("EOF") || text.contains("incomplete") || text.contains("unexpected end") => {
            NoticeKind::Truncated
        }
        _ => NoticeKind::Damaged,
    };
    (kind, text)
}

struct Metered<'a, R> {
    inner: R,
    done: &'a AtomicU64,
}

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(out)?;
        self.done.fetch_add(n as u64, Ordering::Relaxed);
        Ok(n)
    }
}

/// Reads all bundles and passes every unpacked file to `consume`, from several threads. Returns the sorted
/// notices about files that were skipped or caused problems.
pub fn read_all(
    bundles: &[PathBuf],
    limits: &Limits,
    progress: &Progress,
    consume: &(dyn Fn(Source<'_>) + Sync),
) -> Result<Vec<Notice>, SourceError> {
    let shared = Shared {
        limits,
        queue: Mutex::new(Queue::default()),
        wake: Condvar::new(),
        notices: Mutex::new(Vec::new()),
        files: AtomicU64::new(0),
        progress,
        consume,
    };

    let lister = Worker { shared: &shared };
    let mut files = Vec::new();
    for bundle in bundles {
        let meta =
            fs::metadata(bundle).map_err(|source| SourceError::Open { path: bundle.clone(), source })?;
        let real = fs::canonicalize(bundle).unwrap_or_else(|_| bundle.clone());
        let name = memory_file_name(bundle).unwrap_or_else(|| bundle_name(&real));
        if meta.is_dir() {
            let prefix = if bundles.len() > 1 { format!("{name}/") } else { String::new() };
            fs::read_dir(bundle).map_err(|source| SourceError::Open { path: bundle.clone(), source })?;
            list(&lister, bundle, &prefix, &mut files);
        } else {
            files.push((meta.len(), Job::File { disk: bundle.clone(), logical: name }));
        }
    }

    progress.total.store(files.iter().map(|(len, _)| len).sum(), Ordering::Relaxed);
    // Start with the largest files, so that the workers finish at about the same time.
    files.sort_by_key(|(len, _)| std::cmp::Reverse(*len));
    shared.queue.lock().files = files.into_iter().map(|(_, job)| job).collect();

    std::thread::scope(|scope| {
        for _ in 1..limits.threads {
            scope.spawn(|| work(&shared));
        }
        work(&shared);
    });

    let mut notices = shared.notices.into_inner();
    notices.sort();
    notices.dedup();
    Ok(notices)
}

/// Returns the name of a file in memory (memfd_create(2)), which `/proc/PID/fd/N` leads to.
fn memory_file_name(path: &Path) -> Option<String> {
    let link = fs::read_link(path).ok()?;
    Some(link.to_str()?.strip_prefix("/memfd:")?.strip_suffix(" (deleted)")?.to_owned())
}

fn work(shared: &Shared<'_>) {
    let worker = Worker { shared };
    loop {
        let mut queue = shared.queue.lock();
        let job = loop {
            if let Some(job) = queue.members.pop_front().or_else(|| queue.files.pop_front()) {
                queue.busy += 1;
                break job;
            }
            if queue.busy == 0 {
                shared.wake.notify_all();
                return;
            }
            shared.wake.wait(&mut queue);
        };
        drop(queue);
        worker.run(job);
        shared.queue.lock().busy -= 1;
        shared.wake.notify_all();
    }
}

/// Lists a directory recursively in name order, without following links.
fn list(worker: &Worker<'_>, folder: &Path, prefix: &str, files: &mut Vec<(u64, Job)>) {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(e) => return worker.notice(prefix, NoticeKind::Unreadable, e.to_string()),
    };
    let mut names: Vec<PathBuf> = entries.filter_map(|e| e.ok().map(|e| e.path())).collect();
    names.sort();

    for path in names {
        let logical = format!("{prefix}{}", bundle_name(&path));
        let meta = match fs::symlink_metadata(&path) {
            Ok(meta) => meta,
            Err(e) => {
                worker.notice(&logical, NoticeKind::Unreadable, e.to_string());
                continue;
            }
        };

        if meta.file_type().is_symlink() {
            let target = fs::read_link(&path).map(|t| t.to_string_lossy().into_owned()).unwrap_or_default();
            worker.link(&logical, target);
        } else if meta.is_dir() {
            list(worker, &path, &format!("{logical}/"), files);
        } else if !meta.is_file() {
            worker.notice(&logical, NoticeKind::Special, "a pipe, socket or device; not opened".into());
        } else if worker.count_file(&logical) {
            files.push((meta.len(), Job::File { disk: path, logical }));
        } else {
            return;
        }
    }
}

/// Returns the notice kind for an error in the middle of a stream.
pub fn error_kind(error: &io::Error) -> NoticeKind {
    classify(error).0
}
