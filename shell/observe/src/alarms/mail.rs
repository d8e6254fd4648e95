//! Sends a message as e-mail (RFC 5321 and 5322).
//!
//! A mail counts as delivered to a recipient if the server has accepted both that recipient and the text. curl names
//! neither the refused recipients nor the server's reasons, so this module reads the server's replies.

use super::text::{self, Sender};
use holdfast_alarm::{Delivery, Mailbox, Message, RefusedRecipient};
use holdfast_host::system::curl::{Curl, NotStarted, login_secrets, url_login};
use holdfast_types::text::{name_some, quote_server};
use mail_builder::MessageBuilder;
use mail_builder::headers::{address::Address, raw::Raw};
use std::net::IpAddr;

/// Maximum length of all replies of a server to one mail.
const MAX_REPLY_BYTES: u64 = 1 << 20;
/// Number of refused recipients that a reason names.
const MAX_NAMED_RECIPIENTS: usize = 5;
/// The reply with which a server asks for the text, after it has answered for each recipient.
const START_INPUT: u16 = 354;
/// The reply to `QUIT`, which only some versions of curl print.
const CLOSING: u16 = 221;

/// The server and the addresses of one mail.
pub(super) struct Envelope<'a> {
    pub(super) url: &'a str,
    /// Empty if the server needs no login.
    pub(super) user: &'a str,
    pub(super) password: &'a str,
    pub(super) from: &'a str,
    pub(super) to: &'a [String],
}

impl Envelope<'_> {
    pub(super) async fn send(&self, mut curl: Curl, letter: &str) -> Result<Delivery, NotStarted> {
        let mut secrets = url_login(self.url).map_or_else(Vec::new, login_secrets);
        curl.set("url", self.url).set("proto", "=smtp,smtps");
        if !self.user.is_empty() {
            let login = format!("{}:{}", self.user, self.password);
            curl.flag("ssl-reqd").set("user", &login);
            secrets.extend(login_secrets(&login));
        } else if self.url.starts_with("smtps:") {
            curl.flag("ssl-reqd");
        } else {
            // Without credentials, use TLS if the server offers it and do not verify the certificate.
            // Mail servers do the same between each other.
            curl.flag("ssl").flag("insecure");
        }

        curl.set("mail-from", &stored_mailbox(self.from).address).flag("mail-rcpt-allowfails");
        for recipient in self.to {
            curl.set("mail-rcpt", recipient);
        }

        // curl treats the replies of a mail server as headers.
        let path = curl.file(letter)?;
        let answer = curl.set("upload-file", &path).set("dump-header", "-").answer(MAX_REPLY_BYTES).await?;
        Ok(judge(self.to, &answer.output, answer.failure.as_deref(), &secrets))
    }
}

/// A server's answer to one command.
struct Reply {
    code: u16,
    /// The code, and the text of all lines.
    text: String,
}

impl Reply {
    fn is_success(&self) -> bool {
        (200..300).contains(&self.code)
    }
}

/// Splits a server's lines into replies. A hyphen after the code continues a reply (RFC 5321, section 4.2.1).
fn replies(lines: &str) -> Vec<Reply> {
    let mut replies = Vec::new();
    let mut text = String::new();
    for line in lines.lines() {
        let Some((code, rest)) = line.split_at_checked(3) else { continue };
        let Ok(code) = code.parse() else { continue };
        if let Some(continued) = rest.strip_prefix('-') {
            text += &format!(" {continued}");
        } else {
            replies.push(Reply { code, text: format!("{code}{text}{rest}") });
            text.clear();
        }
    }
    replies.retain(|reply| reply.code != CLOSING);
    replies
}

