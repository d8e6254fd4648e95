//! A repository on a server that speaks restic's REST protocol.
//!
//! Requests share their connections. The host's own certificate authorities and proxies apply.

use std::env;
use std::io::{self, Read};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::{Buf, Bytes};
use holdfast_backup_core::{Error, ErrorKind, Result, Target};
use holdfast_types::text::quote_server;
use http::{Method, Request, StatusCode, header};
use hyper_util::client::proxy::matcher::Matcher;
use rustic_core::Id;
use serde::Deserialize;
use ureq::tls::{RootCerts, TlsConfig, TlsProvider};
use ureq::{Agent, Proxy, SendBody};

use crate::transport::{Kind, Transport};

/// The version of the protocol whose lists have sizes.
pub(crate) const MEDIA_TYPE: &str = "application/vnd.x.restic.rest.v2";
/// Pauses before the repeats of a failed request.
pub(crate) const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];
const CREDENTIALS: [&str; 2] = ["rest-user", "rest-password"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The time without a byte in either direction after which a request fails.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);
/// A larger body waits for the server's consent. A server that refuses it unread would otherwise break the connection,
/// and its reason would be lost.
const UNANNOUNCED_BYTES_MAX: usize = 256 << 10;

pub(crate) struct Rest {
    url: String,
    agent: Agent,
    /// The value of the header `Authorization`.
    login: Option<String>,
    bytes_per_second: Option<u64>,
    /// The texts that an error must not repeat from a server's answer.
    secrets: Vec<String>,
}

impl Rest {
    pub(crate) fn new(target: &Target, url: String) -> Result<Self> {
        let credential = |name| target.credentials.get(name).filter(|text| !text.contains(char::is_control));
        let (login, secrets) = match (CREDENTIALS.map(credential), target.credentials.len()) {
            (_, 0) => (None, Vec::new()),
            ([Some(user), Some(password)], 2) => {
                let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
                (Some(format!("Basic {encoded}")), vec![password.clone(), encoded])
            }
            _ => {
                let names = CREDENTIALS.join(" and ");
                let message = format!("rest:{url} takes no credentials, or {names} with one line each");
                return Err(Error::new(ErrorKind::Invalid, message));
            }
        };

        let tls =
            TlsConfig::builder().provider(TlsProvider::NativeTls).root_certs(RootCerts::PlatformVerifier);
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .proxy(proxy_for(&url, |name| env::var(name).ok()))
            .accept(MEDIA_TYPE)
            .http_status_as_error(false)
            // A redirect could lead to an address that was never checked.
            .max_redirects(0)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_per_read(Some(IDLE_TIMEOUT))
            .timeout_per_write(Some(IDLE_TIMEOUT));
        let bytes_per_second = target.options.bytes_per_second;
        Ok(Self { url, agent: config.build().into(), login, bytes_per_second, secrets })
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

    /// Sends one HTTP request, and returns the status and the body. `range` is an offset and a length.
    fn exchange(
        &self,
        method: &Method,
        path: &str,
        range: Option<(u32, u32)>,
        body: &[Bytes],
    ) -> std::result::Result<(StatusCode, Bytes), ureq::Error> {
        let mut request = Request::builder().method(method).uri(format!("{}/{path}", self.url));
        if let Some(login) = &self.login {
            request = request.header(header::AUTHORIZATION, login);
        }
        if let Some((offset, length)) = range {
            let last = (u64::from(offset) + u64::from(length)).saturating_sub(1);
            request = request.header(header::RANGE, format!("bytes={offset}-{last}"));
        }

        let response = if method == Method::POST {
            // With the length, the server refuses a body that was cut short.
            let content = Bytes::from(body.concat());
            request = request.header(header::CONTENT_LENGTH, content.len());
            if content.len() > UNANNOUNCED_BYTES_MAX {
                request = request.header(header::EXPECT, "100-continue");
            }
            self.agent.run(request.body(SendBody::from_reader(&mut self.paced(content.reader())))?)?
        } else {
            self.agent.run(request.body(())?)?
        };

        let status = response.status();
        let mut answer = Vec::new();
        self.paced(response.into_body().into_reader()).read_to_end(&mut answer)?;
        Ok((status, answer.into()))
    }

    fn paced<R>(&self, body: R) -> Paced<R> {
        Paced { body, bytes_per_second: self.bytes_per_second, next_read: Instant::now() }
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

/// Returns the proxy that the environment names for a URL. It follows curl, which the other kinds of target use.
fn proxy_for(url: &str, variable: impl Fn(&str) -> Option<String>) -> Option<Proxy> {
    let first_of = |names: &[&str]| names.iter().find_map(|name| variable(name).filter(|it| !it.is_empty()));
    let own: &[&str] =
        if url.starts_with("https:") { &["https_proxy", "HTTPS_PROXY"] } else { &["http_proxy"] };
    let proxy = first_of(own).or_else(|| first_of(&["all_proxy", "ALL_PROXY"]))?;

    let exceptions = first_of(&["no_proxy", "NO_PROXY"]).unwrap_or_default();
    Matcher::builder().all(&proxy).no(exceptions).build_lossy().intercept(&url.parse().ok()?)?;
    Proxy::new(&proxy).ok()
}

/// A body that flows no faster than a limit, so that a large file does not fill the line for a while.
struct Paced<R> {
    body: R,
    bytes_per_second: Option<u64>,
    next_read: Instant,
}

impl<R: Read> Read for Paced<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(rate) = self.bytes_per_second else { return self.body.read(buffer) };
        std::thread::sleep(self.next_read.saturating_duration_since(Instant::now()));

        let began = Instant::now();
        let length = buffer.len().min(rate as usize);
        let count = self.body.read(&mut buffer[..length])?;
        self.next_read = began + Duration::from_secs_f64(count as f64 / rate as f64);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    #[test]
    fn the_proxy_is_the_one_that_curl_would_take() {
        for (url, environment, expected) in [
            ("http://nas", "http_proxy=http://a https_proxy=http://b ALL_PROXY=http://c", Some("a")),
            ("https://nas", "http_proxy=http://a HTTPS_PROXY=b:3128", Some("b")),
            ("http://nas", "HTTP_PROXY=http://a https_proxy=http://b", None),
            ("http://nas", "http_proxy= all_proxy=http://c", Some("c")),
            ("http://nas.example.org:8000/x", "http_proxy=http://a no_proxy=other,example.org", None),
            ("http://badexample.org", "http_proxy=http://a no_proxy=example.org", Some("a")),
            ("https://10.1.2.3", "https_proxy=http://b NO_PROXY=10.0.0.0/8", None),
            ("https://10.1.2.3", "https_proxy=http://b no_proxy=*", None),
        ] {
            let variable = |name: &str| {
                environment.split(' ').find_map(|it| it.strip_prefix(&format!("{name}="))).map(str::to_owned)
            };
            assert_eq!(proxy_for(url, variable).as_ref().map(Proxy::host), expected, "{url}, {environment}");
        }
    }

    #[test]
    fn a_refusal_has_the_servers_reason_without_the_login() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut head = BufReader::new(&stream).lines().map_while(io::Result::ok);
            let login = head.find(|line| line.starts_with("authorization")).unwrap();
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
        let pack = [Bytes::from(vec![0; 32 << 20])];
        let message = rest.demand(&Method::POST, "data/0", None, &pack).unwrap_err().message;
        assert!(message.contains("403 Forbidden: Quota used up authorization: Basic (hidden);"), "{message}");
    }
}
