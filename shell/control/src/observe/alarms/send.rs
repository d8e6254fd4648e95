//! Delivers alarm messages over SMTP and HTTP.

use super::text;
use crate::Shared;
use crate::system::curl::{Curl, failure};
use crate::view::console_url;
use holdfast_alarm::{DeliveryMethod, Message};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_net::pin::hmac_sha256;
use std::process::Stdio;
use tokio::process::Command;

/// Timeout for sending one message, in seconds.
const SEND_TIMEOUT_SECONDS: &str = "20";

/// Fails if this host cannot run `program`, which notifications depend on.
pub async fn check_installed(program: &str) -> Result<(), ApiError> {
    let output = holdfast_subprocess::unlimited_output(Command::new(program).arg("--version")).await;
    output.map(drop).map_err(|e| {
        let message = format!("alarm notifications need {program}, which this host cannot run: {e}");
        let hint = format!("run `apt-get install {program}` on every host: any host may send notifications");
        ApiError::new(ErrorKind::Refused, message).hint(hint)
    })
}

/// Sends a message to one target. Returns the reason if delivery fails.
///
/// Every method uses curl: each case sets its options, and returns the text to send.
pub async fn send(shared: &Shared, to: &DeliveryMethod, message: &Message) -> Result<(), String> {
    let map = shared.map();
    let registry = map.alarms.clone().unwrap_or_default();
    let console = &console_url(map.console_certificate.as_deref(), shared.config.api_address());
    let host_name = &map.host_name(shared.host);
    let from =
        text::Sender { cluster: &map.name, host: shared.host.0, host_name, console, registry: &registry };

    let mut config = Curl::default();
    config.set("connect-timeout", "10").set("max-time", SEND_TIMEOUT_SECONDS);
    let letter = match to {
        DeliveryMethod::Mail { server, user, password, from: sender, to } => {
            config.set("url", server).set("mail-from", sender).set("proto", "=smtp,smtps");
            for to in to {
                config.set("mail-rcpt", to);
            }
            match user.as_str() {
                "" if server.starts_with("smtps:") => config.flag("ssl-reqd"),
                // Without credentials, use TLS if the server offers it and do not verify the certificate.
                // Mail servers do the same between each other.
                "" => config.flag("ssl").flag("insecure"),
                user => config.flag("ssl-reqd").set("user", &format!("{user}:{password}")),
            };
            text::email(&from, message, sender, to)
        }
        DeliveryMethod::Webhook { url, secret } => {
            let body = text::json(&from, message);
            if !secret.is_empty() {
                let signature = hmac_sha256(secret.as_bytes(), body.as_bytes());
                config.set("header", &format!("X-Holdfast-Signature: sha256={signature}"));
            }
            post(&mut config, url);
            body
        }
        DeliveryMethod::Chat { url } => {
            post(&mut config, url);
            serde_json::json!({ "text": text::plain(&from, message) }).to_string()
        }
        DeliveryMethod::Alertmanager { url } => {
            post(&mut config, &format!("{}/api/v2/alerts", url.trim_end_matches('/')));
            text::alertmanager(&from, message)
        }
    };

    let path = config.file(&letter).map_err(|e| e.to_string())?;
    match to {
        DeliveryMethod::Mail { .. } => config.set("upload-file", &path),
        _ => config.set("data-binary", &format!("@{path}")),
    };

    let child = config.spawn(Stdio::null()).await.map_err(|e| e.to_string())?;
    let output = child.wait_with_output().await.map_err(|e| e.to_string())?;
    failure(&output).map_or(Ok(()), Err)
}

fn post(config: &mut Curl, url: &str) {
    config.set("url", url).set("proto", "=http,https").set("header", "Content-Type: application/json");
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
