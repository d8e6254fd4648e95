//! The HTTP target: the paths, queries, headers and bodies of the API and the web console.
//!
//! Each step is a request: a line with the method and the URI, header lines, an empty line and the body. The
//! action selects the credentials. Every request goes to the real router in front of the fake cluster. An
//! admin's request also goes to a real node (`node.rs`), which validates it fully.
//!
//! These rules are checked:
//!
//! - Every request gets a response, and none causes an internal error.
//! - A JSON response is well formed, and every error of the API has the documented form.
//! - Without credentials, no request to the API succeeds or makes the cluster store its response.
//! - A viewer can change nothing.

mod node;
mod seeds;

pub use seeds::seeds;

use crate::script::steps;
use axum::body::Body;
use axum::http::{HeaderValue, Method, Request, Response, StatusCode, header};
use bytes::Bytes;
use holdfast_api::endpoint::Role;
use holdfast_api::fake::Fake;
use holdfast_api::login::{CreateLoginLink, WebLogins};
use holdfast_api::server::{Access, router};
use holdfast_api::token::{AcceptedTokens, AdminToken, NamedToken, Secret};
use holdfast_api::{ApiError, EventLog};
use http_body_util::BodyExt;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use node::Node;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use tempfile::TempDir;
use tokio::runtime::Runtime;

const ADMIN: u8 = 0;
const ANONYMOUS: u8 = 1;
const VIEWER: u8 = 2;
/// The cookie of a viewer's session in the web console.
const SESSION: u8 = 3;

/// Number of requests after which the fake cluster is replaced, because it remembers all of them.
const REQUESTS_PER_FAKE: usize = 5000;
/// Limit on the requests of one input, which keeps the fuzzer fast.
const STEPS_MAX: usize = 4;
const RESPONSE_BYTES_MAX: usize = 2 << 20;

thread_local! {
    /// The directory of both clusters. Unlike a static, a thread-local value is dropped, which removes it.
    static DIR: TempDir = tempfile::tempdir().expect("a temporary directory can be created");
}

fn dir(name: &str) -> PathBuf {
    DIR.with(|dir| dir.path().join(name))
}

/// The servers, which all inputs share because they take long to start.
struct Servers {
    runtime: Runtime,
    events: EventLog,
    fake: FakeServer,
    node: Node,
}

static SERVERS: LazyLock<Mutex<Servers>> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let events = EventLog::open(&dir("events"), 1).expect("an event log can be created");
    let (fake, node) =
        runtime.block_on(async { (FakeServer::new(&events).await, Node::start(dir("node")).await) });
    Mutex::new(Servers { runtime, events, fake, node })
});

/// Runs an input, and returns the number of requests that the real node accepted.
pub fn run(input: &[u8]) -> usize {
    let Servers { runtime, events, fake, node } =
        &mut *SERVERS.lock().unwrap_or_else(PoisonError::into_inner);
    runtime.block_on(async {
        if fake.requests >= REQUESTS_PER_FAKE {
            *fake = FakeServer::new(events).await;
        }
        let mut accepted = 0;
        for (action, text) in steps(input).take(STEPS_MAX) {
            let Some(request) = parse(text) else { continue };
            let caller = action % (SESSION + 1);
            fake.serve(caller, request.clone()).await;
            if caller == ADMIN {
                accepted += usize::from(node.serve(request).await);
            }
        }
        accepted
    })
}

/// Parses a step. Returns `None` if HTTP cannot carry the request.
fn parse(text: &[u8]) -> Option<Request<Bytes>> {
    let end = memchr::memmem::find(text, b"\n\n");
    let (head, body) = end.map_or((text, &[][..]), |end| (&text[..end], &text[end + 2..]));
    let split = |line, at: u8| <[u8]>::splitn(line, 2, move |byte| *byte == at);
    let mut lines = head.split(|byte| *byte == b'\n');
    let mut first = split(lines.next()?, b' ');
    let mut request = Request::builder().method(first.next()?).uri(first.next()?);
    for mut parts in lines.map(|line| split(line, b':')) {
        request = request.header(parts.next()?, parts.next()?.trim_ascii());
    }
    request.body(Bytes::copy_from_slice(body)).ok()
}

