//! The server: HTTP/1.1 on a Unix socket, whose mode lets only root in and which asks for no token; HTTP/1.1 or HTTP/2 over TLS on
//! a port, where every request but `join` needs a token or a session of the web console, which is served there, too; and the metrics page on a
//! port of its own.
//!
//! Connections are bounded in number, and the requests that one carries at a time; requests in size and in the time that their head may
//! take. A dropped server ends its connections.

use crate::backend::Backend;
use crate::endpoint::Caller;
use crate::error::{ApiError, CONTENT_TYPE as PROBLEM, ErrorKind};
use crate::metrics::{CONTENT_TYPE, Metrics};
use crate::routes::Routes;
use crate::token::AcceptedTokens;
use crate::{
    access, alarms, chap, cluster, disks, events, ha, images, joining, login, maintenance, networks, nodes,
    openapi, pages, pools, session, stats, tasks, vm_devices, vms, volumes, watch, web, why,
};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

/// Connections that one listener serves at a time.
pub const MAX_CONNECTIONS: usize = 128;
/// Requests that one connection carries at a time (HTTP/2).
pub const MAX_STREAMS: u32 = 64;
/// How long the head of a request, or TLS, may take.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest body of a request.
pub const MAX_BODY_BYTES: usize = 1 << 20;
/// Out of descriptors or memory: nothing but time helps.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Who may ask.
#[derive(Clone, Debug)]
pub enum Access {
    /// Whoever can open the socket.
    Socket,
    /// Whoever has the token.
    Token(AcceptedTokens),
}

/// Every endpoint.
pub(crate) fn routes() -> Routes {
    let nouns = [
        cluster::routes,
        nodes::routes,
        disks::routes,
        pools::routes,
        volumes::routes,
        vms::routes,
        vm_devices::routes,
        images::routes,
        networks::routes,
        tasks::routes,
        events::routes,
        maintenance::routes,
        ha::routes,
        watch::routes,
        why::routes,
        stats::routes,
        alarms::routes,
        access::routes,
        joining::routes,
        login::routes,
        chap::routes,
    ];
    nouns.into_iter().fold(Routes::default(), |routes, add| add(routes))
}

/// The routes of the API, answered by `backend`.
pub fn router(backend: Arc<dyn Backend>, access: Access) -> Router {
    let document = || async { axum::Json(openapi::document(env!("CARGO_PKG_VERSION"))) };
    let sessions = match &access {
        Access::Socket => Router::new(),
        Access::Token(accepted) => session::routes(accepted),
    };
    routes()
        .router
        .route("/v1/openapi.json", get(document))
        .merge(pages::routes())
        .merge(web::routes())
        .merge(sessions)
        .fallback(|| async { no_such_path() })
        .method_not_allowed_fallback(|| async { no_such_method() })
        .layer(middleware::from_fn_with_state(access, identify))
        .layer(axum::extract::DefaultBodyLimit::max(MAX_BODY_BYTES))
        .with_state(backend)
}

/// The metrics page, at `/metrics`.
pub fn metrics_router(metrics: Metrics) -> Router {
    let page = |State(metrics): State<Metrics>| async move {
        match metrics.page().await {
            Ok(text) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response(),
            Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        }
    };
    Router::new().route("/metrics", get(page)).fallback(|| async { no_such_path() }).with_state(metrics)
}

fn no_such_path() -> ApiError {
    ApiError::new(ErrorKind::NotFound, "this path is not one of the API's")
}

fn no_such_method() -> ApiError {
    ApiError::new(ErrorKind::NotFound, "this path does not take this method").see("/v1/openapi.json")
}

/// The address that a connection comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientAddress(pub(crate) IpAddr);

/// Finds out who asks: by a token, or, in a browser, by the cookie of a session. What that one may do is judged by the endpoint.
async fn identify(State(access): State<Access>, mut request: Request, next: Next) -> Response {
    let from = request.extensions().get::<ClientAddress>().map(|from| from.0);
    let mut opened = None;
    let caller = match access {
        Access::Socket => Ok(Caller::at_socket()),
        Access::Token(accepted) => {
            let given = request.headers().get(header::AUTHORIZATION).and_then(|v| v.to_str().ok());
            let caller = match (given, session::cookie(request.headers())) {
                (None, Some(cookie)) => session::authenticate_cookie(&accepted, cookie, &request, from),
                _ => accepted.authenticate(given.and_then(|v| v.strip_prefix("Bearer ")).unwrap_or_default()),
            };
            let until = caller.as_ref().ok().and_then(|caller| caller.session_until);
            opened = until.map(|until| session::SessionLifetime::new(&accepted, until));
            caller.map(|caller| Caller { from, ..caller })
        }
    };
    request.extensions_mut().insert(caller);
    request.extensions_mut().insert(opened);
    let mut response = next.run(request).await;
    // What a browser is told by every answer: to take it for what it says that it is, and to tell nobody where it was.
    let headers = response.headers_mut();
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    response
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.kind.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let body = serde_json::to_vec(&self).unwrap_or_default();
        (status, [(header::CONTENT_TYPE, PROBLEM)], body).into_response()
    }
}

