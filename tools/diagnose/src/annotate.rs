//! Extracts fields from a quoted line, and looks up its error code in the fixed tables of `rules/reasons.toml`.
//!
//! This module never paraphrases the line, and never names a cause.

use regex::Regex;
use serde::{Deserialize, Serialize};

use crate::rules::{RuleError, parse};

/// Maximum number of objects that are listed for a line.
const MAX_OBJECTS: usize = 6;
/// Range of the stated durations, in seconds, from which the time of an earlier event is computed.
const DURATIONS: std::ops::Range<f64> = 10.0..3600.0;

/// An entry in a table of error codes, such as an errno.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reason {
    /// The standard name, such as `ENOSPC`.
    pub name: String,
    #[serde(skip_serializing)]
    number: u32,
    /// The text by which programs report it, if it has one.
    #[serde(default, skip_serializing)]
    text: Option<String>,
    pub meaning: String,
    pub other_meaning: Option<String>,
    /// The command or place to check in order to tell which of the meanings applies.
    pub check: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Tables {
    errno: Vec<Reason>,
    signal: Vec<Reason>,
    exit_code: Vec<Reason>,
    sense_key: Vec<Reason>,
}

/// The fields of a message.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Annotation {
    /// The paths, devices, addresses and units that the message names.
    pub objects: Vec<String>,
    /// The action that failed, in the program's words.
    pub failed_action: Option<String>,
    /// The reason, in the program's words.
    pub stated_reason: Option<String>,
    /// The table entry for that reason.
    pub reason: Option<Reason>,
    /// Seconds for which the reported state had already lasted, as in `idle for 90 secs`.
    pub lasted_seconds: Option<f64>,
}

/// The tables, with the patterns that find their entries.
pub struct Annotator {
    tables: Tables,
    code: Regex,
    object: Regex,
    action: Regex,
    clause: Regex,
    duration: Regex,
    address: Regex,
    name: Regex,
}

impl Annotator {
    pub fn read() -> Result<Annotator, RuleError> {
        Ok(Annotator {
            tables: parse("reasons.toml", include_str!("../rules/reasons.toml"))?,
            code: Regex::new(
                r"(?x-u) Sense\ Key\ ?:\ (?:0x(?P<sense>[0-9a-f])\b|(?P<sense_name>[A-Z][a-z]+(?:\ [A-Z][a-z]+)?))
                | \b(?P<name>E[A-Z2]{2,12}|SIG[A-Z]{3,4})\b
                | (?:[Ss]ignal[\ =:]+|code=(?:killed|dumped),\ status=)(?P<signal>\d{1,2})\b(?:/[A-Z]+)?
                | code=exited,\ status=(?P<exit>\d{3})\b(?:/[A-Z_]+)?
                | (?:(?i:errno|os\ error)[\ =:]+-?|\b(?i:err(?:or)?|ret|rc|r|e|returned|status|failed)[\ =:(]+-|\(-)
                  (?P<errno>\d{1,3})\b",
            )?,
            object: Regex::new(
                r"(?x-u) \B/[\w.@+-]+(?:/[\w.@+-]+)+ | \b\d{1,3}(?:\.\d{1,3}){3}\b
                | \b[\w@.-]+\.(?:service|mount|socket|target|timer)\b
                | \b(?:[shv]d[a-z]{1,2}\d*|nvme\d+(?:n\d+)?|(?:md|dm-|drbd|loop|eth|bond|vmbr|osd\.)\d+|en[ops]\d\w*)\b",
            )?,
            action: Regex::new(
                r"(?i)(?-u:\b)(?:failed to|unable to|cannot|can't|could not|couldn't) ([^:,;(]{3,80})",
            )?,
            // A single word, as in "due to failure", is no reason.
            clause: Regex::new(r"(?i)(?-u:\b)(?:because(?: of)?|due to|reason[:=]) ?([^; ]+ [^;]{3,120})")?,
            duration: Regex::new(
                r"(?-u)\b(?:idle|blocked|stuck|silent|hung) for (?:more than )?(\d+(?:\.\d+)?) ?(?:s|secs?|seconds)\b",
            )?,
            address: Regex::new(r"(?-u)\b\d{1,3}(?:\.\d{1,3}){3}\b")?,
            name: Regex::new(r"(?-u)\b(?:node|host|peer)[:= ]([A-Za-z][\w.-]*\d[\w-]*)")?,
        })
    }

    pub fn annotate(&self, message: &str) -> Annotation {
        let capture = |pattern: &Regex| Some(pattern.captures(message)?.get(1)?.as_str().trim().to_owned());
        let mut objects: Vec<String> = Vec::new();
        for object in self.objects(message) {
            if objects.len() < MAX_OBJECTS && !objects.iter().any(|known| known == object) {
                objects.push(object.to_owned());
            }
        }
        let reason = self.reason(message);
        Annotation {
            objects,
            failed_action: capture(&self.action),
            stated_reason: reason.map(|(words, _)| words.to_owned()).or_else(|| capture(&self.clause)),
            reason: reason.map(|(_, entry)| entry.clone()),
            lasted_seconds: capture(&self.duration)
                .and_then(|n| n.parse().ok())
                .filter(|n| DURATIONS.contains(n)),
        }
    }

    /// Returns the paths, addresses, units and devices that a message names.
    pub fn objects<'m>(&self, message: &'m str) -> impl Iterator<Item = &'m str> {
        self.object.find_iter(message).map(|found| found.as_str().trim_end_matches('.'))
    }

