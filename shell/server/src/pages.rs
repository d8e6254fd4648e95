//! Documentation pages about errors and problems. The daemon serves them itself, so they work without
//! internet access.

use axum::Router;
use axum::extract::Path;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use holdfast_alarm::Code;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_host::request::Context;
use holdfast_host::request::routes::error_response;

fn text(text: String) -> Response {
    ([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], text).into_response()
}

fn no_page(word: &str) -> Response {
    error_response(
        ApiError::new(ErrorKind::NotFound, format!("there is no page about {word:?}")).code("no-such-path"),
    )
}

async fn error(Path(word): Path<String>) -> Response {
    let Ok(kind) = serde_json::from_value::<ErrorKind>(word.clone().into()) else { return no_page(&word) };
    text(format!(
        "{}\n\nHTTP status {}. In the response, `detail` describes the error and `hint` suggests what to do. \
         `field` names the invalid request field, and `see` is a related API path.\n",
        kind.title(),
        kind.status()
    ))
}

async fn problem(Path(word): Path<String>) -> Response {
    let Some(code) = Code::named(&word) else { return no_page(&word) };
    let entry = code.entry();
    let advice = if entry.advice.is_empty() { "Nothing." } else { entry.advice };
    text(format!(
        "{}\n\nCode: {word}\nSeverity: {}\n\nWhat it means\n{}\n\nWhat to do\n{advice}\n",
        entry.title, entry.severity, entry.impact
    ))
}

/// Serves only the impact. The console shows it for a problem that is no alarm yet.
async fn impact(Path(word): Path<String>) -> Response {
    Code::named(&word).map_or_else(|| no_page(&word), |code| text(code.entry().impact.into()))
}

/// Returns the documentation routes. They need no token, because they reveal nothing about the cluster.
pub(crate) fn routes() -> Router<Context> {
    Router::new()
        .route("/docs/errors/{kind}", get(error))
        .route("/docs/problems/{code}", get(problem))
        .route("/docs/problems/{code}/impact", get(impact))
}
