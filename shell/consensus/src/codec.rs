//! The control plane's encoding on disk and on the wire: a version byte, the crc32c of the payload, then the
//! postcard payload.
//!
//! Postcard is not self-describing, so new enum variants must be appended. A top-level value may also grow
//! only at its end, by fields whose default encodes as zeros. An older build ignores unknown trailing bytes,
//! and a newer build reads missing fields as zeros (docs/decisions/0036).
//!
//! The version byte is one of:
//!
//! - 4: readable by every build.
//! - 5: a message within a recovered Raft group. The payload starts with the group's generation.
//! - 16 + N: readable only by builds that support the agreed format N.

use crate::recover::GroupGeneration;
use holdfast_checksum::crc32c;
use holdfast_cluster::Format;
use holdfast_types::read_grown;
use serde::{Serialize, de::DeserializeOwned};
use thiserror::Error;

/// Version byte of values that every build can read.
const VERSION: u8 = 4;
/// Version byte of messages within a Raft group that `holdfast recover` created. Their payload starts with
/// the group's generation.
const WITH_GENERATION: u8 = 5;
/// Base of the version byte for values that require a format later than `Format::FIRST`. The version byte is
/// this base plus the format number.
const WITH_FORMAT: u8 = 16;
const HEAD_BYTES: usize = 5;

/// An error from encoding or decoding a value.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum CodecError {
    /// The input is shorter than the header.
    #[error("too short: {0} bytes")]
    Short(usize),
    /// This build does not support the version byte.
    #[error("unsupported format version {found}")]
    Version { found: u8 },
    #[error("the checksum does not match")]
    Checksum,
    /// The checksum matches, but the payload is invalid.
    #[error("invalid content: {0}")]
    Content(#[from] postcard::Error),
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode_as(VERSION, value)
}

/// Encodes a value that only builds supporting `format` may read.
pub(crate) fn encode_in<T: Serialize>(format: Format, value: &T) -> Result<Vec<u8>, CodecError> {
    match format {
        Format::FIRST => encode(value),
        Format(later) => encode_as(WITH_FORMAT.saturating_add(later.min(u16::from(u8::MAX)) as u8), value),
    }
}

/// Encodes `value`, which contains the already encoded bytes `encoded`. Reuses the version byte of `encoded`,
/// so that the same builds can read both.
pub(crate) fn encode_around<T: Serialize>(encoded: &[u8], value: &T) -> Result<Vec<u8>, CodecError> {
    encode_as(encoded.first().copied().unwrap_or(VERSION), value)
}

/// Encodes a message for the Raft group with the given generation.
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

/// Returns the format number in a version byte, or the byte itself if it names no format.
pub(crate) fn format_number(version: u8) -> u8 {
    version.checked_sub(WITH_FORMAT).unwrap_or(version)
}

/// Returns true if the version byte names a format that this build supports.
fn is_known(version: u8) -> bool {
    version.checked_sub(WITH_FORMAT).is_some_and(|format| (1..=Format::KNOWN.0).contains(&u16::from(format)))
}

/// Decodes a message and the generation of its Raft group.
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
            // Decoding must either fail or return the original value. It can succeed because flipping a bit
            // of the version byte may yield another valid version.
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
        // A huge length prefix must cause an error. The decoder reads missing bytes as zeros, so without a
        // limit it would read forever.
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
