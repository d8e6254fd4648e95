//! Reads e-mail addresses as people type them, or copy them from a mail program (RFC 5322, section 3.4).
//!
//! Beyond the RFC, a semicolon or a line break may separate two addresses. Groups and comments are refused.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use email_address::{EmailAddress, Options};

/// An e-mail address with its display name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mailbox {
    pub name: Option<String>,
    pub address: String,
}

/// A text that is not exactly one e-mail address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidMailbox(String);

impl fmt::Display for InvalidMailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is not an e-mail address", self.0)
    }
}

impl InvalidMailbox {
    pub const ADVICE: &str = "write anna@example.org, or \"Anna Doe\" <anna@example.org>";
}

impl Mailbox {
    /// Reads `anna@example.org`, or `Anna Doe <anna@example.org>`.
    pub fn parse(text: &str) -> Result<Mailbox, InvalidMailbox> {
        let text = text.trim();
        let (name, address) = text.strip_suffix('>').and_then(|it| it.rsplit_once('<')).unwrap_or(("", text));
        let address = address.trim();
        let name = unquoted(name.trim());

        // The library takes any character outside ASCII, also an invisible one that was copied with the address.
        let is_visible = address.chars().all(|c| c.is_ascii_graphic() || c.is_alphanumeric());
        let is_address =
            EmailAddress::parse_with_options(address, Options::default().without_display_text()).is_ok();
        // Outlook repeats an address that has no name. Any other address in the name is a recipient that would be lost.
        let is_repeat = name.trim_matches('\'').eq_ignore_ascii_case(address);
        let is_name = is_repeat || !name.contains(|c: char| c.is_control() || "@<>".contains(c));
        if !(is_visible && is_address && is_name) {
            return Err(InvalidMailbox(text.into()));
        }

        let name = (!name.is_empty() && !is_repeat).then_some(name);
        Ok(Mailbox { name, address: address.into() })
    }
}

/// Writes the form that [`Mailbox::parse`] reads.
impl fmt::Display for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "\"{}\" <{}>", name.replace('"', "\\\""), self.address),
            None => f.write_str(&self.address),
        }
    }
}

fn unquoted(name: &str) -> String {
    let inner = name.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    inner.map_or_else(|| name.into(), |inner| inner.replace("\\\"", "\""))
}

/// Returns the addresses in `lists` without their display names, each of them once.
pub fn parse_recipients(lists: &[String]) -> Result<Vec<String>, InvalidMailbox> {
    let mut addresses = Vec::new();
    for entry in lists.iter().flat_map(|list| entries(list)) {
        let Mailbox { address, .. } = Mailbox::parse(entry)?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

fn entries(list: &str) -> Vec<&str> {
    let mut entries = Vec::new();
    for part in split_unquoted(list, &[';', '\n']) {
        // Outlook separates with semicolons, and does not quote the comma in `Doe, Anna <anna@example.org>`.
        let is_from_outlook = list.contains(';') && Mailbox::parse(part).is_ok();
        if is_from_outlook {
            entries.push(part);
        } else {
            entries.extend(split_unquoted(part, &[',']));
        }
    }
    entries.retain(|entry| !entry.trim().is_empty());
    entries
}

/// Splits `text` at the separators that stand outside double quotes.
fn split_unquoted<'a>(text: &'a str, separators: &[char]) -> Vec<&'a str> {
    let mut is_quoted = false;
    let mut previous = ' ';
    let is_separator = |c: char| {
        is_quoted ^= c == '"' && previous != '\\';
        previous = c;
        !is_quoted && separators.contains(&c)
    };
    text.split(is_separator).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::string::ToString;

    #[test]
    fn a_list_is_read_as_mail_programs_write_it() {
        for list in [
            "a@x,b@x",
            " a@x, b@x,",
            "a@x;b@x",
            "a@x; b@x; a@x;",
            "a@x\r\nb@x\r\n",
            "<a@x>,Bob<b@x>",
            "Doe, Anna <a@x>; Roe, B\u{f6}b <b@x>",
            "\"Doe; \\\"A\\\", Anna\" <a@x>, Bob <b@x>",
            "'a@x' <a@x>; b@x <b@x>",
            "a@x, Bob <b@x>;",
        ] {
            assert_eq!(parse_recipients(&[list.into()]).unwrap(), ["a@x", "b@x"], "{list}");
        }
    }

    #[test]
    fn an_error_names_the_wrong_entry_and_no_recipient_is_dropped() {
        for (list, wrong) in [
            ("a@x, bob", "bob"),
            ("anna, Bob <b@x>", "anna"),
            ("a@x b@x", "a@x b@x"),
            ("a@x Bob <b@x>", "a@x Bob <b@x>"),
            ("Bob <b@x", "Bob <b@x"),
            ("a@@x", "a@@x"),
            ("a@", "a@"),
            ("mailto:a@x", "mailto:a@x"),
            ("\u{200b}a@x", "\u{200b}a@x"),
            ("\"A\r\nBcc: c\" <a@x>", "\"A\r\nBcc: c\" <a@x>"),
        ] {
            assert_eq!(parse_recipients(&[list.into()]), Err(InvalidMailbox(wrong.into())));
        }
    }

    #[test]
    fn a_sender_keeps_its_name() {
        for (text, name) in [
            ("Holdfast <a@x>", Some("Holdfast")),
            ("Holdfast, \"lab\" <a@x>", Some("Holdfast, \"lab\"")),
            ("<a@x>", None),
        ] {
            let sender = Mailbox::parse(text).unwrap();
            assert_eq!((sender.name.as_deref(), &*sender.address), (name, "a@x"));
            assert_eq!(Mailbox::parse(&sender.to_string()), Ok(sender));
        }
        assert!(Mailbox::parse("a@x, b@x").is_err());
    }
}
