//! The encoding of problem codes by name (docs/design/control-plane.md#formats).
//!
//! During an upgrade, a host may receive a code that it does not know. It keeps the name and writes it back
//! unchanged. The registry only compares codes for equality, so old and new hosts compute the same registry.

use crate::Code;
use alloc::string::String;
use core::fmt;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Maximum length of a code's name. Earlier builds cannot decode longer names, so raising it needs a new format.
const MAX_NAME_BYTES: usize = 40;

/// The name of a code that this build does not know. Only decoding creates it, so it never equals a known name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnknownCode {
    bytes: [u8; MAX_NAME_BYTES],
    len: u8,
}

impl UnknownCode {
    pub fn name(&self) -> &str {
        // The bytes were copied from a whole string, so they are valid.
        core::str::from_utf8(&self.bytes[..usize::from(self.len)]).unwrap_or_default()
    }
}

impl fmt::Debug for UnknownCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(self.entry().word)
    }
}

impl<'d> Deserialize<'d> for Code {
    fn deserialize<D: Deserializer<'d>>(d: D) -> Result<Self, D::Error> {
        let name = String::deserialize(d)?;
        let mut bytes = [0; MAX_NAME_BYTES];
        let too_long = || D::Error::custom(format_args!("a problem code has at most {MAX_NAME_BYTES} bytes"));
        bytes.get_mut(..name.len()).ok_or_else(too_long)?.copy_from_slice(name.as_bytes());
        Ok(Code::named(&name).unwrap_or(Code::Unknown(UnknownCode { bytes, len: name.len() as u8 })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_is_written_as_its_name_and_read_back() {
        for code in Code::ALL {
            let written = serde_json::to_value(code).expect("it can be written");
            assert_eq!(written, code.entry().word);
            assert_eq!(serde_json::from_value(written).ok(), Some(code), "is the name too long?");
        }
        assert!(serde_json::from_value::<Code>("x".repeat(MAX_NAME_BYTES + 1).into()).is_err());
    }
}
