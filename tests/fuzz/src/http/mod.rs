//! The HTTP target: the paths, queries, headers and bodies of the API and the web console.
//!
//! Each step is a request: a line with the method and the URI, header lines, an empty line and the body. The
//! action selects the credentials. Every request goes to a real host (`host.rs`).
//!
//! These rules are checked:
//!
//! - Every request gets a response, and none causes an internal error.
//! - A JSON response is well formed, and every error of the API has the documented form.
//! - Without credentials, only the public documents can be read, and the cluster stores no response.
//! - A viewer can change nothing but its own login.

mod host;
mod seeds;

use crate::script::steps;
use axum::http::{HeaderValue, Method, Request, Response, StatusCode, header};
use bytes::Bytes;
use holdfast_api::ApiError;
use host::Host;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::LazyLock;
use tempfile::TempDir;
use tokio::runtime::Runtime;

pub use seeds::seeds;

const ADMIN: u8 = 0;
const ANONYMOUS: u8 = 1;
const VIEWER: u8 = 2;
/// The cookie of a viewer's session in the web console.
const SESSION: u8 = 3;

/// Limit on the requests of one input, which keeps the fuzzer fast.
const STEPS_MAX: usize = 4;
const RESPONSE_BYTES_MAX: usize = 2 << 20;

thread_local! {
    /// The directory for the cluster's files. It is thread-local because a static is never dropped, and only the drop
    /// removes the directory.
    static DIR: TempDir = tempfile::tempdir().expect("a temporary directory can be created");
}

fn dir(name: &str) -> PathBuf {
    DIR.with(|dir| dir.path().join(name))
}

static HOST: LazyLock<Mutex<(Runtime, Host)>> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let host = runtime.block_on(Host::start(dir("host")));
    Mutex::new((runtime, host))
});

/// Runs an input, and returns the number of requests that the real host accepted.
pub fn run(input: &[u8]) -> usize {
    let (runtime, host) = &mut *HOST.lock();
    runtime.block_on(async {
        let mut accepted = 0;
        for (action, text) in steps(input).take(STEPS_MAX) {
            let Some(request) = parse(text) else { continue };
            let caller = action % (SESSION + 1);
            accepted += usize::from(host.serve(caller, request).await && caller == ADMIN);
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

fn check_authorisation<B>(caller: u8, method: &Method, path: &str, response: &Response<B>) {
    let is_open = !path.starts_with("/v1/") || ["/v1/openapi.json", "/v1/login-options"].contains(&path);
    let is_own_login = ["/v1/login-links", "/v1/logout"].contains(&path);
    let is_allowed = match caller {
        ADMIN => true,
        ANONYMOUS => is_open,
        _ => is_open || method == Method::GET || method == Method::HEAD || is_own_login,
    };
    assert!(is_allowed || !response.status().is_success(), "{method} {path} lacks authorisation");
    let is_replay = response.headers().contains_key("idempotency-replayed");
    assert!(caller != ANONYMOUS || !is_replay, "the cluster stored a response for an anonymous caller");
}
