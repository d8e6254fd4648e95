//! A repository on S3 or SFTP, reached through `rclone serve restic --stdio`.
//!
//! The child process speaks restic's REST protocol over HTTP/2 on its standard input and output. It opens no
//! port, and exits when this process dies. Credentials reach it only through its environment.

use parking_lot::Mutex;
use std::io::{self, BufRead, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use holdfast_backup_core::{Error, ErrorKind, Result, Target};
use http::{Method, StatusCode};
use rustic_core::Id;
use tokio::runtime::Runtime;

use crate::rest::{MEDIA_TYPE, RETRY_PAUSES, advice, list_config, parse_list};
use crate::transport::{Kind, Transport};
use crate::uploads::Uploads;

/// Limit for one request. It lets a slow line upload a whole pack; rclone notices a dead line much earlier.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Time for rclone's explanation of a failure to arrive on its standard error.
const LOG_DELAY: Duration = Duration::from_millis(200);
const WINDOW_BYTES: u32 = 8 << 20;
const LOG_CHARACTERS_MAX: usize = 400;
/// The folder in which files on an SFTP server stay until they are complete.
const UNFINISHED: &str = "unfinished";

/// A credential of a [`Target`]: its key, the option of rclone, and whether it is required.
type Credential = (&'static str, &'static str, bool);

const S3_CREDENTIALS: &[Credential] = &[
    ("access-key", "ACCESS_KEY_ID", true),
    ("secret-key", "SECRET_ACCESS_KEY", true),
    ("region", "REGION", false),
];
const SFTP_CREDENTIALS: &[Credential] =
    &[("key-file", "KEY_FILE", true), ("known-hosts-file", "KNOWN_HOSTS_FILE", true)];

pub(crate) struct Rclone {
    remote: Remote,
    /// True if an interrupted upload leaves a part of its file.
    writes_in_place: bool,
    /// `None` unless the target is an S3 bucket.
    uploads: Option<Uploads>,
    sender: SendRequest<Bytes>,
    runtime: Runtime,
    /// Latest complaint on rclone's standard error, without secrets.
    log: Arc<Mutex<String>>,
    _process: Process,
}

/// The configuration of rclone for one target.
#[derive(Clone)]
struct Remote {
    location: String,
    path: String,
    environment: Vec<(String, String)>,
    secrets: Vec<String>,
}

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

struct Request<'a> {
    method: Method,
    path: String,
    range: Option<(u32, u32)>,
    body: &'a [Bytes],
    /// True if "not found" is a valid answer, and false if it is a failure.
    may_be_missing: bool,
}

impl Request<'_> {
    fn new(method: Method, path: String) -> Self {
        Self { method, path, range: None, body: &[], may_be_missing: false }
    }
}

impl Rclone {
    pub(crate) fn s3(target: &Target, endpoint: &str, path: &str) -> Result<Self> {
        // Object Lock demands a checksum with each upload. Rclone sends one only with the parts of a multipart upload.
        let options = [("TYPE", "s3"), ("PROVIDER", "Other"), ("ENDPOINT", endpoint), ("UPLOAD_CUTOFF", "0")];
        Ok(Self {
            uploads: Some(Uploads::new(target, endpoint, path)),
            ..Self::start(Remote::new(target, path, &options, S3_CREDENTIALS)?)?
        })
    }

    pub(crate) fn sftp(target: &Target, user: &str, host: &str, port: u16, path: &str) -> Result<Self> {
        let port = port.to_string();
        let options = [
            ("TYPE", "sftp"),
            ("USER", user),
            ("HOST", host),
            ("PORT", &port),
            // Many backup accounts have no shell, and may not set times.
            ("SHELL_TYPE", "none"),
            ("DISABLE_HASHCHECK", "true"),
            ("SET_MODTIME", "false"),
        ];
        Ok(Self {
            writes_in_place: true,
            ..Self::start(Remote::new(target, path, &options, SFTP_CREDENTIALS)?)?
        })
    }

    fn start(remote: Remote) -> Result<Self> {
        Self::spawn(remote.clone()).map_err(|cause| {
            let location = &remote.location;
            let message = match cause.kind() {
                io::ErrorKind::NotFound => {
                    format!("{location} needs the program rclone; install it with `apt install rclone`")
                }
                _ => format!("cannot start rclone for {location}: {cause}"),
            };
            Error::new(ErrorKind::Storage, message)
        })
    }

