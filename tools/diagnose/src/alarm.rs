//! Generic error keywords, used to rate log lines that match no rule.
//!
//! A keyword match proves nothing and is never part of a causal chain. The line is shown verbatim and
//! prevents the host from being reported as healthy. Keywords are found by the same case-sensitive search as
//! the rules' literals. Each keyword therefore matches in only three spellings, such as `error`, `Error` and
//! `ERROR`.

use crate::rules::Severity::{self, Critical, Error, Warning};

/// The keywords and their severities.
const WORDS: [(&str, Severity); 30] = [
    ("panic", Critical),
    ("fatal", Critical),
    ("corrupt", Critical),
    ("no space", Critical),
    ("out of memory", Critical),
    ("segfault", Critical),
    ("emergency", Critical),
    ("critical", Critical),
    ("error", Error),
    ("failed", Error),
    ("failure", Error),
    ("failing", Error),
    ("cannot", Error),
    ("can't", Error),
    ("could not", Error),
    ("unable", Error),
    ("exhausted", Error),
    ("giving up", Error),
    ("aborted", Error),
    ("aborting", Error),
    ("crashed", Error),
    ("overflow", Error),
    ("unreachable", Error),
    ("refused", Warning),
    ("denied", Warning),
    ("rejected", Warning),
    ("dropped", Warning),
    ("dropping", Warning),
    ("timed out", Warning),
    ("not responding", Warning),
];

/// Prefixes that negate a keyword, as in `no errors`.
const NEGATIONS: [&[u8]; 3] = [b"no ", b" 0 ", b"without "];
/// Suffixes that turn a keyword into a mount option, as in `errors=remount-ro`.
const MOUNT_OPTIONS: [&[u8]; 2] = [b"=remount", b"=continue"];

/// Returns each keyword in lower case, capitalised and in upper case.
pub fn literals() -> impl Iterator<Item = String> {
    WORDS.iter().flat_map(|(word, _)| {
        let (first, rest) = word.split_at(1);
        [(*word).to_owned(), first.to_uppercase() + rest, word.to_uppercase()]
    })
}

/// Returns the severity of the keyword found in `text` just before offset `end`. `literal` is its index in
/// [`literals`]. Returns `None` if the index is out of range or the context is harmless, as in `no errors`.
pub fn keyword_severity(literal: usize, text: &[u8], end: usize) -> Option<Severity> {
    let (word, severity) = WORDS.get(literal / 3)?;
    let (before, rest) = text.split_at(end - word.len());
    let (found, after) = rest.split_at(word.len());
    if is_name(before, found, after) {
        return None;
    }
    let after = after.strip_prefix(b"s").unwrap_or(after);
    let lower = before[before.len().saturating_sub(8)..].to_ascii_lowercase();
    let taken_back =
        NEGATIONS.iter().any(|w| lower.ends_with(w)) || MOUNT_OPTIONS.iter().any(|w| after.starts_with(w));
    (!taken_back && !is_zero(after)).then_some(*severity)
}

/// Returns true if the keyword is part of a package or file name, as in `liberror-perl`, `libgpg-error0` or
/// `error.log`. Returns false for camel case such as `ValueError`, which does report an error.
fn is_name(before: &[u8], found: &[u8], after: &[u8]) -> bool {
    let is_letter = |b: Option<&u8>| b.is_some_and(u8::is_ascii_alphabetic);
    let last = before.last();
    let humped = found[0].is_ascii_uppercase() && last.is_some_and(u8::is_ascii_lowercase);
    is_letter(last) && !humped
        || after.first().is_some_and(u8::is_ascii_digit)
        || last == Some(&b'-') && after.first() == Some(&b'-')
        || after.first() == Some(&b'.') && is_letter(after.get(1))
        || after.starts_with(b"_log")
}

/// Returns true if a count of zero follows, as in `errors: 0` or `dropped=0`.
fn is_zero(after: &[u8]) -> bool {
    let from = after.iter().take_while(|b| b" :=".contains(b)).count();
    let value = &after[from..];
    from > 0 && value.first() == Some(&b'0') && !value.get(1).is_some_and(u8::is_ascii_alphanumeric)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worst(line: &str) -> Option<Severity> {
        let found = literals().enumerate().flat_map(|(number, literal)| {
            let ends: Vec<usize> = line.match_indices(&literal).map(|(at, _)| at + literal.len()).collect();
            ends.into_iter().map(move |end| (number, end))
        });
        found.filter_map(|(number, end)| keyword_severity(number, line.as_bytes(), end)).max()
    }

    #[test]
    fn a_line_is_as_bad_as_its_worst_word() {
        for (line, severity) in [
            ("nf_conntrack: table full, dropping packet", Some(Warning)),
            ("ERROR: connection refused", Some(Error)),
            ("frobnicated[812]: fatal: cannot open /srv/state", Some(Critical)),
            ("Started Session 12 of user root.", None),
        ] {
            assert_eq!(worst(line), severity, "{line}");
        }
    }

    #[test]
    fn keywords_in_a_harmless_context_are_ignored() {
        for line in [
            "finished with no errors",
            "scrub repaired 0B with 0 errors",
            "EXT4-fs (sda1): re-mounted. Opts: errors=remount-ro",
            "errors: 0 dropped=0",
            "opened /var/log/nginx/error.log",
            "status installed libgpg-error0:amd64 1.46-1",
            "status installed libgpg-error-l10n:all 1.46-1",
            "configure liberror-perl:all 0.17029-2 <none>",
        ] {
            assert_eq!(worst(line), None, "{line}");
        }
        for line in ["10 errors", "error: 0x80040154", "I/O error, dev sda, sector 0", "ValueError: 7"] {
            assert_eq!(worst(line), Some(Error), "{line}");
        }
    }
}
