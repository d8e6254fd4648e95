//! Global options, and the connection to the host that they select.

use crate::failure::Failure;
use crate::local::{Local, Machine};
use crate::question::Asker;
use crate::remote::Remote;
use crate::wording::Flags;
use clap::Args;
use holdfast_api::cluster::ObjectType;
use holdfast_api::endpoint::{Empty, Endpoint, PathParams};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::local::api_socket;
use holdfast_api::pins::Pins;
use holdfast_api::{ApiError, Client, ErrorKind};
use holdfast_grammar::{DEFAULT_DIR, DIR_VARIABLE};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::future::Future;
use std::io::ErrorKind::{ConnectionRefused, NotFound};
use std::io::{Write, stderr};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum time to wait for a daemon that systemd has started.
const SERVICE_START_TIMEOUT: Duration = Duration::from_secs(10);
const SERVICE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of attempts at a change that other changes of the same object overtake.
const EDIT_ATTEMPTS: usize = 20;

/// Options shared by all commands.
#[derive(Args)]
pub struct Global {
    /// Data directory of the local host; commands connect to its socket
    #[arg(long, global = true, default_value = DEFAULT_DIR, env = DIR_VARIABLE, value_name = "DIR")]
    pub dir: PathBuf,
    /// Connect over TLS to the host at this address, instead of to the local host
    #[arg(long, global = true, env = "HOLDFAST_CONNECT", value_name = "HOST[:PORT]", value_parser = Remote::parse)]
    pub connect: Option<Remote>,
    /// With --connect: file with an API token, such as a copy of admin.token from a host's data directory
    #[arg(long, global = true, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    /// Ask no question; without a terminal, a change that cannot be undone needs this
    #[arg(long, short, global = true)]
    pub yes: bool,
}

/// The execution context of a command, built from the global options.
#[derive(Clone)]
pub struct Context {
    pub flags: Flags,
    pub(crate) machine: &'static dyn Machine,
    /// `None` sends requests without a question, and without the dry run that a question may need.
    asker: Option<Asker>,
    pins: Pins,
    global: Rc<Global>,
    is_dry_run: bool,
    revision: Option<String>,
}

impl Context {
    pub fn new(global: Global, flags: Flags, machine: &'static dyn Machine) -> Self {
        let asker = Some(Asker { yes: global.yes, json: global.json, ..Asker::default() });
        Self {
            flags,
            machine,
            asker,
            pins: Pins::default(),
            global: global.into(),
            is_dry_run: false,
            revision: None,
        }
    }

    /// Returns a context whose changes are only validated, if `is_dry_run` is true.
    pub fn dry_run(&self, is_dry_run: bool) -> Self {
        Self { is_dry_run, ..self.clone() }
    }
    /// Reads an object and lets `edit` write it back, again and again until no other change has come between the two.
    pub fn edit<O, T>(
        &self,
        read: impl Fn() -> Result<O, Failure>,
        revision: fn(&O) -> &String,
        edit: impl Fn(&Context, O) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut attempts = 1;
        loop {
            let old = read()?;
            let revision = Some(revision(&old).clone());
            match edit(&Self { revision, ..self.clone() }, old) {
                Err(Failure::Api(error)) if error.kind == ErrorKind::Changed && attempts < EDIT_ATTEMPTS => {}
                result => return result,
            }
            attempts += 1;
        }
    }
    /// Returns a context for a request that may need confirmation. The prompt shows `facts`, and may ask to type `name`.
    pub fn about(&self, name: &str, facts: &str) -> Self {
        let asker =
            self.asker.clone().map(|old| Asker { name: Some(name.into()), facts: facts.into(), ..old });
        Self { asker, ..self.clone() }
    }
    /// Returns a context that never asks, unless `may_ask` is true.
    pub fn asking(&self, may_ask: bool) -> Self {
        Self { asker: self.asker.clone().filter(|_| may_ask), ..self.clone() }
    }
    /// Returns true if the output must be JSON.
    pub fn json(&self) -> bool {
        self.global.json
    }
    /// Returns the data directory.
    pub fn dir(&self) -> &Path {
        &self.global.dir
    }
    /// Hands a command to the program.
    pub(crate) fn run_locally(&self, command: Local) -> Result<(), Failure> {
        self.machine.run(self, command)
    }
    /// Returns the data directory, for a command that cannot act on another host.
    pub fn local_dir(&self) -> Result<&Path, ApiError> {
        let refuse = |what: &str, hint: &str| Err(ApiError::new(ErrorKind::Invalid, what).hint(hint));
        match (&self.global.connect, &self.global.token_file) {
            (Some(_), _) => refuse(
                "this command acts only on the machine on which it runs",
                "run it on the host itself, without --connect and HOLDFAST_CONNECT",
            ),
            (None, Some(_)) => {
                refuse("--token-file needs --connect", "a local command takes no token, and has all rights")
            }
            (None, None) => Ok(self.dir()),
        }
    }
    /// Returns true if the data directory is that of the packaged unit.
    pub fn is_for_unit(&self) -> bool {
        self.global.dir == Path::new(DEFAULT_DIR)
    }
    /// Returns a client for the host that the options select.
    pub fn client(&self) -> Result<Client, Failure> {
        // A closed stream must not fail the command.
        let show = |text: &str| _ = writeln!(stderr(), "Still working: {}.", crate::output::printable(text));
        let mut client = self.select_host()?;
        if let Some(asker) = self.asker.clone() {
            client = client.with_questions(Arc::new(move |question| asker.ask(question)));
        }
        let client = client.with_pins(self.pins.clone()).if_match(self.revision.clone());
        let client = if self.json() { client } else { client.with_progress(show) };
        Ok(if self.is_dry_run { client.dry_run() } else { client })
    }