    /// Starts rclone as a restic server, and connects to it with HTTP/2 over its standard input and output.
    fn spawn(remote: Remote) -> io::Result<Self> {
        // Only the most detailed log has the server's reason for a failed download.
        let mut command = remote.command(&["serve", "restic", "--stdio", "-vv"], &[""]);
        let (ours, theirs) = UnixStream::pair()?;
        command
            .stdin(OwnedFd::from(theirs.try_clone()?))
            .stdout(OwnedFd::from(theirs))
            .stderr(Stdio::piped());
        let mut process = Process(command.spawn()?);
        // The command holds the child's end of the socket, which would hide the child's exit.
        drop(command);

        // A thread keeps the latest complaint from rclone's log.
        let log = Arc::new(Mutex::new(String::new()));
        let stderr = process.0.stderr.take().expect("the standard error is piped");
        let latest = log.clone();
        let log_remote = remote.clone();
        std::thread::Builder::new().name("rclone-log".into()).spawn(move || {
            log_remote.each_complaint(BufReader::new(stderr), |complaint| {
                *latest.lock() = complaint;
            });
        })?;

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        ours.set_nonblocking(true)?;
        let sender = runtime.block_on(async {
            let mut builder = h2::client::Builder::new();
            builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
            let socket = tokio::net::UnixStream::from_std(ours)?;
            let (sender, connection) = builder.handshake(socket).await.map_err(io::Error::other)?;
            tokio::spawn(connection);
            io::Result::Ok(sender)
        })?;

        Ok(Self { remote, writes_in_place: false, uploads: None, sender, runtime, log, _process: process })
    }

    /// Sends a request, and repeats it after a failure. Returns `None` if the file is missing and the request allows that.
    fn call(&self, request: &Request<'_>) -> Result<Option<Bytes>> {
        let mut pauses = RETRY_PAUSES.into_iter();
        let cause = loop {
            let exchange = async { tokio::time::timeout(REQUEST_TIMEOUT, self.exchange(request)).await };
            let cause = match self.runtime.block_on(exchange) {
                Ok(Ok((status, body))) if status.is_success() => return Ok(Some(body)),
                Ok(Ok((StatusCode::NOT_FOUND, _))) if request.may_be_missing => return Ok(None),
                Ok(Ok((status, _))) => status.to_string(),
                Ok(Err(_)) => break "rclone stopped answering".to_owned(),
                Err(_) => break "timeout".to_owned(),
            };
            let Some(pause) = pauses.next() else { break cause };
            std::thread::sleep(pause);
        };
        std::thread::sleep(LOG_DELAY);
        let log = self.log.lock().clone();
        let log = if log.contains("list failed") { self.explain_failed_list(request) } else { log };
        Err(self.failure(&request.method, &request.path, if log.is_empty() { &cause } else { &log }))
    }

    /// Returns the reason for a failed list, of which rclone's server logs only a dump of pointers. Any page of the list
    /// may have failed, so it repeats the whole list with a command that gives a message.
    fn explain_failed_list(&self, request: &Request<'_>) -> String {
        // The dump is stale if another kind of request has failed.
        let Some(folder) = request.path.strip_suffix('/') else { return String::new() };
        let repeated = self.remote.run(&["size", "--fast-list"], &[&format!("/{folder}")]);
        repeated.err().unwrap_or_else(|| "the server did not send the whole list".into())
    }

    fn failure(&self, method: &Method, path: &str, cause: &str) -> Error {
        let location = &self.remote.location;
        let advice = advice(method);
        Error::new(ErrorKind::Storage, format!("{method} {path} failed at {location}: {cause}; {advice}"))
    }

