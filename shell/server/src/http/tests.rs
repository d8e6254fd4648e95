//! Tests that need no host. shell/daemon tests the whole API of a running one.

use super::*;
use holdfast_api::Client;
use holdfast_api::console::Console;
use holdfast_api::endpoint::Role;
use holdfast_api::token::{AdminToken, Secret};
use holdfast_api::vms::VM_CONSOLE;
use holdfast_host::callers::NamedToken;
use holdfast_host::request::operation::Operation;
use holdfast_host::request::routes::RawRequest;
use holdfast_net::{Authority, CaPin, Identity};
use holdfast_types::{ClusterId, HostId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Returns a router whose only endpoint is a console that echoes its input.
fn echo_router(access: Access) -> Router {
    let open = |request: Request| async {
        let (near, far) = tokio::io::duplex(1024);
        tokio::spawn(async move {
            let (mut typed, mut shown) = tokio::io::split(far);
            tokio::io::copy(&mut typed, &mut shown).await
        });
        let upgraded = async {
            let request = RawRequest::read(&Operation::from_endpoint(&VM_CONSOLE), request).await?;
            request
                .upgrade(
                    Box::pin(async { Ok(Box::new(near) as Console) }),
                    Default::default(),
                    Box::pin(std::future::pending()),
                )
                .await
        };
        upgraded.await.unwrap_or_else(error_response)
    };
    Router::new().route(VM_CONSOLE.path, get(open)).layer(middleware::from_fn_with_state(access, identify))
}

async fn assert_echoes(console: &mut Console) {
    console.write_all(b"\x1b[A\0\xff").await.unwrap();
    let mut shown = [0; 5];
    console.read_exact(&mut shown).await.unwrap();
    assert_eq!(&shown, b"\x1b[A\0\xff");
}

#[tokio::test]
async fn a_console_carries_bytes_both_ways_over_the_unix_socket() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("api.sock");
    tokio::spawn(serve_unix(bind_unix(&path).await.unwrap(), echo_router(Access::Socket)));
    assert_echoes(&mut Client::unix(&path).socket(&VM_CONSOLE, "web").await.unwrap()).await;
}

/// The client opens a console with the token `own`, and the server echoes its input. `other` belongs to somebody else, and
/// `admin` is the cluster's admin token.
#[tokio::test]
async fn a_console_needs_a_token_and_closes_only_when_that_token_ends() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::create(ClusterId(1)).unwrap();
    let tls = Identity::create(folder.path(), &authority, HostId(1)).unwrap().api_acceptor().unwrap();
    let pin = CaPin::from_certificate(authority.certificate());
    let [admin, own, other] = [(); 3].map(|()| AdminToken { pin, secret: Secret::generate() });
    let accepted = AcceptedTokens::new(admin);

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::tls(listener.local_addr().unwrap(), own);
    tokio::spawn(serve_tls(listener, tls, echo_router(Access::Token(accepted.clone()))));

    // The server does not know the client's token yet.
    assert_eq!(client.socket(&VM_CONSOLE, "web").await.err().map(|e| e.kind), Some(ErrorKind::Unauthorized));

    let named = |name: &str, token: AdminToken| NamedToken {
        tag: None,
        name: name.into(),
        hash: token.secret.hash(),
        role: Role::Operator,
        expires: None,
    };
    accepted.set_named_tokens(vec![named("own", own), named("other", other)]);
    let mut console = client.socket(&VM_CONSOLE, "web").await.unwrap();
    assert_echoes(&mut console).await;

    // Revoking the other token leaves the console open.
    accepted.set_named_tokens(vec![named("own", own)]);
    assert_echoes(&mut console).await;

    // Revoking the client's token closes it, which ends the read.
    accepted.set_named_tokens(Vec::new());
    timeout(Duration::from_secs(60), console.read_to_end(&mut Vec::new()))
        .await
        .expect("the console must close when its token is revoked")
        .unwrap();
}

#[tokio::test]
async fn the_metrics_page_is_served_in_plain_text() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(serve_metrics(
        listener,
        metrics_router(Metrics::new("0.1.0", Arc::new(|| Box::pin(async {})))),
        holdfast_net::LocalUsers::resolve(&[]),
    ));
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.contains("content-type: application/openmetrics-text"), "{answer}");
    assert!(answer.contains("holdfast_build_info{version=\"0.1.0\"} 1"), "{answer}");
    task.abort();
}
