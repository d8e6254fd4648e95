//! Documentation pages about errors and problems. The daemon serves them itself, so they work without
//! internet access.

use crate::backend::Backend;
use crate::error::{ApiError, ErrorKind};
use axum::Router;
use axum::extract::Path;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use holdfast_alarm::Code;
use std::sync::Arc;

fn text(text: String) -> Response {
    ([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], text).into_response()
}

fn no_page(word: &str) -> ApiError {
    ApiError::new(ErrorKind::NotFound, format!("there is no page about {word:?}"))
}

async fn error(Path(word): Path<String>) -> Result<Response, ApiError> {
    let kind: ErrorKind = serde_json::from_value(word.clone().into()).map_err(|_| no_page(&word))?;
    Ok(text(format!(
        "{}\n\nHTTP status {}. In the response, `detail` describes the error and `hint` suggests what to do. \
         `field` names the invalid request field, and `see` is a related API path.\n",
        kind.title(),
        kind.status()
    )))
}

async fn problem(Path(word): Path<String>) -> Result<Response, ApiError> {
    let code = Code::named(&word).ok_or_else(|| no_page(&word))?;
    let entry = code.entry();
    let advice = if entry.advice.is_empty() { "Nothing." } else { entry.advice };
    Ok(text(format!(
        "{}\n\nCode: {word}\nSeverity: {}\n\nWhat it means\n{}\n\nWhat to do\n{advice}\n",
        entry.title, entry.severity, entry.impact
    )))
}

/// Returns the documentation routes. They need no token, because they reveal nothing about the cluster.
pub(crate) fn routes() -> Router<Arc<dyn Backend>> {
    Router::new().route("/docs/errors/{kind}", get(error)).route("/docs/problems/{code}", get(problem))
}
