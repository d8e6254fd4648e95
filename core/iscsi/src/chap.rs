//! Unidirectional CHAP: the initiator proves that it knows the secret. Credentials are compared in constant
//! time, and the secret and its digest are never printed.
//!
//! Source: RFC 7143 12.1, RFC 1994.

use alloc::{format, string::String};
use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use core::fmt;
use holdfast_types::ChapSecret;
use md5::{Digest, Md5};
use subtle::ConstantTimeEq;

/// The `CHAP_A` value for MD5.
pub(crate) const MD5_ALGORITHM: &str = "5";
const CHALLENGE_BYTES: usize = 16;
const RESPONSE_BYTES: usize = 16;
/// Base64 without padding, which ignores the unused bits of the last digit.
const BASE64: GeneralPurpose = GeneralPurpose::new(&STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));

/// A CHAP challenge sent to the initiator.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Challenge {
    id: u8,
    bytes: [u8; CHALLENGE_BYTES],
}

impl fmt::Debug for Challenge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Challenge({})", self.id)
    }
}

impl Challenge {
    /// Derives the challenge from the session's entropy. A session issues only one challenge.
    pub(crate) fn new(entropy: &[u8; 32]) -> Self {
        // Hash the entropy, so that the challenge does not reveal other values derived from it.
        let mut hash = Md5::new();
        hash.update(entropy);
        Self { id: entropy[0], bytes: hash.finalize().into() }
    }
    /// Returns the `CHAP_I` value.
    pub(crate) fn id(&self) -> String {
        format!("{}", self.id)
    }
    /// Returns the `CHAP_C` value.
    pub(crate) fn text(&self) -> String {
        self.bytes.iter().fold(String::from("0x"), |text, byte| format!("{text}{byte:02x}"))
    }
    //= RFC 1994 4.1
    /// Returns true if the initiator's name and response match `secret`.
    pub(crate) fn verify(&self, name: &str, answer: &str, secret: &ChapSecret) -> bool {
        let mut hash = Md5::new();
        hash.update([self.id]);
        hash.update(secret.secret.as_bytes());
        hash.update(self.bytes);
        let expected = hash.finalize();
        let Some(answer) = decode_response(answer) else { return false };
        // Use `&` rather than `&&`, so that the timing does not reveal which comparison failed.
        let proves = expected.as_slice().ct_eq(&answer) & name.as_bytes().ct_eq(secret.user.as_bytes());
        bool::from(proves)
    }
}

//= RFC 7143 6.1
/// Decodes a hexadecimal or Base64 CHAP response and checks its length.
fn decode_response(text: &str) -> Option<[u8; RESPONSE_BYTES]> {
    let mut bytes = [0; RESPONSE_BYTES];
    if let Some(digits) = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        hex::decode_to_slice(digits, &mut bytes).ok()?;
        return Some(bytes);
    }

    let digits = text.strip_prefix("0b").or_else(|| text.strip_prefix("0B"))?;
    let len = BASE64.decode_slice(digits.trim_end_matches('='), &mut bytes).ok()?;
    (len == RESPONSE_BYTES).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret() -> ChapSecret {
        ChapSecret { user: "alice".into(), secret: "correct horse b".into() }
    }

    fn answer(challenge: &Challenge, secret: &str) -> String {
        let mut hash = Md5::new();
        hash.update([challenge.id]);
        hash.update(secret);
        hash.update(challenge.bytes);
        hash.finalize().iter().fold("0x".into(), |text, byte| format!("{text}{byte:02x}"))
    }

    #[test]
    fn authentication_needs_the_right_name_and_secret() {
        let challenge = Challenge::new(&[7; 32]);
        let right = answer(&challenge, "correct horse b");
        assert!(challenge.verify("alice", &right, &secret()));
        assert!(!challenge.verify("bob", &right, &secret()));
        assert!(!challenge.verify("alice", &answer(&challenge, "wrong"), &secret()));
        assert!(!challenge.verify("alice", "0x00", &secret()));
        assert!(!challenge.verify("alice", "", &secret()));
    }

    #[test]
    fn a_response_in_base64_is_understood() {
        let bytes = core::array::from_fn(|i| i as u8);
        for text in ["0bAAECAwQFBgcICQoLDA0ODw==", "0BAAECAwQFBgcICQoLDA0ODw", "0bAAECAwQFBgcICQoLDA0ODx==="]
        {
            assert_eq!(decode_response(text), Some(bytes), "{text}");
        }
        for text in ["0bA*", "0bAAECAw==", "0bAAECAwQFBgcICQoLDA0ODxA="] {
            assert_eq!(decode_response(text), None, "{text}");
        }
    }

    #[test]
    fn neither_the_challenge_nor_the_secret_is_printed() {
        let printed = format!("{:?} {:?}", Challenge::new(&[7; 32]), secret());
        assert_eq!(printed, "Challenge(7) ChapSecret(alice)");
    }
}
