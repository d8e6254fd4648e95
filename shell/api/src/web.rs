//! The web console: its files lie in the daemon, packed when that was built (`build.rs`), so that every node serves it, also where there is no
//! internet. The page is made anew for each request and never kept; everything else has the build in its path and is kept for ever. They say nothing
//! of the cluster, and are for anybody.

use crate::backend::Backend;
use crate::error::ApiError;
use crate::token::Secret;
use axum::Router;
use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use std::sync::Arc;

/// A file of the console.
struct File {
    path: &'static str,
    kind: &'static str,
    /// As gzip: whatever runs the console takes it.
    packed: &'static [u8],
}

// BUILD, PAGE and FILES.
include!(concat!(env!("OUT_DIR"), "/console.rs"));

/// What the paths of the console's pages begin with. Which page it is, the browser finds out.
const PAGE_PREFIXES: [&str; 7] = ["hosts", "vms", "volumes", "alarms", "tasks", "events", "settings"];

pub(crate) fn routes() -> Router<Arc<dyn Backend>> {
    let router = Router::new().route("/", get(page)).route("/ui/{build}/{*path}", get(file));
    PAGE_PREFIXES.into_iter().fold(router, |router, place| {
        router.route(&format!("/{place}"), get(page)).route(&format!("/{place}/{{*rest}}"), get(page))
    })
}

/// The page that every place begins with. The import map in it, and the styles that the terminal makes, are known by a word that no other page has.
async fn page() -> Response {
    let nonce = Secret::generate().to_hex();
    html(StatusCode::OK, &nonce, PAGE.replace("{nonce}", &nonce))
}

/// A page that needs no script.
pub(crate) fn error_page(status: StatusCode, title: &str, error: &ApiError) -> Response {
    let hint = error.hint.as_deref().unwrap_or_default();
    // What stands in backticks is for a shell.
    let part =
        |(at, part): (usize, &str)| if at % 2 == 1 { format!("<code>{part}</code>") } else { part.into() };
    let text = |text: &str| -> String {
        let text = text.replace('&', "&amp;").replace('<', "&lt;");
        text.split('`').enumerate().map(part).collect()
    };
    let page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>{title}</title><link rel=\"stylesheet\" href=\"/ui/{BUILD}/style.css\">\
         <main class=\"plain\"><h1>{title}</h1><p>{}.</p><p>{}.</p></main>",
        text(&error.message),
        text(hint)
    );
    html(status, "none", page)
}

fn html(status: StatusCode, nonce: &str, page: String) -> Response {
    let policy = format!(
        "default-src 'self'; script-src 'self' 'nonce-{nonce}'; style-src 'self' 'nonce-{nonce}'; img-src 'self' data:; \
         object-src 'none'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
    );
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, &policy),
    ];
    (status, headers, page).into_response()
}

async fn file(Path((build, path)): Path<(String, String)>) -> Response {
    let found = FILES.iter().find(|file| build == BUILD && file.path == path);
    let Some(file) = found else { return StatusCode::NOT_FOUND.into_response() };
    let headers = [
        (header::CONTENT_TYPE, file.kind),
        (header::CONTENT_ENCODING, "gzip"),
        (header::CACHE_CONTROL, "public, max-age=31536000, immutable"),
    ];
    (headers, file.packed).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a browser loads before it shows anything: all but what only the windows of machines need.
    fn is_loaded_initially(path: &str) -> bool {
        !["dist/machine/", "vendor/novnc/", "vendor/xterm/"].iter().any(|begin| path.starts_with(begin))
    }

    #[test]
    fn the_console_is_small() {
        let size = |wanted: &dyn Fn(&str) -> bool| -> usize {
            FILES.iter().filter(|file| wanted(file.path)).map(|file| file.packed.len()).sum()
        };
        let (all, first) = (size(&|_| true) + PAGE.len(), size(&is_loaded_initially) + PAGE.len());
        assert!(all < 600_000, "{all} bytes in the daemon");
        assert!(first < 100_000, "{first} bytes before the first view");
    }

    #[test]
    fn the_page_names_only_files_that_there_are() {
        let base = format!("/ui/{BUILD}/");
        let names = PAGE.split(&base).skip(1).filter_map(|rest| rest.split('"').next());
        let names: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
        assert!(names.len() > 10, "{names:?}");
        for name in names {
            assert!(FILES.iter().any(|file| file.path == name), "{name}");
        }
    }
}
