//! The HTTPS client. It verifies that a host belongs to the cluster, and moves on to the next host if one cannot answer.
//!
//! Each POST has an `Idempotency-Key`, so a retry never executes it twice. The other methods can simply be repeated.

use crate::error::{Error, ErrorKind, Result};
use crate::kinds;
use crate::model::{UNKNOWN, entries, items, text};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Method, Request, header};
use hyper_util::rt::TokioIo;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::{TlsConnector, rustls};

const DEFAULT_PORT: u16 = 7402;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for an answer. The slowest request opens a backup target, for which a host allows itself 50 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const MAX_ANSWER_BYTES: usize = 64 << 20;

/// The way to one cluster, which all resources share.
pub struct Client {
    pub cluster: String,
    addresses: Vec<String>,
    /// Index of the address that is tried first. All requests stay with one host, so that each sees the earlier ones.
    current: AtomicUsize,
    tls: TlsConnector,
    tls_name: ServerName<'static>,
    token: String,
    patience: Duration,
}

/// A successful answer.
pub struct Answer {
    pub body: Value,
    pub is_replayed: bool,
    /// True if the body is a task.
    pub is_task: bool,
}

impl Client {
    /// Reads the provider's block, and the environment for what it omits.
    pub fn new(config: &Value) -> Result<Self> {
        let setting = |name: &str| {
            let variable = format!("HOLDFAST_{}", name.to_uppercase());
            let value = match &config[name] {
                Value::Null => std::env::var(&variable).unwrap_or_default(),
                Value::Array(all) => Vec::from_iter(all.iter().map(text)).join(","),
                value => text(value),
            };
            if value.trim().is_empty() || value.contains(UNKNOWN) {
                return Err(Error::new(format!(
                    "the provider needs `{name}`, with a value that is known before the apply"
                ))
                .hint(format!("set it in the provider's block, or as {variable} in the environment")));
            }
            Ok(crate::spelling::visible_start(&value).trim_end().to_owned())
        };

        let addresses = setting("addresses")?.split(',').map(|address| with_port(address.trim())).collect();
        let cluster = setting("cluster")?;
        let tls_name = ServerName::try_from(format!("api.{cluster}.holdfast")).map_err(|_| {
            Error::new(format!("{cluster:?} is not a cluster's ID"))
                .hint("`holdfast --json status` shows it as `cluster`")
        })?;
        let defaults = crate::plan::refreshed(kinds::PROVIDER, &Value::Null, config);
        let patience = Duration::from_secs(defaults["retry_seconds"].as_u64().unwrap_or_default());

        let tls = connector(&setting("ca_file")?)?;
        Ok(Self {
            cluster,
            addresses,
            current: AtomicUsize::new(0),
            tls,
            tls_name,
            token: setting("token")?,
            patience,
        })
    }

    /// Sends a request until some host answers it, or the time for retries is over.
    async fn send(&self, method: Method, path: &str, body: &Value, key: Option<&str>) -> Result<Answer> {
        let mut deadline = None;
        let mut failed = 0;
        let mut untrusted = BTreeSet::new();
        loop {
            let index = self.current.load(Ordering::Relaxed);
            let address = &self.addresses[index];
            let error = match self.exchange(address, method.clone(), path, body, key).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };

            // The cluster stores an unknown outcome under the key, so only the caller can repeat such a POST.
            let can_repeat = error.kind == ErrorKind::Unknown && key.is_none();
            if !error.is_transient() && !can_repeat {
                return Err(error);
            }

            let next = (index + 1) % self.addresses.len();
            let _ = self.current.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
            failed += 1;
            if error.code == "certificate" {
                untrusted.insert(index);
            }

            let is_late = Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + self.patience);
            if untrusted.len() == self.addresses.len() || is_late && failed >= self.addresses.len() {
                let detail = format!("no host could answer {method} {path}; {address}: {}", error.detail);
                let hint =
                    error.hint.clone().unwrap_or_else(|| "check `addresses` and `holdfast status`".into());
                return Err(Error { detail, ..error }.hint(hint));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn exchange(
        &self,
        address: &str,
        method: Method,
        path: &str,
        body: &Value,
        key: Option<&str>,
    ) -> Result<Answer> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, self.tls_name.to_str().as_ref())
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token));
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        let mut content = Bytes::new();
        if !body.is_null() {
            request = request.header(header::CONTENT_TYPE, "application/json");
            content = body.to_string().into();
        }
        let request = request
            .body(Full::new(content))
            .map_err(|why| Error::new(format!("cannot ask for {path}: {why}")))?;

        let connect =
            async { self.tls.connect(self.tls_name.clone(), TcpStream::connect(address).await?).await };
        let stream =
            timeout(CONNECT_TIMEOUT, connect).await.map_err(Error::unreachable)?.map_err(connect_error)?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(Error::unreachable)?;
        tokio::spawn(connection);

        let receive = async {
            let (head, body) = sender.send_request(request).await.map_err(Error::unreachable)?.into_parts();
            let body = Limited::new(body, MAX_ANSWER_BYTES).collect().await.map_err(Error::unreachable)?;
            Ok((head, body.to_bytes()))
        };
        let (head, body) = timeout(ANSWER_TIMEOUT, receive).await.map_err(Error::unreachable)??;

        let is_replayed = head.headers.contains_key("idempotency-replayed");
        let unreadable = |why| {
            Error::unreachable(format!("the answer with status {} is not the API's: {why}", head.status))
        };
        if !head.status.is_success() {
            return Err(Error { is_replayed, ..serde_json::from_slice(&body).map_err(unreadable)? });
        }
        let is_task = head.status == hyper::StatusCode::ACCEPTED;
        Ok(Answer { body: serde_json::from_slice(&body).map_err(unreadable)?, is_replayed, is_task })
    }
}