/// Makes the Unix socket at `path`, for its owner only. A socket that a dead daemon left is replaced; one that
/// is answered is not.
pub async fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    if path.exists() {
        if tokio::net::UnixStream::connect(path).await.is_ok() {
            return Err(io::Error::new(io::ErrorKind::AddrInUse, "another daemon serves this data folder"));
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
            Ok((stream, _)) => connections.start(&router, None, |router| serve_http1(stream, router)),
            Err(error) => pause(error).await,
        }
    }
}

/// Serves `router` over TLS until dropped.
pub async fn serve_tls(listener: TcpListener, tls: Arc<ServerConfig>, router: Router) {
    let acceptor = TlsAcceptor::from(tls);
    let mut connections = Connections::default();
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let acceptor = acceptor.clone();
                connections.start(
                    &router,
                    Some(ClientAddress(peer.ip().to_canonical())),
                    |router| async move {
                        // A socket that refuses its options fails at the next step, too.
                        let _ = holdfast_net::stream::configure(&stream);
                        if let Ok(Ok(stream)) = timeout(HEAD_TIMEOUT, acceptor.accept(stream)).await {
                            match stream.get_ref().1.alpn_protocol() == Some(b"h2") {
                                true => serve_http2(stream, router).await,
                                false => serve_http1(stream, router).await,
                            }
                        }
                    },
                );
            }
            Err(error) => pause(error).await,
        }
    }
}

/// Serves `router` without TLS until dropped: for the metrics page on a local address.
pub async fn serve_plain(listener: TcpListener, router: Router) {
    let mut connections = Connections::default();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => connections.start(&router, None, |router| serve_http1(stream, router)),
            Err(error) => pause(error).await,
        }
    }
}

/// The connections of one listener, oldest first; they end with it.
#[derive(Default)]
struct Connections(VecDeque<Connection>);

struct Connection {
    task: AbortHandle,
    /// Whether a request has come over it.
    has_request: Arc<AtomicBool>,
}

impl Connections {
    /// Serves one more. When there are too many, the oldest that has said nothing makes room, so that silent
    /// ones keep nobody out; when all are in use, the new one is dropped.
    fn start<F>(&mut self, router: &Router, from: Option<ClientAddress>, serve: impl FnOnce(Router) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.retain(|c| !c.task.is_finished());
        if self.0.len() >= MAX_CONNECTIONS {
            let silent = self.0.iter().position(|c| !c.has_request.load(Ordering::Relaxed));
            match silent.and_then(|index| self.0.remove(index)) {
                Some(oldest) => oldest.task.abort(),
                None => return,
            }
        }
        let spoke = Arc::new(AtomicBool::new(false));
        let mark = spoke.clone();
        let router = router.clone().layer(middleware::from_fn(move |mut request: Request, next: Next| {
            mark.store(true, Ordering::Relaxed);
            if let Some(from) = from {
                request.extensions_mut().insert(from);
            }
            next.run(request)
        }));
        let task = tokio::spawn(serve(router)).abort_handle();
        self.0.push_back(Connection { task, has_request: spoke });
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        self.0.iter().for_each(|c| c.task.abort());
    }
}

async fn pause(error: io::Error) {
    tracing::warn!(%error, "cannot accept connections to the API");
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

async fn serve_http1<S>(stream: S, router: Router)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let result = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(64 * 1024)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router))
        .with_upgrades()
        .await;
    if let Err(error) = result {
        tracing::debug!(%error, "a connection to the API ended");
    }
}

async fn serve_http2<S>(stream: S, router: Router)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let result = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(64 * 1024)
        // A browser that went away without a word is noticed.
        .keep_alive_interval(Duration::from_secs(30))
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router))
        .await;
    if let Err(error) = result {
        tracing::debug!(%error, "a connection to the API ended");
    }
}

#[cfg(test)]
mod tests;
