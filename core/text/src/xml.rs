//! Keeps the declaration of an XML document true when its text is passed on as UTF-8.
//!
//! A parser refuses or misreads a document that declares another encoding than it has. Source: XML 1.0, 4.3.3.

use alloc::string::String;
use core::ops::Range;
use encoding_rs::{Encoding, UTF_8};

/// Returns the position of a declared encoding in which the UTF-8 bytes of `text` would mean something else.
pub fn false_encoding(text: &str) -> Option<Range<usize>> {
    let (declaration, _) = crate::trim(text).strip_prefix("<?xml")?.split_once("?>")?;
    let label = declaration.split_once("encoding")?.1.split(['"', '\'']).nth(1)?;
    let encoding = Encoding::for_label(label.as_bytes())?;

    let is_true = encoding == UTF_8 || (encoding.is_ascii_compatible() && crate::trim(text).is_ascii());
    if is_true { None } else { text.substr_range(label).map(Range::from) }
}

/// Corrects the declaration of a document that [`crate::decode`] has converted. Other text stays as it is.
pub fn declare_utf8(mut text: String) -> String {
    if let Some(label) = false_encoding(&text) {
        text.replace_range(label, "utf-8");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    #[test]
    fn only_a_false_declaration_changes() {
        let document =
            |label: &str, content: &str| format!("<?xml version='1.0' encoding='{label}'?><a>{content}</a>");
        for (label, content, corrected) in [
            ("UTF-16", "a", "utf-8"),
            ("windows-1252", "ä", "utf-8"),
            ("windows-1252", "a", "windows-1252"),
            ("UTF-8", "ä", "UTF-8"),
        ] {
            assert_eq!(declare_utf8(document(label, content)), document(corrected, content));
        }
        assert_eq!(false_encoding("<?xml version='1.0'?><a encoding='utf-16'/>"), None);
    }
}
