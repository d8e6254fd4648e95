//! Tells whether two lines are about the same device, file, process or unit.

use super::candidates::Candidate;
use crate::annotate::Annotator;

/// Maximum number of letters that the name of a unit adds to that of its program.
const MAX_UNIT_ENDING: usize = 2;
/// The fields in which rules capture the name of a device, process, unit or peer.
const NAME_FIELDS: [&str; 13] =
    ["dev", "d2", "port", "card", "bond", "map", "victim", "program", "unit", "u2", "peer", "server", "addr"];

/// Returns the program that logged a line. Returns `None` for the kernel and systemd, which log for many drivers and
/// units.
pub fn program<'c>(line: &'c Candidate<'_>) -> Option<&'c str> {
    // A line without a timestamp has kept its tag, such as `etcd[54]:`.
    let tag = line.message.split_once("]: ").and_then(|(tag, _)| tag.split_once('['));
    let tag = tag.filter(|(name, pid)| !name.contains(' ') && pid.parse::<u32>().is_ok());
    let speaker = tag.filter(|_| line.speaker.is_empty()).map_or(line.speaker.as_str(), |(name, _)| name);
    Some(speaker).filter(|name| !["", "kernel", "systemd"].contains(name))
}

/// Returns true if `line` comes from the program, driver or unit of `other`, or names that program.
pub fn is_about(line: &Candidate<'_>, other: &Candidate<'_>) -> bool {
    match program(other) {
        Some(name) => names(line, name),
        None => {
            line.speaker == other.speaker && line.message.split(' ').next() == other.message.split(' ').next()
        }
    }
}

/// Returns true if `line` names, or comes from, a device, file, address, process or unit that `fault` names.
pub fn shares_subject(annotator: &Annotator, fault: &Candidate<'_>, line: &Candidate<'_>) -> bool {
    let fields =
        fault.fact().into_iter().flat_map(|fact| NAME_FIELDS.iter().filter_map(|it| fact.fields.get(*it)));
    let subjects = fields.map(String::as_str).chain(annotator.objects(fault.message));
    subjects.map(|name| name.trim_start_matches("/dev/")).filter(|name| name.len() > 2).any(|name| {
        // A partition belongs to its disk, and a file to its folder.
        let is_part = |object: &str| {
            let rest = object.trim_start_matches("/dev/").strip_prefix(name);
            rest.is_some_and(|rest| rest.is_empty() || is_start_of_part(name, rest))
        };
        names(line, name) || annotator.objects(line.message).any(is_part)
    })
}

/// Returns true if `rest` turns the name of a disk or folder into that of a partition or file.
fn is_start_of_part(name: &str, rest: &str) -> bool {
    if name.ends_with(|c: char| c.is_ascii_digit()) {
        rest.starts_with(['n', 'p', '/'])
    } else {
        rest.starts_with(|c: char| c.is_ascii_digit() || c == '/')
    }
}

/// Returns true if a line comes from the program `name`, or has that name as a word or as its unit.
fn names(line: &Candidate<'_>, name: &str) -> bool {
    // A unit's name often lacks the final "d" of its daemon, as with docker.service and dockerd.
    let stem = if name.len() > 3 { name.trim_end_matches('d') } else { name };
    let is_name = |word: &str| {
        word.eq_ignore_ascii_case(name)
            || name.len() > 3 && word.trim_end_matches('d').eq_ignore_ascii_case(stem)
    };
    let mut words = line.message.split([' ', '.', '@', ':', ',', '(', ')', '[', ']', '\'', '"']);

    // A unit may also have a longer name, as postgresql.service does.
    let unit = line.message.split_once(".service:").and_then(|(unit, _)| unit.split('@').next());
    let has_unit =
        unit.and_then(|unit| unit.strip_prefix(name)).is_some_and(|rest| rest.len() <= MAX_UNIT_ENDING);
    line.speaker == name || words.any(is_name) || has_unit
}
