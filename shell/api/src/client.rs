//! The API client. It connects to a local host over a Unix socket, or to any host over TLS. TLS servers are
//! verified against the hash of the cluster's certificate authority. Each request uses its own connection,
//! and response sizes are limited.

use crate::console::Console;
use crate::danger::{Danger, Question, Risk};
use crate::endpoint::{Empty, Endpoint, PathParams, Verb};
use crate::error::{ApiError, ErrorKind};
use crate::list::{self, List, ListQuery};
use crate::pins::{Pin, Pins};
use crate::token::{AdminToken, TokenError, personal_parts};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use holdfast_net::CaPin;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1::SendRequest;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{Method, Request, Response, header};
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for an API response. It is longer than the host's own timeouts for finding a leader or handing
/// over segments.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_ANSWER_BYTES: usize = 64 << 20;
/// Maximum length of a line in a streamed response.
const MAX_LINE_BYTES: usize = 4 << 20;

/// The body of a request: JSON, or the content of a file.
type Body = UnsyncBoxBody<Bytes, std::convert::Infallible>;

/// A client for the API of one host.
#[derive(Clone)]
pub struct Client {
    to: Target,
    is_dry_run: bool,
    if_match: Option<String>,
    show_progress: fn(&str),
    confirm: Option<Confirm>,
    pub(crate) pins: Option<Pins>,
}

/// A function that fails unless a dangerous request may be sent.
pub type Confirm = Arc<dyn Fn(&Question) -> Result<(), ApiError> + Send + Sync>;

#[derive(Clone)]
enum Target {
    Socket(PathBuf),
    Tls { address: SocketAddr, pin: CaPin, token: Option<String> },
}

/// A request without its types, so that the code that sends it is compiled only once.
#[derive(Clone)]
struct Encoded {
    verb: Verb,
    path: String,
    query: String,
    body: Vec<u8>,
}

impl Encoded {
    fn new<P, Q: Serialize, B: Serialize, A>(
        endpoint: &Endpoint<P, Q, B, A>,
        path: &[Pin],
        query: &Q,
        body: &B,
    ) -> Result<Self, ApiError> {
        Ok(Self {
            verb: endpoint.verb,
            path: path_text(endpoint.path, path.iter().map(|pin| pin.sent.clone())),
            query: serde_urlencoded::to_string(query).map_err(internal)?,
            body: serde_json::to_vec(body).map_err(internal)?,
        })
    }
}

fn internal(error: impl ToString) -> ApiError {
    ApiError::new(ErrorKind::Internal, error.to_string())
}

impl Client {
    fn to(to: Target) -> Self {
        Self { to, is_dry_run: false, if_match: None, show_progress: |_| {}, confirm: None, pins: None }
    }
    /// Creates a client that connects to the Unix socket at `path`.
    pub fn unix(path: &Path) -> Self {
        Self::to(Target::Socket(path.into()))
    }
    /// Creates a TLS client that authenticates with `token`.
    pub fn tls(address: SocketAddr, token: AdminToken) -> Self {
        Self::to(Target::Tls { address, pin: token.pin, token: Some(token.to_string()) })
    }
    /// Creates a TLS client from the text of an API token or of a person's token.
    pub fn with_token(address: SocketAddr, text: &str) -> Result<Self, TokenError> {
        let Some((pin, _)) = personal_parts(text.trim()) else {
            return Ok(Self::tls(address, text.parse()?));
        };
        Ok(Self::to(Target::Tls { address, pin, token: Some(text.trim().into()) }))
    }
    /// Creates a TLS client without a token, which can only join the cluster or log in.
    pub fn without_token(address: SocketAddr, pin: CaPin) -> Self {
        Self::to(Target::Tls { address, pin, token: None })
    }

    /// Makes every modifying request of this client a dry run.
    pub fn dry_run(mut self) -> Self {
        self.is_dry_run = true;
        self
    }

    /// Makes every modifying request fail if its object no longer has this revision.
    pub fn if_match(self, revision: Option<String>) -> Self {
        Self { if_match: revision, ..self }
    }

