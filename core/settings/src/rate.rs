//! The rate limit of a network interface.

use core::{fmt, str::FromStr};
use serde::{Deserialize, Serialize};

const UNITS: [(char, u64); 3] = [('G', 1_000_000_000), ('M', 1_000_000), ('K', 1_000)];

/// A rate from 100 kbit/s to 100 Gbit/s. Its text is a number of bits per second with a decimal unit, such as `2.5G`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u64")]
pub struct Rate(u64);

/// A rate is malformed or out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a rate is a number of bits per second from 100K to 100G, such as 100M")]
pub struct RateError;

impl Rate {
    pub fn bits_per_second(self) -> u64 {
        self.0
    }
}

impl TryFrom<u64> for Rate {
    type Error = RateError;

    fn try_from(bits: u64) -> Result<Self, RateError> {
        (100_000..=100_000_000_000).contains(&bits).then_some(Self(bits)).ok_or(RateError)
    }
}

impl FromStr for Rate {
    type Err = RateError;

    fn from_str(text: &str) -> Result<Self, RateError> {
        let text = text.trim_end_matches("/s").trim_end_matches("bit");
        let with_unit = |(letter, unit): (char, u64)| {
            Some((text.strip_suffix([letter, letter.to_ascii_lowercase()])?, unit))
        };
        let (number, unit) = UNITS.into_iter().find_map(with_unit).unwrap_or((text, 1));
        let number: f64 = number.trim().parse().map_err(|_| RateError)?;
        Self::try_from((number * unit as f64 + 0.5) as u64)
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (letter, unit) = UNITS.into_iter().find(|(_, unit)| self.0 >= *unit).unwrap_or(UNITS[2]);
        write!(f, "{} {letter}bit/s", self.0 as f64 / unit as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn a_rate_counts_bits_and_is_never_taken_for_bytes() {
        for (text, bits) in [("100M", 100_000_000), ("2.5Gbit", 2_500_000_000), ("512k", 512_000)] {
            assert_eq!(text.parse(), Ok(Rate(bits)));
            assert_eq!(Rate(bits).to_string().parse(), Ok(Rate(bits)));
        }
        for text in ["", "100", "100MB", "100MiB/s", "-1G", "101G", "NaNM", "infG"] {
            assert_eq!(text.parse::<Rate>(), Err(RateError), "{text}");
        }
    }
}
