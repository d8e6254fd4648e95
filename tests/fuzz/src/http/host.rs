//! A real single-host cluster in this process, with a volume and a stopped VM.
//!
//! Requests must not affect the host, so most changes are made as dry runs. An endpoint without dry runs then
//! parses the request, and refuses it.

use super::{ADMIN, SESSION, VIEWER};
use axum::http::{Method, Request, header};
use bytes::Bytes;
use holdfast_api::access::{CREATE_API_TOKEN, CreateApiToken};
use holdfast_api::disk_spec::DiskSpec;
use holdfast_api::endpoint::Role;
use holdfast_api::local::Ports;
use holdfast_api::login::{CREATE_LOGIN_LINK, CreateLoginLink};
use holdfast_api::vms::{CREATE_VM, CreateDisk, CreateVm, VmSettingsPatch};
use holdfast_api::volumes::{CREATE_VOLUME, CreateVolume};
use holdfast_api::{ApiError, Client};
use holdfast_daemon::setup::{self, SetupOptions};
use holdfast_host::config::{DataDir, RunOptions};
use http_body_util::Full;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Names of the host's objects.
pub(super) const HOST: &str = "alpha";
pub(super) const VOLUME: &str = "data";
pub(super) const VM: &str = "web";

/// Endpoints that are really executed. They have no dry run, but change only the cluster's own state.
const HARMLESS: [&str; 5] = ["/v1/join", "/v1/login-links", "/v1/api-tokens", "/v1/chap", "/v1/mutes"];
const START_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Host {
    tls: Client,
    /// The header that identifies each caller.
    credentials: BTreeMap<u8, (header::HeaderName, header::HeaderValue)>,
    connection: Option<SendRequest<Full<Bytes>>>,
}

