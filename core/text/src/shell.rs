//! Quotes text for the commands that Holdfast prints as advice.
//!
//! The console does the same in `console/src/shared/command.ts`. Source: POSIX, "Shell Command Language", 2.2.

use alloc::{borrow::Cow, format};

/// Returns `text` as one word that a shell passes on unchanged. A plain word gets no quotes.
pub fn shell_word(text: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_@%+=:,./-".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.into();
    }
    format!("'{}'", text.replace('\'', r"'\''")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_words_stay_without_quotes() {
        for (text, word) in [
            ("/dev/disk/by-path/pci-0000:00:1f.2", "/dev/disk/by-path/pci-0000:00:1f.2"),
            ("R&D $LAN=NETWORK", "'R&D $LAN=NETWORK'"),
            ("Bob's!", r"'Bob'\''s!'"),
            ("~/{a,b}", "'~/{a,b}'"),
            ("", "''"),
        ] {
            assert_eq!(shell_word(text), word);
        }
    }
}
