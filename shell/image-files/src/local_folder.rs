//! A folder of this host. A job reads its files, because a share may hang (docs/design/backups.md#hung-shares).

use super::folder::{Entry, Folder};
use futures::future::BoxFuture;
use holdfast_api::ApiError;
use holdfast_consensus::blocking;
use holdfast_host::Shared;
use holdfast_host::callers::Caller;
use holdfast_host::system::folder_job::{Request, Root};
use holdfast_host::system::path_job::{self, HeldFile, Question, SHARE_TIMEOUT, job_failed, json_line};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Child;
use tokio::sync::Mutex;

/// Time for which an open folder may hang. A copy outlasts a restart of the share's server.
const STALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// An open folder. Neither a name nor a link leads out of it.
pub struct LocalFolder {
    /// The name for messages.
    name: String,
    connection: Arc<Mutex<BufReader<UnixStream>>>,
    /// The same connection, which can be closed while a thread waits for it.
    socket: UnixStream,
    _job: Child,
}

impl LocalFolder {
    /// Opens the folder at `path`, if the caller may read it.
    pub async fn open(shared: &Shared, caller: &Caller, path: &str) -> Result<Self, ApiError> {
        let place = shared.config.paths.place_to_read(caller, path)?;
        Self::start(path, Root::Folder { path: path.into(), place }).await
    }

    /// Returns a folder that has only `file`.
    pub async fn of_file(name: &str, file: &HeldFile) -> Result<Self, ApiError> {
        Self::start(name, Root::File { path: file.opened.path.clone(), name: name.into() }).await
    }

    async fn start(name: &str, root: Root) -> Result<Self, ApiError> {
        let start = async {
            let (socket, theirs) = UnixStream::pair()?;
            let input = OwnedFd::from(theirs.try_clone()?);
            let job = path_job::start(input.into(), OwnedFd::from(theirs).into()).await?;
            let connection = Arc::new(Mutex::new(BufReader::new(socket.try_clone()?)));
            io::Result::Ok(Self { name: name.into(), connection, socket, _job: job })
        };
        let folder = start.await.map_err(|error| job_failed(name, error))?;
        let ((), _) = folder.ask(Question::Serve(root), 0, SHARE_TIMEOUT).await?;
        Ok(folder)
    }

    /// Returns the answer, and the `length` bytes that follow it.
    async fn ask<T: DeserializeOwned + Send + 'static>(
        &self,
        request: impl Serialize + Send + 'static,
        length: usize,
        limit: Duration,
    ) -> Result<(T, Vec<u8>), ApiError> {
        let answer = async {
            let mut connection = self.connection.clone().lock_owned().await;
            // The thread reads the whole answer even if this future is dropped, so the next request gets its own.
            let converse = move || {
                connection.get_mut().write_all(&json_line(&request)?)?;
                let mut line = String::new();
                connection.read_line(&mut line)?;
                let answer: Result<T, ApiError> = serde_json::from_str(&line)?;
                let mut data = vec![0; if answer.is_ok() { length } else { 0 }];
                connection.read_exact(&mut data)?;
                io::Result::Ok(answer.map(|answer| (answer, data)))
            };
            blocking(converse).await.map_err(|error| job_failed(&self.name, error))?
        };
        path_job::in_time(limit, &self.name, answer).await
    }
}

impl Folder for LocalFolder {
    fn list(&self) -> BoxFuture<'_, Result<Vec<Entry>, ApiError>> {
        Box::pin(async move { Ok(self.ask(Request::List, 0, STALL_TIMEOUT).await?.0) })
    }

    fn read<'a>(
        &'a self,
        name: &'a str,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>> {
        let request = Request::Read { name: name.into(), offset, length };
        Box::pin(async move { Ok(self.ask::<()>(request, length, STALL_TIMEOUT).await?.1) })
    }

    fn data_ranges<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Vec<Range<u64>>>, ApiError>> {
        Box::pin(async move { Ok(self.ask(Request::DataRanges(name.into()), 0, STALL_TIMEOUT).await?.0) })
    }
}

impl Drop for LocalFolder {
    fn drop(&mut self) {
        // A job that hangs may survive its signal. The call fails only if the job has gone.
        let _ = self.socket.shutdown(std::net::Shutdown::Both);
    }
}
