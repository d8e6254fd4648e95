//! Global options, and the connection to the node that they select.

use crate::failure::Failure;
use crate::remote::Remote;
use clap::Args;
use holdfast_api::Client;
use holdfast_grammar::{DEFAULT_DIR, DIR_VARIABLE};
use holdfast_node::config::DataDir;
use std::future::Future;
use std::io::ErrorKind::{ConnectionRefused, NotFound};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Maximum time to wait for a daemon that systemd has started.
const SERVICE_START_TIMEOUT: Duration = Duration::from_secs(10);
const SERVICE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Options shared by all commands.
#[derive(Args)]
pub struct Global {
    /// Data directory of the local node; commands connect to its socket
    #[arg(long, global = true, default_value = DEFAULT_DIR, env = DIR_VARIABLE, value_name = "DIR")]
    pub dir: PathBuf,
    /// Connect over TLS to the node at this address, instead of to the local node
    #[arg(long, global = true, value_name = "HOST[:PORT]", value_parser = Remote::parse)]
    pub node: Option<Remote>,
    /// With --node: file with an API token, such as a copy of admin.token from a node's data directory
    #[arg(long, global = true, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// The execution context of a command, built from the global options.
pub struct Context {
    global: Global,
}

impl Context {
    pub fn new(global: Global) -> Self {
        Self { global }
    }
    /// Returns true if the output must be JSON.
    pub fn json(&self) -> bool {
        self.global.json
    }
    /// Returns the data directory.
    pub fn dir(&self) -> DataDir {
        DataDir::new(self.global.dir.clone())
    }
    /// Returns a client for the node that the options select.
    pub fn client(&self) -> Result<Client, Failure> {
        let Some(remote) = &self.global.node else {
            let socket = self.dir().api_socket();
            if self.global.dir == Path::new(DEFAULT_DIR) {
                wait_for_starting_service(&socket);
            }
            return Ok(Client::unix(&socket));
        };
        let path = self.global.token_file.clone().ok_or(Failure::NoTokenFile)?;
        let text = std::fs::read_to_string(&path);
        let text = text.map_err(|source| Failure::File { path: path.clone(), source })?;
        let token = text.parse().map_err(|source| Failure::TokenFile { path, source })?;
        Ok(Client::tls(remote.address()?, token))
    }
    /// Fails if the options may select any of several nodes.
    pub fn require_specific_node(&self) -> Result<(), Failure> {
        Ok(self.global.node.as_ref().map_or(Ok(()), Remote::require_ip_address)?)
    }
    /// Runs `work` to completion on a new single-threaded runtime.
    pub fn block_on<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(Failure::Runtime)?.block_on(work)
    }
    /// Makes one API call, as a dry run if `dry_run` is set.
    pub fn call_or_dry_run<T, F>(
        &self,
        dry_run: bool,
        question: impl FnOnce(Client) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, holdfast_api::ApiError>>,
    {
        self.call(|client| question(if dry_run { client.dry_run() } else { client }))
    }
    /// Makes one API call and blocks until it completes.
    pub fn call<T, F>(&self, question: impl FnOnce(Client) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, holdfast_api::ApiError>>,
    {
        let client = self.client()?;
        self.block_on(async { Ok(question(client).await?) })
    }
}

/// Waits while holdfast.service runs but does not listen yet, because `systemctl start` returns before that.
fn wait_for_starting_service(socket: &Path) {
    let is_active = || {
        let mut systemctl = Command::new("systemctl");
        systemctl.args(["is-active", "--quiet", "holdfast.service"]).stderr(Stdio::null());
        systemctl.status().is_ok_and(|status| status.success())
    };
    let is_closed = |error: std::io::Error| matches!(error.kind(), NotFound | ConnectionRefused);
    let deadline = Instant::now() + SERVICE_START_TIMEOUT;
    while UnixStream::connect(socket).is_err_and(is_closed) && Instant::now() < deadline && is_active() {
        std::thread::sleep(SERVICE_POLL_INTERVAL);
    }
}
