//! Builds the API routes from the endpoint declarations. Every request is parsed and authorised here before
//! it reaches the host, and gets its place in the audit trail.

use super::audit::{Connection, Progress, Trail};
use super::idempotency::{self, IdempotencyLookup};
use super::lifetime::{self, Lifetime};
use super::operation::Operation;
use super::quotas::Ticket;
use super::scope::check_role;
use super::{Context, console, sizes};
use crate::callers::{Caller, stored_role};
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Path, Request, State, WebSocketUpgrade};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use axum::{RequestPartsExt, Router};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use holdfast_api::console::Console;
use holdfast_api::endpoint::{Empty, Endpoint, PathParams, Role, Verb};
use holdfast_api::error::CONTENT_TYPE as PROBLEM;
use holdfast_api::paths::{ID_PREFIX, sends_etag};
use holdfast_api::tasks::TASK;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_events::Channel;
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Name of the query parameter that requests a dry run.
const DRY_RUN: &str = "dry_run";
/// Maximum body size for an endpoint that is not reserved for admins. Others can send many such requests at once.
const MAX_SMALL_BODY_BYTES: usize = 16 << 10;

/// A parsed request, as passed to an endpoint handler.
pub struct ApiRequest<P, Q, B> {
    pub caller: Caller,
    /// The host, which handles the request on behalf of the caller.
    pub host: Context,
    /// Path parameters.
    pub path: P,
    pub query: Q,
    pub body: B,
}

/// The routes registered so far, with their OpenAPI descriptions.
#[derive(Default)]
pub struct Routes {
    pub router: Router<Context>,
    pub operations: Vec<Operation>,
}

/// A handler's work. It does nothing until it is awaited.
pub(crate) type Work<T> = BoxFuture<'static, Result<T, ApiError>>;
/// Parses a request for its handler. Only this part is compiled for each endpoint.
type Prepare<T> = Box<dyn Fn(Context, &RawRequest) -> Result<Work<T>, ApiError> + Send + Sync>;
/// Like [`Prepare`], for a handler that reads the body itself.
type PrepareWithBody = Box<dyn Fn(Context, &RawRequest, Body) -> Result<Work<Reply>, ApiError> + Send + Sync>;

