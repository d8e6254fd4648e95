//! Human-readable sizes such as `4G`, `512MiB` and `4096B`. K, M, G, T and P are powers of 1024, with or
//! without the `iB` suffix. `KB`, `MB` and so on are ambiguous and are rejected. Only whole numbers are
//! accepted, and only 0 needs no unit.

use holdfast_types::Size;
use thiserror::Error;

/// An error from parsing a size.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SizeError {
    /// The text does not start with a whole number.
    #[error("{0:?} is not a size: write a whole number and a unit, like 512MiB or 4G")]
    NotANumber(String),
    /// The text is a bare number, which people mean as bytes, MiB or GiB.
    #[error("{0} has no unit: write it like {0}M or {0}G")]
    NoUnit(String),
    /// The text is a bare number that is so large that it probably counts bytes.
    #[error("{0} has no unit: write {0}B for bytes, or use a larger unit, like 512M or 40G")]
    BareBytes(u64),
    /// The unit is unknown.
    #[error("unknown unit {0:?}: use K, M, G, T or P (or KiB, MiB, GiB, TiB, PiB), or B for bytes")]
    Unit(String),
    /// The size does not fit in a `u64`.
    #[error("{0:?} exceeds the maximum volume size")]
    TooLarge(String),
}

const UNITS: [(char, u32); 5] = [('K', 10), ('M', 20), ('G', 30), ('T', 40), ('P', 50)];
/// The smallest bare number that is more likely to count bytes than MiB.
const LIKELY_BYTES: u64 = 1 << 20;

/// Parses a size and returns it in bytes.
pub fn parse(text: &str) -> Result<u64, SizeError> {
    let text = text.trim();
    let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, unit) = text.split_at(digits);
    if number.is_empty() || unit.starts_with(['.', ',']) {
        return Err(SizeError::NotANumber(text.into()));
    }
    let shift = shift_of(unit.trim()).ok_or_else(|| SizeError::Unit(unit.trim().into()))?;
    let too_large = || SizeError::TooLarge(text.into());
    let number: u64 = number.parse().map_err(|_| too_large())?;
    if unit.is_empty() && number >= LIKELY_BYTES {
        return Err(SizeError::BareBytes(number));
    }
    if unit.is_empty() && number != 0 {
        return Err(SizeError::NoUnit(text.into()));
    }
    number.checked_mul(1 << shift).ok_or_else(too_large)
}

fn shift_of(unit: &str) -> Option<u32> {
    if unit.is_empty() || unit.eq_ignore_ascii_case("b") {
        return Some(0);
    }
    let mut chars = unit.chars();
    let letter = chars.next()?.to_ascii_uppercase();
    let rest = chars.as_str();
    let known = rest.is_empty() || rest.eq_ignore_ascii_case("ib");
    UNITS.iter().find(|(l, _)| *l == letter && known).map(|(_, shift)| *shift)
}

/// Formats a size for display.
pub fn show(bytes: u64) -> String {
    Size(bytes).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, bytes) in [
            ("4096B", 4096),
            ("4G", 4 << 30),
            ("4g", 4 << 30),
            ("512MiB", 512 << 20),
            ("1 TiB", 1 << 40),
            ("1P", 1 << 50),
            ("0", 0),
            ("7B", 7),
        ] {
            assert_eq!(parse(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn invalid_sizes_are_rejected_with_the_reason() {
        assert_eq!(parse("4096").unwrap_err().to_string(), "4096 has no unit: write it like 4096M or 4096G");
        assert!(parse("42954928128").unwrap_err().to_string().contains("write 42954928128B for bytes"));
        assert_eq!(parse("4GB"), Err(SizeError::Unit("GB".into())));
        assert_eq!(parse("4X"), Err(SizeError::Unit("X".into())));
        assert_eq!(parse("1.5G"), Err(SizeError::NotANumber("1.5G".into())));
        assert_eq!(parse("-1"), Err(SizeError::NotANumber("-1".into())));
        assert_eq!(parse(""), Err(SizeError::NotANumber("".into())));
        assert_eq!(parse("99999999P"), Err(SizeError::TooLarge("99999999P".into())));
        assert_eq!(parse("99999999999999999999"), Err(SizeError::TooLarge("99999999999999999999".into())));
        assert_eq!(parse("４G"), Err(SizeError::NotANumber("４G".into())));
    }

    #[test]
    fn sizes_are_shown_in_the_largest_fitting_unit() {
        assert_eq!(show(0), "0 B");
        assert_eq!(show(1023), "1023 B");
        assert_eq!(show(4 << 30), "4 GiB");
        assert_eq!(show((4 << 30) + (512 << 20)), "4.50 GiB");
    }
}
