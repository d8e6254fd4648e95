//! Sends requests to a daemon's API socket. Tests poll constantly, and starting `holdfast` each time is
//! much slower.

use serde_json::Value;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// Request timeout, equal to that of the command line.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The query for the largest page of a list.
const WHOLE_LIST: &str = "?limit=1000";

/// Returns the API path for a command whose `--json` output [`query`] can give.
pub(crate) fn path_of(arguments: &[&str]) -> Option<String> {
    match arguments {
        ["status"] => Some("/v1/status".into()),
        [noun @ ("volume" | "vm" | "host"), "show", name] => Some(format!("/v1/{noun}s/{name}")),
        [noun @ ("alarm" | "disk" | "host"), "ls"] => Some(format!("/v1/{noun}s{WHOLE_LIST}")),
        _ => None,
    }
}

/// Returns what the command line prints for a path of [`path_of`]. Returns `None` on any failure.
pub(crate) fn query(dir: &Path, path: &str) -> Option<Value> {
    let mut answer = request(dir, "GET", path, "")?;
    if !path.ends_with(WHOLE_LIST) {
        return Some(answer);
    }

    assert!(answer["next"].is_null(), "{path} has a second page");
    let mut items = answer["items"].take();
    // The command line omits the alarms that have ended. The other items have no such field.
    items.as_array_mut()?.retain(|item| item["ended_ms"].is_null());
    Some(items)
}

/// Sends a request to the daemon with the data directory `dir`. Returns `None` on any failure.
pub fn request(dir: &Path, method: &str, path: &str, body: &str) -> Option<Value> {
    let mut socket = UnixStream::connect(dir.join("run/api.sock")).ok()?;
    socket.set_read_timeout(Some(TIMEOUT)).ok()?;
    // Use HTTP/1.0 to keep parsing simple: the response body is never chunked, and it ends when the
    // connection closes.
    let head = format!("{method} {path} HTTP/1.0\r\nHost: holdfast\r\nContent-Length: {}", body.len());
    socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).ok()?;
    let mut answer = String::new();
    socket.read_to_string(&mut answer).ok()?;
    let (_, body) = answer.strip_prefix("HTTP/1.0 20")?.split_once("\r\n\r\n")?;
    serde_json::from_str(body).ok()
}
