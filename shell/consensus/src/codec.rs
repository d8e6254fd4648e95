//! How control's values are written, on disk and between nodes: one byte of version, the crc32c of the rest, then postcard.
//! Postcard is not self-describing: an enum only grows at its end, and so does a value as a whole, by fields whose default is written as
//! zeros. An earlier build leaves unread what it does not know at the end, a later one reads zeros where nothing was written
//! (docs/decisions/0036).
//!
//! Version 4 is what every build reads. Version 5 is a message between nodes of a group that was recovered: its generation, then the
//! same. From 16 on it is 16 and the format that the nodes agreed on: only builds that know that format can read the value.

use crate::recover::GroupGeneration;
use holdfast_checksum::crc32c;
use holdfast_cluster::Format;
use holdfast_types::read_grown;
use serde::{Serialize, de::DeserializeOwned};
use thiserror::Error;

/// What every build reads.
pub(crate) const VERSION: u8 = 4;
/// A message of a later group than the first.
const WITH_GENERATION: u8 = 5;
/// Plus a format: what only builds that know it read.
const WITH_FORMAT: u8 = 16;
const HEAD_BYTES: usize = 5;

/// Why bytes could not be read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum CodecError {
    /// Fewer bytes than the head.
    #[error("{0} bytes are too few")]
    Short(usize),
    /// Written by a version that this one does not know.
    #[error("format version {found} is not known here")]
    Version {
        /// What was found.
        found: u8,
    },
    /// The bytes are not what was written.
    #[error("the checksum does not match")]
    Checksum,
    /// The checksum matches and the content makes no sense.
    #[error("the content makes no sense: {0}")]
    Content(#[from] postcard::Error),
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode_as(VERSION, value)
}

/// A value that holds what builds before that format cannot read.
pub(crate) fn encode_in<T: Serialize>(format: Format, value: &T) -> Result<Vec<u8>, CodecError> {
    match format {
        Format::FIRST => encode(value),
        Format(later) => encode_as(WITH_FORMAT.saturating_add(later.min(u16::from(u8::MAX)) as u8), value),
    }
}

/// A value that holds an encoded one, and can be read by the same builds.
pub(crate) fn encode_around<T: Serialize>(encoded: &[u8], value: &T) -> Result<Vec<u8>, CodecError> {
    encode_as(encoded.first().copied().unwrap_or(VERSION), value)
}

/// A message within the group of that generation.
pub(crate) fn encode_message<T: Serialize>(
    generation: GroupGeneration,
    value: &T,
) -> Result<Vec<u8>, CodecError> {
    match generation {
        GroupGeneration(0) => encode(value),
        GroupGeneration(later) => encode_as(WITH_GENERATION, &(later, value)),
    }
}

fn encode_as<T: Serialize>(version: u8, value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = postcard::to_extend(value, vec![0; HEAD_BYTES])?;
    let crc = crc32c(&bytes[HEAD_BYTES..]);
    bytes[0] = version;
    bytes[1..HEAD_BYTES].copy_from_slice(&crc.to_le_bytes());
    Ok(bytes)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_as(|version| version == VERSION || is_known(version), bytes)
}

/// Whether a value of that version is of a format that this build knows.
fn is_known(version: u8) -> bool {
    version.checked_sub(WITH_FORMAT).is_some_and(|format| (1..=Format::KNOWN.0).contains(&u16::from(format)))
}

/// A message, and of which group it is.
pub(crate) fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<(GroupGeneration, T), CodecError> {
    if bytes.first() == Some(&WITH_GENERATION) {
        let (generation, message) = decode_as(|version| version == WITH_GENERATION, bytes)?;
        return Ok((GroupGeneration(generation), message));
    }
    Ok((GroupGeneration::default(), decode(bytes)?))
}

fn decode_as<T: DeserializeOwned>(is_wanted: impl Fn(u8) -> bool, bytes: &[u8]) -> Result<T, CodecError> {
    let Some((head, body)) = bytes.split_first_chunk::<HEAD_BYTES>() else {
        return Err(CodecError::Short(bytes.len()));
    };
    if !is_wanted(head[0]) {
        return Err(CodecError::Version { found: head[0] });
    }
    if head[1..] != crc32c(body).to_le_bytes() {
        return Err(CodecError::Checksum);
    }
    Ok(read_grown(body)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_comes_back_and_no_changed_bit_makes_another_of_it() {
        let bytes = encode(&("control", 7u64)).expect("it can be written");
        assert_eq!(decode::<(String, u64)>(&bytes), Ok(("control".into(), 7)));
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            // One bit of the version is the same value in a later format.
            let read = decode::<(String, u64)>(&bad).unwrap_or_else(|_| ("control".into(), 7));
            assert_eq!(read, ("control".into(), 7), "bit {bit}");
            assert!(bit < 8 || decode::<(String, u64)>(&bad).is_err(), "bit {bit}");
        }
        for cut in 0..bytes.len() {
            assert!(decode::<(String, u64)>(&bytes[..cut]).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn only_messages_of_a_recovered_group_carry_a_generation() {
        let later = GroupGeneration(1 << 32 | 7);
        let bytes = encode_message(later, &7u8).expect("it can be written");
        assert_eq!(decode_message::<u8>(&bytes), Ok((later, 7)));
        assert_eq!(
            decode::<u8>(&bytes),
            Err(CodecError::Version { found: WITH_GENERATION }),
            "nothing on the disk is one"
        );
        let first = encode_message(GroupGeneration::default(), &7u8).expect("it can be written");
        assert_eq!(Ok(&first), encode(&7u8).as_ref());
        assert_eq!(decode_message::<u8>(&first), Ok((GroupGeneration::default(), 7)));
        assert!(decode_message::<u8>(&bytes[..4]).is_err() && decode_message::<u8>(&[]).is_err());
    }

    #[test]
    fn a_value_grows_at_its_end_and_builds_before_and_after_read_each_other() {
        let earlier = encode(&(7u32, "seven")).expect("it can be written");
        let later = (7u32, String::from("seven"), Some(3u8), vec![1u64], 9u16);
        assert_eq!(
            decode(&earlier),
            Ok((7u32, String::from("seven"), None::<u8>, Vec::<u64>::new(), 0u16)),
            "what is missing has its default"
        );
        let later = encode(&later).expect("it can be written");
        assert_eq!(decode(&later), Ok((7u32, String::from("seven"))), "what is not known is left unread");
        // A length that promises much, and zeros without an end.
        let endless = encode(&u64::MAX).expect("it can be written");
        assert!(decode::<Vec<u64>>(&endless).is_err());
    }

    #[test]
    fn a_value_in_an_unknown_format_is_rejected_with_its_version() {
        let first = encode_in(Format::FIRST, &7u8).expect("it can be written");
        assert_eq!(Ok(&first), encode(&7u8).as_ref());
        let known = encode_in(Format::KNOWN, &7u8).expect("it can be written");
        assert_eq!((decode(&known), known[0]), (Ok(7u8), WITH_FORMAT + Format::KNOWN.0 as u8));
        assert_eq!(encode_around(&known, &8u8).map(|bytes| bytes[0]), Ok(known[0]));
        let later = encode_in(Format(Format::KNOWN.0 + 1), &7u8).expect("it can be written");
        assert_eq!(decode::<u8>(&later), Err(CodecError::Version { found: known[0] + 1 }));
    }

    #[test]
    fn a_later_version_is_named() {
        let mut bytes = encode(&1u8).expect("it can be written");
        bytes[0] = 9;
        assert_eq!(decode::<u8>(&bytes), Err(CodecError::Version { found: 9 }));
    }
}
