//! The API server. It has three listeners:
//! - A Unix socket with HTTP/1.1. No token is needed, because the file mode admits only root.
//! - A TLS port with HTTP/1.1 or HTTP/2, which also serves the web console. Every API request except a join or
//!   a login needs a token or a session. A host with a management address serves only `join` on its other address.
//! - A separate port for the metrics page.
//!
//! The server limits the number of connections, concurrent requests per connection, request size, and the
//! time to send headers and bodies. Dropping a server closes its connections.

use crate::connections::{Client, ConnectionService, Connections, LastCaller};
use crate::metrics::{CONTENT_TYPE, Metrics};
use crate::{openapi, pages, web};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, Version, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::stream::{self, StreamExt};
use holdfast_access::session;
use holdfast_api::{ApiError, ErrorKind, joining};
use holdfast_host::callers::{AcceptedTokens, Caller};
use holdfast_host::request::lifetime::Lifetime;
use holdfast_host::request::routes::{ClientAddress, MAX_BODY_BYTES, error_response};
use holdfast_host::request::{Context, Routes};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustls::ServerConfig;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;

/// Maximum number of concurrent connections per listener.
pub const MAX_CONNECTIONS: usize = 128;
/// Maximum number of concurrent requests per HTTP/2 connection.
pub const MAX_STREAMS: u32 = 64;
/// Timeout for the request headers, for the TLS handshake, and for the body of a refused request.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before retrying a failed `accept`. If the process has run out of file descriptors or memory, an
/// immediate retry fails again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The authentication method of a listener.
#[derive(Clone, Debug)]
pub enum Access {
    /// Anyone who can open the socket has access.
    Socket,
    /// Requests need a valid token or console session.
    Token(AcceptedTokens),
}

/// Builds the API router for `host`, with the endpoints that `routes` returns.
pub fn router(host: Context, routes: fn() -> Routes, access: Access) -> Router {
    // Build the document only once, because anyone may request it.
    static DOCUMENT: OnceLock<String> = OnceLock::new();
    let document = move || async move {
        let text = DOCUMENT.get_or_init(|| openapi::document(routes()).to_string());
        ([(header::CONTENT_TYPE, "application/json")], text.as_str())
    };
    let sessions = match &access {
        Access::Socket => Router::new(),
        Access::Token(accepted) => {
            crate::login_pages::routes(accepted).merge(crate::provider_login::routes())
        }
    };
    routes()
        .router
        .route("/v1/openapi.json", get(document))
        .merge(pages::routes())
        .merge(web::routes())
        .merge(sessions)
        .fallback(|| async { error_response(no_such_path()) })
        .method_not_allowed_fallback(|| async { error_response(no_such_method()) })
        .layer(middleware::from_fn_with_state(access, identify))
        .layer(middleware::from_fn(discard_unread_body))
        .with_state(host)
}

/// Restricts `router` to join requests, for the storage address of a host that has a management address.
pub fn only_joins(router: Router) -> Router {
    let filter = |request: Request, next: Next| async move {
        if request.uri().path() == joining::JOIN.path {
            return next.run(request).await;
        }
        error_response(
            ApiError::new(ErrorKind::Forbidden, "this address serves only joining hosts")
                .hint("use the host's management address"),
        )
    };
    router.layer(middleware::from_fn(filter)).layer(middleware::from_fn(discard_unread_body))
}

/// Builds the router that serves `/metrics`.
pub fn metrics_router(metrics: Metrics) -> Router {
    let page = |State(metrics): State<Metrics>| async move {
        match metrics.page().await {
            Ok(text) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response(),
            Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        }
    };
    Router::new()
        .route("/metrics", get(page))
        .fallback(|| async { error_response(no_such_path()) })
        .with_state(metrics)
}

fn no_such_path() -> ApiError {
    ApiError::new(ErrorKind::NotFound, "unknown API path").code("no-such-path").see("/v1/openapi.json")
}

fn no_such_method() -> ApiError {
    ApiError::new(ErrorKind::WrongMethod, "this path does not support this method").see("/v1/openapi.json")
}

/// The Linux account of the person at the Unix socket.
#[derive(Clone)]
pub(crate) struct LoginName(String);

impl LoginName {
    /// Time after which a command goes on without the name, because the system disk may hang.
    const TIMEOUT: Duration = Duration::from_secs(2);

    async fn of(stream: &tokio::net::UnixStream) -> Option<Self> {
        let pid = stream.peer_cred().ok()?.pid()?;
        let lookup = tokio::task::spawn_blocking(move || holdfast_net::local_users::login_name(pid));
        timeout(Self::TIMEOUT, lookup).await.ok()?.ok()?.map(Self)
    }
}