    /// Sets the receiver of the host's message whenever the client repeats an unfinished request.
    pub fn with_progress(self, show_progress: fn(&str)) -> Self {
        Self { show_progress, ..self }
    }

    /// Makes the client ask `confirm` before each dangerous request.
    pub fn with_questions(self, confirm: Confirm) -> Self {
        Self { confirm: Some(confirm), ..self }
    }

    /// Makes the client address each object by its ID, once it has seen the object.
    pub fn with_pins(self, pins: Pins) -> Self {
        Self { pins: Some(pins), ..self }
    }

    /// Calls an endpoint that takes neither a query nor a body.
    pub async fn ask<P: PathParams, A: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<P, Empty, Empty, A>,
        path: impl Into<P>,
    ) -> Result<A, ApiError> {
        self.call(endpoint, path, &Empty {}, &Empty {}).await
    }
    /// Calls an endpoint that takes a body.
    pub async fn send<P: PathParams, B: Serialize, A: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<P, Empty, B, A>,
        path: impl Into<P>,
        body: &B,
    ) -> Result<A, ApiError> {
        self.call(endpoint, path, &Empty {}, body).await
    }
    /// Calls an endpoint that takes a query.
    pub async fn query<P: PathParams, Q: Serialize, A: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<P, Q, Empty, A>,
        path: impl Into<P>,
        query: &Q,
    ) -> Result<A, ApiError> {
        self.call(endpoint, path, query, &Empty {}).await
    }
    /// Fetches all pages of a list.
    pub async fn all_pages<P: PathParams + Clone, A: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<P, ListQuery, Empty, List<A>>,
        path: impl Into<P>,
    ) -> Result<Vec<A>, ApiError> {
        let path: &P = &path.into();
        list::all(|query| async move { self.query(endpoint, path.clone(), &query).await }).await
    }

    async fn call<P: PathParams, Q: Serialize, B: Serialize, A: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<P, Q, B, A>,
        path: impl Into<P>,
        query: &Q,
        body: &B,
    ) -> Result<A, ApiError> {
        let texts = path.into().parts();
        if let Some(answer) = self.read_own(endpoint.verb, endpoint.path, &texts).await {
            return parse(&answer?);
        }

        let (request, risk) = Self::assess(endpoint, &self.pin(endpoint.path, texts).await?, query, body)?;
        parse(&self.confirm_and_exchange(request, risk).await?)
    }

    fn assess<P, Q: Serialize, B: Serialize, A>(
        endpoint: &Endpoint<P, Q, B, A>,
        path: &[Pin],
        query: &Q,
        body: &B,
    ) -> Result<(Encoded, Risk), ApiError> {
        let request = Encoded::new(endpoint, path, query, body)?;
        let risk = Risk {
            dangers: endpoint.dangers.unwrap_or_default(),
            template: endpoint.path,
            names: path.iter().map(|pin| pin.shown.clone()).collect(),
            query: request.query.clone(),
            body: serde_json::from_slice(&request.body).map_err(internal)?,
        };
        Ok((request, risk))
    }

    /// Asks the question of a request that needs a long preparation, and returns a client that asks no more.
    /// The endpoint must not be one that reports `losses`. An earlier request must have pinned the object.
    pub fn confirm_ahead<P: PathParams, B: Serialize, A>(
        self,
        endpoint: &Endpoint<P, Empty, B, A>,
        path: impl Into<P>,
        body: &B,
    ) -> Result<Self, ApiError> {
        let path = self.pinned(endpoint.path, path.into().parts());
        let (_, risk) = Self::assess(endpoint, &path, &Empty {}, body)?;
        if let Some((confirm, question)) = self.confirm.as_ref().zip(risk.question(&[])) {
            confirm(&question)?;
        }
        Ok(Self { confirm: None, ..self })
    }

    /// Asks the question of a dangerous request, and sends the request. The answer lists the accepted `losses`.
    async fn confirm_and_exchange(&self, request: Encoded, risk: Risk) -> Result<Bytes, ApiError> {
        let Some(confirm) = self.confirm.as_ref().filter(|_| !self.is_dry_run) else {
            return self.exchange(request).await;
        };

        let mut losses: Vec<String> = Vec::new();
        if risk.dangers.iter().any(Danger::needs_dry_run) {
            let mut plan: Map<String, Value> =
                parse(&self.clone().dry_run().exchange(request.clone()).await?)?;
            losses = plan
                .remove("losses")
                .map_or(Ok(losses), serde_json::from_value)
                .map_err(|e| not_understood(&e))?;
        }
        if let Some(question) = risk.question(&losses) {
            confirm(&question)?;
        }

        let answer = self.exchange(request).await?;
        if losses.is_empty() {
            return Ok(answer);
        }

        let mut answer: Map<String, Value> = parse(&answer)?;
        answer.insert("losses".into(), losses.into());
        Ok(Value::Object(answer).to_string().into())
    }

    pub(crate) async fn get(&self, path: String) -> Result<Bytes, ApiError> {
        self.exchange(Encoded { verb: Verb::Get, path, query: String::new(), body: Vec::new() }).await
    }

    async fn exchange(&self, request: Encoded) -> Result<Bytes, ApiError> {
        loop {
            match self.exchange_once(request.clone()).await {
                Err(error) if error.kind == ErrorKind::Unfinished => (self.show_progress)(&error.message),
                result => return result,
            }
        }
    }

    async fn exchange_once(&self, request: Encoded) -> Result<Bytes, ApiError> {
        let answer = async {
            let (response, _connection) = self.request(request, None).await?;
            collect(response.into_body()).await
        };
        timeout(ANSWER_TIMEOUT, answer).await.map_err(|_| {
            ApiError::new(ErrorKind::Unknown, format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()))
                .hint("the request may still take effect: check before you retry")
        })?
    }

    /// Calls a streaming endpoint and parses each line of the response as JSON.
    pub async fn lines<P: PathParams, Q: Serialize, A: DeserializeOwned + Send + 'static>(
        &self,
        endpoint: &Endpoint<P, Q, Empty, A>,
        path: impl Into<P>,
        query: &Q,
    ) -> Result<BoxStream<'static, Result<A, ApiError>>, ApiError> {
        let path = self.pin(endpoint.path, path.into().parts()).await?;
        let (response, connection) =
            self.request(Encoded::new(endpoint, &path, query, &Empty {})?, None).await?;
        let state = (response.into_body(), Vec::new(), connection);
        let stream = stream::unfold(Some(state), |state| async move {
            let (mut body, mut buffer, connection) = state?;
            match next_line(&mut body, &mut buffer).await {
                Ok(Some(line)) => {
                    let item = serde_json::from_slice(&line).map_err(|e| not_understood(&e));
                    Some((item, Some((body, buffer, connection))))
                }
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        });
        Ok(stream.boxed())
    }

    /// Calls an endpoint whose body is the content of a file. The call has no timeout, because it may take hours.
    pub async fn upload<P: PathParams, Q: Serialize, A: DeserializeOwned>(
        &self,
        endpoint: &Endpoint<P, Q, Empty, A>,
        path: impl Into<P>,
        query: &Q,
        content: BoxStream<'static, Vec<u8>>,
    ) -> Result<A, ApiError> {
        let frames = content.map(|piece| Ok(Frame::data(Bytes::from(piece))));
        let path = self.pin(endpoint.path, path.into().parts()).await?;
        let request = Encoded::new(endpoint, &path, query, &Empty {})?;
        let (response, _connection) =
            self.request(request, Some(StreamBody::new(frames).boxed_unsync())).await?;
        parse(&collect(response.into_body()).await?)
    }

    /// Sends a request and returns the response with its body unread. An error response becomes an
    /// `ApiError`.
    ///
    /// `content` is a raw upload, which replaces the request's JSON body.
    async fn request(
        &self,
        request: Encoded,
        content: Option<Body>,
    ) -> Result<(Response<Incoming>, Connection), ApiError> {
        let Encoded { verb, path, mut query, body } = request;
        let method = match verb {
            Verb::Get => Method::GET,
            Verb::Post => Method::POST,
            Verb::Put => Method::PUT,
            Verb::Patch => Method::PATCH,
            Verb::Delete => Method::DELETE,
        };

        if self.is_dry_run && verb != Verb::Get {
            query = format!("{query}{}dry_run=true", if query.is_empty() { "" } else { "&" });
        }
        let path = format!("{path}{}{query}", if query.is_empty() { "" } else { "?" });

        let bytes = match verb {
            Verb::Get | Verb::Delete => Vec::new(),
            _ => body,
        };
        let kind = if content.is_some() { "application/octet-stream" } else { "application/json" };
        let body = content.unwrap_or_else(|| Body::new(Full::new(Bytes::from(bytes))));

        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "holdfast")
            .header(header::CONTENT_TYPE, kind);
        if let Some(revision) = self.if_match.as_ref().filter(|_| verb != Verb::Get) {
            request = request.header(header::IF_MATCH, format!("\"{revision}\""));
        }
        let mut request = request.body(body).map_err(internal)?;
        request.headers_mut().extend(self.authorization());

        let (mut sender, connection) = self.open().await?;
        let response = sender.send_request(request).await.map_err(|e| lost(&e))?;
        if response.status().is_success() {
            return Ok((response, connection));
        }

        let status = response.status();
        let bytes = collect(response.into_body()).await?;
        let unnamed =
            |_| ApiError::new(ErrorKind::Internal, format!("the host answered with HTTP status {status}"));
        Err(serde_json::from_slice::<ApiError>(&bytes).unwrap_or_else(unnamed))
    }

    async fn open(&self) -> Result<(SendRequest<Body>, Connection), ApiError> {
        start(self.connect().await?).await
    }

    /// Returns the `Authorization` header, if the client has a token.
    pub(crate) fn authorization(&self) -> Option<(HeaderName, HeaderValue)> {
        let Target::Tls { token: Some(token), .. } = &self.to else { return None };
        // The conversion cannot fail, because a token contains only characters that are valid in a header.
        let mut value = HeaderValue::from_str(&format!("Bearer {token}")).ok()?;
        value.set_sensitive(true);
        Some((header::AUTHORIZATION, value))
    }

    /// Opens a raw connection without sending a request.
    pub async fn connect(&self) -> Result<Console, ApiError> {
        let attempt = async {
            match &self.to {
                Target::Socket(path) => {
                    let stream = UnixStream::connect(path).await.map_err(|e| no_daemon(path, &e))?;
                    Ok(Box::new(stream) as Console)
                }
                Target::Tls { address, pin, .. } => {
                    let unreachable = |e: io::Error| unreachable(*address, &e);
                    let stream = TcpStream::connect(address).await.map_err(unreachable)?;
                    let config = pin.client();
                    let config = config.map_err(|e| ApiError::new(ErrorKind::Internal, e.to_string()))?;
                    let name = ServerName::IpAddress(address.ip().into());
                    let stream =
                        TlsConnector::from(config).connect(name, stream).await.map_err(unreachable)?;
                    Ok(Box::new(stream) as Console)
                }
            }
        };

        timeout(CONNECT_TIMEOUT, attempt).await.map_err(|_| match &self.to {
            Target::Socket(path) => no_daemon(path, &io::ErrorKind::TimedOut.into()),
            Target::Tls { address, .. } => unreachable(*address, &io::ErrorKind::TimedOut.into()),
        })?
    }
}

