//! The connection to an ESXi host, which all reads of an import share (docs/design/vms.md#esxi).
//!
//! Each call is a task on the line's own thread, so a caller that stops polling holds up nobody. A call that loses its
//! connection is repeated on a new one. Only one login runs at a time, and none follows one that was denied.

use super::LiveReport;
use super::sftp::{Fault, MAX_REQUESTS, PIECE_BYTES, Session};
use super::ssh::{Client, PASSWORD_MARK};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_image_files::folder::{Entry, SOURCE_UNREACHABLE, SOURCE_UNREADABLE};
use holdfast_import::printable;
use rustix::fs::FileType;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::Child;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Mutex, Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// Time for which an unreachable server is retried. After that, each further VM gets one attempt.
const PATIENCE: Duration = Duration::from_secs(30 * 60);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Time for a failed SSH client to print its error and exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_COMPLAINT_BYTES: u64 = 4096;

/// The means to call a host. Dropping it ends the thread, all calls and the SSH client.
pub(super) struct Line {
    peer: Arc<Peer>,
    runtime: Handle,
    _alive: oneshot::Sender<()>,
}

/// The state that the calls share.
struct Peer {
    host: String,
    client: Arc<dyn Client>,
    report: LiveReport,
    /// A permit for each request that the running calls may have sent. Calls begin in the order of their arrival, so a
    /// lost connection interrupts only a few of them.
    room: Semaphore,
    link: Mutex<Link>,
    contact: parking_lot::Mutex<Contact>,
}

#[derive(Default)]
struct Link {
    open: Option<(Arc<Session>, Child)>,
    /// The failure of a login. No further login is tried, because ESXi would lock the account.
    denial: Option<ApiError>,
    /// The last failure to connect, with its time. It also ends the calls that were waiting then.
    failure: Option<(Instant, ApiError)>,
}

#[derive(Clone, Copy)]
enum Contact {
    Never,
    Answering,
    LostSince(Instant),
}

/// The end of a connection or of a login, in the words of the SSH client.
struct Loss {
    why: String,
    is_denied: bool,
}

impl Line {
    pub(super) fn new(host: String, client: Arc<dyn Client>, report: LiveReport) -> io::Result<Self> {
        let (alive, dropped) = oneshot::channel();
        let (tell, told) = std::sync::mpsc::sync_channel(1);
        // The thread builds its runtime, because the caller's runtime would not allow dropping it after a failure.
        std::thread::Builder::new().name("import".into()).spawn(
            move || match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    _ = tell.send(Ok(runtime.handle().clone()));
                    _ = runtime.block_on(dropped);
                }
                Err(error) => _ = tell.send(Err(error)),
            },
        )?;
        let runtime = told.recv().map_err(io::Error::other)??;

        let room = Semaphore::new(MAX_REQUESTS);
        let peer =
            Peer { host, client, report, room, link: Mutex::default(), contact: Contact::Never.into() };
        Ok(Self { peer: Arc::new(peer), runtime, _alive: alive })
    }

    /// Returns the path without links, and true for a folder.
    pub(super) async fn resolve(&self, path: &str) -> Result<(String, bool), ApiError> {
        let answer = self.call(1, path, |session, path| async move { session.resolve(&path).await }).await?;
        answer.map_err(|fault| self.peer.unreadable(path, &fault))
    }

    /// Lists a folder. It takes all the room, so that no read has a file open meanwhile.
    pub(super) async fn list(&self, path: &str) -> Result<Vec<(Entry, FileType)>, ApiError> {
        let answer = self.call(MAX_REQUESTS, path, |session, path| async move { session.list(&path).await });
        answer.await?.map_err(|fault| self.peer.unreadable(path, &fault))
    }

    /// Reads exactly `length` bytes.
    pub(super) async fn read(&self, path: String, offset: u64, length: usize) -> Result<Vec<u8>, ApiError> {
        let answer = self.call(length.div_ceil(PIECE_BYTES), &path, move |session, path| async move {
            session.read(&path, offset, length).await
        });
        answer.await?.map_err(|fault| match fault {
            Fault::Refused(_) => self.peer.unreadable(&path, &fault).code(SOURCE_UNREADABLE),
            _ => self.peer.unreadable(&path, &fault),
        })
    }

    /// Runs `work`, which has up to `requests` requests in flight, until it gets an answer. The outer error says that there
    /// is no connection.
    ///
    /// If the caller leaves, the work does not begin, and is not repeated. An attempt or a login that has begun runs to
    /// its end, so that no open file and no wrong password goes unnoticed.
    async fn call<T: Send + 'static, F: Future<Output = Result<T, Fault>> + Send>(
        &self,
        requests: usize,
        path: &str,
        work: impl Fn(Arc<Session>, String) -> F + Send + 'static,
    ) -> Result<Result<T, Fault>, ApiError> {
        let (mut reply, answer) = oneshot::channel();
        let peer = self.peer.clone();
        let path = path.to_owned();
        let called = Instant::now();
        self.runtime.spawn(async move {
            let _room = tokio::select! {
                biased;
                () = reply.closed() => return,
                room = peer.room.acquire_many(requests.clamp(1, MAX_REQUESTS) as u32) => room,
            };

            let outcome = loop {
                let session = match peer.session(called, || !reply.is_closed()).await {
                    Ok(Some(session)) => session,
                    Ok(None) => return,
                    Err(error) => break Err(error),
                };
                let answer = work(session, path.clone()).await;
                if !matches!(answer, Err(Fault::Connection)) {
                    *peer.contact.lock() = Contact::Answering;
                    break Ok(answer);
                }
            };
            _ = reply.send(outcome);
        });
        answer.await.map_err(|_| ApiError::new(ErrorKind::Internal, "a read of the source has crashed"))?
    }
}