/// Authenticates the caller by token or session cookie. Each endpoint checks the caller's role itself.
///
/// The result is stored in the request's extensions, even if it is an error. So is the `Lifetime`, which tells later
/// whether the caller's access is still valid.
async fn identify(State(access): State<Access>, mut request: Request, next: Next) -> Response {
    let from = request.extensions().get::<ClientAddress>().map(|from| from.0);
    let mut lifetime = None;
    let caller = match access {
        Access::Socket => {
            let mut caller = Caller::at_socket();
            caller.who.extend(request.extensions().get().map(|LoginName(name)| format!(" ({name})")));
            Ok(caller)
        }
        Access::Token(accepted) => {
            let key = accepted.session_key();
            let given =
                request.headers().get(header::AUTHORIZATION).and_then(|v| str::from_utf8(v.as_bytes()).ok());
            let caller = match (given, session::cookie(request.headers())) {
                (None, Some(cookie)) => session::authenticate_cookie(&accepted, cookie, &request, from),
                _ => session::authenticate_token(
                    &accepted,
                    holdfast_text::trim(given.and_then(|v| v.strip_prefix("Bearer ")).unwrap_or_default()),
                ),
            };
            lifetime = caller.as_ref().ok().map(|caller| Lifetime::new(&accepted, caller, key));
            caller.map(|caller| Caller { from, ..caller })
        }
    };

    // The connection remembers its last authenticated caller.
    if let (Ok(caller), Some(last)) = (&caller, request.extensions().get::<LastCaller>()) {
        last.set(caller, lifetime.clone());
    }
    request.extensions_mut().insert(caller);
    request.extensions_mut().insert(lifetime);

    let mut response = next.run(request).await;
    // Disable content type sniffing and referrers in browsers for every response.
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    response
}

/// Delays an HTTP/2 response until the request's body has arrived, within the limits for size and time.
///
/// A handler that refuses a request does not read its body, and the server then resets the stream. RFC 9113,
/// section 8.1 allows this, but curl 7.88 reports an error and drops the response.
async fn discard_unread_body(request: Request, next: Next) -> Response {
    if request.version() != Version::HTTP_2 {
        return next.run(request).await;
    }
    let (head, body) = request.into_parts();
    let body = Arc::new(Mutex::new(body.into_data_stream().fuse()));
    let chunks = || {
        let body = Arc::clone(&body);
        stream::poll_fn(move |cx| body.lock().poll_next_unpin(cx))
    };
    let response = next.run(Request::from_parts(head, Body::from_stream(chunks()))).await;
    let mut unread = chunks();
    let mut discarded = 0;
    let discard = async move {
        while discarded <= MAX_BODY_BYTES
            && let Some(Ok(chunk)) = unread.next().await
        {
            discarded += chunk.len();
        }
    };
    // After the timeout, respond anyway.
    let _ = timeout(HEAD_TIMEOUT, discard).await;
    response
}

/// Creates the Unix socket at `path`, accessible only to its owner. Replaces a stale socket, but fails if a
/// daemon still listens on it.
pub async fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    if path.exists() {
        if tokio::net::UnixStream::connect(path).await.is_ok() {
            return Err(io::Error::new(
                io::ErrorKind::AddrInUse,
                "another daemon is using this data directory",
            ));
        }
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Serves `router` on the Unix socket until dropped.
pub async fn serve_unix(listener: UnixListener, router: Router) {
    let mut connections = Connections::default();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => connections.start(&router, None, |mut router| async move {
                router.login_name = LoginName::of(&stream).await;
                serve_http1(stream, router).await;
            }),
            Err(error) => pause(error).await,
        }
    }
}

/// Serves `router` over TLS until dropped.
pub async fn serve_tls(listener: TcpListener, tls: Arc<ServerConfig>, router: Router) {
    let mut connections = Connections::default();
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let tls = tls.clone();
                connections.start(&router, Some(Client::new(&stream, peer.ip())), |router| async move {
                    // Ignore a failure to set the socket options. In that case the TLS handshake below
                    // fails too and ends the connection.
                    let _ = holdfast_net::stream::configure_client(&stream);

                    let handshake = async {
                        let greeting = LazyConfigAcceptor::new(Default::default(), stream).await?;
                        router.note_greeting();
                        greeting.into_stream(tls).await
                    };
                    if let Ok(Ok(stream)) = timeout(HEAD_TIMEOUT, handshake).await {
                        match stream.get_ref().1.alpn_protocol() == Some(b"h2") {
                            true => serve_http2(stream, router).await,
                            false => serve_http1(stream, router).await,
                        }
                    }
                });
            }
            Err(error) => pause(error).await,
        }
    }
}

/// Serves the metrics page to `users`, without TLS, until dropped.
pub async fn serve_metrics(listener: TcpListener, router: Router, users: holdfast_net::LocalUsers) {
    // Refused clients have their own list, so that they cannot displace an admitted one.
    let mut admitted = Connections::default();
    let mut refused = Connections::default();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let (connections, router) = match users.check(&stream) {
                    Ok(_) => (&mut admitted, router.clone()),
                    Err(refusal) => {
                        let answer = (
                            StatusCode::FORBIDDEN,
                            [(header::CONNECTION, "close")],
                            refusal.explain("metrics_users"),
                        );
                        (&mut refused, Router::new().fallback(|| async { answer }))
                    }
                };
                connections.start(&router, None, |router| serve_http1(stream, router));
            }
            Err(error) => pause(error).await,
        }
    }
}

async fn pause(error: io::Error) {
    tracing::warn!(%error, "cannot accept connections to the API");
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

async fn serve_http1<S>(stream: S, router: ConnectionService)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let result = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(64 * 1024)
        .serve_connection(TokioIo::new(stream), router)
        .with_upgrades()
        .await;
    if let Err(error) = result {
        tracing::debug!(%error, "a connection to the API ended");
    }
}

async fn serve_http2<S>(stream: S, router: ConnectionService)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let result = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(64 * 1024)
        // Send HTTP/2 pings to detect browsers that disappear without closing the connection.
        .keep_alive_interval(Duration::from_secs(30))
        .serve_connection(TokioIo::new(stream), router)
        .await;
    if let Err(error) = result {
        tracing::debug!(%error, "a connection to the API ended");
    }
}

#[cfg(test)]
mod tests;
