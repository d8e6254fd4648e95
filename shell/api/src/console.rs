//! Transport for the serial console and screen of a VM. Each is a bidirectional byte stream over a WebSocket
//! (RFC 6455), so that browsers can open it too. Messages are binary, and their boundaries have no meaning.

use crate::client::{Client, path_text};
use crate::endpoint::{Empty, Endpoint, PathParams};
use crate::error::{ApiError, ErrorKind};
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::{WebSocketStream, client_async, tungstenite};

/// Size of a single read, and of the buffer between the WebSocket and the caller.
pub const CHUNK_BYTES: usize = 16 << 10;

/// Either end of a console connection.
pub type Console = Box<dyn Bytestream>;

/// A bidirectional byte stream.
pub trait Bytestream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Bytestream for S {}

impl Client {
    /// Opens a WebSocket endpoint.
    pub async fn socket<P: PathParams>(
        &self,
        endpoint: &Endpoint<P, Empty, Empty, Empty>,
        path: impl Into<P>,
    ) -> Result<Console, ApiError> {
        let pins = self.pin(endpoint.path, path.into().parts()).await?;
        let stream = self.connect().await?;
        let failed = |e: tungstenite::Error| match e {
            // The server rejected the WebSocket upgrade. Parse the API error from the response body.
            tungstenite::Error::Http(response) => {
                let body = response.body().as_deref().unwrap_or_default();
                serde_json::from_slice(body).unwrap_or_else(|_| {
                    ApiError::new(
                        ErrorKind::Internal,
                        format!("the host answered with HTTP status {}", response.status()),
                    )
                })
            }
            error => ApiError::new(ErrorKind::Unreachable, format!("cannot open the console: {error}")),
        };
        let mut request =
            format!("ws://holdfast{}", path_text(endpoint.path, pins.into_iter().map(|pin| pin.sent)))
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
    let (mut to_host, mut from_host) = socket.split();
    let (mut typed, mut shown) = tokio::io::split(user);

    let sending = async {
        let mut piece = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = typed.read(&mut piece).await {
            let message = tungstenite::Message::Binary(Bytes::copy_from_slice(&piece[..count]));
            if to_host.send(message).await.is_err() {
                return;
            }
        }
        let _ = to_host.send(tungstenite::Message::Close(None)).await;
    };

    let receiving = async {
        while let Some(Ok(message)) = from_host.next().await {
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
