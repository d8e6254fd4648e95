//! Reads the datastores of an ESXi host. A request that loses its connection is repeated on a new one.

use super::LiveReport;
use super::sftp::{Fault, Session};
use super::ssh::{Login, PASSWORD_MARK};
use crate::images::folder::{Entry, Folder};
use futures::future::BoxFuture;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_consensus::blocking;
use holdfast_import::printable;
use rustix::fs::FileType;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::Child;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

pub(super) const DATASTORES: &str = holdfast_import::DATASTORES;
/// Time for which an unreachable server is retried. After that, each further VM gets one attempt.
const PATIENCE: Duration = Duration::from_secs(30 * 60);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Time without a byte after which a connection is replaced, although its server still answers keepalives.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);
/// Time for a failed SSH client to print its error and exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_COMPLAINT_BYTES: u64 = 4096;

/// An ESXi host.
pub(super) struct Esxi {
    pub(super) login: Login,
    link: Mutex<Link>,
    report: LiveReport,
}

#[derive(Default)]
struct Link {
    idle: Option<(Session, Child)>,
    /// False until the first answer.
    has_worked: bool,
    broken_since: Option<Instant>,
    /// The failure of a login. No further login is tried, because ESXi would lock the account.
    denial: Option<ApiError>,
}

impl Esxi {
    pub(super) fn new(login: Login, report: LiveReport) -> Arc<Self> {
        Arc::new(Self { login, link: Mutex::default(), report })
    }

    pub(super) fn folder(self: &Arc<Self>, path: &str) -> Arc<dyn Folder> {
        Arc::new(RemoteFolder { host: self.clone(), path: path.into() })
    }

    /// Returns the path without links, and true for a folder.
    pub(super) async fn resolve(self: &Arc<Self>, path: &str) -> Result<(String, bool), ApiError> {
        self.call(path.into(), Session::resolve).await
    }

    /// Lists the datastores by their names, which are links, and then again by their UUIDs.
    pub(super) async fn datastores(self: &Arc<Self>) -> Result<Vec<String>, ApiError> {
        let mut all = self.call(DATASTORES.into(), Session::list).await?;
        all.retain(|(entry, kind)| entry.is_folder || *kind == FileType::Symlink);
        all.sort_by_key(|(entry, _)| (entry.is_folder, entry.name.clone()));
        Ok(all.into_iter().map(|(entry, _)| entry.name).collect())
    }

