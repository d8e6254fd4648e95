//! The words of `rules/words.toml`, which rank log lines that no rule knows.
//!
//! A keyword proves nothing and is never part of a causal chain. Keywords are found by the same case-sensitive
//! search as the rules' literals, so each has three spellings, such as `error`, `Error` and `ERROR`.

use std::cmp::Reverse;

use holdfast_evidence::format::Level;
use regex::Regex;
use serde::Deserialize;

use crate::rules::{RuleError, Severity, parse};

/// Prefixes that negate a keyword, as in `no errors`.
const NEGATIONS: [&[u8]; 3] = [b"no ", b" 0 ", b"without "];
/// Suffixes that turn a keyword into a mount option, as in `errors=remount-ro`.
const MOUNT_OPTIONS: [&[u8]; 2] = [b"=remount", b"=continue"];
/// Nouns after which "full" means "complete", as in `full duplex`.
const COMPLETE: [&str; 10] =
    ["duplex", "speed", "backup", "sync", "resync", "scan", "path", "name", "version", "dynticks"];
const SPELLINGS: usize = 3;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WordFile {
    critical: Vec<String>,
    error: Vec<String>,
    warning: Vec<String>,
    failing: String,
    succeeded: String,
    negated: String,
    lifecycle: String,
    stopped: String,
    tolerated: String,
    background: String,
    deliberate: String,
    reading: String,
    subsystems: String,
    forking: Vec<String>,
}

struct Keyword {
    text: String,
    severity: Severity,
    has_any_ending: bool,
}

/// The parsed word lists.
pub struct Vocabulary {
    keywords: Vec<Keyword>,
    failing: Regex,
    succeeded: Regex,
    negated: Regex,
    lifecycle: Regex,
    stopped: Regex,
    tolerated: Regex,
    background: Regex,
    deliberate: Regex,
    reading: Regex,
    subsystems: Regex,
    forking: Vec<String>,
}

impl Vocabulary {
    pub fn read() -> Result<Vocabulary, RuleError> {
        let file: WordFile = parse("words.toml", include_str!("../rules/words.toml"))?;
        let lists = [
            (file.critical, Severity::Critical),
            (file.error, Severity::Error),
            (file.warning, Severity::Warning),
        ];
        let keywords = lists.into_iter().flat_map(|(words, severity)| {
            words.into_iter().map(move |word| Keyword {
                text: word.trim_end_matches('*').to_owned(),
                severity,
                has_any_ending: word.ends_with('*') || !word.ends_with(char::is_alphabetic),
            })
        });
        Ok(Vocabulary {
            keywords: keywords.collect(),
            failing: Regex::new(&file.failing)?,
            succeeded: Regex::new(&file.succeeded)?,
            negated: Regex::new(&file.negated)?,
            lifecycle: Regex::new(&file.lifecycle)?,
            stopped: Regex::new(&file.stopped)?,
            tolerated: Regex::new(&file.tolerated)?,
            background: Regex::new(&file.background)?,
            deliberate: Regex::new(&file.deliberate)?,
            reading: Regex::new(&file.reading)?,
            subsystems: Regex::new(&file.subsystems)?,
            forking: file.forking,
        })
    }

    /// Returns each keyword in lower case, capitalised and in upper case.
    pub fn literals(&self) -> impl Iterator<Item = String> {
        self.keywords.iter().flat_map(|Keyword { text, .. }| {
            let (first, rest) = text.split_at(text.find(char::is_alphabetic).map_or(0, |at| at + 1));
            let spellings: [String; SPELLINGS] =
                [text.clone(), first.to_uppercase() + rest, text.to_uppercase()];
            spellings
        })
    }

    /// Returns the severity of the keyword found in `text` just before offset `end`. `literal` is its index in
    /// [`Vocabulary::literals`]. Returns `None` if the index is out of range or the context is harmless.
    pub fn severity(&self, literal: usize, text: &[u8], end: usize) -> Option<Severity> {
        let keyword = self.keywords.get(literal / SPELLINGS)?;
        let (before, rest) = text.split_at(end - keyword.text.len());
        let (found, after) = rest.split_at(keyword.text.len());
        if is_name(before, found, after) {
            return None;
        }
        let after = after.strip_prefix(b"s").unwrap_or(after);
        // `ErrorCode` counts as a match of a keyword, but `failover` and `FULLY` do not.
        let goes_on = after.first().zip(found.last()).is_some_and(|(next, last)| {
            next.is_ascii_lowercase() || next.is_ascii_uppercase() && last.is_ascii_uppercase()
        });
        let ends_with =
            |word: &&[u8]| before[before.len().saturating_sub(word.len())..].eq_ignore_ascii_case(word);
        let is_setting = keyword.severity == Severity::Warning && after.starts_with(b"=")
            || MOUNT_OPTIONS.iter().any(|option| after.starts_with(option));
        let is_harmless = goes_on && !keyword.has_any_ending || NEGATIONS.iter().any(ends_with) || is_setting;
        let is_void = is_zero(after) || is_empty_field(after) || means_complete(found, after);
        (!is_harmless && !is_void).then_some(keyword.severity)
    }

