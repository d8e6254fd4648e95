//! Consoles: bytes in both directions, over a WebSocket (RFC 6455) so that a browser can open them, too. Messages are binary; where one ends
//! says nothing.

use crate::client::{Client, path_text};
use crate::endpoint::{Empty, Endpoint, PathParams};
use crate::error::{ApiError, ErrorKind};
use axum::extract::ws::{Message, WebSocket};
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::tungstenite::{self, client::IntoClientRequest};
use tokio_tungstenite::{WebSocketStream, client_async};

/// So much is read at a time, and may wait between two parts.
const CHUNK_BYTES: usize = 16 << 10;

/// What a console is on either end.
pub type Console = Box<dyn Bytestream>;

/// Bytes in both directions.
pub trait Bytestream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Bytestream for S {}

/// Carries a console over the server's end of a WebSocket, until one of both ends.
pub(crate) async fn relay_server_end(socket: WebSocket, console: Console) {
    let (mut to_client, mut from_client) = socket.split();
    let (mut output, mut input) = tokio::io::split(console);
    let sending = async {
        let mut piece = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = output.read(&mut piece).await {
            let message = Message::Binary(Bytes::copy_from_slice(&piece[..count]));
            if to_client.send(message).await.is_err() {
                return;
            }
        }
        // Who has gone already needs no goodbye.
        let _ = to_client.send(Message::Close(None)).await;
    };
    let receiving = async {
        while let Some(Ok(message)) = from_client.next().await {
            let bytes = match message {
                Message::Binary(bytes) => bytes,
                Message::Text(text) => text.into(),
                Message::Ping(_) | Message::Pong(_) => continue,
                Message::Close(_) => return,
            };
            if input.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = sending => {}
        () = receiving => {}
    }
}

impl Client {
    /// Opens an endpoint that goes on as a WebSocket.
    pub(crate) async fn socket<P: PathParams>(
        &self,
        endpoint: &Endpoint<P, Empty, Empty, Empty>,
        path: P,
    ) -> Result<Console, ApiError> {
        let stream = self.connect().await?;
        let failed = |e: tungstenite::Error| match e {
            // The answer is an error of the API.
            tungstenite::Error::Http(response) => {
                let body = response.body().as_deref().unwrap_or_default();
                serde_json::from_slice(body).unwrap_or_else(|_| {
                    ApiError::new(
                        ErrorKind::Internal,
                        format!("the node answered with HTTP status {}", response.status()),
                    )
                })
            }
            error => ApiError::new(ErrorKind::Unreachable, format!("the console is not opened: {error}")),
        };
        let mut request = format!("ws://holdfast{}", path_text(endpoint.path, &path))
            .into_client_request()
            .map_err(failed)?;
        request.headers_mut().extend(self.authorization());
        let (socket, _) = client_async(request, stream).await.map_err(failed)?;
        let (near, far) = tokio::io::duplex(CHUNK_BYTES);
        tokio::spawn(relay_client_end(socket, far));
        Ok(Box::new(near))
    }
}

/// Carries the client's end of a WebSocket to a stream of bytes.
async fn relay_client_end<S: AsyncRead + AsyncWrite + Unpin>(socket: WebSocketStream<S>, user: DuplexStream) {
    let (mut to_node, mut from_node) = socket.split();
    let (mut typed, mut shown) = tokio::io::split(user);
    let sending = async {
        let mut piece = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = typed.read(&mut piece).await {
            let message = tungstenite::Message::Binary(Bytes::copy_from_slice(&piece[..count]));
            if to_node.send(message).await.is_err() {
                return;
            }
        }
        let _ = to_node.send(tungstenite::Message::Close(None)).await;
    };
    let receiving = async {
        while let Some(Ok(message)) = from_node.next().await {
            if message.is_close() || shown.write_all(&message.into_data()).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = sending => {}
        () = receiving => {}
    }
}
