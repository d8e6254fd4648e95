//! Transport for the serial console and screen of a VM. Each is a bidirectional byte stream over a WebSocket
//! (RFC 6455), so that browsers can open it too. Messages are binary, and their boundaries have no meaning.

use crate::client::{Client, path_text};
use crate::endpoint::{Empty, Endpoint, PathParams};
use crate::error::{ApiError, ErrorKind};
use axum::extract::ws::{Message, WebSocket};
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::tungstenite::{self, client::IntoClientRequest};
use tokio_tungstenite::{WebSocketStream, client_async};

/// Size of a single read, and of the buffer between the WebSocket and the caller.
const CHUNK_BYTES: usize = 16 << 10;

/// Either end of a console connection.
pub type Console = Box<dyn Bytestream>;

/// A bidirectional byte stream.
pub trait Bytestream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Bytestream for S {}

/// Relays bytes between a console and the server end of a WebSocket until either closes.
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
        // The client may have disconnected; ignore the error.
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
    /// Opens a WebSocket endpoint.
    pub(crate) async fn socket<P: PathParams>(
        &self,
        endpoint: &Endpoint<P, Empty, Empty, Empty>,
        path: P,
    ) -> Result<Console, ApiError> {
        let stream = self.connect().await?;
        let failed = |e: tungstenite::Error| match e {
            // The server rejected the WebSocket upgrade. Parse the API error from the response body.
            tungstenite::Error::Http(response) => {
                let body = response.body().as_deref().unwrap_or_default();
                serde_json::from_slice(body).unwrap_or_else(|_| {
                    ApiError::new(
                        ErrorKind::Internal,
                        format!("the node answered with HTTP status {}", response.status()),
                    )
                })
            }
            error => ApiError::new(ErrorKind::Unreachable, format!("cannot open the console: {error}")),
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

/// Relays bytes between the client end of a WebSocket and a byte stream.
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
