//! Negotiation of session parameters: the keys of RFC 7143 13 and their defaults. Each value follows from the
//! initiator's offer and this target's limits.
//!
//! Source: RFC 7143 6.2, 13.

use crate::pdu::Digests;
use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};

/// Maximum data segment length that this target accepts in the full feature phase.
pub(crate) const MAX_RECEIVE_BYTES: u32 = 256 << 10;
/// Maximum data segment length during login. This is the default for both sides (RFC 7143 13.12).
pub(crate) const LOGIN_RECEIVE_BYTES: u32 = 8192;
/// Maximum amount of unsolicited data per write.
const FIRST_BURST_BYTES: u32 = 64 << 10;
/// Maximum amount of data that one R2T requests.
const MAX_BURST_BYTES: u32 = 1 << 20;
const MAX_R2TS: u32 = 8;
/// Bounds for the values of length keys (RFC 7143 13.12 to 13.14).
const MIN_LENGTH: u32 = 512;
const MAX_LENGTH: u32 = (1 << 24) - 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionKind {
    Discovery,
    Normal,
}

/// The negotiated session parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Params {
    pub(crate) digests: Digests,
    pub(crate) initial_r2t: bool,
    pub(crate) immediate_data: bool,
    pub(crate) first_burst: u32,
    pub(crate) max_burst: u32,
    pub(crate) max_r2ts: u32,
    /// Maximum data segment length that the initiator accepts.
    pub(crate) max_send_bytes: u32,
}

impl Default for Params {
    //= RFC 7143 13.10 to 13.17
    fn default() -> Self {
        Self {
            digests: Digests::default(),
            initial_r2t: true,
            immediate_data: true,
            first_burst: 64 << 10,
            max_burst: 256 << 10,
            max_r2ts: 1,
            max_send_bytes: LOGIN_RECEIVE_BYTES,
        }
    }
}

/// The target's response to an offered key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeyResponse {
    /// Respond with `key=value`.
    Value(String),
    /// No response is needed, as for a declarative key.
    Silent,
    /// The value is invalid for the key, so the login fails.
    Invalid,
}

fn value(text: impl ToString) -> KeyResponse {
    KeyResponse::Value(text.to_string())
}

//= RFC 7143 6.2.2.3
/// Declarative keys, which get no response.
const DECLARED: [&str; 8] = [
    "InitiatorName",
    "InitiatorAlias",
    "TargetName",
    "TargetAlias",
    "TargetAddress",
    "SessionType",
    "TargetPortalGroupTag",
    "MaxRecvDataSegmentLength",
];

impl Params {
    /// Negotiates an operational key and stores the result.
    ///
    /// After the offer, `decide_min` takes the lowest and highest valid value, and then this target's limit. The last
    /// argument of a `decide_` function receives the result; a literal such as `&mut 0` discards it.
    pub(crate) fn negotiate(&mut self, key: &str, offer: &str, kind: SessionKind) -> KeyResponse {
        if offer == "NotUnderstood" || offer == "Reject" || offer == "Irrelevant" {
            return KeyResponse::Silent;
        }

        // Each boolean key has a fixed rule that combines the offer with this target's preference.
        let offer_or = |ours, result: &mut bool| decide_bool(offer, true, ours, result);
        let offer_and = |ours, result: &mut bool| decide_bool(offer, false, ours, result);

        match key {
            "HeaderDigest" => decide_digest(offer, &mut self.digests.header),
            "DataDigest" => decide_digest(offer, &mut self.digests.data),
            "MaxRecvDataSegmentLength" => match number(offer, MIN_LENGTH, MAX_LENGTH) {
                Some(n) => {
                    self.max_send_bytes = n;
                    KeyResponse::Silent
                }
                None => KeyResponse::Invalid,
            },
            key if DECLARED.contains(&key) => KeyResponse::Silent,
            //= RFC 7143 13.2 and others
            "MaxConnections"
            | "InitialR2T"
            | "ImmediateData"
            | "MaxBurstLength"
            | "FirstBurstLength"
            | "MaxOutstandingR2T"
            | "DataPDUInOrder"
            | "DataSequenceInOrder"
                if kind == SessionKind::Discovery =>
            {
                value("Irrelevant")
            }
            "InitialR2T" => offer_or(false, &mut self.initial_r2t),
            "ImmediateData" => offer_and(true, &mut self.immediate_data),
            "DataPDUInOrder" | "DataSequenceInOrder" => offer_or(true, &mut false),
            "MaxBurstLength" => {
                decide_min(offer, MIN_LENGTH, MAX_LENGTH, MAX_BURST_BYTES, &mut self.max_burst)
            }
            "FirstBurstLength" => {
                decide_min(offer, MIN_LENGTH, MAX_LENGTH, FIRST_BURST_BYTES, &mut self.first_burst)
            }
            "MaxOutstandingR2T" => decide_min(offer, 1, 65535, MAX_R2TS, &mut self.max_r2ts),
            "MaxConnections" => decide_min(offer, 1, 65535, 1, &mut 0),
            "ErrorRecoveryLevel" => decide_min(offer, 0, 2, 0, &mut 0),
            "DefaultTime2Wait" => match number(offer, 0, 3600) {
                Some(n) => value(n.max(2)),
                None => value("Reject"),
            },
            "DefaultTime2Retain" => decide_min(offer, 0, 3600, 0, &mut 0),
            //= RFC 7143 13.26, 13.7 (obsoleted markers)
            "TaskReporting" => decide_choice(offer, &["RFC3720"]),
            "IFMarker" | "OFMarker" => value("No"),
            "IFMarkInt" | "OFMarkInt" => value("Irrelevant"),
            "iSCSIProtocolLevel" => decide_min(offer, 0, 31, 1, &mut 0),
            _ => value("NotUnderstood"),
        }
    }

