//! Serves gRPC to the Terraform that has started the provider, and to nobody else.
//!
//! The provider listens on a Unix socket in a folder that only its account can enter. It drops a connection unread
//! unless the kernel says that the parent process has made it. The handshake is that of HashiCorp's `go-plugin`.

use crate::error::{Error, Result};
use crate::protocol;
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixListener;
use tokio::sync::Notify;
use tokio_rustls::{TlsAcceptor, rustls};

/// Length of what precedes a message in gRPC: a flag for compression, and the message's length.
const PREFIX_BYTES: usize = 5;
/// The health service's message for the status `SERVING`.
const SERVING: [u8; 2] = [8, 1];
const STATUS_OK: u16 = 0;
const STATUS_UNIMPLEMENTED: u16 = 12;

static SHUTDOWN: Notify = Notify::const_new();

/// Tells the process `parent` where to connect, and serves it until it asks for the shutdown.
pub async fn serve(parent: u32) -> Result<()> {
    let cannot_listen = |why| {
        Error::new(format!("the provider cannot listen in {}: {why}", std::env::temp_dir().display()))
            .hint("set TMPDIR to a writable folder with a short path")
    };
    let private = std::fs::Permissions::from_mode(0o700);
    let folder = tempfile::Builder::new().prefix("holdfast").permissions(private).tempdir();
    let folder = folder.map_err(cannot_listen)?;
    let path = folder.path().join("socket");
    let listener = UnixListener::bind(&path).map_err(cannot_listen)?;

    // Terraform speaks TLS if it has set this variable.
    let wants_tls = std::env::var_os("PLUGIN_CLIENT_CERT").is_some_and(|value| !value.is_empty());
    let (tls, certificate) = wants_tls.then(identity).unzip();
    println!("1|6|unix|{}|grpc|{}", path.display(), certificate.unwrap_or_default());

    loop {
        let (stream, _) = tokio::select! {
            accepted = listener.accept() => accepted.map_err(cannot_listen)?,
            () = SHUTDOWN.notified() => return Ok(()),
        };
        if !stream.peer_cred().is_ok_and(|peer| peer.pid() == Some(parent.cast_signed())) {
            continue;
        }

        match &tls {
            Some(tls) => tokio::spawn(converse(tls.accept(stream))),
            None => tokio::spawn(converse(async { Ok(stream) })),
        };
    }
}

/// Makes a certificate for this run, and returns it also in the form that the handshake needs.
fn identity() -> (TlsAcceptor, String) {
    let made = rcgen::generate_simple_self_signed(["localhost".into()]).expect("the system has randomness");
    #[expect(deprecated, reason = "ring has no post-quantum key exchange (docs/design/build.md#libraries)")]
    let mut config = rustls::ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], made.signing_key.into())
        .expect("the key belongs to the certificate");
    config.alpn_protocols = vec![b"h2".into()];
    (Arc::new(config).into(), BASE64_STANDARD_NO_PAD.encode(made.cert.der()))
}

/// Serves one connection. Terraform itself reports one that breaks.
async fn converse(
    stream: impl Future<Output = std::io::Result<impl AsyncRead + AsyncWrite + Unpin + 'static>>,
) {
    let Ok(stream) = stream.await else { return };
    let server = http2::Builder::new(TokioExecutor::new());
    let _ = server.serve_connection(TokioIo::new(stream), service_fn(respond)).await;
}

async fn respond(
    request: Request<Incoming>,
) -> hyper::Result<Response<impl Body<Data = Bytes, Error = Infallible>>> {
    let (head, body) = request.into_parts();
    let message = match head.uri.path().rsplit_once('/').unwrap_or_default() {
        ("/tfplugin6.Provider", method) => {
            let body = body.collect().await?.to_bytes();
            protocol::answer(method, body.get(PREFIX_BYTES..).unwrap_or_default()).await
        }
        ("/grpc.health.v1.Health", "Check") => Some(SERVING.into()),
        ("/plugin.GRPCController", "Shutdown") => {
            SHUTDOWN.notify_one();
            Some(Vec::new())
        }
        // The services for a plugin's output and for further connections are optional.
        _ => None,
    };

    let status = if message.is_some() { STATUS_OK } else { STATUS_UNIMPLEMENTED };
    let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), status.into())]);
    let framed = message.map(|message| [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat());
    let body = Full::from(framed.unwrap_or_default()).with_trailers(async { Some(Ok(trailers)) });

    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(response)
}