/// Decides from the server's `lines` who has the mail. `failure` is curl's own error.
fn judge(recipients: &[String], lines: &str, failure: Option<&str>, secrets: &[String]) -> Delivery {
    let replies = replies(lines);

    // curl sends one command at a time, so the replies for the recipients come last before the text.
    let start = replies.iter().position(|reply| reply.code == START_INPUT).unwrap_or(replies.len());
    let for_recipients = &replies[start.saturating_sub(recipients.len())..start];
    let refused = Vec::from_iter(recipients.iter().zip(for_recipients).filter(|(_, it)| !it.is_success()));
    let name_refused = || {
        let named =
            refused.iter().map(|(to, reply)| format!("{to} ({})", quote_server(&reply.text, secrets)));
        format!("the mail server refused {}", name_some(named, MAX_NAMED_RECIPIENTS))
    };

    if replies.get(start + 1).is_some_and(Reply::is_success) {
        if refused.is_empty() {
            return Delivery::Accepted;
        }
        let recipient = |(address, reply): &(&String, &Reply)| RefusedRecipient {
            address: address.to_string(),
            is_permanent: reply.code >= 500,
        };
        return Delivery::Partial {
            reason: name_refused(),
            refused: refused.iter().map(recipient).collect(),
        };
    }

    let failure = quote_server(failure.unwrap_or("the mail server has not confirmed the mail"), secrets);
    let reason = match replies.last().filter(|reply| reply.code >= 400) {
        Some(_) if failure.contains("RCPT failed") => name_refused(),
        Some(reply) => format!("the mail server answered {}; {failure}", quote_server(&reply.text, secrets)),
        None => failure,
    };
    Delivery::Failed { reason }
}

/// Returns the name that the kernel has for this host.
pub(super) fn system_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns the server's URL with a path, which curl sends as the argument of `EHLO`. It would otherwise send the name of
/// the uploaded file. RFC 5321, section 4.1.4, demands a full domain name, or else an address in brackets.
pub(super) fn url_with_greeting(server: &str, system_name: &str, address: IpAddr) -> String {
    let server = server.trim_end_matches('/');
    let has_path = server.split_once("://").is_some_and(|(_, rest)| rest.contains('/'));
    if has_path {
        return server.into();
    }

    let is_label = |label: &str| {
        let is_plain = label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        is_plain && !label.is_empty() && label.trim_matches('-') == label
    };
    let has_domain =
        system_name.rsplit_once('.').is_some_and(|(_, last)| last.starts_with(char::is_alphabetic));
    match address {
        _ if has_domain && system_name.split('.').all(is_label) => format!("{server}/{system_name}"),
        IpAddr::V4(address) => format!("{server}/%5B{address}%5D"),
        IpAddr::V6(address) => format!("{server}/%5BIPv6:{address}%5D"),
    }
}

/// Reads a target's sender. An address that version 0.2 has stored unchecked is left for the server to judge.
fn stored_mailbox(text: &str) -> Mailbox {
    Mailbox::parse(text).unwrap_or_else(|_| Mailbox { name: None, address: text.into() })
}