/// Repeats a request until the starting host accepts it.
async fn retry<T>(request: impl AsyncFn() -> Result<T, ApiError>) -> T {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match request().await {
            Ok(response) => return response,
            Err(error) => assert!(Instant::now() < deadline, "the host does not become ready: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

impl Host {
    /// Starts a one-host cluster in `dir`, with a volume and a stopped VM for the requests to act on. Also obtains the
    /// credentials of three callers: an admin, a viewer and a console session.
    pub(super) async fn start(dir: PathBuf) -> Self {
        // The process ID keeps the address apart from those of other clusters on this host.
        let [_, high, middle, low] = std::process::id().to_be_bytes();
        let options = SetupOptions {
            management_address: None,
            dir: dir.clone(),
            address: [127, 220 + high % 32, middle, low].into(),
            name: HOST.into(),
            ports: Ports::default(),
            disks: vec![DiskSpec { path: dir.with_extension("img"), size: Some(1 << 30) }],
            wipe: false,
            is_for_unit: false,
        };
        setup::init(&options, "fuzz", &mut |_, _| {}).expect("a cluster can be created");

        let admin = DataDir::new(&dir).load_admin_token().expect("the host has a token");
        let address = (options.address, options.ports.api).into();
        let options = RunOptions {
            is_demo: true,
            guard_socket: dir.join("guard.sock"),
            dir,
            replace_after: Duration::from_secs(600),
            evacuate_after: Duration::ZERO,
            localize_after: Duration::ZERO,
            scrub_every: Duration::ZERO,
        };
        std::thread::spawn(move || holdfast_daemon::run(&options).expect("the host runs"));

        let client = Client::tls(address, admin);
        let volume = CreateVolume { name: VOLUME.into(), size: 1 << 20, ..CreateVolume::default() };
        retry(async || match client.send(&CREATE_VOLUME, (), &volume).await {
            Ok(_) => Ok(()),
            // An earlier attempt may have succeeded after its timeout.
            Err(error) => client.ask(&holdfast_api::volumes::VOLUME, VOLUME).await.map(drop).or(Err(error)),
        })
        .await;

        let disks = vec![CreateDisk { size: Some(1 << 20), ..CreateDisk::default() }];
        let vm = CreateVm {
            name: VM.into(),
            settings: VmSettingsPatch { memory: Some(128 << 20), ..Default::default() },
            disks,
            stopped: true,
            ..CreateVm::default()
        };
        retry(async || {
            match client.send(&CREATE_VM, (), &CreateVm { overcommit: true, ..vm.clone() }).await {
                Ok(_) => Ok(()),
                Err(error) => client.ask(&holdfast_api::vms::VM, VM).await.map(drop).or(Err(error)),
            }
        })
        .await;

        let request =
            CreateApiToken { name: "fuzz-viewer".into(), role: Role::Viewer, tag: None, days: None };
        let viewer = client.send(&CREATE_API_TOKEN, (), &request).await.expect("a token").token;
        let request = CreateLoginLink { role: Some(Role::Viewer) };
        let link = client.send(&CREATE_LOGIN_LINK, (), &request).await.expect("a login link");

        // Open the login link to get the session's cookie.
        let mut host = Self { tls: client, credentials: Default::default(), connection: None };
        let login = Request::get(link.url).body(Full::default()).expect("a request");
        let login = host.connect().await.send_request(login).await.expect("the host responds");
        let bearer =
            |token: String| (header::AUTHORIZATION, format!("Bearer {token}").parse().expect("text"));
        let cookie = (header::COOKIE, login.headers()[header::SET_COOKIE].clone());
        host.credentials =
            [(ADMIN, bearer(admin.to_string())), (VIEWER, bearer(viewer)), (SESSION, cookie)].into();
        host
    }

    /// Sends a request and checks the response. Returns true if the request succeeded.
    ///
    /// `caller` selects the credentials that are added to the request.
    pub(super) async fn serve(&mut self, caller: u8, request: Request<Bytes>) -> bool {
        let Some(mut request) = make_harmless(caller, request) else { return false };
        // A logout with the cookie would end the session for all later inputs.
        let is_session_logout = caller == SESSION && request.uri().path().ends_with("/logout");
        if !is_session_logout && let Some((name, value)) = self.credentials.get(&caller) {
            request.headers_mut().append(name, value.clone());
        }

        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await,
        };
        let method = request.method().clone();
        let path = request.uri().path().to_owned();

        // Try the kept connection first.
        let ready = connection.ready().await;
        let response = match ready {
            Ok(()) => connection.try_send_request(request.clone().map(Full::new)).await.ok(),
            Err(_) => None,
        };
        let response = match response {
            Some(response) => response,
            // The server closes idle connections, and those with an unread body. A new one must work.
            None => {
                connection = self.connect().await;
                connection.send_request(request.map(Full::new)).await.expect("the host responds")
            }
        };

        super::check_authorisation(caller, &method, &path, &response);
        let succeeded = response.status().is_success();

        // Keep the connection for the next request if it is still usable.
        if super::check(&method, response).await {
            self.connection = Some(connection);
        }
        succeeded
    }

    async fn connect(&self) -> SendRequest<Full<Bytes>> {
        let stream = self.tls.connect().await.expect("the host listens");
        let (connection, driver) = handshake(TokioIo::new(stream)).await.expect("a connection");
        tokio::spawn(driver);
        connection
    }
}

/// Turns a change into a dry run. Returns `None` if the request must not be sent at all.
fn make_harmless(caller: u8, mut request: Request<Bytes>) -> Option<Request<Bytes>> {
    let path = request.uri().path();
    let query = request.uri().query().unwrap_or_default();
    // Even a dry run makes the host open the source of a disk, which may be any file. Like the server, this
    // ignores bytes after the JSON value.
    let first = serde_json::Deserializer::from_slice(request.body()).into_iter::<CreateVm>().next();
    let names_a_file = matches!(first, Some(Ok(vm)) if vm.disks.iter().any(|disk| disk.source.is_some()));
    // Statistics read the whole flight recorder, which takes as long as a hundred other requests.
    if names_a_file || path.starts_with("/v1/stats") || !path.starts_with('/') {
        return None;
    }
    let uri = match *request.method() {
        // The HTTP client would treat the connection as a tunnel.
        Method::CONNECT => return None,
        // Send these requests without a dry run: the host itself must refuse changes by callers other than the admin.
        _ if caller != ADMIN => format!("{path}?{query}"),
        Method::GET | Method::HEAD => format!("{path}?{query}"),
        Method::POST | Method::PUT if HARMLESS.contains(&path) => format!("{path}?{query}"),
        // The server obeys the first `dry_run` in a query.
        Method::POST | Method::PUT | Method::PATCH | Method::DELETE => format!("{path}?dry_run=true&{query}"),
        _ => return None,
    };
    *request.uri_mut() = uri.parse().ok()?;
    for framing in [header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::CONNECTION, header::EXPECT] {
        request.headers_mut().remove(framing);
    }
    Some(request)
}
