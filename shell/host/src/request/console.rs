//! Relays a VM's serial console or screen over a WebSocket.

use axum::extract::ws::{Message, WebSocket};
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use holdfast_api::console::{CHUNK_BYTES, Console};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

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
