//! Reads the text that a person supplies, in a file or in a request, and quotes it for a shell.
//!
//! Every program decodes such bytes with [`decode`], so a file means the same wherever it is given. Nothing here guesses
//! an encoding. The logs of other systems have their own parser in `tools/evidence`.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod shell;
pub mod ssh_keys;
pub mod xml;

use alloc::borrow::Cow;
use encoding_rs::UTF_8;

pub use shell::shell_word;

/// The character that remains of a byte order mark if another program has read the file.
pub const MARK: char = '\u{feff}';

/// The reason why some bytes are no text. No variant shows the content, which may be secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("it is not valid text in UTF-8, or in UTF-16 with a byte order mark")]
    Encoding,
    #[error("it has null characters, like a binary file or UTF-16 without a byte order mark")]
    Nulls,
}

impl NotText {
    pub const ADVICE: &str = "save it as UTF-8";
}

/// Decodes UTF-8, or the encoding that a byte order mark names. The result lacks that mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, _, had_errors) = UTF_8.decode(bytes);
    if had_errors {
        return Err(NotText::Encoding);
    }
    if text.contains('\0') {
        return Err(NotText::Nulls);
    }
    Ok(text)
}

/// Removes a leading byte order mark, and then the white space at both ends.
///
/// Restic does exactly this to a password file (`LoadPasswordFromFile`), so both programs get the same password.
pub fn trim(text: &str) -> &str {
    text.strip_prefix(MARK).unwrap_or(text).trim()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{format, vec::Vec};

    #[test]
    fn each_encoding_with_a_mark_gives_the_same_text() {
        let text = "größe 密码 🔑\r\n";
        let marked = format!("{MARK}{text}");
        let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok(text));
        }

        assert_eq!(decode(&little[..little.len() - 1]), Err(NotText::Encoding));
        assert_eq!(decode(b"gr\xf6\xdfe"), Err(NotText::Encoding));
        assert_eq!(decode(b"p\0w\0"), Err(NotText::Nulls));
    }

    #[test]
    fn a_secret_loses_only_what_restic_removes() {
        for (given, secret) in [
            ("\u{feff} a b \r\n", "a b"),
            ("\t\u{a0}a\nb\u{3000}\u{85}", "a\nb"),
            (" \u{feff}a\u{200b}", "\u{feff}a\u{200b}"),
        ] {
            assert_eq!(trim(given), secret);
        }
    }
}