    fn select_host(&self) -> Result<Client, Failure> {
        let Some(remote) = &self.global.connect else {
            let socket = api_socket(self.local_dir()?);
            if self.is_for_unit() && is_closed(&socket) {
                // Check the address here, because a daemon that waits for its address cannot report that itself.
                self.machine.check_address(self.dir())?;
                wait_for_starting_service(&socket)?;
            }
            return Ok(Client::unix(&socket));
        };
        let Some(path) = self.global.token_file.clone() else { return crate::login::saved_client(remote) };
        let address = remote.address()?;
        // Detect a token that was given in place of a path, because the error for a missing file would print the secret.
        if Client::with_token(address, &path.to_string_lossy()).is_ok() {
            let error = ApiError::new(ErrorKind::Invalid, "--token-file takes a file, not the token itself");
            return Err(error.hint("store the token in a file that only you can read").into());
        }
        let text = crate::value::read_text(&path)?;
        Client::with_token(address, &text).map_err(|source| Failure::TokenFile { path, source })
    }
    /// Returns the value of `--connect`, for a command that needs it.
    pub fn remote(&self) -> Result<&Remote, ApiError> {
        self.global.connect.as_ref().ok_or_else(|| {
            ApiError::new(ErrorKind::Invalid, "this command needs the address of a host")
                .hint("give --connect; on a host, root needs no login")
        })
    }
    /// Returns true if the options select the local daemon, and that has stopped for a shutdown of the cluster.
    pub fn has_halted_with_cluster(&self) -> bool {
        self.global.connect.is_none()
            && is_closed(&api_socket(self.dir()))
            && self.machine.has_halted(self.dir())
    }
    /// Fails if the options may select any of several hosts.
    pub fn require_specific_host(&self) -> Result<(), Failure> {
        Ok(self.global.connect.as_ref().map_or(Ok(()), Remote::require_ip_address)?)
    }
    /// Runs `work` to completion on a new single-threaded runtime.
    pub fn block_on<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let mut result = None;
        run(pin!(async { result = Some(work.await) }))?;
        result.expect("the work has ended")
    }

    /// Calls an endpoint that takes neither a query nor a body.
    pub fn ask<P: PathParams, A: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<P, Empty, Empty, A>,
        path: impl Into<P>,
    ) -> Result<A, Failure> {
        self.block_on(async { Ok(self.client()?.ask(endpoint, path).await?) })
    }

    /// Calls an endpoint with a body.
    pub fn send<P: PathParams, B: Serialize, A: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<P, Empty, B, A>,
        path: impl Into<P>,
        body: &B,
    ) -> Result<A, Failure> {
        self.block_on(async { Ok(self.client()?.send(endpoint, path, body).await?) })
    }

    /// Calls an endpoint with a query.
    pub fn query<P: PathParams, Q: Serialize, A: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<P, Q, Empty, A>,
        path: impl Into<P>,
        query: &Q,
    ) -> Result<A, Failure> {
        self.block_on(async { Ok(self.client()?.query(endpoint, path, query).await?) })
    }

    /// Returns the item of a list whose `key` is `name`. Later requests for that name reach the same object.
    pub fn find<A: DeserializeOwned>(
        &self,
        list: &Endpoint<(), ListQuery, Empty, List<A>>,
        what: ObjectType,
        name: &str,
        key: fn(&A) -> String,
    ) -> Result<A, Failure> {
        if let Some(item) = self.block_on(async { Ok(self.client()?.item(list, name).await?) })? {
            return Ok(item);
        }

        // Some kinds of object have no path of their own.
        let found = self.all_pages(list, ())?.into_iter().find(|item| key(item) == name);
        found.ok_or_else(|| ApiError::not_found(what, name).into())
    }

    /// Fetches every page of a list.
    pub fn all_pages<P: PathParams + Clone, A: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<P, ListQuery, Empty, List<A>>,
        path: impl Into<P>,
    ) -> Result<Vec<A>, Failure> {
        self.block_on(async { Ok(self.client()?.all_pages(endpoint, path).await?) })
    }
}

/// Returns true if no daemon listens on the socket.
fn is_closed(socket: &Path) -> bool {
    UnixStream::connect(socket).is_err_and(|error| matches!(error.kind(), NotFound | ConnectionRefused))
}

/// Waits while holdfast.service runs but does not listen yet, because `systemctl start` returns before that.
fn wait_for_starting_service(socket: &Path) -> Result<(), ApiError> {
    let is_active = || {
        let mut systemctl = Command::new("systemctl");
        systemctl.args(["is-active", "--quiet", "holdfast.service"]).stderr(Stdio::null());
        systemctl.status().is_ok_and(|status| status.success())
    };
    let deadline = Instant::now() + SERVICE_START_TIMEOUT;
    while is_closed(socket) && is_active() {
        if Instant::now() >= deadline {
            return Err(ApiError::new(
                ErrorKind::Unreachable,
                "holdfast.service runs, but does not answer yet",
            )
            .hint(
                "see `journalctl -u holdfast -e`; a changed holdfast.toml needs `systemctl restart holdfast`",
            ));
        }
        std::thread::sleep(SERVICE_POLL_INTERVAL);
    }
    Ok(())
}

/// Runs `work` to its end. It takes no type parameter, so that the runtime is compiled only once.
fn run(work: Pin<&mut dyn Future<Output = ()>>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(Failure::Runtime)?.block_on(work);
    Ok(())
}
