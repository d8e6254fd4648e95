//! Formats a message for a chat service.
//!
//! These services read their input as markup, and other people choose the names in an alarm. The text is therefore escaped,
//! so that it mentions nobody, hides no link's address, and loses no characters to emphasis.

use super::text::{self, Sender};
use holdfast_alarm::Message;
use holdfast_host::system::curl::only_server;
use serde_json::{Value, json};

/// Maximum length of a message, which every service takes whole. Slack splits a message after 4,000 characters, and
/// Rocket.Chat refuses more than 5,000 by default.
const MAX_BYTES: usize = 4000;
/// The room for the first and the last lines of a shortened message.
const FRAME_BYTES: usize = 800;
/// The room that each line of a shortened message gets at least.
const MIN_LINE_BYTES: usize = 300;
/// The domains of the workflows that replace the connectors of Teams.
const WORKFLOW_DOMAINS: [&str; 2] = [".logic.azure.com", ".api.powerplatform.com"];
/// A space without width. It breaks a piece of markup, and leaves its look.
const BREAK: char = '\u{200b}';

/// The way in which a service takes `&`, `<` and `>` as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Markup {
    /// Slack demands HTML entities, and Markdown has them too.
    Entities,
    /// Google Chat would show the entities, but reads `<users/all>` as a mention.
    GoogleChat,
    /// A workflow of Teams posts only an Adaptive Card, whose runs of text have no markup.
    Card,
}

impl Markup {
    pub(super) fn of(url: &str) -> Self {
        match only_server(url).trim_end_matches(":443") {
            "https://chat.googleapis.com" => Markup::GoogleChat,
            server if WORKFLOW_DOMAINS.iter().any(|domain| server.ends_with(domain)) => Markup::Card,
            _ => Markup::Entities,
        }
    }
}

/// Returns the request for the service at `url`.
pub(super) fn body(sender: &Sender<'_>, message: &Message, url: &str) -> Value {
    let markup = Markup::of(url);
    let mut body = json!({ "text": text(sender, message, if markup == Markup::Card { Markup::Entities } else { markup }) });

    // The stock workflow accepts any request, and fails later without a card. A workflow of one's own may read `text`.
    if markup == Markup::Card {
        let run =
            |line: &str| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": line }] });
        let blocks: Vec<Value> =
            text(sender, message, markup).lines().filter(|line| !line.is_empty()).map(run).collect();
        let card = json!({ "type": "AdaptiveCard", "version": "1.2", "body": blocks });
        body["type"] = "message".into();
        body["attachments"] =
            json!([{ "contentType": "application/vnd.microsoft.card.adaptive", "content": card }]);
    }
    body
}

/// Returns the whole message if it fits. Otherwise each alarm gets one line, and those without room are counted.
pub(super) fn text(sender: &Sender<'_>, message: &Message, markup: Markup) -> String {
    let plain = text::plain(sender, message);
    let whole = String::from_iter(plain.lines().map(|line| escaped(line, markup, usize::MAX)));
    if whole.len() <= MAX_BYTES {
        return whole;
    }

    let alarms = Vec::from_iter(message.alarms.iter().chain(&message.effects));
    let room = MAX_BYTES - FRAME_BYTES;
    let line_bytes = (room / alarms.len().max(1)).max(MIN_LINE_BYTES);
    let mut list = String::new();
    let mut listed = 0;
    for alarm in &alarms {
        let line = escaped(&alarm.summary, markup, line_bytes);
        if list.len() + line.len() > room {
            break;
        }
        list += &line;
        listed += 1;
    }
    if listed < alarms.len() {
        list += &format!("and {} more\n", alarms.len() - listed);
    }

    let headline = escaped(&text::headline(sender, message), markup, MIN_LINE_BYTES);
    let signature = escaped(&text::signature(sender), markup, MIN_LINE_BYTES);
    let rest = "This message is shortened. `holdfast status` and `holdfast alarm ls --all` have the details.";
    format!("{headline}\n{list}\n{rest}\n{signature}")
}

