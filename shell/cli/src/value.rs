//! Parsers that validate option values before any request is sent, and the readers of the files that options name.

use crate::failure::Failure;
use holdfast_api::local::{MAX_NAME, is_valid_name};
use holdfast_api::paths::ID_PREFIX;
use holdfast_api::{ApiError, ErrorKind, size};
use holdfast_text::NotText;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub use holdfast_grammar::{TIME_UNITS, duration};

/// Granularity of volume sizes, in bytes.
const BLOCK: u64 = 4096;
/// Granularity of VM memory sizes, in bytes.
const MEBIBYTE: u64 = 1 << 20;
/// Maximum size of a text file. A larger one is probably a disk or a device that was named by mistake.
const MAX_TEXT_FILE_BYTES: usize = 4 << 20;

/// Validates the name of a volume, pool, host or cluster.
pub fn name(text: &str) -> Result<String, String> {
    match is_valid_name(text) {
        true => Ok(text.to_owned()),
        false if text.len() > MAX_NAME => Err(format!(
            "it has {} characters; use 1 to {MAX_NAME} characters from a-z, 0-9 and inner hyphens",
            text.chars().count()
        )),
        false => Err(format!("use 1 to {MAX_NAME} characters from a-z, 0-9 and inner hyphens")),
    }
}

/// Validates the name of an existing object, or its ID in the form `id:17`.
pub fn object(text: &str) -> Result<String, String> {
    match text.strip_prefix(ID_PREFIX) {
        None => name(text),
        Some(id) if is_valid_name(id) => Ok(text.to_owned()),
        Some(_) => Err("give the object's ID after the colon, like id:17".to_owned()),
    }
}

/// Validates the name of a volume, which is `NAME~ID` for a deleted one whose data is still stored.
pub fn stored_volume(text: &str) -> Result<String, String> {
    let plain =
        text.split_once('~').filter(|(_, id)| id.parse::<u64>().is_ok()).map_or(text, |(plain, _)| plain);
    object(plain).map(|_| text.to_owned())
}

/// A name in this cluster, after the old name that it replaces.
pub type Replacement = (Option<String>, String);

/// Parses `[OLD=]NEW`. The old name may come from another product, so it may contain any character.
pub fn replacement(text: &str) -> Result<Replacement, String> {
    let (old, new) = text.rsplit_once('=').map_or((None, text), |(old, new)| (Some(old.to_owned()), new));
    Ok((old, name(new)?))
}

/// Separates the values of `option` into at most `max_plain` without an old name, and the pairs.
pub fn separate(
    given: Vec<Replacement>,
    option: &str,
    max_plain: usize,
) -> Result<(Vec<String>, BTreeMap<String, String>), ApiError> {
    let mut plain = Vec::new();
    let mut pairs = BTreeMap::new();
    for (old, new) in given {
        let earlier = match old {
            Some(old) => pairs.insert(old, new.clone()),
            None if plain.len() == max_plain => plain.pop(),
            None => {
                plain.push(new);
                continue;
            }
        };
        if let Some(earlier) = earlier {
            let twice =
                ApiError::new(ErrorKind::Invalid, format!("{earlier} and {new} replace the same {option}"));
            return Err(twice.hint(format!("give --{option} OLD=NEW once for each {option}")));
        }
    }
    Ok((plain, pairs))
}

/// Parses a UTC time into milliseconds since 1970. Accepts `2026-12-20T03:12:07Z`, `2026-12-20 03:12` or
/// `03:12`. A time without a date means its most recent occurrence, and a date without a time means its start.
pub fn time(text: &str) -> Result<u64, String> {
    time_before(text, OffsetDateTime::now_utc())
}

fn time_before(text: &str, now: OffsetDateTime) -> Result<u64, String> {
    let alone = if text.contains(':') { ("", text) } else { (text, "00:00") };
    let (date, clock) = text.split_once(['T', ' ']).unwrap_or(alone);
    let clock = clock.trim_end_matches('Z');
    let seconds = if clock.matches(':').count() == 1 { ":00" } else { "" };
    let parse = |date: &str| OffsetDateTime::parse(&format!("{date}T{clock}{seconds}Z"), &Rfc3339).ok();
    let found = match date {
        "" if text.is_empty() => None,
        "" => [now.date().previous_day(), Some(now.date())]
            .into_iter()
            .filter_map(|day| parse(&day?.to_string()))
            .rfind(|time| *time <= now),
        date => parse(date).or(OffsetDateTime::parse(text, &Rfc3339).ok()),
    };
    let ms = found.and_then(|time| u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok());
    ms.ok_or_else(|| {
        "use a time like 03:12, 2026-12-20, '2026-12-20 03:12' or 2026-12-20T03:12:07Z, in UTC".to_owned()
    })
}

/// Parses an age such as `2h`, or a time in the format of [`time`], into milliseconds since 1970.
pub fn since(text: &str) -> Result<u64, String> {
    let now = u64::try_from(OffsetDateTime::now_utc().unix_timestamp_nanos() / 1_000_000).unwrap_or_default();
    match duration(text) {
        Ok(ago) => Ok(now.saturating_sub(ago.as_millis() as u64)),
        Err(_) => time(text)
            .map_err(|_| "use a time like 90s, 30m, 2h, 1d, 03:12 or '2026-12-20 03:12' in UTC".to_owned()),
    }
}

