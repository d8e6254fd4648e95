//! Sends a message by HTTP POST, to a webhook, a chat service or an Alertmanager.
//!
//! A message counts as delivered only after a status from 200 to 299. A redirect is not followed: it often leads to a
//! login page, and the message must not go to a server that no admin has named.

use super::chat;
use super::text::{self, Sender};
use holdfast_alarm::{Delivery, Message};
use holdfast_host::system::curl::{Answer, Curl, NotStarted, only_server, path_secrets, url_secrets};
use holdfast_net::pin::hmac_sha256;
use holdfast_types::text::quote_server;
use serde_json::{Value, json};

/// Length of the part of an answer that is examined.
const MAX_ANSWER_BYTES: u64 = 64 << 10;
const ALERTS_PATH: &str = "/api/v2/alerts";
/// The words with which the connectors of Teams report a failure under the status 200.
const TEAMS_FAILURES: [&str; 2] =
    ["Microsoft Teams endpoint returned HTTP error", "Webhook message delivery failed"];

/// The kind of server that gets a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Receiver {
    /// Any program. Only its status has a known meaning.
    Webhook,
    /// A chat service or an Alertmanager, whose answers are known.
    Service,
}

pub(super) async fn to_webhook(
    mut curl: Curl,
    url: &str,
    secret: &str,
    sender: &Sender<'_>,
    message: &Message,
) -> Result<Delivery, NotStarted> {
    let body = text::json(sender, message);
    if !secret.is_empty() {
        let signature = hmac_sha256(secret.as_bytes(), body.as_bytes());
        curl.set("header", &format!("X-Holdfast-Signature: sha256={signature}"));
    }

    let answer = post(curl, url, &body).await?;
    Ok(judge(Receiver::Webhook, &answer, &[secrets(url), vec![secret.into()]].concat()))
}

pub(super) async fn to_chat(
    curl: Curl,
    url: &str,
    sender: &Sender<'_>,
    message: &Message,
) -> Result<Delivery, NotStarted> {
    let body = chat::body(sender, message, url);
    let answer = post(curl, url, &body.to_string()).await?;
    Ok(judge(Receiver::Service, &answer, &secrets(url)))
}

pub(super) async fn to_alertmanager(
    curl: Curl,
    url: &str,
    sender: &Sender<'_>,
    message: &Message,
) -> Result<Delivery, NotStarted> {
    let answer = post(curl, &alerts_url(url), &text::alertmanager(sender, message)).await?;
    Ok(judge(Receiver::Service, &answer, &secrets(url)))
}