/// Handle to the task that drives a connection. Dropping it aborts the task.
struct Connection(AbortHandle);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn start<S>(stream: S) -> Result<(SendRequest<Body>, Connection), ApiError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (sender, connection) = handshake.await.map_err(|e| lost(&e))?;
    let task = tokio::spawn(async move {
        // Ignore a connection error here, because the pending request fails too and reports it to the caller.
        let _ = connection.await;
    });
    Ok((sender, Connection(task.abort_handle())))
}

async fn collect(body: Incoming) -> Result<Bytes, ApiError> {
    let collected = Limited::new(body, MAX_ANSWER_BYTES).collect().await;
    collected.map(|c| c.to_bytes()).map_err(|e| {
        if e.downcast_ref::<LengthLimitError>().is_some() {
            return ApiError::new(ErrorKind::Internal, "the host's response is too long");
        }
        lost(&*e)
    })
}

/// Returns the next line, without its newline.
async fn next_line(body: &mut Incoming, buffer: &mut Vec<u8>) -> Result<Option<Vec<u8>>, ApiError> {
    loop {
        if let Some(end) = buffer.iter().position(|b| *b == b'\n') {
            let mut line: Vec<u8> = buffer.drain(..=end).collect();
            line.pop();
            return Ok(Some(line));
        }
        if buffer.len() > MAX_LINE_BYTES {
            return Err(ApiError::new(ErrorKind::Internal, "a line of the host's response is too long"));
        }
        match body.frame().await {
            Some(Ok(frame)) => buffer.extend_from_slice(frame.data_ref().map_or(&[], |d| d)),
            Some(Err(error)) => return Err(lost(&error)),
            None => return Ok(None),
        }
    }
}