    /// Sends one HTTP/2 request to rclone, and returns the status and the body. The body of a failure is not read.
    async fn exchange(
        &self,
        request: &Request<'_>,
    ) -> std::result::Result<(StatusCode, Bytes), Box<dyn std::error::Error>> {
        let mut head = http::Request::builder()
            .method(request.method.clone())
            .uri(format!("http://localhost/{}", request.path))
            .header("accept", MEDIA_TYPE)
            .header("content-length", request.body.iter().map(Bytes::len).sum::<usize>());
        if let Some((offset, length)) = request.range {
            let last = (u64::from(offset) + u64::from(length)).saturating_sub(1);
            head = head.header("range", format!("bytes={offset}-{last}"));
        }

        let mut sender = self.sender.clone().ready().await?;
        let (response, mut upload) = sender.send_request(head.body(())?, request.body.is_empty())?;
        for (index, piece) in request.body.iter().enumerate() {
            // The server may refuse before it has the whole body. The response then tells why.
            if upload.send_data(piece.clone(), index + 1 == request.body.len()).is_err() {
                break;
            }
        }

        let (head, mut download) = response.await?.into_parts();
        let mut body = Vec::new();
        while head.status.is_success()
            && let Some(piece) = download.data().await
        {
            // A broken download is worth a retry, like a failure of the server.
            let Ok(piece) = piece else { return Ok((StatusCode::BAD_GATEWAY, Bytes::new())) };
            download.flow_control().release_capacity(piece.len())?;
            body.extend_from_slice(&piece);
        }

        Ok((head.status, body.into()))
    }
}

impl Transport for Rclone {
    fn create(&self) -> Result<()> {
        self.call(&Request::new(Method::POST, "?create=true".into())).map(drop)
    }

    fn list(&self, kind: Kind) -> Result<Vec<(Id, u32)>> {
        if kind == Kind::CONFIG {
            let request =
                Request { may_be_missing: true, ..Request::new(Method::GET, kind.dirname().into()) };
            return list_config(self, self.call(&request)?);
        }
        let body = self.call(&Request::new(Method::GET, format!("{}/", kind.dirname())))?.unwrap_or_default();
        parse_list(&self.remote.location, &body)
    }

    fn read(&self, kind: Kind, id: &Id, range: Option<(u32, u32)>) -> Result<Bytes> {
        self.call(&Request { range, ..Request::new(Method::GET, kind.file_name(id)) })
            .map(Option::unwrap_or_default)
    }

    fn write(&self, kind: Kind, id: &Id, body: &[Bytes]) -> Result<()> {
        let upload = |path: &str| self.call(&Request { body, ..Request::new(Method::POST, path.into()) });
        let name = kind.file_name(id);
        // Upload packs and locks directly, because a rename needs a new login. This is safe: no index lists a partial
        // pack, and jobs skip a partial lock.
        if !self.writes_in_place || matches!(kind, Kind::PACK | Kind::Lock | Kind::Reserve) {
            return upload(&name).map(drop);
        }
        let temporary = format!("{UNFINISHED}/{}", Id::random().to_hex().as_str());
        upload(&temporary)?;
        let rename =
            || self.remote.run(&["moveto"], &[&format!("/{temporary}"), &format!("/{name}")]).map(drop);
        let renamed = RETRY_PAUSES.into_iter().fold(rename(), |result, pause| {
            result.inspect_err(|_| std::thread::sleep(pause)).or_else(|_| rename())
        });
        renamed.map_err(|cause| self.failure(&Method::POST, &name, &cause))
    }

    fn remove_unfinished(&self, age: Duration) {
        if self.writes_in_place {
            // The folder may be missing, and the next pruning tries again.
            _ = self
                .remote
                .run(&["delete", &format!("--min-age={}s", age.as_secs())], &[&format!("/{UNFINISHED}")]);
        }
    }

    fn abort_uploads(&self, age: Duration) -> Result<()> {
        let Some(uploads) = &self.uploads else { return Ok(()) };
        let listing = self.remote.run(&["backend", "list-multipart-uploads"], &[""]);

        listing.and_then(|listing| uploads.abort_old(&listing, age)).map_err(|cause| {
            let message = format!(
                "unfinished uploads may remain at {}: {cause}; allow the key s3:ListBucketMultipartUploads, \
                 s3:ListMultipartUploadParts and s3:AbortMultipartUpload",
                self.remote.location
            );
            Error::new(ErrorKind::Storage, message)
        })
    }