/// Checks a response. Returns false if it is a stream, which is left unread because it never ends.
async fn check<B>(method: &Method, response: Response<B>) -> bool
where
    B: hyper::body::Body<Error: std::fmt::Debug>,
{
    let (head, body) = response.into_parts();
    let kind = head.headers.get(header::CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    if kind == b"text/event-stream" || kind == b"application/x-ndjson" {
        return false;
    }
    let body = body.collect().await.expect("the response is complete").to_bytes();
    assert_ne!(head.status, StatusCode::INTERNAL_SERVER_ERROR, "{body:?}");
    assert!(body.len() <= RESPONSE_BYTES_MAX, "the response has {} bytes", body.len());
    if method != Method::HEAD && kind == b"application/json" {
        serde_json::from_slice::<serde::de::IgnoredAny>(&body).expect("the response is JSON");
    } else if method != Method::HEAD && kind == b"application/problem+json" {
        let error: ApiError = serde_json::from_slice(&body).expect("a client can read the error");
        assert_eq!(error.kind.status(), head.status.as_u16());
    }
    true
}

/// The router of the TLS port in front of the fake cluster, and credentials that it accepts.
struct FakeServer {
    service: TowerToHyperService<axum::Router>,
    admin: HeaderValue,
    viewer: HeaderValue,
    cookie: HeaderValue,
    requests: usize,
}

impl FakeServer {
    async fn new(events: &EventLog) -> Self {
        let fake = Arc::new(Fake::new(events.clone(), ([192, 0, 2, 1], 7402).into()));
        let accepted = AcceptedTokens::new(fake.admin_token);
        let viewer = AdminToken { secret: Secret::generate(), ..fake.admin_token };
        let (name, hash) = ("graphs".into(), viewer.secret.hash());
        accepted.set_named_tokens(vec![NamedToken { name, hash, role: Role::Viewer, expires: None }]);
        let service = TowerToHyperService::new(router(fake.clone(), Access::Token(accepted)));

        let link = fake.create_login_link(CreateLoginLink::default()).await.expect("a login link");
        let Ok(login) = service.call(Request::get(link.url).body(Body::empty()).expect("a request")).await;
        let cookie = login.headers()[header::SET_COOKIE].clone();
        let bearer = |token| HeaderValue::try_from(format!("Bearer {token}")).expect("a token is text");
        Self { service, admin: bearer(fake.admin_token), viewer: bearer(viewer), cookie, requests: 0 }
    }

    async fn serve(&mut self, caller: u8, mut request: Request<Bytes>) {
        self.requests += 1;
        let headers = request.headers_mut();
        match caller {
            ADMIN => headers.append(header::AUTHORIZATION, self.admin.clone()),
            VIEWER => headers.append(header::AUTHORIZATION, self.viewer.clone()),
            SESSION => headers.append(header::COOKIE, self.cookie.clone()),
            _ => false,
        };
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        let Ok(response) = self.service.call(request.map(Body::from)).await;
        let is_open = !path.starts_with("/v1/") || path == "/v1/openapi.json";
        let is_allowed = match caller {
            ADMIN => true,
            ANONYMOUS => is_open,
            _ => is_open || method == Method::GET || method == Method::HEAD || path == "/v1/login-links",
        };
        assert!(is_allowed || !response.status().is_success(), "{method} {path} lacks authorisation");
        let is_replay = response.headers().contains_key("idempotency-replayed");
        assert!(caller != ANONYMOUS || !is_replay, "the cluster stored a response for an anonymous caller");
        check(&method, response).await;
    }
}
