//! Serves the guard's summary to the node's daemon and to `check`: one JSON document for each connection.

use crate::job::Job;
use holdfast_alarm::GuardSummary;
use std::io::{self, Write};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(1);
/// Time without progress after which the guard stops answering. Its summary would otherwise hide that it hangs.
const STALE_AFTER: Duration = Duration::from_secs(10);

/// The summary that the socket serves, and the time when the guard last confirmed it.
#[derive(Clone)]
pub struct Published(Arc<Mutex<(Vec<u8>, Instant)>>);

impl Published {
    pub fn new() -> Published {
        Published(Arc::new(Mutex::new((Vec::new(), Instant::now()))))
    }

    fn lock(&self) -> MutexGuard<'_, (Vec<u8>, Instant)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, summary: GuardSummary) {
        self.lock().0 = serde_json::to_vec(&summary.bounded()).unwrap_or_default();
    }

    /// Declares that the guard is at work.
    pub fn confirm(&self) {
        self.lock().1 = Instant::now();
    }

    /// Serves on a thread of its own until the process ends. The umask admits only the guard's user.
    pub fn serve(&self, path: &Path) -> io::Result<()> {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        if path.metadata().is_ok_and(|about| about.file_type().is_socket())
            && UnixStream::connect(path).is_err()
        {
            std::fs::remove_file(path)?;
        }
        let (listener, published) = (UnixListener::bind(path)?, self.clone());
        std::thread::Builder::new().spawn(move || {
            for stream in listener.incoming() {
                let Ok(mut stream) = stream.inspect_err(|_| std::thread::sleep(TIMEOUT)) else { continue };
                let (json, confirmed) = published.lock().clone();
                if confirmed.elapsed() < STALE_AFTER {
                    // The daemon asks again.
                    _ = stream.set_write_timeout(Some(TIMEOUT)).and_then(|()| stream.write_all(&json));
                }
            }
        })?;
        Ok(())
    }
}

/// Returns the summary of the guard that listens at `path`, if it answers.
pub fn ask(path: &Path) -> Option<GuardSummary> {
    let path = path.to_owned();
    // Even the connection waits if a stopped guard's queue is full.
    let ask = move |_| serde_json::from_reader(io::BufReader::new(UnixStream::connect(path).ok()?)).ok();
    Job::start(ask).ok()?.finish(2 * TIMEOUT, || {}).ok()?
}
