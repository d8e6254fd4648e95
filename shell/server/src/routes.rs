//! Builds the API routes from the endpoint declarations. Every request is parsed and authorised here before
//! it reaches the node.

use crate::backend::Backend;
use crate::console::{self, Console};
use crate::endpoint::{Caller, Empty, Endpoint, PathParams, Verb};
use crate::error::{ApiError, ErrorKind};
use crate::idempotency::{self, IdempotencyLookup};
use crate::lifetime;
use crate::openapi::Operation;
use crate::server::{BODY_TIMEOUT, MAX_BODY_BYTES};
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Path, Request, State, WebSocketUpgrade};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use axum::{Json, RequestExt, Router};
use futures::stream::{BoxStream, StreamExt};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::time::timeout;

/// Name of the query parameter that requests a dry run.
const DRY_RUN: &str = "dry_run";
/// Maximum body size for an endpoint that needs no token. Strangers can send thousands of such requests at once.
const MAX_ANONYMOUS_BODY_BYTES: usize = 16 << 10;

/// A parsed request, as passed to an endpoint handler.
pub(crate) struct ApiRequest<P, Q, B> {
    pub(crate) caller: Caller,
    /// The backend that handles the request on behalf of the caller.
    pub(crate) node: Arc<dyn Backend>,
    /// Path parameters.
    pub(crate) path: P,
    pub(crate) query: Q,
    pub(crate) body: B,
}

/// The routes registered so far, with their OpenAPI descriptions.
#[derive(Default)]
pub(crate) struct Routes {
    pub(crate) router: Router<Arc<dyn Backend>>,
    pub(crate) operations: Vec<Operation>,
}