/// Parses a VM memory size into bytes.
pub fn memory(text: &str) -> Result<u64, String> {
    let bytes = size::parse(text).map_err(|e| e.to_string())?;
    match bytes != 0 && bytes.is_multiple_of(MEBIBYTE) {
        true => Ok(bytes),
        false => Err("memory must be a multiple of 1MiB, like 512M or 4G".to_owned()),
    }
}

/// Parses a volume size into bytes.
pub fn volume_size(text: &str) -> Result<u64, String> {
    let bytes = size::parse(text).map_err(|e| e.to_string())?;
    if bytes == 0 {
        return Err("the size must be at least 4KiB".to_owned());
    }
    if !bytes.is_multiple_of(BLOCK) {
        return Err(format!(
            "the size must be a multiple of 4KiB; the next one is {}K",
            bytes.checked_next_multiple_of(BLOCK).unwrap_or(bytes - bytes % BLOCK) / 1024
        ));
    }
    Ok(bytes)
}

/// Formats seconds as [`duration`] reads them, in the largest unit that fits exactly.
pub fn duration_text(seconds: u64) -> String {
    let (unit, length) =
        TIME_UNITS.into_iter().rfind(|(_, length)| seconds.is_multiple_of(*length)).unwrap_or(('s', 1));
    format!("{}{unit}", seconds / length)
}

/// Reads a person's text file. `-` stands for the standard input.
pub fn read_text(path: &Path) -> Result<String, Failure> {
    read_text_or_advise(path, NotText::ADVICE)
}

/// Works like [`read_text`] for a kind of file that also has a binary form. `advice` says how to get the text.
pub fn read_text_or_advise(path: &Path, advice: &str) -> Result<String, Failure> {
    decode(path, &read_bytes(path)?, advice)
}

/// Reads a secret from a file, without the white space around it.
pub fn read_secret(path: Option<&Path>) -> Result<Option<String>, Failure> {
    Ok(path.map(read_text).transpose()?.map(|text| text.trim().to_owned()))
}

/// Reads the password of a user or a repository that may exist already.
///
/// Version 0.2 made it from all bytes of a file in UTF-8, except the end of the line. The host needs them all, and tries
/// the password with and without the invisible ones.
pub fn read_existing_password(path: Option<&Path>) -> Result<Option<String>, Failure> {
    let Some(path) = path else { return Ok(None) };
    let text = String::from_utf8(read_bytes(path)?)
        .or_else(|other| decode(path, other.as_bytes(), NotText::ADVICE))?;
    Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned()))
}

fn read_bytes(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let limit = MAX_TEXT_FILE_BYTES as u64 + 1;
    let read = if path == "-" {
        io::stdin().take(limit).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes))
    };
    read.map_err(|source| Failure::File { path: path.into(), source })?;

    if bytes.len() > MAX_TEXT_FILE_BYTES {
        let why = format!("it has more than {} MiB", MAX_TEXT_FILE_BYTES >> 20);
        return Err(unusable_file(path, why, "check that it is the right file"));
    }
    Ok(bytes)
}

fn decode(path: &Path, bytes: &[u8], advice: &str) -> Result<String, Failure> {
    holdfast_text::decode(bytes).map(String::from).map_err(|why| unusable_file(path, why, advice))
}

/// Returns the failure for a file with the wrong content.
pub fn unusable_file(path: &Path, why: impl Display, advice: &str) -> Failure {
    let what = format!("cannot use the file {}: {why}", path.display());
    ApiError::new(ErrorKind::Invalid, what).hint(advice).into()
}

/// Makes a file path absolute, because the daemon has a different working directory. URLs are returned
/// unchanged.
pub fn absolute_source(source: String) -> Result<String, Failure> {
    if source.contains("://") {
        return Ok(source);
    }
    let path = PathBuf::from(&source);
    let path = std::path::absolute(&path).map_err(|error| Failure::File { path, source: error })?;
    Ok(path.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_without_a_date_means_its_latest_occurrence() {
        let now = OffsetDateTime::from_unix_timestamp(1_767_323_045).expect("2026-01-02 03:04:05");
        let midnight = 1_767_312_000_000;
        for (text, ms) in [
            ("03:04", midnight + (3 * 60 + 4) * 60_000),
            ("03:12", midnight + (3 * 60 + 12) * 60_000 - 86_400_000),
            ("2026-01-02 00:00:01", midnight + 1000),
            ("2026-01-02T00:00Z", midnight),
            ("2026-01-02", midnight),
        ] {
            assert_eq!(time_before(text, now), Ok(ms), "{text}");
        }
        for text in ["", "3", "25:00", "2026-02-30", "01/02/2026", "1960-01-01 00:00", "yesterday 03:12"] {
            assert!(time_before(text, now).is_err(), "{text}");
        }
    }
}
