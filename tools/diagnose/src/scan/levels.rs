//! Combines the level that a line states with the severity of its words.

use holdfast_evidence::format::{Level, Record};

use crate::rules::Severity;

/// Returns the severity of a line that no rule knows. `of_words` is the severity of its worst keyword.
///
/// The result is at least the level that the line states. If the message itself states "info", the result is at most a
/// warning. The priority in a header sets no such limit, because systemd gives "info" to all that a service prints.
pub(super) fn severity(of_words: Option<Severity>, line: &[u8], record: Option<&Record<'_>>) -> Severity {
    // Ignore the keywords in Holdfast's own lines. These lines state their level, and words such as "failure detector"
    // would mislead.
    let own = record.and_then(Record::holdfast_level);
    let of_words = of_words.filter(|_| own.is_none()).unwrap_or(Severity::Info);
    let of_message = Level::of_message(record.map_or(line, |record| record.message));
    match own.or(of_message).or(record.and_then(|record| record.priority)) {
        Some(Level::Info) if of_message.is_some() => of_words.min(Severity::Warning),
        Some(Level::Info) | None => of_words,
        Some(Level::Warning) => of_words.max(Severity::Warning),
        Some(Level::Error) => of_words.max(Severity::Error),
        Some(Level::Critical) => Severity::Critical,
    }
}