/// The requests of one call from Terraform. It collects the cluster's warnings for the user.
pub struct Session<'a> {
    pub client: &'a Client,
    warnings: Mutex<Vec<String>>,
}

impl<'a> Session<'a> {
    pub fn new(client: &'a Client) -> Self {
        Self { client, warnings: Mutex::default() }
    }

    pub fn warn(&self, warning: String) {
        self.warnings.lock().expect("no holder panics").push(warning);
    }

    pub fn into_warnings(self) -> Vec<String> {
        self.warnings.into_inner().expect("no holder panics")
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        Ok(self.client.send(Method::GET, path, &Value::Null, None).await?.body)
    }

    pub async fn change(&self, method: Method, path: &str, body: impl Into<Value>) -> Result<Value> {
        let key = (method == Method::POST).then(random_key);
        let answer = self.client.send(method, path, &body.into(), key.as_deref()).await?;
        self.note(&answer.body);
        Ok(answer.body)
    }

    /// Sends a request that can be repeated, and passes none of the cluster's warnings on.
    pub async fn send_quietly(&self, method: Method, path: &str, body: impl Into<Value>) -> Result<Value> {
        Ok(self.client.send(method, path, &body.into(), None).await?.body)
    }

    /// Sends a request as a dry run, and warns of what it would delete or end.
    pub async fn warn_of_losses(&self, method: Method, path: &str, body: impl Into<Value>) -> Result<()> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let answer = self.send_quietly(method, &format!("{path}{separator}dry_run=true"), body).await?;
        self.note(&json!({ "losses": answer["losses"] }));
        Ok(())
    }

    pub async fn post_with_key(&self, path: &str, body: &Value, key: &str) -> Result<Answer> {
        let answer = self.client.send(Method::POST, path, body, Some(key)).await?;
        if !answer.is_replayed {
            self.note(&answer.body);
        }
        Ok(answer)
    }

    fn note(&self, answer: &Value) {
        for note in items(&answer["warnings"]).iter().chain(items(&answer["losses"])) {
            self.warn(text(note.get("text").unwrap_or(note)));
        }
        for (host, why) in entries(&answer["failed_hosts"]) {
            self.warn(format!("Host {host} cannot open the backup target: {}", text(why)));
        }
    }
}

fn connector(ca_file: &str) -> Result<TlsConnector> {
    let unusable = |why: &dyn std::fmt::Display| {
        Error::new(format!("`ca_file` {ca_file} cannot be used: {why}"))
            .hint("copy /var/lib/holdfast/identity/ca.pem from a host")
    };
    let bytes = std::fs::read(ca_file).map_err(|why| unusable(&why))?;
    let (pem, _, had_errors) = encoding_rs::UTF_8.decode(&bytes);
    if had_errors {
        return Err(unusable(&"it is not valid text in UTF-8, or in UTF-16 with a byte order mark"));
    }

    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(certificate.map_err(|why| unusable(&why))?).map_err(|why| unusable(&why))?;
    }
    if roots.is_empty() {
        return Err(unusable(&"it has no certificate"));
    }
    #[expect(deprecated, reason = "ring has no post-quantum key exchange (docs/design/build.md#libraries)")]
    let config = rustls::ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    Ok(Arc::new(config).into())
}

fn connect_error(error: std::io::Error) -> Error {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => {
            Error { code: "certificate".into(), ..Error::unreachable(&error) }
                .hint("`addresses`, `cluster` and `ca_file` must belong to the same cluster")
        }
        _ => Error::unreachable(error),
    }
}

/// Adds the API's port to an address that has none.
pub fn with_port(address: &str) -> String {
    match address.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        Ok(bare) => format!("[{bare}]:{DEFAULT_PORT}"),
        Err(_) if address.contains(':') => address.into(),
        Err(_) => format!("{address}:{DEFAULT_PORT}"),
    }
}

/// Escapes a text for a path or a query.
pub fn escaped(value: &Value) -> String {
    let escape = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b':' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text(value).bytes().map(escape).collect()
}

pub fn random_key() -> String {
    let random = ring::rand::generate::<[u8; 16]>(&ring::rand::SystemRandom::new());
    hex(&random.expect("the system has random numbers").expose())
}

pub fn sha256(text: &str) -> String {
    hex(digest(&SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