/// Formats the message as an e-mail. The library encodes other characters than ASCII, and breaks long lines.
pub(super) fn letter(sender: &Sender<'_>, message: &Message, from: &str, to: &[String]) -> String {
    let now = time::OffsetDateTime::now_utc().unix_timestamp_nanos();
    let from = stored_mailbox(from);
    let mut letter = MessageBuilder::new()
        .from(Address::new_address(from.name, from.address))
        .to(Vec::from_iter(to.iter().map(|to| stored_mailbox(to).address)))
        .subject(text::headline(sender, message).replace(char::is_control, " "))
        .message_id(format!("{now:x}.{}@{}", sender.host, sender.cluster))
        .header("Auto-Submitted", Raw::new("auto-generated"))
        .text_body(text::plain(sender, message));

    // Group all e-mails about the same alarm into one thread.
    if let Some(alarm) = message.alarms.first() {
        letter = letter.references(format!("alarm-{}-{}@{}", alarm.id, alarm.raised.0, sender.cluster));
    }

    let mut bytes = Vec::new();
    letter.serialize(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarms::text::tests::{message, sender};
    use holdfast_alarm::{AlarmRegistry, MessageKind};

    #[test]
    fn the_greeting_is_a_full_name_or_an_address() {
        for (server, name, address, url) in [
            ("smtp://m:25", "alpha.example.org", "192.0.2.1", "smtp://m:25/alpha.example.org"),
            ("smtp://m/", "alpha", "192.0.2.1", "smtp://m/%5B192.0.2.1%5D"),
            ("smtp://m", "my_host.example.org", "192.0.2.1", "smtp://m/%5B192.0.2.1%5D"),
            ("smtp://m", "192.0.2.7", "2001:db8::1", "smtp://m/%5BIPv6:2001:db8::1%5D"),
            ("smtps://m/hf.example.org/", "alpha.example.org", "192.0.2.1", "smtps://m/hf.example.org"),
        ] {
            assert_eq!(url_with_greeting(server, name, address.parse().unwrap()), url);
        }
    }

    /// Each row has the replies after the greeting, curl's error, the recipients who alone lack the mail, and the reason.
    #[test]
    fn a_mail_is_delivered_only_to_the_recipients_that_the_server_has_confirmed() {
        for (lines, failure, lacking, reason) in [
            ("250 Ok|250 Ok|251 Forwarded|354 Go|250 Queued", None, None, None),
            ("250 Ok|250 Ok|250 Ok|354 Go|250|221 Bye", Some("(56) Reset"), None, None),
            (
                "250 Ok|550-No such|550 user|250 Ok|354 Go|250 Queued",
                None,
                Some("a@x"),
                Some("the mail server refused a@x (550 No such user)"),
            ),
            (
                "250 Ok|550 Unknown|450 Later|221 Bye",
                Some("(55) RCPT failed: 450 (last error)"),
                None,
                Some("the mail server refused a@x (550 Unknown), b@x (450 Later)"),
            ),
            (
                "250 Ok|250 Ok|550 Unknown|354 Go|554 Spam",
                Some("(8) Weird server reply"),
                None,
                Some("the mail server answered 554 Spam; (8) Weird server reply"),
            ),
            (
                "334 |535 Bad login AHUAaHVudGVyMg== hunter2",
                Some("(67) Login denied"),
                None,
                Some("the mail server answered 535 Bad login (hidden) (hidden); (67) Login denied"),
            ),
            ("250 Ok|250 Ok|250 Ok|354 Go", Some("(28) Timeout"), None, Some("(28) Timeout")),
            ("250 Ok|250 Ok|250 Ok", None, None, Some("the mail server has not confirmed the mail")),
        ] {
            let lines = format!("220 Hello|250-mail|250 8BITMIME|{lines}|").replace('|', "\r\n");
            let delivery = judge(&["a@x".into(), "b@x".into()], &lines, failure, &login_secrets("u:hunter2"));
            assert_eq!(delivery.reason(), reason);
            assert_eq!(delivery.refused(), lacking.map(|it| vec![String::from(it)]), "{lines}");
        }
    }

    #[test]
    fn a_letter_has_short_lines_of_ascii_and_no_header_from_an_alarm() {
        let mut message = message(MessageKind::Raised);
        message.alarms[0].summary = format!("b\u{f6}ta\r\nBcc: c@x {}", "x".repeat(2000));
        let registry = AlarmRegistry::default();
        let letter = letter(&sender(&registry), &message, "Holdfast <h@x>", &["a@x".into(), "b@x".into()]);

        assert!(letter.is_ascii() && letter.split("\r\n").all(|line| line.len() <= 998), "{letter}");
        let (head, _) = letter.split_once("\r\n\r\n").unwrap();
        assert!(!head.contains("\nBcc"), "{head}");
        for line in ["From: \"Holdfast\" <h@x>", "To: <a@x>, <b@x>", "References: <alarm-4-1767323065@lab>"] {
            assert!(head.lines().any(|it| it == line), "{line} is missing in {head}");
        }
    }
}