    /// Returns the words of a message that stand for a table entry, and that entry. Prefers an error's text to its
    /// number.
    pub fn reason<'m>(&self, message: &'m str) -> Option<(&'m str, &Reason)> {
        let Tables { errno, signal, exit_code, sense_key } = &self.tables;

        // First look for the text of an errno, such as "No such device". The longest match wins.
        let lower = message.to_ascii_lowercase();
        let by_text = errno.iter().filter_map(|entry| {
            let text = entry.text.as_ref()?;
            let at = lower.find(&text.to_ascii_lowercase())?;
            let is_whole = !lower[at + text.len()..].starts_with(char::is_alphabetic);
            is_whole.then(|| (&message[at..at + text.len()], entry))
        });

        // Otherwise take the first code in the message that a table knows, by its number or by its symbolic name.
        by_text.max_by_key(|(words, _)| words.len()).or_else(|| {
            self.code.captures_iter(message).find_map(|found| {
                let numbered = [
                    ("sense", sense_key, 16),
                    ("signal", signal, 10),
                    ("exit", exit_code, 10),
                    ("errno", errno, 10),
                ];
                let by_number = numbered.into_iter().find_map(|(group, table, radix)| {
                    let number = u32::from_str_radix(found.name(group)?.as_str(), radix).ok()?;
                    let (table, number) = match group {
                        // A shell exits with 128 plus the signal that ended its command.
                        "exit" if (129..160).contains(&number) => (signal, number - 128),
                        // Most functions return -1 for any failure.
                        "errno" if found[0].ends_with("-1") => return None,
                        _ => (table, number),
                    };
                    table.iter().find(|entry| entry.number == number)
                });

                let name = found.name("name").or(found.name("sense_name")).map(|name| name.as_str());
                let by_name =
                    errno.iter().chain(signal).chain(sense_key).find(|entry| Some(&*entry.name) == name);
                Some((found.get(0)?.as_str().trim_start_matches('('), by_number.or(by_name)?))
            })
        })
    }

    /// Returns the address and the host name of a message that has exactly one of each.
    pub fn address_and_name<'m>(&self, message: &'m str) -> Option<(&'m str, &'m str)> {
        fn only<'m>(mut found: impl Iterator<Item = &'m str>) -> Option<&'m str> {
            found.next().filter(|first| found.all(|other| other == *first))
        }
        let name = only(self.name.captures_iter(message).filter_map(|found| Some(found.get(1)?.as_str())))?;
        Some((only(self.address.find_iter(message).map(|found| found.as_str()))?, name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_table_is_found_by_text_name_and_number() {
        let annotator = Annotator::read().unwrap();
        for (message, name) in [
            ("write /srv/a: no space left on device", Some("ENOSPC")),
            ("open: No such device or address", Some("ENXIO")),
            ("bind returned EADDRINUSE", Some("EADDRINUSE")),
            ("probe of 0000:01:00.0 failed with error -110", Some("ETIMEDOUT")),
            ("[Errno 24] while accepting", Some("EMFILE")),
            ("a.service: Main process exited, code=killed, status=11/SEGV", Some("SIGSEGV")),
            ("child ended on signal 9", Some("SIGKILL")),
            ("a.service: Main process exited, code=exited, status=203/EXEC", Some("exit code 203")),
            ("[sdc] Sense Key : 0xb [current]", Some("Aborted Command")),
            ("[sdc] Sense Key : Not Ready [current]", Some("Not Ready")),
            ("a.service: Main process exited, code=exited, status=1/FAILURE", None),
            ("write returned -1", None),
            ("a.service: Main process exited, code=exited, status=137/n/a", Some("SIGKILL")),
            ("ERROR 13 of 200 rows, temperature -5", None),
        ] {
            assert_eq!(
                annotator.annotate(message).reason.map(|found| found.name).as_deref(),
                name,
                "{message}"
            );
        }
    }

    #[test]
    fn fields_are_quoted_from_the_log_line() {
        let found = Annotator::read()
            .unwrap()
            .annotate("Failed to mount /srv/a on sdb1: idle for 30.5 secs due to a lock");
        assert_eq!(found.objects, ["/srv/a", "sdb1"]);
        assert_eq!(found.failed_action.as_deref(), Some("mount /srv/a on sdb1"));
        assert_eq!((found.stated_reason.as_deref(), found.lasted_seconds), (Some("a lock"), Some(30.5)));
    }

    #[test]
    fn only_a_line_with_one_name_and_one_address_joins_them() {
        let annotator = Annotator::read().unwrap();
        assert_eq!(annotator.address_and_name("to node kvm2 at 10.0.0.2:7100"), Some(("10.0.0.2", "kvm2")));
        assert_eq!(annotator.address_and_name("node kvm2 moved from 10.0.0.2 to 10.0.0.3"), None);
        assert_eq!(annotator.address_and_name("host unreachable: 10.0.0.2"), None);
    }
}
