//! The routes with which a browser logs in and out.

use crate::web;
use axum::Router;
use axum::extract::{Query, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use holdfast_access::handlers::credentials::log_in;
use holdfast_access::handlers::login::{log_out, open_login_link};
use holdfast_access::session::{Holder, SESSION_HOURS, Session, is_same_origin, set_cookie};
use holdfast_api::endpoint::Empty;
use holdfast_api::login::LOG_IN;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_events::{Outcome, RequestEvent};
use holdfast_host::callers::{AcceptedTokens, Caller};
use holdfast_host::request::Context;
use holdfast_host::request::operation::Operation;
use holdfast_host::request::routes::{ApiRequest, ClientAddress, RawRequest, error_response};
use serde::Deserialize;

/// The query string of a login link.
#[derive(Deserialize)]
struct LoginQuery {
    #[serde(default)]
    code: String,
}

/// Returns the login and logout routes.
pub(crate) fn routes(accepted: &AcceptedTokens) -> Router<Context> {
    let accepted = accepted.clone();
    let login = move |State(host): State<Context>,
                      Query(LoginQuery { code }): Query<LoginQuery>,
                      request: Request| {
        let accepted = accepted.clone();
        async move {
            let from = request.extensions().get::<ClientAddress>().map(|from| from.0);
            let host = host.with_caller(Caller { from, ..Caller::default() });
            // The link and the cookie use the same key, even if it is replaced meanwhile.
            let key = accepted.session_key();
            let guest = match open_login_link(host.clone(), code, &key).await {
                Ok(guest) => guest,
                Err(error) => {
                    let outcome = Outcome::Refused { code: error.code.to_string() };
                    let event = RequestEvent { request: "GET /login".into(), of: None, outcome };
                    host.shared.events.audit_request(None, from, event);
                    return web::error_page(StatusCode::UNAUTHORIZED, "Not logged in", &error);
                }
            };
            redirect_to_console(&Session::new(Holder::Link(guest)).signed(&key), SESSION_HOURS * 3600)
        }
    };
    Router::new().route("/login", get(login).post(submit_form)).route("/logout", post(logout))
}

/// Answers the console's login form with a cookie.
async fn submit_form(State(host): State<Context>, request: Request) -> Response {
    // Another site could otherwise guess passwords through a browser, or log it in as somebody else.
    if !is_same_origin(request.headers(), request.uri(), false) {
        return error_response(ApiError::new(ErrorKind::Forbidden, "cross-origin request refused"));
    }
    let login = async {
        let request = RawRequest::read(&Operation::from_endpoint(&LOG_IN), request).await?;
        let ask: ApiRequest<(), Empty, _> = request.parse(host)?;
        let stranger = Caller { from: ask.caller.from, ..Caller::default() };
        log_in(&ask.host.with_caller(stranger), ask.body).await
    };
    login.await.map_or_else(error_response, |session| {
        (StatusCode::NO_CONTENT, [(header::SET_COOKIE, session.cookie())]).into_response()
    })
}

async fn logout(State(host): State<Context>, mut request: Request) -> Response {
    if !is_same_origin(request.headers(), request.uri(), false) {
        return error_response(ApiError::new(ErrorKind::Forbidden, "cross-origin request refused"));
    }
    if let Some(Ok(caller)) = request.extensions_mut().remove::<Result<Caller, ApiError>>()
        && let Err(error) = log_out(host.with_caller(caller)).await
    {
        // Continue, because the browser must delete its cookie even if the logout was not recorded.
        tracing::warn!(%error, "cannot record a logout: a copy of its cookie stays valid");
    }
    redirect_to_console("", 0)
}

/// Sets the session cookie and redirects the browser to the console.
fn redirect_to_console(cookie: &str, seconds: u64) -> Response {
    let headers = [
        (header::LOCATION, "/".into()),
        (header::SET_COOKIE, set_cookie(cookie, seconds)),
        (header::CACHE_CONTROL, "no-store".into()),
    ];
    (StatusCode::SEE_OTHER, headers).into_response()
}