impl Peer {
    /// Returns a working session for a call that began at `called`, or `None` if its caller has left.
    async fn session(
        &self,
        called: Instant,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Option<Arc<Session>>, ApiError> {
        let mut link = self.link.lock().await;
        let session = loop {
            if !is_wanted() {
                break Ok(None);
            }
            let failure = link.failure.as_ref().filter(|(at, _)| *at > called).map(|(_, error)| error);
            if let Some(error) = link.denial.as_ref().or(failure) {
                break Err(error.clone());
            }

            if let Some((session, _)) = link.open.as_ref().filter(|(session, _)| session.end().is_none()) {
                break Ok(Some(session.clone()));
            }
            if let Err(error) = self.mend(&mut link).await {
                link.failure = Some((Instant::now(), error.clone()));
                break Err(error);
            }
        };
        self.report.lock().interruption = None;
        session
    }

    /// Takes one step towards a new session: it removes the ended one, or logs in. A loss is followed by a pause.
    async fn mend(&self, link: &mut Link) -> Result<(), ApiError> {
        let loss = match link.open.take() {
            Some((session, client)) => match session.end() {
                Some(Fault::Protocol) => return Ok(()),
                _ => explain(client, false).await,
            },
            None => match self.start_client().await {
                Err(error) => Loss { why: error.to_string(), is_denied: false },
                Ok((stream, client)) => match Session::begin(stream).await {
                    Ok(session) => {
                        link.open = Some((Arc::new(session), client));
                        return Ok(());
                    }
                    Err(Fault::Connection) => explain(client, true).await,
                    Err(fault) => {
                        let error = unreachable(format!("cannot use {}: {fault}", self.host));
                        return Err(error.hint("check that `sftp` can log in to it as this user"));
                    }
                },
            },
        };
        sleep(self.pause(link, &loss)?).await;
        Ok(())
    }

    async fn start_client(&self) -> io::Result<(tokio::net::UnixStream, Child)> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        Ok((tokio::net::UnixStream::from_std(ours)?, self.client.start(theirs).await?))
    }

    /// Returns the time until the next attempt, or gives up.
    fn pause(&self, link: &mut Link, Loss { why, is_denied }: &Loss) -> Result<Duration, ApiError> {
        let host = &self.host;
        let contact = *self.contact.lock();
        let since = match (contact, is_denied) {
            (Contact::Never, _) | (_, true) => {
                let denial = unreachable(format!("cannot log in to {host}: {why}"))
                    .hint("check the user, and `password` or `ssh_key`; a key must have no passphrase");
                return Err(link.denial.insert(denial).clone());
            }
            (Contact::Answering, _) => Instant::now(),
            (Contact::LostSince(since), _) => since,
        };
        *self.contact.lock() = Contact::LostSince(since);

        let away = since.elapsed();
        if away > PATIENCE {
            let what = format!("{host} has not answered for {} minutes: {why}", away.as_secs() / 60);
            return Err(unreachable(what).hint("repeat the import when it is back"));
        }

        tracing::warn!(host, %why, "an import has lost its source, and connects again");
        let minutes = PATIENCE.as_secs() / 60;
        self.report.lock().interruption = Some(format!(
            "The import has lost {host}, and tries to connect for up to {minutes} minutes: {why}."
        ));
        Ok(away.min(MAX_PAUSE))
    }

    fn unreadable(&self, path: &str, fault: &Fault) -> ApiError {
        let what = format!("cannot read {path} on {}: {fault}", self.host);
        ApiError::new(ErrorKind::Refused, printable(&what))
            .hint("check the path; ESXi also refuses the disks of a virtual machine that runs on any host")
    }
}

fn unreachable(what: String) -> ApiError {
    ApiError::new(ErrorKind::Refused, what).code(SOURCE_UNREACHABLE)
}

/// Reads the message of an SSH client whose connection has ended.
///
/// OpenSSH has the same exit code for all failures. A login counts as denied if it fails after it has used the password.
async fn explain(mut client: Child, is_login: bool) -> Loss {
    let mut said = Vec::new();
    if let Some(errors) = client.stderr.take() {
        // A client that hangs has nothing to add.
        _ = timeout(EXIT_TIMEOUT, errors.take(MAX_COMPLAINT_BYTES).read_to_end(&mut said)).await;
    }
    let said = String::from_utf8_lossy(&said);
    let is_denied = is_login && said.contains(PASSWORD_MARK);
    let said = said.replace(PASSWORD_MARK, "");
    let last = said.trim().lines().next_back().map(|line| printable(line.trim_end_matches('.')));
    Loss { why: last.unwrap_or_else(|| Fault::Connection.to_string()), is_denied }
}

#[cfg(test)]
mod tests;