    /// Limits `FirstBurstLength` to `MaxBurstLength`. Call this after all keys are negotiated.
    pub(crate) fn finalise(&mut self) {
        //= RFC 7143 13.14
        self.first_burst = self.first_burst.min(self.max_burst);
    }
}

/// Parses a decimal or `0x` hexadecimal number (RFC 7143 6.1) within `min..=max`.
fn number(text: &str, min: u32, max: u32) -> Option<u32> {
    let parsed = match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(hex) => u32::from_str_radix(hex, 16).ok()?,
        None => text.parse().ok()?,
    };
    (min..=max).contains(&parsed).then_some(parsed)
}

fn decide_min(offer: &str, min: u32, max: u32, ours: u32, keep: &mut u32) -> KeyResponse {
    match number(offer, min, max) {
        Some(n) => {
            *keep = n.min(ours);
            value(*keep)
        }
        None => value("Reject"),
    }
}

/// Negotiates a boolean key. Combines the offer with `ours` by OR if `or` is true, and otherwise by AND.
fn decide_bool(offer: &str, or: bool, ours: bool, keep: &mut bool) -> KeyResponse {
    let offered = match offer {
        "Yes" => true,
        "No" => false,
        _ => return value("Reject"),
    };
    *keep = if or { offered || ours } else { offered && ours };
    value(if *keep { "Yes" } else { "No" })
}

//= RFC 7143 6.2.1
/// Selects the first offered value that this target supports.
fn decide_choice(offer: &str, ours: &[&str]) -> KeyResponse {
    match offer.split(',').find(|choice| ours.contains(choice)) {
        Some(choice) => value(choice),
        None => value("Reject"),
    }
}

fn decide_digest(offer: &str, keep: &mut bool) -> KeyResponse {
    let answer = decide_choice(offer, &["CRC32C", "None"]);
    *keep = answer == value("CRC32C");
    answer
}

//= RFC 7143 6.1
/// Parses the `key=value` pairs of a text segment. Returns `None` if any is malformed.
pub(crate) fn pairs(text: &[u8]) -> Option<Vec<(String, String)>> {
    let mut pairs = Vec::new();
    for entry in text.split(|byte| *byte == 0).filter(|entry| !entry.is_empty()) {
        let (key, value) = core::str::from_utf8(entry).ok()?.split_once('=')?;
        if key.is_empty() || key.len() > 63 {
            return None;
        }
        pairs.push((key.to_string(), value.to_string()));
    }
    Some(pairs)
}

/// Appends a null-terminated `key=value` pair.
pub(crate) fn push_pair(text: &mut Vec<u8>, key: &str, value: &str) {
    text.extend(format!("{key}={value}\0").into_bytes());
}