/// Returns `line` without markup and with a line break, in at most `max_bytes`.
fn escaped(line: &str, markup: Markup, max_bytes: usize) -> String {
    const CUT: &str = "...\n";
    let is_paired = |sign| line.matches(sign).nth(1).is_some();
    let chars = Vec::from_iter(line.chars());

    let mut escaped = String::new();
    for (at, &c) in chars.iter().enumerate() {
        let follows_word = at > 0 && chars[at - 1].is_alphanumeric();
        let next = chars.get(at + 1).copied().unwrap_or(' ');
        let is_in_word = follows_word && next.is_alphanumeric();

        let piece = match (c, markup) {
            (_, Markup::Card) if !c.is_control() => c.to_string(),
            ('&', Markup::Entities) => "&amp;".into(),
            ('<', Markup::Entities) => "&lt;".into(),
            ('>', Markup::Entities) => "&gt;".into(),
            ('<', Markup::GoogleChat) => format!("<{BREAK}"),
            // Mattermost and Rocket.Chat read a plain `@all` as a mention, but not the `@` in an address.
            ('@', _) if !follows_word => format!("@{BREAK}"),
            (']', _) if next == '(' => format!("]{BREAK}"),
            // An underscore between two characters that are no spaces marks nothing.
            ('_', _) if !is_in_word && is_paired('_') => format!("{BREAK}_{BREAK}"),
            // The services share no escape for these two, so similar signs take their place.
            ('*', _) if is_paired('*') => "\u{2217}".into(),
            ('~', _) if is_paired('~') => "\u{223c}".into(),
            _ if c.is_control() => " ".into(),
            _ => c.to_string(),
        };

        if escaped.len() + piece.len() + CUT.len() > max_bytes {
            return escaped + CUT;
        }
        escaped += &piece;
    }
    escaped + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarms::text::tests::{message, sender};
    use holdfast_alarm::{Alarm, AlarmRegistry, MessageKind};

    /// `|` stands for the space without width.
    #[test]
    fn names_stay_text() {
        let slack = "https://hooks.slack.com/services/T/B/x";
        for (url, line, expected) in [
            (slack, "R&D <old> <!channel>", "R&amp;D &lt;old&gt; &lt;!channel&gt;"),
            (slack, "@all /tmp/.@here a@example.org", "@|all /tmp/.@|here a@example.org"),
            (slack, "[bank](https://example.org) [lab]", "[bank]|(https://example.org) [lab]"),
            (slack, "_a_ my_file", "|_|a|_| my_file"),
            (slack, "*a* ~b~", "\u{2217}a\u{2217} \u{223c}b\u{223c}"),
            (slack, "~/*.sh _a", "~/*.sh _a"),
            ("https://chat.googleapis.com/v1/spaces/x?key=y", "R&D <users/all>", "R&D <|users/all>"),
        ] {
            let escaped = escaped(line, Markup::of(url), usize::MAX);
            assert_eq!(escaped.replace(BREAK, "|"), format!("{expected}\n"));
        }
    }

    #[test]
    fn a_workflow_of_teams_gets_a_card_with_the_plain_text() {
        let registry = AlarmRegistry::default();
        let mut message = message(MessageKind::Raised);
        message.alarms[0].summary = "R&D <old> *is* down".into();
        let body_for = |url| body(&sender(&registry), &message, url);

        let card =
            &body_for("https://prod-1.westeurope.logic.azure.com:443/workflows/x?sig=y")["attachments"][0];
        assert_eq!(card["content"]["type"], "AdaptiveCard");
        assert!(card["content"]["body"].to_string().contains("R&D <old> *is* down"), "{card}");
        assert!(body_for("https://hooks.slack.com/services/x").get("attachments").is_none());
    }

    #[test]
    fn a_long_message_is_shortened_and_counts_what_it_leaves_out() {
        let registry = AlarmRegistry::default();
        let sender = sender(&registry);
        let short = message(MessageKind::Raised);
        assert_eq!(text(&sender, &short, Markup::Entities), text::plain(&sender, &short));

        for (count, length) in [(1, 5000), (30, 10), (500, 10), (500, 5000)] {
            let alarm = Alarm { summary: format!("down {}", "<".repeat(length)), ..short.alarms[0].clone() };
            let long = Message { alarms: vec![alarm; count], effects: Vec::new(), ..short.clone() };
            let text = text(&sender, &long, Markup::Entities);
            assert!(text.len() <= MAX_BYTES && text.contains("shortened") && !text.contains('<'), "{text}");

            let listed = text.lines().filter(|line| line.starts_with("down")).count();
            let counted = text.lines().find_map(|line| line.strip_prefix("and ")?.strip_suffix(" more"));
            assert_eq!(listed + counted.map_or(0, |it| it.parse().unwrap()), count);
            assert!(listed > 0);
        }
    }
}