/// Returns the URL at which the Alertmanager at `url` takes alerts. A query stays, because it may hold a proxy's key.
fn alerts_url(url: &str) -> String {
    let url = url.split('#').next().unwrap_or(url);
    let (base, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    let base = base.trim_end_matches('/').trim_end_matches(ALERTS_PATH);
    format!("{base}{ALERTS_PATH}{query}")
}

fn secrets(url: &str) -> Vec<String> {
    [url_secrets(url), path_secrets(url)].concat()
}

async fn post(mut curl: Curl, url: &str, body: &str) -> Result<Answer, NotStarted> {
    let path = curl.file(body)?;
    curl.set("url", url).set("proto", "=http,https").set("header", "Content-Type: application/json");
    curl.set("data-binary", &format!("@{path}")).answer(MAX_ANSWER_BYTES).await
}

fn judge(receiver: Receiver, answer: &Answer, secrets: &[String]) -> Delivery {
    let Answer { status, redirect, output, failure } = answer;
    let answered = || match quote_server(output, secrets).as_str() {
        "" => format!("the server answered {status}"),
        said => format!("the server answered {status}: {said}"),
    };

    let reason = match (status, failure) {
        (300..400, _) if !redirect.is_empty() => {
            let server = quote_server(&only_server(redirect), secrets);
            format!("the server answered {status}, a redirect to {server}; give the target its final URL")
        }
        (300.., _) | (..200, None) => answered(),
        (_, Some(failure)) => quote_server(failure, secrets),
        _ if receiver == Receiver::Webhook => return Delivery::Accepted,
        _ if is_web_page(output) => format!("the URL leads to a web page; {}", answered()),
        _ if is_refusal(output) => answered(),
        _ => return Delivery::Accepted,
    };
    Delivery::Failed { reason }
}

/// Returns true for HTML, with which a login proxy or a web application answers any path. The content type does not tell,
/// because Slack labels its "ok" as HTML.
fn is_web_page(body: &str) -> bool {
    let body = body.trim_start_matches('\u{feff}').trim_start().to_ascii_lowercase();
    body.starts_with('<') && (body.contains("<html") || body.contains("<!doctype html"))
}

/// Returns true if a chat service reports a failure in the body. Slack's API has the field `ok`, and Rocket.Chat `success`.
fn is_refusal(body: &str) -> bool {
    match serde_json::from_str(body) {
        // Some services repeat the message in their JSON, and an alarm may quote the words of Teams.
        Ok(Value::Object(fields)) => {
            ["ok", "success"].iter().any(|name| fields.get(*name) == Some(&json!(false)))
        }
        _ => TEAMS_FAILURES.iter().any(|words| body.contains(words)),
    }
}

#[cfg(test)]
mod tests {
    use super::Receiver::{Service, Webhook};
    use super::*;

    const URL: &str = "https://me:hunter2@chat.example.org/hooks/k3y?token=t0ken%2Bt0ken";

    fn reason(receiver: Receiver, answer: &Answer) -> String {
        judge(receiver, answer, &secrets(URL)).reason().unwrap_or_default().into()
    }

    #[test]
    fn only_success_is_success_and_a_failure_has_the_servers_reason() {
        let page = "<!DOCTYPE html><html><title>Sign in</title></html>";
        for (receiver, status, body, expected) in [
            (Webhook, 204, "", ""),
            (Webhook, 200, page, ""),
            (Webhook, 200, r#"{"ok":false}"#, ""),
            (Service, 200, "ok", ""),
            (Service, 200, "1", ""),
            (Service, 202, "", ""),
            (Service, 200, r#"{"success":true}"#, ""),
            (Service, 200, r#"{"text":"Webhook message delivery failed"}"#, ""),
            (Service, 200, page, "the URL leads to a web page; the server answered 200: Sign in"),
            (Service, 200, r#"{"ok":false}"#, r#"the server answered 200: {"ok":false}"#),
            (Service, 200, r#"{"success":false}"#, r#"the server answered 200: {"success":false}"#),
            (
                Service,
                200,
                "Microsoft Teams endpoint returned HTTP error 429",
                "the server answered 200: Microsoft Teams endpoint returned HTTP error 429",
            ),
            (Webhook, 101, "", "the server answered 101"),
            (Webhook, 304, "", "the server answered 304"),
            (Service, 404, "no_service\n", "the server answered 404: no_service"),
            (Webhook, 404, "Cannot POST /hooks/k3y", "the server answered 404: Cannot POST (hidden)"),
            (
                Webhook,
                401,
                "invalid_token t0ken+t0ken, k3y, hunter2, bWU6aHVudGVyMg==",
                "the server answered 401: invalid_token (hidden), (hidden), (hidden), (hidden)",
            ),
        ] {
            assert_eq!(
                reason(receiver, &Answer { status, output: body.into(), ..Answer::default() }),
                expected
            );
        }
    }

    #[test]
    fn a_redirect_or_a_broken_answer_is_a_failure() {
        let redirect = "https://login.example.org/?next=/hooks/k3y".into();
        assert_eq!(
            reason(Webhook, &Answer { status: 302, redirect, ..Answer::default() }),
            "the server answered 302, a redirect to https://login.example.org; give the target its final URL"
        );

        for status in [0, 200] {
            let failure = Some("(28) Operation timed out".into());
            let answer = Answer { status, failure, ..Answer::default() };
            assert_eq!(reason(Service, &answer), "(28) Operation timed out");
        }
    }

    #[test]
    fn the_path_for_alerts_stands_before_the_query() {
        for (url, alerts) in [
            ("http://a:9093", "http://a:9093/api/v2/alerts"),
            ("http://a/?key=abc/", "http://a/api/v2/alerts?key=abc/"),
            ("http://a?key=abc", "http://a/api/v2/alerts?key=abc"),
            ("http://a/prefix/#/alerts?silenced=false", "http://a/prefix/api/v2/alerts"),
            ("http://a/api/v2/alerts", "http://a/api/v2/alerts"),
        ] {
            assert_eq!(alerts_url(url), alerts);
        }
    }
}
