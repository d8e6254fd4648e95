//! Sends one message to one target, and finds out whether it has arrived.
//!
//! curl does the transfer, but its exit status proves little. `mail.rs` and `post.rs` judge the server's own answer.

use super::text::Sender;
use super::{mail, post};
use holdfast_alarm::{Delivery, DeliveryMethod, Message};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_host::Shared;
use holdfast_host::system::curl::Curl;
use holdfast_host::view::console_url;
use std::time::Duration;
use tokio::process::Command;

/// Timeout for sending one message.
pub const SEND_TIMEOUT: Duration = Duration::from_secs(20);
const CONNECT_TIMEOUT_SECONDS: &str = "10";

/// Fails if this host cannot run `program`, which notifications depend on.
pub async fn check_installed(program: &str) -> Result<(), ApiError> {
    let output = holdfast_subprocess::unlimited_output(Command::new(program).arg("--version")).await;
    output.map(drop).map_err(|e| {
        let message = format!("alarm notifications need {program}, which this host cannot run: {e}");
        let hint = format!("run `apt-get install {program}` on every host: any host may send notifications");
        ApiError::new(ErrorKind::Refused, message).hint(hint)
    })
}

/// Sends a message to a target. With `only`, a mail goes to just these recipients.
pub async fn send(
    shared: &Shared,
    method: &DeliveryMethod,
    only: Option<&[String]>,
    message: &Message,
    timeout: Duration,
) -> Delivery {
    let map = shared.map();
    let registry = map.alarms.clone().unwrap_or_default();
    let console = &console_url(map.console_certificate.as_deref(), shared.config.api_address());
    let host_name = &map.host_name(shared.host);
    let sender = Sender { cluster: &map.name, host: shared.host.0, host_name, console, registry: &registry };

    let mut curl = Curl::default();
    curl.set("connect-timeout", CONNECT_TIMEOUT_SECONDS).set("max-time", &timeout.as_secs().to_string());

    let sent = match method {
        DeliveryMethod::Mail { server, user, password, from, to } => {
            let url = &mail::url_with_greeting(server, &mail::system_name(), shared.config.address);
            let envelope = mail::Envelope { url, user, password, from, to: only.unwrap_or(to) };
            envelope.send(curl, &mail::letter(&sender, message, from, to)).await
        }
        DeliveryMethod::Webhook { url, secret } => {
            post::to_webhook(curl, url, secret, &sender, message).await
        }
        DeliveryMethod::Chat { url } => post::to_chat(curl, url, &sender, message).await,
        DeliveryMethod::Alertmanager { url } => post::to_alertmanager(curl, url, &sender, message).await,
    };
    sent.unwrap_or_else(|error| Delivery::Failed { reason: error.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_program_is_refused_with_advice_for_every_host() {
        check_installed("true").await.unwrap();
        let error = check_installed("no-such-curl").await.unwrap_err();
        assert!(error.message.contains("need no-such-curl"), "{error}");
        assert!(format!("{error:?}").contains("on every host"), "{error:?}");
    }
}