fn no_daemon(socket: &Path, error: &io::Error) -> ApiError {
    let path = socket.display();
    let error = match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
            ApiError::new(ErrorKind::Unreachable, format!("no daemon answers at {path}"))
        }
        _ => {
            ApiError::new(ErrorKind::Unreachable, format!("cannot connect to the daemon at {path}: {error}"))
        }
    };
    error.hint(
        "if it has just started, try again in a few seconds; otherwise start it with `systemctl start \
         holdfast` or `holdfast host run` (on a new host, after `holdfast init` or `holdfast join`), or give \
         its data directory with --dir",
    )
}

fn unreachable(address: SocketAddr, error: &io::Error) -> ApiError {
    let tls = error.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>());
    let (what, hint) = match (tls, error.kind()) {
        (Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)), _) => (
            "the host and the token or fingerprint belong to different clusters".to_owned(),
            "use a token or the fingerprint of that cluster; a trust reset replaces both",
        ),
        (Some(tls), _) => (format!("it is not a Holdfast API ({tls})"), "the API listens on port 7402"),
        (None, io::ErrorKind::ConnectionRefused) => {
            ("connection refused".to_owned(), "check the address, and that the daemon runs there")
        }
        (None, io::ErrorKind::TimedOut) => ("no answer".to_owned(), "check the address and the firewall"),
        (None, _) => (error.to_string(), "check the address"),
    };
    ApiError::new(ErrorKind::Unreachable, format!("cannot reach the API at {address}: {what}")).hint(hint)
}

fn lost(error: &dyn std::error::Error) -> ApiError {
    ApiError::new(ErrorKind::Unknown, format!("the connection to the host was lost: {error}"))
        .hint("the request may still take effect: check before you retry")
}

pub(crate) fn parse<A: DeserializeOwned>(bytes: &[u8]) -> Result<A, ApiError> {
    serde_json::from_slice(bytes).map_err(|e| not_understood(&e))
}

fn not_understood(error: &serde_json::Error) -> ApiError {
    ApiError::new(ErrorKind::Internal, format!("cannot parse the host's response: {error}"))
        .hint("check that the command and the daemon have the same version")
}

/// Substitutes the parameters into an endpoint's path template.
pub(crate) fn path_text(path: &str, names: impl IntoIterator<Item = String>) -> String {
    let mut names = names.into_iter();
    let part = |part: &str| match part.starts_with('{') {
        true => escape(&names.next().unwrap_or_default()),
        false => part.to_owned(),
    };
    path.split('/').map(part).collect::<Vec<_>>().join("/")
}

/// Percent-encodes `text` as one path segment (RFC 3986 2.1).
fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'~' => out.push(byte as char),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}
