//! Unidirectional CHAP: the initiator proves that it knows the secret. Credentials are compared in constant
//! time, and the secret and its digest are never printed.
//!
//! Source: RFC 7143 12.1, RFC 1994.

use alloc::{format, string::String, vec::Vec};
use core::fmt;
use holdfast_types::ChapSecret;
use md5::{Digest, Md5};
use subtle::ConstantTimeEq;

/// The `CHAP_A` value for MD5.
pub(crate) const MD5_ALGORITHM: &str = "5";
const CHALLENGE_BYTES: usize = 16;
const RESPONSE_BYTES: usize = 16;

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
fn decode_response(text: &str) -> Option<Vec<u8>> {
    let bytes = if let Some(hex) = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        from_hex(hex)?
    } else {
        from_base64(text.strip_prefix("0b").or_else(|| text.strip_prefix("0B"))?)?
    };
    (bytes.len() == RESPONSE_BYTES).then_some(bytes)
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    if text.len() != 2 * RESPONSE_BYTES {
        return None;
    }
    let digits: Option<Vec<u8>> = text.chars().map(|c| c.to_digit(16).map(|d| d as u8)).collect();
    Some(digits?.chunks_exact(2).map(|pair| (pair[0] << 4) | pair[1]).collect())
}

fn from_base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=');
    if text.len() > 2 * RESPONSE_BYTES {
        return None;
    }
    let mut bits = 0u32;
    let mut count = 0;
    let mut bytes = Vec::new();
    for c in text.bytes() {
        let digit = match c {
            b'A'..=b'Z' => c - b'A',
            b'a'..=b'z' => c - b'a' + 26,
            b'0'..=b'9' => c - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return None,
        };
        bits = (bits << 6) | u32::from(digit);
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count) as u8);
            bits &= (1 << count) - 1;
        }
    }
    Some(bytes)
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
        assert_eq!(from_base64("AAECAw=="), Some(alloc::vec![0, 1, 2, 3]));
        assert_eq!(from_base64("A*"), None);
    }

    #[test]
    fn neither_the_challenge_nor_the_secret_is_printed() {
        let printed = format!("{:?} {:?}", Challenge::new(&[7; 32]), secret());
        assert_eq!(printed, "Challenge(7) ChapSecret(alice)");
    }
}