    /// Returns true if a message only says that a unit, session or job began or ended in order.
    pub fn is_lifecycle(&self, message: &str) -> bool {
        self.lifecycle.is_match(message)
    }

    /// Returns true if a message says that something has stopped working, and does not call itself information.
    pub fn reports_stop(&self, message: &str) -> bool {
        self.stopped.is_match(message) && Level::of_message(message.as_bytes()) != Some(Level::Info)
    }

    /// Returns true if a message of this severity says that something went wrong, and is no mere remark.
    pub fn reports_failure(&self, message: &str, severity: Severity) -> bool {
        let is_bad =
            severity >= Severity::Error || severity == Severity::Warning && self.failing.is_match(message);
        is_bad && !self.reports_success(message)
    }

    /// Returns true if a message says that something works, or works again.
    pub fn reports_success(&self, message: &str) -> bool {
        self.succeeded.is_match(message) && !self.negated.is_match(message)
    }

    /// Returns true if a program calls its own error harmless.
    pub fn is_tolerated(&self, message: &str) -> bool {
        self.tolerated.is_match(message)
    }

    /// Returns true for a program or message whose complaints a healthy host logs too.
    pub fn is_background(&self, text: &str) -> bool {
        self.background.is_match(text)
    }

    /// Returns true if a message records a command or task that somebody has started, and that may change the host.
    pub fn is_deliberate(&self, message: &str) -> bool {
        self.deliberate.is_match(message) && !self.reading.is_match(message)
    }

    /// Returns the offset of the first of the worst keywords in a message.
    pub fn worst_keyword(&self, message: &str) -> Option<usize> {
        let found = self.literals().enumerate().filter_map(|(index, literal)| {
            message.match_indices(&literal).find_map(|(at, _)| {
                let severity = self.severity(index, message.as_bytes(), at + literal.len())?;
                Some((Reverse(severity), at + usize::from(literal.starts_with([' ', '|']))))
            })
        });
        found.min().map(|(_, at)| at)
    }

    /// Returns true if a text names a program or driver that storage, clustering or virtual machines depend on.
    pub fn names_subsystem(&self, text: &str) -> bool {
        self.subsystems.is_match(text)
    }

    /// Returns true if a program starts a process for each connection or job.
    pub fn is_forking(&self, program: &[u8]) -> bool {
        self.forking.iter().any(|name| name.as_bytes() == program)
    }
}

/// Returns true if the keyword is part of a package or file name, as in `liberror-perl`, `libgpg-error0` or
/// `error.log`. Returns false for camel case such as `ValueError`, which does report an error.
fn is_name(before: &[u8], found: &[u8], after: &[u8]) -> bool {
    let is_letter = |b: Option<&u8>| b.is_some_and(u8::is_ascii_alphabetic);
    let last = before.last();
    let humped = found[0].is_ascii_uppercase() && last.is_some_and(u8::is_ascii_lowercase);
    let ends_longer_word = is_letter(last) && found[0].is_ascii_alphabetic() && !humped;
    let has_version = after.first().is_some_and(u8::is_ascii_digit);
    let is_between_hyphens = last == Some(&b'-') && after.first() == Some(&b'-');
    let is_file_name = after.first() == Some(&b'.') && is_letter(after.get(1)) || after.starts_with(b"_log");
    ends_longer_word || has_version || is_between_hyphens || is_file_name
}

/// Returns true if the keyword is "full", and describes the next word.
fn means_complete(found: &[u8], after: &[u8]) -> bool {
    let [b' ' | b'-', next @ ..] = after else { return false };
    let is_next =
        |noun: &&str| next.get(..noun.len()).is_some_and(|it| it.eq_ignore_ascii_case(noun.as_bytes()));
    found.eq_ignore_ascii_case(b" full") && COMPLETE.iter().any(is_next)
}

/// Returns true if the keyword is a key without a value, as in `"error": null` or `error=""`.
fn is_empty_field(after: &[u8]) -> bool {
    const EMPTY: [&[u8]; 8] = [b"null", b"nil", b"<nil>", b"false", b"0", b"\"\"", b"[]", b"{}"];
    after.strip_prefix(b"\":").or(after.strip_prefix(b"=")).is_some_and(|value| {
        let mut rests = EMPTY.iter().filter_map(|empty| value.trim_ascii_start().strip_prefix(*empty));
        rests.any(|rest| rest.first().is_none_or(|next| b",} \r\n".contains(next)))
    })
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
    use Severity::{Critical, Error, Warning};

    fn worst(line: &str) -> Option<Severity> {
        let words = Vocabulary::read().expect("the words are valid");
        let found = words.literals().enumerate().flat_map(|(number, literal)| {
            let ends: Vec<usize> = line.match_indices(&literal).map(|(at, _)| at + literal.len()).collect();
            ends.into_iter().map(move |end| (number, end))
        });
        found.filter_map(|(number, end)| words.severity(number, line.as_bytes(), end)).max()
    }

    #[test]
    fn the_worst_keyword_sets_the_severity_of_a_line() {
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
            "link is up, 1000 Mbps Full Duplex",
            "new full-speed USB device",
            "failover to the fully synchronised peer, timeout=30",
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
