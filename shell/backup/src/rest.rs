//! A repository on a server that speaks restic's REST protocol.
//!
//! Each request runs curl(1), which knows this host's proxies and certificate authorities. The login and the body
//! reach it in anonymous files: a command line is public, and a pipe would cut the body short if this process died.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use holdfast_backup_core::{Error, ErrorKind, Result, Target};
use holdfast_types::text::quote_server;
use http::{Method, StatusCode};
use rustic_core::Id;
use rustix::fs::{MemfdFlags, memfd_create};
use serde::Deserialize;

use crate::transport::{Kind, Transport};

/// The version of the protocol whose lists have sizes.
pub(crate) const MEDIA_TYPE: &str = "application/vnd.x.restic.rest.v2";
/// Pauses before the repeats of a failed request.
pub(crate) const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];
const CREDENTIALS: [&str; 2] = ["rest-user", "rest-password"];
const STATUS_DIGITS: usize = 3;

pub(crate) struct Rest {
    url: String,
    /// The options of all requests. Curl inherits the file.
    options: File,
    /// The texts that an error must not repeat from a server's answer.
    secrets: Vec<String>,
}

impl Rest {
    pub(crate) fn new(target: &Target, url: String) -> Result<Self> {
        let mut options = format!("header = \"Accept: {MEDIA_TYPE}\"\nheader = \"Expect:\"\n");
        options += "connect-timeout = 15\nspeed-time = 120\nwrite-out = \"%{http_code}\"\n";
        options.extend(target.options.bytes_per_second.map(|rate| format!("limit-rate = {rate}\n")));
        let credential = |name| target.credentials.get(name).filter(|text| !text.contains(char::is_control));
        let mut secrets = Vec::new();
        match (CREDENTIALS.map(credential), target.credentials.len()) {
            (_, 0) => {}
            ([Some(user), Some(password)], 2) => {
                secrets = vec![password.clone(), BASE64_STANDARD.encode(format!("{user}:{password}"))];
                let login = format!("{user}:{password}").replace('\\', "\\\\").replace('"', "\\\"");
                options += &format!("user = \"{login}\"\n");
            }
            _ => {
                let names = CREDENTIALS.join(" and ");
                let message = format!("rest:{url} takes no credentials, or {names} with one line each");
                return Err(Error::new(ErrorKind::Invalid, message));
            }
        }
        let options = anonymous_file(&[options.into()], MemfdFlags::empty()).map_err(|cause| {
            Error::new(ErrorKind::Storage, format!("cannot prepare curl for rest:{url}: {cause}"))
        })?;
        Ok(Self { url, options, secrets })
    }

    /// Sends a request, and repeats it unless the server has refused it. Returns `None` for "not found".
    fn call(
        &self,
        method: &Method,
        path: &str,
        range: Option<(u32, u32)>,
        body: &[Bytes],
    ) -> Result<Option<Bytes>> {
        let mut pauses = RETRY_PAUSES.into_iter();
        let cause = loop {
            let cause = match self.exchange(method, path, range, body) {
                Ok((status, body)) if status.is_success() => return Ok(Some(body)),
                Ok((StatusCode::NOT_FOUND, _)) => return Ok(None),
                Ok((status, body))
                    if !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS =>
                {
                    break self.refusal(status, &body);
                }
                Ok((status, body)) => self.refusal(status, &body),
                Err(cause) => cause.to_string(),
            };
            let Some(pause) = pauses.next() else { break cause };
            std::thread::sleep(pause);
        };
        Err(self.failure(method, path, &cause))
    }

    /// Returns the status of a failed request, and the server's reason if it says more than the status.
    fn refusal(&self, status: StatusCode, body: &[u8]) -> String {
        let said = quote_server(&String::from_utf8_lossy(body), &self.secrets);
        if status.to_string().contains(&said) { status.to_string() } else { format!("{status}: {said}") }
    }

    /// Works like [`Self::call`], but "not found" is a failure.
    fn demand(
        &self,
        method: &Method,
        path: &str,
        range: Option<(u32, u32)>,
        body: &[Bytes],
    ) -> Result<Bytes> {
        self.call(method, path, range, body)?.ok_or_else(|| self.failure(method, path, "not found"))
    }

    /// Sends one HTTP request with curl, and returns the status and the body. `range` is an offset and a length.
    fn exchange(
        &self,
        method: &Method,
        path: &str,
        range: Option<(u32, u32)>,
        body: &[Bytes],
    ) -> io::Result<(StatusCode, Bytes)> {
        let mut curl = Command::new("curl");
        // `-q` ignores `.curlrc`, and must come first. `-gsS` turns off URL patterns and the progress meter, but keeps
        // errors. `-K` reads further options from an inherited file.
        curl.args([
            "-q",
            "-gsS",
            "-X",
            method.as_str(),
            "-K",
            &format!("/proc/self/fd/{}", self.options.as_raw_fd()),
        ]);
        curl.arg(format!("{}/{path}", self.url)).stdin(Stdio::null());
        if let Some((offset, length)) = range {
            curl.args([
                "-r",
                &format!("{offset}-{}", (u64::from(offset) + u64::from(length)).saturating_sub(1)),
            ]);
        }

        // `-T` uploads the body from an anonymous file, which is curl's standard input.
        if !body.is_empty() {
            curl.args(["-T", "/proc/self/fd/0"]).stdin(anonymous_file(body, MemfdFlags::CLOEXEC)?);
        }

        run_curl(&mut curl)
    }

