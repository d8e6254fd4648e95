//! Builds the parts of messages that several crates need.

use alloc::{collections::BTreeSet, format, string::String, string::ToString, vec::Vec};

/// Joins the first `limit` names for a sentence, and counts the others: "a, b and 3 more".
pub fn name_some(names: impl IntoIterator<Item: ToString>, limit: usize) -> String {
    let mut names = names.into_iter();
    let named = Vec::from_iter(names.by_ref().take(limit).map(|name| name.to_string())).join(", ");
    match names.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Length at which [`quote_server`] cuts a text.
const MAX_QUOTED_CHARS: usize = 200;
/// Length from which a piece of a secret is hidden too. A server may cut a secret, or encode some of its characters.
const SECRET_PIECE_CHARS: usize = 8;
/// Length of the shortest secret that is hidden. A shorter one would match in most words.
const MIN_SECRET_CHARS: usize = 3;

/// Returns another server's text as one short, printable line for messages and logs. A web page loses its tags. Servers
/// often repeat the request, so `secrets` are hidden.
pub fn quote_server(text: &str, secrets: &[String]) -> String {
    let text = if text.trim_start().starts_with('<') { without_tags(text) } else { text.into() };

    // The command line and the console read a text in backticks as a field or a command.
    let words = text.split(is_invisible).filter(|word| !word.is_empty());
    let line = Vec::from_iter(words).join(" ").replace('`', "'");

    // The hidden parts become shorter, so more than the result's length is examined.
    let line = Vec::from_iter(line.chars().take(10 * MAX_QUOTED_CHARS));
    let mut quoted = without_secrets(&line, secrets);
    if let Some((end, _)) = quoted.char_indices().nth(MAX_QUOTED_CHARS) {
        quoted.replace_range(end.., "...");
    }
    quoted
}

/// Returns true for spaces, and for the characters that control a terminal or the direction of writing.
fn is_invisible(c: char) -> bool {
    let is_format =
        matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}');
    c.is_whitespace() || c.is_control() || is_format
}

/// Returns the text between the tags of HTML or XML, without styles and scripts.
fn without_tags(page: &str) -> String {
    let mut text = String::new();
    for (tag, content) in page.split('<').filter_map(|piece| piece.split_once('>')) {
        if !tag.starts_with("style") && !tag.starts_with("script") {
            text += content;
            text.push(' ');
        }
    }
    text
}

fn without_secrets(line: &[char], secrets: &[String]) -> String {
    let mut is_secret = alloc::vec![false; line.len()];
    for secret in secrets {
        let secret = Vec::from_iter(secret.chars());
        let length = secret.len().clamp(MIN_SECRET_CHARS, SECRET_PIECE_CHARS);
        let pieces = BTreeSet::from_iter(secret.windows(length));
        for (at, piece) in line.windows(length).enumerate() {
            if pieces.contains(piece) {
                is_secret[at..at + length].fill(true);
            }
        }
    }

    let mut shown = String::new();
    for (at, c) in line.iter().enumerate() {
        if !is_secret[at] {
            shown.push(*c);
        } else if at == 0 || !is_secret[at - 1] {
            shown += "(hidden)";
        }
    }
    shown
}

/// Returns a number of copies with its noun, for messages.
pub fn copies_text(copies: u8) -> String {
    if copies == 1 { "1 copy".into() } else { format!("{copies} copies") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_servers_text_becomes_one_short_line_without_secrets() {
        let secrets = ["/hooks/k3yk3yk3yk3y".into(), "pass".into(), "1".into(), String::new()];
        for (text, quoted) in [
            ("no_service\n", "no_service"),
            ("a\r\n\tb \u{1b}[2Jc\u{202e}d `rm`", "a b [2Jc d 'rm'"),
            ("<html><style>p {}</style><h1>Bad Gateway</h1><p>nginx 1</p></html>", "Bad Gateway nginx 1"),
            ("550 <a@example.org>: unknown", "550 <a@example.org>: unknown"),
            ("Cannot POST /hooks/k3yk3yk3yk3y.", "Cannot POST (hidden)."),
            ("no hook %2Fk3yk3yk3y, wrong pass", "no hook %2F(hidden), wrong (hidden)"),
        ] {
            assert_eq!(quote_server(text, &secrets), quoted);
        }

        let long = quote_server(&"\u{f6}".repeat(100_000), &secrets);
        assert_eq!(long, "\u{f6}".repeat(MAX_QUOTED_CHARS) + "...");
    }
}