impl Routes {
    /// Adds an endpoint that returns a single response.
    pub(crate) fn on<P, Q, B, A, F>(
        mut self,
        endpoint: &'static Endpoint<P, Q, B, A>,
        handle: impl Fn(ApiRequest<P, Q, B>) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        P: PathParams,
        Q: DeserializeOwned + JsonSchema + Send + 'static,
        B: DeserializeOwned + JsonSchema + Send + 'static,
        A: Serialize + JsonSchema + Send + 'static,
        F: Future<Output = Result<A, ApiError>> + Send,
    {
        let serve = move |State(node): State<Arc<dyn Backend>>, request: Request| {
            let handle = handle.clone();
            async move {
                let asked = ParsedRequest::read(endpoint, node, request).await?;
                let Some(key) = asked.idempotency_key(endpoint)? else {
                    return reply(endpoint, handle(asked.ask).await, asked.caller.dry_run);
                };
                execute_once(endpoint, asked, key, handle).await
            }
        };
        self.router = self.router.route(endpoint.path, on(filter(endpoint.verb), serve));
        self.operations.push(Operation::from_endpoint(endpoint));
        self
    }

    /// Adds a streaming endpoint. The response is JSON lines, or server-sent events if the client accepts
    /// them.
    pub(crate) fn stream<P, Q, A, F>(
        mut self,
        endpoint: &'static Endpoint<P, Q, Empty, A>,
        handle: impl Fn(ApiRequest<P, Q, Empty>) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        P: PathParams,
        Q: DeserializeOwned + JsonSchema + Send + 'static,
        A: Serialize + JsonSchema + Send + 'static,
        F: Future<Output = Result<BoxStream<'static, A>, ApiError>> + Send,
    {
        let serve = move |State(node): State<Arc<dyn Backend>>, mut request: Request| {
            let handle = handle.clone();
            async move {
                let ended = lifetime::ended(request.extensions_mut().remove().flatten());
                let accepts = request.headers().get(header::ACCEPT).and_then(|v| v.to_str().ok());
                let for_browser = accepts.is_some_and(|accepts| accepts.contains(EVENT_STREAM));
                let asked = ParsedRequest::read(endpoint, node, request).await?;
                Ok::<_, ApiError>(lines(
                    handle(asked.ask).await?.take_until(Box::pin(ended)).boxed(),
                    for_browser,
                ))
            }
        };
        self.router = self.router.route(endpoint.path, on(filter(endpoint.verb), serve));
        self.operations.push(Operation::from_endpoint(endpoint).streams());
        self
    }

    /// Adds a WebSocket endpoint.
    pub(crate) fn socket<P, F>(
        mut self,
        endpoint: &'static Endpoint<P, Empty, Empty, Empty>,
        handle: impl Fn(ApiRequest<P, Empty, Empty>) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        P: PathParams,
        F: Future<Output = Result<Console, ApiError>> + Send,
    {
        let serve = move |State(node): State<Arc<dyn Backend>>, mut request: Request| {
            let handle = handle.clone();
            async move {
                let ended = lifetime::ended(request.extensions_mut().remove().flatten());
                let upgrade = request.extract_parts::<WebSocketUpgrade>().await;
                let asked = ParsedRequest::read(endpoint, node, request).await?;
                let upgrade = upgrade.map_err(|_| {
                    ApiError::new(ErrorKind::Invalid, "this endpoint requires a WebSocket")
                        .hint("send an upgrade request (RFC 6455)")
                })?;
                let console = handle(asked.ask).await?;
                Ok::<_, ApiError>(upgrade.on_upgrade(|socket| async {
                    tokio::select! {
                        () = console::relay_server_end(socket, console) => {}
                        () = ended => {}
                    }
                }))
            }
        };
        self.router = self.router.route(endpoint.path, on(filter(endpoint.verb), serve));
        self.operations.push(Operation::from_endpoint(endpoint).upgrades());
        self
    }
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

/// A parsed request, with the data needed to recognise retries.
struct ParsedRequest<P, Q, B> {
    ask: ApiRequest<P, Q, B>,
    caller: Caller,
    headers: HeaderMap,
    hash: u64,
}

impl<P: PathParams, Q: DeserializeOwned, B: DeserializeOwned> ParsedRequest<P, Q, B> {
    async fn read<A>(
        endpoint: &Endpoint<P, Q, B, A>,
        node: Arc<dyn Backend>,
        mut request: Request,
    ) -> Result<Self, ApiError> {
        let identified = request.extensions_mut().remove::<Result<Caller, ApiError>>();
        let mut caller = match (endpoint.role, identified) {
            (None, identified) => identified.and_then(Result::ok).unwrap_or_default(),
            (Some(_), None) => {
                return Err(ApiError::new(ErrorKind::Unauthorized, "the request is not authenticated"));
            }
            (Some(role), Some(identified)) => check_role(identified?, role)?,
        };
        let headers = request.headers().clone();
        let invalid = |what: String| ApiError::new(ErrorKind::Invalid, what);
        let Path(path) =
            request.extract_parts::<Path<P>>().await.map_err(|e| invalid(format!("invalid path: {e}")))?;
        let (query, dry_run) = read_query(request.uri().query().unwrap_or_default())?;
        caller.dry_run = dry_run;
        if dry_run && !endpoint.has_dry_run {
            return Err(
                invalid("this endpoint does not support dry_run: nothing was done".into()).field(DRY_RUN)
            );
        }
        caller.if_match = if_match(&headers)?;
        if caller.if_match.is_some() && !endpoint.has_if_match {
            return Err(invalid("this endpoint does not support If-Match: nothing was done".into()));
        }
        let path_and_query = request.uri().path_and_query().map(ToString::to_string).unwrap_or_default();
        let limit = if endpoint.role.is_some() { MAX_BODY_BYTES } else { MAX_ANONYMOUS_BODY_BYTES };
        let body = timeout(BODY_TIMEOUT, to_bytes(request.into_body(), limit)).await;
        let body =
            body.map_err(|_| invalid(format!("the request body did not arrive within {BODY_TIMEOUT:?}")))?;
        let body = body.map_err(|_| invalid("the request body is too long or truncated".into()))?;
        let hash = idempotency::request_hash(&path_and_query, &body);
        let node = node.with_caller(caller.clone());
        let ask = ApiRequest { caller: caller.clone(), node, path, query, body: parse(&body)? };
        Ok(Self { ask, caller, headers, hash })
    }

    /// Ignores the key if the endpoint needs no token. Otherwise anyone could fill the cluster's table of
    /// responses, and so evict those that other clients rely on.
    fn idempotency_key<A>(&self, endpoint: &Endpoint<P, Q, B, A>) -> Result<Option<[u8; 32]>, ApiError> {
        match endpoint.verb == Verb::Post && endpoint.role.is_some() && !self.caller.dry_run {
            true => idempotency::key(&self.headers, &self.caller.who),
            false => Ok(None),
        }
    }
}

fn check_role(caller: Caller, needed: crate::endpoint::Role) -> Result<Caller, ApiError> {
    if caller.role >= needed {
        return Ok(caller);
    }
    let what = format!("{} has the role {}, but this needs the role {}", caller.who, caller.role, needed);
    Err(ApiError::new(ErrorKind::Forbidden, what).hint("ask an admin, or use another token"))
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

/// Parses the query, and also returns whether it requests a dry run.
fn read_query<Q: DeserializeOwned>(text: &str) -> Result<(Q, bool), ApiError> {
    let wrong = |e: &dyn std::fmt::Display| ApiError::new(ErrorKind::Invalid, format!("invalid query: {e}"));
    let mut pairs: Vec<(String, String)> = serde_urlencoded::from_str(text).map_err(|e| wrong(&e))?;
    let dry_run = match pairs.iter().position(|(name, _)| name == DRY_RUN).map(|at| pairs.remove(at).1) {
        None => false,
        Some(value) => value.parse().map_err(|_| wrong(&"dry_run must be true or false").field(DRY_RUN))?,
    };
    let rest = serde_urlencoded::to_string(&pairs).map_err(|e| wrong(&e))?;
    Ok((serde_urlencoded::from_str(&rest).map_err(|e| wrong(&e))?, dry_run))
}

/// Parses a body as JSON, regardless of its content type. An empty body counts as `{}`.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let body = if body.is_empty() { b"{}" } else { body };
    let mut reader = serde_json::Deserializer::from_slice(body);
    serde_path_to_error::deserialize(&mut reader).map_err(|e| {
        let wrong = ApiError::new(ErrorKind::Invalid, format!("invalid request body: {}", e.inner()));
        match e.path().to_string() {
            path if path == "." => wrong,
            path => wrong.field(path),
        }
    })
}

fn reply<P, Q, B, A: Serialize>(
    endpoint: &Endpoint<P, Q, B, A>,
    answer: Result<A, ApiError>,
    is_tried: bool,
) -> Result<Response, ApiError> {
    let answer = answer?;
    Ok(match endpoint.location {
        Some(location) if !is_tried => {
            (StatusCode::ACCEPTED, [(header::LOCATION, location(&answer))], Json(answer)).into_response()
        }
        _ => Json(answer).into_response(),
    })
}

/// Executes a request that has an idempotency key, or replays the response of an earlier attempt.
async fn execute_once<P, Q, B, A, F>(
    endpoint: &Endpoint<P, Q, B, A>,
    asked: ParsedRequest<P, Q, B>,
    key: [u8; 32],
    handle: impl Fn(ApiRequest<P, Q, B>) -> F,
) -> Result<Response, ApiError>
where
    A: Serialize,
    F: Future<Output = Result<A, ApiError>>,
{
    let node = asked.ask.node.clone();
    let attempt = match node.begin_request(key, asked.hash).await? {
        IdempotencyLookup::Answered { status, body } => {
            return Ok(idempotency::replay_response(status, body));
        }
        IdempotencyLookup::New { attempt } => attempt,
    };
    let answer = handle(asked.ask).await;
    let stored_error =
        |error: &ApiError| Some((error.kind.status(), serde_json::to_vec(error).unwrap_or_default()));
    let told = match &answer {
        Ok(_) if endpoint.returns_secret => stored_error(&idempotency::secret_not_stored()),
        Ok(answer) => {
            let status = if endpoint.location.is_some() { StatusCode::ACCEPTED } else { StatusCode::OK };
            Some((status.as_u16(), serde_json::to_vec(answer).unwrap_or_default()))
        }
        Err(error) if idempotency::is_retryable(error.kind) => None,
        Err(error) => stored_error(error),
    };
    // Only log a failure to store the response, because the request has already been executed. A retry with
    // the same key then gets a conflict error instead of a replay.
    if let Err(error) = node.end_request(key, attempt, told).await {
        tracing::warn!(%error, "cannot store the response to an idempotent request");
    }
    reply(endpoint, answer, false)
}

const EVENT_STREAM: &str = "text/event-stream";

/// Encodes a stream as JSON lines, or as server-sent events for a browser's `EventSource`.
fn lines<T: Serialize + Send + 'static>(stream: BoxStream<'static, T>, for_browser: bool) -> Response {
    let (before, after, kind) = match for_browser {
        true => ("data: ", "\n\n", EVENT_STREAM),
        false => ("", "\n", "application/x-ndjson"),
    };
    let lines = stream.map(move |item| {
        let line = serde_json::to_string(&item).unwrap_or_default();
        Ok::<_, Infallible>(Bytes::from(format!("{before}{line}{after}")))
    });
    let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "no-store")];
    (headers, Body::from_stream(lines)).into_response()
}