    fn remove(&self, kind: Kind, id: &Id) -> Result<()> {
        let request = Request { may_be_missing: true, ..Request::new(Method::DELETE, kind.file_name(id)) };
        // Rclone also answers "not found" when the server is unreachable. Pruning must not continue then.
        if self.call(&request)?.is_none() && self.list(kind)?.iter().any(|(other, _)| other == id) {
            return self.call(&Request { may_be_missing: false, ..request }).map(drop);
        }
        Ok(())
    }
}

impl Remote {
    fn new(target: &Target, path: &str, options: &[(&str, &str)], known: &[Credential]) -> Result<Self> {
        let invalid =
            |problem: String| Error::new(ErrorKind::Invalid, format!("{} {problem}", target.location));
        if target.credentials.keys().any(|key| known.iter().all(|(name, ..)| name != key)) {
            let names: Vec<&str> = known.iter().map(|(name, ..)| *name).collect();
            return Err(invalid(format!("takes only these credentials: {}", names.join(", "))));
        }

        let credential = |name: &str| target.credentials.get(name).filter(|value| !value.is_empty());
        let mut options = options.to_vec();
        for (name, option, required) in known {
            match credential(name) {
                Some(value) => options.push((option, value)),
                None if *required => return Err(invalid(format!("needs the credential {name}"))),
                None => {}
            }
        }

        let variable =
            |(name, value): (&str, &str)| (format!("RCLONE_CONFIG_TARGET_{name}"), value.to_owned());
        let limit = target.options.bytes_per_second.map(|rate| ("RCLONE_BWLIMIT".into(), format!("{rate}B")));
        Ok(Self {
            location: target.location.clone(),
            path: path.to_owned(),
            environment: options.into_iter().map(variable).chain(limit).collect(),
            secrets: ["secret-key", "access-key"].into_iter().filter_map(credential).cloned().collect(),
        })
    }

    fn command(&self, action: &[&str], suffixes: &[&str]) -> Command {
        let mut command = Command::new("rclone");
        command.args(action).args(suffixes.iter().map(|suffix| format!("target:{}{suffix}", self.path)));
        command.args(["--config=/dev/null", "--contimeout=15s", "--timeout=2m", "--low-level-retries=3"]);
        // Only the target configures rclone. `AWS_CA_BUNDLE` would even stop it from starting.
        for (name, _) in std::env::vars_os() {
            if ["RCLONE_", "AWS_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        command.envs(self.environment.iter().cloned());
        command
    }

    /// Runs a separate process, and returns its output, or its last complaint if it fails.
    fn run(&self, action: &[&str], suffixes: &[&str]) -> std::result::Result<Vec<u8>, String> {
        let output = self.command(action, suffixes).arg("--retries=1").output();
        let output = output.map_err(|cause| format!("cannot start rclone: {cause}"))?;
        let mut last = format!("rclone ended with {}", output.status);
        self.each_complaint(&output.stderr[..], |complaint| last = complaint);
        if output.status.success() { Ok(output.stdout) } else { Err(last) }
    }

    /// Calls `receive` with each complaint in rclone's log, without its date and any secret. A complaint of several lines
    /// is passed again with each further line.
    fn each_complaint(&self, log: impl BufRead, mut receive: impl FnMut(String)) {
        let mut complaint: Option<String> = None;
        for line in log.split(b'\n').map_while(io::Result::ok) {
            let line = String::from_utf8_lossy(&line).into_owned();
            // A message begins with its date. Other lines continue a message.
            let text = if line.starts_with(|first: char| first.is_ascii_digit()) {
                let text = line.splitn(3, ' ').last().unwrap_or_default();
                let is_detail = text.starts_with("DEBUG") || text.starts_with("INFO");
                let reason = text.split_once(" request ").and_then(|(_, rest)| rest.split_once("error: "));
                if is_detail { reason.map(|(_, reason)| reason.to_owned()) } else { Some(text.to_owned()) }
            } else {
                complaint.map(|start| format!("{start} {}", line.trim()))
            };
            complaint = text.map(|text| {
                let text = self.secrets.iter().fold(text, |text, secret| text.replace(secret, "(hidden)"));
                text.trim_end_matches(['.', ' ']).chars().take(LOG_CHARACTERS_MAX).collect()
            });
            complaint.iter().cloned().for_each(&mut receive);
        }
    }
}