enum Handler {
    Receive(PrepareWithBody),
    Reply(Prepare<Reply>),
    Stream(Prepare<BoxStream<'static, String>>),
    Socket(Prepare<(Channel, Console)>),
}

/// A successful response.
struct Reply {
    json: String,
    /// The path of the task that the request has started.
    location: Option<String>,
}

impl Routes {
    /// Binds an endpoint to its handler.
    pub fn on<P, Q, B, A, R, F>(
        self,
        endpoint: &Endpoint<P, Q, B, A>,
        handle: impl Fn(ApiRequest<P, Q, B>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        P: PathParams,
        Q: DeserializeOwned + JsonSchema,
        B: DeserializeOwned + JsonSchema,
        A: Serialize + JsonSchema + 'static,
        R: Into<A>,
        F: Future<Output = Result<R, ApiError>> + Send + 'static,
    {
        let location = endpoint.location;
        let prepare: Prepare<Reply> = Box::new(move |host, request| {
            let work = handle(request.parse(host)?);
            Ok(Box::pin(async move {
                let answer: A = work.await?.into();
                let json = serde_json::to_string(&answer).map_err(not_encoded)?;
                Ok(Reply { json, location: location.map(|location| location(&answer)) })
            }))
        });
        self.add(Operation::from_endpoint(endpoint), Handler::Reply(prepare))
    }

    /// Binds an endpoint whose body is the content of a file. The handler must limit its size and time.
    pub fn receive<P, Q, A, F>(
        self,
        endpoint: &Endpoint<P, Q, Empty, A>,
        handle: impl Fn(ApiRequest<P, Q, Empty>, Body) -> F + Send + Sync + 'static,
    ) -> Self
    where
        P: PathParams,
        Q: DeserializeOwned + JsonSchema,
        A: Serialize + JsonSchema + 'static,
        F: Future<Output = Result<A, ApiError>> + Send + 'static,
    {
        let prepare: PrepareWithBody = Box::new(move |host, request, content| {
            let work = handle(request.parse(host)?, content);
            Ok(Box::pin(async move {
                Ok(Reply { json: serde_json::to_string(&work.await?).map_err(not_encoded)?, location: None })
            }))
        });
        self.add(Operation::from_endpoint(endpoint).receives(), Handler::Receive(prepare))
    }

    /// Binds an endpoint that responds with a stream of lines.
    pub fn stream<P, Q, A, F>(
        self,
        endpoint: &Endpoint<P, Q, Empty, A>,
        handle: impl Fn(ApiRequest<P, Q, Empty>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        P: PathParams,
        Q: DeserializeOwned + JsonSchema,
        A: Serialize + JsonSchema + 'static,
        F: Future<Output = Result<BoxStream<'static, A>, ApiError>> + Send + 'static,
    {
        let prepare: Prepare<BoxStream<'static, String>> = Box::new(move |host, request| {
            let work = handle(request.parse(host)?);
            let line = |item: A| serde_json::to_string(&item).unwrap_or_default();
            Ok(Box::pin(async move { Ok(work.await?.map(line).boxed()) }))
        });
        self.add(Operation::from_endpoint(endpoint).streams(), Handler::Stream(prepare))
    }

    /// Binds an endpoint that becomes a WebSocket. The handler names the far end, for the audit trail.
    pub fn socket<P, F>(
        self,
        endpoint: &Endpoint<P, Empty, Empty, Empty>,
        handle: impl Fn(ApiRequest<P, Empty, Empty>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        P: PathParams,
        F: Future<Output = Result<(Channel, Console), ApiError>> + Send + 'static,
    {
        let prepare: Prepare<(Channel, Console)> =
            Box::new(move |host, request| Ok(Box::pin(handle(request.parse(host)?))));
        self.add(Operation::from_endpoint(endpoint).upgrades(), Handler::Socket(prepare))
    }

    fn add(mut self, operation: Operation, handler: Handler) -> Self {
        let handler = Arc::new(handler);
        let respond = move |State(host): State<Context>, request: Request| async move {
            let (mut head, body) = request.into_parts();
            // `serve` reports an invalid path or query.
            let path = head.extract::<Path<Vec<String>>>().await.map(|path| path.0).unwrap_or_default();
            let is_dry_run =
                take_dry_run(head.uri.query().unwrap_or_default()).is_ok_and(|(_, is_dry)| is_dry);
            let trail = Trail::begin(&host.shared.events, &operation, &head, &path, is_dry_run);

            let request = Request::from_parts(head, body);
            let result = serve(&operation, &handler, host, request, &trail.progress).await;
            trail.end(result.as_ref().err());
            result.unwrap_or_else(error_response)
        };
        self.router = self.router.route(operation.path, on(filter(operation.verb), respond));
        self.operations.push(operation);
        self
    }
}

/// Admits a request and runs its handler, which replies once, receives an upload, streams items or opens a WebSocket.
///
/// The ticket counts the request against its token's quota. A token has a limited number of turns, in which its queries
/// run.
async fn serve(
    operation: &Operation,
    handler: &Handler,
    host: Context,
    mut request: Request,
    progress: &Arc<Progress>,
) -> Result<Response, ApiError> {
    let ticket = match request.extensions().get::<Result<Caller, ApiError>>() {
        // A logout is admitted separately, even if the token has reached its limit.
        Some(Ok(caller)) if operation.path != holdfast_api::login::LOG_OUT.path => {
            host.server.quotas.admit(caller)?
        }
        _ => Ticket::default(),
    };

    // A request that waits for a task would only keep the token's other queries waiting.
    let needs_turn = operation.role == Some(Role::Viewer) && operation.path != TASK.path;

    // An upload is streamed to its handler, so take its body out before the request is read.
    let content = match handler {
        Handler::Receive(_) => std::mem::take(request.body_mut()),
        _ => Body::empty(),
    };
    let mut request = RawRequest::read(operation, request).await?;

    // The caller's access is confirmed again before the first change. For a limited role, `vm` is the VM whose tags admit
    // the request.
    let host = host.with_request(request.caller.clone(), operation.role.map(stored_role), progress.clone());
    host.require_confirmation(
        operation.role.and(request.head.extensions.get::<Option<Lifetime>>().cloned().flatten()),
    );

    // From here on, the path has names in place of IDs.
    host.set_target(host.find_target(operation, &request.path, request.if_match.clone()).await);
    request.path = host.target().names();
    progress.name(&request.path);

    let vm = match host.admit(operation, &request.path, &request.body).await {
        Ok(vm) => vm,
        Err(error) => return Err(host.without_locations(host.confirm_absence(error).await)),
    };
    progress.admit();

    match handler {
        Handler::Reply(prepare) => {
            let work = request.admit(operation, prepare(host.clone(), &request))?;
            let work = supervise(&host, operation, progress, work, Reply::without_locations);
            let reply = match request.idempotency_key(operation)? {
                Some(key) => {
                    // The request must end even if its client leaves, or every retry would find it still running.
                    let once =
                        execute_once(operation.returns_secret, host, key, request.identity(), work, ticket);
                    return tokio::spawn(once).await.map_err(|error| {
                        ApiError::new(ErrorKind::Unknown, format!("the request was interrupted: {error}"))
                    })?;
                }
                None if needs_turn => ticket.run(work, Duration::ZERO).await?,
                None => work.await?,
            };
            let etag = sends_etag(operation.verb, operation.path).then(|| reply.etag()).flatten();
            // A dry run has created nothing to which a location could point.
            let location = if request.caller.dry_run { None } else { reply.location };
            Ok((etag, Reply { location, ..reply }.into_response(ticket)).into_response())
        }

        Handler::Receive(prepare) => {
            let work = request.admit(operation, prepare(host.clone(), &request, content))?;
            let work = supervise(&host, operation, progress, work, Reply::without_locations);
            tokio::select! {
                reply = work => Ok(reply?.into_response(Ticket::default())),
                () = request.ended(ticket) => Err(no_longer_valid()),
            }
        }

        Handler::Stream(prepare) => {
            let work = request.admit(operation, prepare(host.clone(), &request))?;
            let work = supervise(&host, operation, progress, work, |items, host| {
                items.map(move |line| host.json_without_locations(line)).boxed()
            });
            let items = ticket.run(work, Duration::ZERO).await?;
            let accepts = request.head.headers.get(header::ACCEPT).and_then(|v| v.to_str().ok());
            let for_browser = accepts.is_some_and(|accepts| accepts.contains(EVENT_STREAM));
            Ok(lines(items.take_until(request.ended(ticket)).boxed(), for_browser))
        }

        Handler::Socket(prepare) => {
            let open = request.admit(operation, prepare(host.clone(), &request))?;
            let open = supervise(&host, operation, progress, open, |(channel, console), host| -> Console {
                Box::new(Connection::open(
                    host.shared.events.clone(),
                    host.caller().clone(),
                    channel,
                    console,
                ))
            });
            request.upgrade(open, ticket, Box::pin(host.left_reach(vm))).await
        }
    }
}

/// Returns work that tells the audit trail when it starts, and whose result is fit for the caller. `finish` converts a
/// success.
fn supervise<T: Send + 'static, U: 'static>(
    host: &Context,
    operation: &Operation,
    progress: &Arc<Progress>,
    work: Work<T>,
    finish: fn(T, Context) -> U,
) -> Work<U> {
    let work = host.on_target(operation.verb, work);
    let host = host.clone();
    let progress = progress.clone();
    Box::pin(async move {
        progress.start();
        let done = work.await.map_err(|error| host.without_locations(error))?;
        Ok(finish(done, host))
    })
}

/// An authorised request whose parameters have no types yet.
pub struct RawRequest {
    caller: Caller,
    head: Parts,
    path: Vec<String>,
    query: String,
    if_match: Option<String>,
    body: Bytes,
}

impl RawRequest {
    /// Checks the caller's role, and only then reads the body.
    pub async fn read(operation: &Operation, request: Request) -> Result<Self, ApiError> {
        let (mut head, body) = request.into_parts();

        // An endpoint without a role is open to unauthenticated callers.
        let mut caller = match (operation.role, head.extensions.remove::<Result<Caller, ApiError>>()) {
            (None, identified) => identified.and_then(Result::ok).unwrap_or_default(),
            (Some(_), None) => {
                return Err(ApiError::new(ErrorKind::Unauthorized, "the request is not authenticated"));
            }
            (Some(role), Some(identified)) => check_role(identified?, stored_role(role), operation.scope)?,
        };
        caller.from = head.extensions.get::<super::routes::ClientAddress>().map(|from| from.0);

        let Path(path) =
            head.extract::<Path<Vec<String>>>().await.map_err(|e| invalid(format!("invalid path: {e}")))?;
        let (query, dry_run) = take_dry_run(head.uri.query().unwrap_or_default())?;
        let if_match = if_match(&head.headers)?;
        caller.dry_run = dry_run;

        let limit = if operation.role == Some(Role::Admin) && caller.is_admin() {
            MAX_BODY_BYTES
        } else {
            MAX_SMALL_BODY_BYTES
        };
        let body = timeout(BODY_TIMEOUT, to_bytes(body, limit)).await;
        let body =
            body.map_err(|_| invalid(format!("the request body did not arrive within {BODY_TIMEOUT:?}")))?;
        let body = body.map_err(|_| {
            invalid(format!("the request body is too long or truncated; the limit is {limit} bytes"))
        })?;

        // A client could otherwise hold back the body until its token is revoked, and then create a new token.
        if let Some(Some(lifetime)) = head.extensions.get::<Option<Lifetime>>()
            && !lifetime.is_valid()
        {
            return Err(no_longer_valid());
        }
        Ok(Self { caller, head, path, query, if_match, body })
    }

    pub fn parse<P: PathParams, Q: DeserializeOwned, B: DeserializeOwned>(
        &self,
        host: Context,
    ) -> Result<ApiRequest<P, Q, B>, ApiError> {
        // A number may have the prefix too. It is still there if the object is gone.
        let numbers =
            || Vec::from_iter(self.path.iter().map(|it| it.strip_prefix(ID_PREFIX).unwrap_or(it).into()));
        let path = P::from_parts(&self.path)
            .or_else(|| P::from_parts(&numbers()))
            .ok_or_else(|| invalid(format!("invalid path: {:?} is not an ID", self.path.join("/"))))?;
        let query =
            serde_urlencoded::from_str(&self.query).map_err(|e| invalid(format!("invalid query: {e}")))?;
        Ok(ApiRequest { caller: self.caller.clone(), host, path, query, body: parse(&self.body)? })
    }

    /// Drops the work if the request is too large, or has an option that the endpoint would ignore.
    fn admit<T>(&self, operation: &Operation, work: Result<Work<T>, ApiError>) -> Result<Work<T>, ApiError> {
        if self.caller.dry_run && !operation.has_dry_run {
            return Err(invalid("this endpoint does not support dry_run: nothing was done").field(DRY_RUN));
        }
        if self.if_match.is_some() && !operation.has_if_match {
            return Err(invalid("this endpoint does not support If-Match: nothing was done"));
        }
        super::unknown_fields::check_query(operation, &self.query)?;
        let work = work?;
        sizes::check(self.head.uri.path(), parse(&self.body)?)?;
        super::unknown_fields::check(operation, &parse(&self.body)?)?;
        Ok(work)
    }

    /// Returns the key of a POST that changes something. Strangers and viewers cannot make the cluster store a response.
    fn idempotency_key(&self, operation: &Operation) -> Result<Option<[u8; 32]>, ApiError> {
        let may_store = operation.role.is_some() && self.caller.role() > Role::Viewer;
        match operation.verb == Verb::Post && may_store && !self.caller.dry_run {
            true => idempotency::key(&self.head.headers, &self.caller.who),
            false => Ok(None),
        }
    }

    /// Returns the bytes that a retry must repeat.
    fn identity(&self) -> Vec<u8> {
        // Include the rights, so that a caller who has lost rights, or reuses a removed caller's name, gets no earlier
        // response.
        let rights = &self.caller.rights;
        let path = self.head.uri.path_and_query().map_or("", |text| text.as_str());
        let tags = String::from_iter(rights.tags().iter().map(|(tag, role)| format!(" {tag}={role}")));
        let role = rights.cluster_role().map(|role| role.to_string()).unwrap_or_default();
        [format!("{path} {role}{tags}\0").as_bytes(), &self.body[..]].concat()
    }

    /// Completes when the caller's token or session is no longer valid. Keeps the ticket until then.
    fn ended(mut self, ticket: Ticket) -> BoxFuture<'static, ()> {
        let lifetime = self.head.extensions.remove().flatten();
        Box::pin(async move {
            lifetime::ended(lifetime).await;
            drop(ticket);
        })
    }

    /// Turns the connection into a WebSocket that carries the console.
    pub async fn upgrade(
        mut self,
        open: Work<Console>,
        ticket: Ticket,
        left_reach: BoxFuture<'static, ()>,
    ) -> Result<Response, ApiError> {
        let upgrade = self.head.extract::<WebSocketUpgrade>().await.map_err(|_| {
            invalid("this endpoint requires a WebSocket").hint("send an upgrade request (RFC 6455)")
        })?;
        let console = open.await?;
        let ended = self.ended(ticket);
        Ok(upgrade.max_frame_size(MAX_BODY_BYTES).max_message_size(MAX_BODY_BYTES).on_upgrade(
            |socket| async {
                tokio::select! {
                    () = console::relay_server_end(socket, console) => {}
                    () = ended => {}
                    () = left_reach => {}
                }
            },
        ))
    }
}

impl Reply {
    fn without_locations(self, host: Context) -> Self {
        Self { json: host.json_without_locations(self.json), ..self }
    }

    /// Returns the header with the revision that the body shows.
    fn etag(&self) -> Option<[(header::HeaderName, String); 1]> {
        let object: serde_json::Value = serde_json::from_str(&self.json).ok()?;
        Some([(header::ETAG, format!("\"{}\"", object["revision"].as_str()?))])
    }

    fn status(&self) -> StatusCode {
        if self.location.is_some() { StatusCode::ACCEPTED } else { StatusCode::OK }
    }

    fn into_response(self, ticket: Ticket) -> Response {
        let status = self.status();
        let location = self.location.map(|path| [(header::LOCATION, path)]);
        (status, location, [(header::CONTENT_TYPE, "application/json")], ticket.attach_to(self.json.into()))
            .into_response()
    }
}

/// Executes a request with an idempotency key, or returns the stored response to an earlier attempt.
///
/// `key` is the hash of the idempotency key, and `request` identifies the request's content. `work` does not run if
/// a response is stored for the key.
async fn execute_once(
    returns_secret: bool,
    host: Context,
    key: [u8; 32],
    request: Vec<u8>,
    work: Work<Reply>,
    ticket: Ticket,
) -> Result<Response, ApiError> {
    // Record the key through a separate context, so that this does not count as the request's first change.
    let host = host.with_caller(host.caller().clone());
    let hash = super::passwords::request_hash(key, request).await?;
    let attempt = match host.begin_request(key, hash).await? {
        IdempotencyLookup::Answered { status, body } => {
            return Ok(idempotency::replay_response(status, body));
        }
        IdempotencyLookup::New { attempt } => attempt,
    };

    let reply = work.await;

    // Store the response for repeated requests, unless it holds a secret. A retryable error stores nothing, so that a
    // later attempt runs again. Neither does a stale `If-Match`, which the retry may correct.
    let stored_error =
        |error: &ApiError| Some((error.kind.status(), serde_json::to_vec(error).unwrap_or_default()));
    let stored = match &reply {
        Ok(_) if returns_secret => stored_error(&idempotency::secret_not_stored()),
        Ok(reply) => Some((reply.status().as_u16(), reply.json.clone().into())),
        Err(error) if idempotency::is_retryable(error.kind) || error.kind == ErrorKind::Changed => None,
        Err(error) => stored_error(error),
    };
    if let Err(error) = host.end_request(key, attempt, stored).await {
        tracing::warn!(%error, "cannot store the response to an idempotent request");
    }
    reply.map(|reply| reply.into_response(ticket))
}

fn invalid(what: impl Into<String>) -> ApiError {
    ApiError::new(ErrorKind::Invalid, what)
}

pub fn no_longer_valid() -> ApiError {
    ApiError::new(ErrorKind::Unauthorized, "the token or session is no longer valid")
}

fn not_encoded(error: serde_json::Error) -> ApiError {
    ApiError::new(ErrorKind::Internal, format!("cannot encode the response: {error}"))
}

const fn filter(verb: Verb) -> MethodFilter {
    match verb {
        Verb::Get => MethodFilter::GET,
        Verb::Post => MethodFilter::POST,
        Verb::Put => MethodFilter::PUT,
        Verb::Patch => MethodFilter::PATCH,
        Verb::Delete => MethodFilter::DELETE,
    }
}

/// Returns the revision in the `If-Match` header. `*` matches any revision and yields `None`.
fn if_match(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    let Some(value) = headers.get(header::IF_MATCH) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default().trim();
    match text.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
        _ if text == "*" => Ok(None),
        Some(revision) if !revision.is_empty() && !revision.contains('"') => Ok(Some(revision.to_owned())),
        _ => {
            let what = "If-Match takes one revision in quotes";
            Err(ApiError::new(ErrorKind::Invalid, what).hint("use the object's `revision` field"))
        }
    }
}

/// Returns the query without `dry_run`, and the value of that parameter.
fn take_dry_run(text: &str) -> Result<(String, bool), ApiError> {
    let wrong = |e: &dyn std::fmt::Display| ApiError::new(ErrorKind::Invalid, format!("invalid query: {e}"));
    let mut pairs: Vec<(String, String)> = serde_urlencoded::from_str(text).map_err(|e| wrong(&e))?;
    let dry_run = match pairs.iter().position(|(name, _)| name == DRY_RUN).map(|at| pairs.remove(at).1) {
        None => false,
        Some(value) => value.parse().map_err(|_| wrong(&"dry_run must be true or false").field(DRY_RUN))?,
    };
    let rest = serde_urlencoded::to_string(&pairs).map_err(|e| wrong(&e))?;
    Ok((rest, dry_run))
}

/// Parses a body as JSON, regardless of its content type. An empty body counts as `{}`.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let body = holdfast_text::decode(body)
        .map_err(|why| invalid(format!("invalid request body: {why}")).hint("send JSON in UTF-8"))?;
    let mut reader = serde_json::Deserializer::from_str(if body.is_empty() { "{}" } else { &body });
    serde_path_to_error::deserialize(&mut reader).map_err(|e| {
        let wrong = ApiError::new(ErrorKind::Invalid, format!("invalid request body: {}", e.inner()));
        match e.path().to_string() {
            path if path == "." => wrong,
            path => wrong.field(path),
        }
    })
}

const EVENT_STREAM: &str = "text/event-stream";

/// Encodes a stream as JSON lines, or as server-sent events for a browser's `EventSource`.
fn lines(stream: BoxStream<'static, String>, for_browser: bool) -> Response {
    let (before, after, kind) = match for_browser {
        true => ("data: ", "\n\n", EVENT_STREAM),
        false => ("", "\n", "application/x-ndjson"),
    };
    let lines = stream.map(move |line| Ok::<_, Infallible>(Bytes::from(format!("{before}{line}{after}"))));
    let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "no-store")];
    (headers, Body::from_stream(lines)).into_response()
}

/// Timeout for the body of a request.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(10);

pub const MAX_BODY_BYTES: usize = 1 << 20;

/// The source address of a connection.
#[derive(Clone, Copy, Debug)]
pub struct ClientAddress(pub IpAddr);

pub fn error_response(error: ApiError) -> Response {
    let status = StatusCode::from_u16(error.kind.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let body = serde_json::to_vec(&error).unwrap_or_default();
    (status, [(header::CONTENT_TYPE, PROBLEM)], body).into_response()
}