    fn failure(&self, method: &Method, path: &str, cause: &str) -> Error {
        let advice = match *method {
            Method::DELETE => {
                "if the server is append-only, run `holdfast backup target set NAME --append-only true`"
            }
            _ => advice(method),
        };
        Error::new(
            ErrorKind::Storage,
            format!("{method} {path} failed at rest:{}: {cause}; {advice}", self.url),
        )
    }
}

impl Transport for Rest {
    fn create(&self) -> Result<()> {
        self.demand(&Method::POST, "?create=true", None, &[]).map(drop)
    }

    fn list(&self, kind: Kind) -> Result<Vec<(Id, u32)>> {
        if kind == Kind::CONFIG {
            return list_config(self, self.call(&Method::GET, kind.dirname(), None, &[])?);
        }
        let path = format!("{}/", kind.dirname());
        match self.call(&Method::GET, &path, None, &[])? {
            Some(body) => parse_list(&self.url, &body),
            None if kind.may_be_missing() => Ok(Vec::new()),
            None => Err(self.failure(&Method::GET, &path, "not found")),
        }
    }

    fn read(&self, kind: Kind, id: &Id, range: Option<(u32, u32)>) -> Result<Bytes> {
        self.demand(&Method::GET, &kind.file_name(id), range, &[])
    }

    fn write(&self, kind: Kind, id: &Id, content: &[Bytes]) -> Result<()> {
        // If only the answer to the first attempt was lost, the file exists and the server refuses the retry.
        let is_stored = || self.read(kind, id, None).is_ok_and(|stored| stored == content.concat());
        match self.demand(&Method::POST, &kind.file_name(id), None, content) {
            Err(error) if !is_stored() => Err(error),
            _ => Ok(()),
        }
    }

    fn remove(&self, kind: Kind, id: &Id) -> Result<()> {
        let path = kind.file_name(id);
        // Rclone also answers "not found" when its own storage fails. Pruning must not continue then.
        if self.call(&Method::DELETE, &path, None, &[])?.is_none()
            && self.list(kind)?.iter().any(|(other, _)| other == id)
        {
            return self.demand(&Method::DELETE, &path, None, &[]).map(drop);
        }
        Ok(())
    }
}

/// Returns the listing of the configuration, given the answer to a request for that file.
///
/// The protocol cannot list the configuration, and rclone answers "not found" whenever its own storage fails. That answer
/// is therefore believed only if the location has no keys.
pub(crate) fn list_config(server: &dyn Transport, answer: Option<Bytes>) -> Result<Vec<(Id, u32)>> {
    let file = match answer {
        Some(file) => file,
        None if server.list(Kind::KEY)?.is_empty() => return Ok(Vec::new()),
        None => server.read(Kind::CONFIG, &Id::default(), None)?,
    };
    Ok(vec![(Id::default(), file.len() as u32)])
}

/// Returns the advice after a failed request.
pub(crate) fn advice(method: &Method) -> &'static str {
    match *method {
        Method::GET => "if this lasts, check the server, the address and the credentials",
        _ => "check the address, the credentials and the free space",
    }
}

/// Returns the IDs and sizes in a server's list of files.
pub(crate) fn parse_list(location: &str, body: &[u8]) -> Result<Vec<(Id, u32)>> {
    #[derive(Deserialize)]
    struct Entry {
        name: String,
        size: u64,
    }
    // The parser's message is left out, because it would quote the answer of any server that a token names.
    let entries: Option<Vec<Entry>> = serde_json::from_slice(body).map_err(|_| {
        Error::new(ErrorKind::Storage, format!("{location} sent no valid list of files; check the address"))
    })?;
    let file = |entry: Entry| Some((entry.name.parse().ok()?, entry.size.try_into().unwrap_or(u32::MAX)));
    Ok(entries.into_iter().flatten().filter_map(file).collect())
}

/// Runs curl, whose options must make it append the HTTP status to the body. Returns both.
pub(crate) fn run_curl(curl: &mut Command) -> io::Result<(StatusCode, Bytes)> {
    let mut output =
        curl.output().map_err(|cause| io::Error::other(format!("cannot start curl: {cause}")))?;
    if !output.status.success() {
        let complaint = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(complaint.lines().next().unwrap_or("curl was killed")));
    }

    let status = output.stdout.split_off(output.stdout.len().saturating_sub(STATUS_DIGITS));
    Ok((StatusCode::from_bytes(&status).map_err(io::Error::other)?, output.stdout.into()))
}

pub(crate) fn anonymous_file(content: &[Bytes], flags: MemfdFlags) -> io::Result<File> {
    let mut file = File::from(memfd_create("curl", flags)?);
    content.iter().try_for_each(|piece| file.write_all(piece)).map(|()| file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};
    use std::net::TcpListener;

    #[test]
    fn a_refusal_has_the_servers_reason_without_the_login() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut head = BufReader::new(&stream).lines().map_while(io::Result::ok);
            let login = head.find(|line| line.starts_with("Authorization")).unwrap();
            head.find(String::is_empty);
            write!(stream, "HTTP/1.0 403 No\r\n\r\nQuota used up\n{login}").unwrap();
        });

        let credentials = CREDENTIALS.map(|name| (name.to_owned(), "hunter2".to_owned())).into();
        let target = Target {
            location: format!("rest:{url}"),
            password: String::new(),
            credentials,
            repository: None,
            options: Default::default(),
            cache: None,
        };
        let rest = Rest::new(&target, url).unwrap();
        let message = rest.create().unwrap_err().message;
        assert!(message.contains("403 Forbidden: Quota used up Authorization: Basic (hidden);"), "{message}");
    }
}
