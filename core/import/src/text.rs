//! Decodes the text of descriptors, and makes it safe to show.

use crate::Refusal;
use alloc::{borrow::Cow, format, string::String, vec::Vec};
use core::str::FromStr;
use encoding_rs::{Encoding, UTF_8};

/// Maximum size of a descriptor or a manifest. A larger file is probably a disk that was named by mistake.
pub const MAX_DESCRIPTOR_BYTES: usize = 4 << 20;
/// Maximum length of a text that is shown.
const MAX_SHOWN_CHARS: usize = 1000;

/// Returns true for control characters, including those that break lines or reverse the direction of text.
pub(crate) fn is_unprintable(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns foreign text as one line of limited length, which is safe for a terminal.
pub fn printable(text: &str) -> String {
    String::from_iter(text.chars().take(MAX_SHOWN_CHARS)).replace(is_unprintable, " ").trim().into()
}

/// Returns the encoding that a file declares as `encoding="NAME"`, as XML, VMX and VMDK all do.
pub(crate) fn declared_encoding(bytes: &[u8]) -> Result<&'static Encoding, Refusal> {
    let text = String::from_utf8_lossy(bytes);
    let value = match text.strip_prefix("<?xml") {
        Some(rest) => rest.split('>').next().and_then(|declaration| declaration.split("encoding").nth(1)),
        None => text.lines().find_map(|line| line.trim_start_matches([' ', '.']).strip_prefix("encoding")),
    };
    let Some(label) = value.and_then(|value| value.split(['"', '\'']).nth(1)) else { return Ok(UTF_8) };
    // VMware uses the names of ICU for the Chinese and Korean code pages.
    let known = match label {
        "windows-936-2000" => "gbk",
        "windows-949-2000" => "euc-kr",
        "windows-950" | "windows-950-2000" => "big5",
        other => other,
    };
    // A declaration that can be read as ASCII is not in UTF-16, whatever it says.
    Encoding::for_label(known.as_bytes()).map(Encoding::output_encoding).ok_or_else(|| {
        Refusal::new(format!("the file has the unknown encoding {label:?}"), "convert it to UTF-8")
    })
}

/// Decodes a file by its byte order mark, or else by the encoding that its format lets it declare.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Refusal> {
    if bytes.len() > MAX_DESCRIPTOR_BYTES {
        let what =
            format!("the file has more than {} MiB, so it is no descriptor", MAX_DESCRIPTOR_BYTES >> 20);
        return Err(Refusal::no_descriptor(&what));
    }
    let (text, encoding, had_errors) = declared_encoding(bytes)?.decode(bytes);
    if had_errors {
        let what = format!("the file is not valid text in {}", encoding.name());
        return Err(Refusal::new(
            what,
            "if it is a descriptor, save it in that encoding, or declare its own",
        ));
    }
    Ok(text)
}

/// Parses a number. The error message ends with "is not a number of" and `what`.
pub(crate) fn number<T: FromStr>(text: &str, what: &str) -> Result<T, Refusal> {
    text.trim().parse().map_err(|_| Refusal::malformed(format!("{text:?} is not a number of {what}")))
}

/// Parses a MAC address or a UUID, with any of the usual separators.
pub(crate) fn identifier<const N: usize>(text: &str, what: &str) -> Result<[u8; N], Refusal> {
    let digits = text.trim().replace([' ', ':', '-', '{', '}'], "");
    let bytes: Option<Vec<u8>> = digits.as_bytes().chunks(2).map(hex_byte).collect();
    bytes
        .and_then(|bytes| bytes.try_into().ok())
        .ok_or_else(|| Refusal::malformed(format!("{text:?} is not a {what}")))
}

fn hex_byte(digits: &[u8]) -> Option<u8> {
    let mut byte = [0];
    hex::decode_to_slice(digits, &mut byte).ok()?;
    Some(byte[0])
}

/// Decodes escapes: replaces `mark` and the two hexadecimal digits after it by the byte that the digits denote.
pub(crate) fn unescape(text: &str, mark: u8, encoding: &'static Encoding) -> String {
    let mut result = String::new();
    let mut escaped = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        while let Some(byte) = rest.as_bytes().strip_prefix(&[mark]).and_then(|it| hex_byte(it.get(..2)?)) {
            escaped.push(byte);
            rest = &rest[3..];
        }
        if !escaped.is_empty() {
            result.push_str(&encoding.decode_without_bom_handling(&escaped).0);
            escaped.clear();
        }
        let mut chars = rest.chars();
        result.extend(chars.next());
        rest = chars.as_str();
    }
    result
}