    /// Runs a request in its own task, so that a caller who stops polling does not keep the connection from others.
    async fn call<T: Send + 'static>(
        self: &Arc<Self>,
        path: String,
        request: impl Fn(&mut Session, &str) -> Result<T, Fault> + Copy + Send + 'static,
    ) -> Result<T, ApiError> {
        let this = self.clone();
        let work = async move {
            let mut link = this.link.lock().await;
            link.denial.clone().map_or(Ok(()), Err)?;
            loop {
                let answer = this.attempt(&mut link, path.clone(), request).await;
                this.report.lock().interruption = None;
                match answer {
                    Err(Fault::Connection(why)) => sleep(this.pause(&mut link, &why)?).await,
                    answer => {
                        link.has_worked = true;
                        link.broken_since = None;
                        return answer.map_err(|fault| this.unreadable(&path, &fault));
                    }
                }
            }
        };
        // Dropping the set ends the task.
        let mut tasks = JoinSet::new();
        tasks.spawn(work);
        let answer = tasks.join_next().await.and_then(Result::ok);
        answer.ok_or_else(|| ApiError::new(ErrorKind::Unreachable, "this host is stopping"))?
    }

    /// Dropping the future kills the client, which also ends the blocking call.
    async fn attempt<T: Send + 'static>(
        &self,
        link: &mut Link,
        path: String,
        request: impl Fn(&mut Session, &str) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        let (mut session, client) = match link.idle.take() {
            Some(idle) => idle,
            None => self.connect().await?,
        };
        let (answer, session) = blocking(move || (request(&mut session, &path), session)).await;
        match answer {
            Err(fault @ (Fault::Connection(_) | Fault::Protocol)) => Err(explain(fault, client, false).await),
            answer => {
                link.idle = Some((session, client));
                answer
            }
        }
    }

    async fn connect(&self) -> Result<(Session, Child), Fault> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(STALL_TIMEOUT))?;
        ours.set_write_timeout(Some(STALL_TIMEOUT))?;
        let client = self.login.start(theirs).await?;
        match blocking(move || Session::begin(ours)).await {
            Ok(session) => Ok((session, client)),
            Err(fault) => Err(explain(fault, client, true).await),
        }
    }

    /// Returns the time until the next attempt, or gives up.
    fn pause(&self, link: &mut Link, why: &io::Error) -> Result<Duration, ApiError> {
        let host = &self.login.address.host;
        if !link.has_worked || why.kind() == io::ErrorKind::PermissionDenied {
            let denial = ApiError::new(ErrorKind::Refused, format!("cannot log in to {host}: {why}"))
                .hint("check the user, and `password` or `ssh_key`; a key must have no passphrase");
            return Err(link.denial.insert(denial).clone());
        }
        let away = link.broken_since.get_or_insert_with(Instant::now).elapsed();
        if away > PATIENCE {
            let what = format!("{host} has not answered for {} minutes: {why}", away.as_secs() / 60);
            return Err(ApiError::new(ErrorKind::Refused, what).hint("repeat the import when it is back"));
        }
        tracing::warn!(host, %why, "an import has lost its source, and connects again");
        let minutes = PATIENCE.as_secs() / 60;
        self.report.lock().interruption = Some(format!(
            "The import has lost {host}, and tries to connect for up to {minutes} minutes: {why}."
        ));
        Ok(away.min(MAX_PAUSE))
    }

    fn unreadable(&self, path: &str, fault: &Fault) -> ApiError {
        let what = format!("cannot read {path} on {}: {fault}", self.login.address.host);
        ApiError::new(ErrorKind::Refused, printable(&what))
            .hint("check the path; ESXi also refuses the disks of a virtual machine that runs on any host")
    }
}

/// Replaces the error of a broken connection with the SSH client's message.
///
/// OpenSSH has the same exit code for all failures. A login counts as denied if it fails after it has used the password.
async fn explain(fault: Fault, mut client: Child, is_login: bool) -> Fault {
    let (Fault::Connection(_), Some(errors)) = (&fault, client.stderr.take()) else { return fault };
    let mut said = Vec::new();
    // A client that hangs has nothing to add.
    _ = timeout(EXIT_TIMEOUT, errors.take(MAX_COMPLAINT_BYTES).read_to_end(&mut said)).await;
    let said = String::from_utf8_lossy(&said);
    let is_denied = is_login && said.contains(PASSWORD_MARK);
    let said = said.replace(PASSWORD_MARK, "");
    let last = said.trim().lines().next_back().unwrap_or("the connection has closed or stalled");
    let kind = if is_denied { io::ErrorKind::PermissionDenied } else { io::ErrorKind::Other };
    io::Error::new(kind, printable(last.trim_end_matches('.'))).into()
}

struct RemoteFolder {
    host: Arc<Esxi>,
    path: String,
}

impl Folder for RemoteFolder {
    fn list(&self) -> BoxFuture<'_, Result<Vec<Entry>, ApiError>> {
        Box::pin(async {
            let mut all = self.host.call(self.path.clone(), Session::list).await?;
            // A link may lead out of the folder.
            all.retain(|(entry, kind)| entry.is_folder || *kind == FileType::RegularFile);
            Ok(all.into_iter().map(|(entry, _)| entry).collect())
        })
    }

    fn read<'a>(
        &'a self,
        name: &'a str,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>> {
        let path = format!("{}/{name}", self.path);
        Box::pin(self.host.call(path, move |session, path| session.read(path, offset, length)))
    }
}
