//! The control plane's encoding on disk and on the wire: a version byte, the crc32c of the payload, then the
//! postcard payload.
//!
//! Postcard is not self-describing, so new enum variants must be appended. A top-level value may also grow
//! only at its end, by fields whose default encodes as zeros. An older build ignores unknown trailing bytes,
//! and a newer build reads missing fields as zeros (docs/design/control-plane.md#formats).
//!
//! The version byte is the [`Format`] that a build must support to read the value.

use crate::recover::GroupGeneration;
use crate::wire::Request;
use holdfast_checksum::crc32c;
use holdfast_cluster::Format;
use holdfast_types::{DecodeError, read_grown};
use serde::{Serialize, de::DeserializeOwned};
use std::convert::Infallible;
use thiserror::Error;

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
    Content(#[from] DecodeError),
    #[error("cannot be encoded: {0}")]
    Encoding(#[from] postcard::SerializerError<Infallible, Infallible>),
}

/// Encodes a value that every build may read.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode_in(Format::FIRST, value)
}

/// Encodes a value that only builds supporting `format` may read.
pub(crate) fn encode_in<T: Serialize>(format: Format, value: &T) -> Result<Vec<u8>, CodecError> {
    // An array is encoded without a length, so it only reserves the space for the header.
    let mut bytes = postcard::to_vec(&([0u8; HEAD_BYTES], value))?;
    let crc = crc32c(&bytes[HEAD_BYTES..]);
    bytes[0] = format.0;
    bytes[1..HEAD_BYTES].copy_from_slice(&crc.to_le_bytes());
    Ok(bytes)
}

/// Encodes `value`, which contains the already encoded bytes `encoded`. Reuses the version byte of `encoded`,
/// so that the same builds can read both.
pub(crate) fn encode_around<T: Serialize>(encoded: &[u8], value: &T) -> Result<Vec<u8>, CodecError> {
    encode_in(encoded.first().copied().map_or(Format::FIRST, Format), value)
}

/// Encodes a message for the Raft group with the given generation.
pub(crate) fn encode_message(generation: GroupGeneration, request: &Request) -> Result<Vec<u8>, CodecError> {
    encode_in(request.format(), &(generation.0, request))
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let Some((head, body)) = bytes.split_first_chunk::<HEAD_BYTES>() else {
        return Err(CodecError::Short(bytes.len()));
    };
    if !Format(head[0]).is_supported() {
        return Err(CodecError::Version { found: head[0] });
    }
    if head[1..] != crc32c(body).to_le_bytes() {
        return Err(CodecError::Checksum);
    }
    Ok(read_grown(body)?)
}

/// Decodes a message and the generation of its Raft group.
pub(crate) fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<(GroupGeneration, T), CodecError> {
    decode(bytes).map(|(generation, message)| (GroupGeneration(generation), message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_round_trips_and_no_flipped_bit_yields_another_value() {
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
    fn a_message_carries_the_generation_of_its_group() {
        for generation in [GroupGeneration::default(), GroupGeneration(1 << 32 | 7)] {
            let bytes = encode_message(generation, &Request::Elect).expect("it can be written");
            assert!(matches!(decode_message(&bytes), Ok((read, Request::Elect)) if read == generation));
        }
    }

    #[test]
    fn old_and_new_builds_read_a_value_with_appended_fields() {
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
        // Development builds wrote the version bytes up to 26.
        for found in (0..=26).chain([Format::KNOWN.0 + 1]) {
            let bytes = encode_in(Format(found), &7u8).expect("it can be written");
            assert_eq!(decode::<u8>(&bytes), Err(CodecError::Version { found }));
            assert_eq!(encode_around(&bytes, &8u8).map(|around| around[0]), Ok(found));
        }
    }
}
