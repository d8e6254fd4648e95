//! Reads the names and the validity of a certificate (RFC 5280 4.1). It verifies nothing.
//!
//! `webpki` does not expose the validity, and a full parser is a large dependency for three fields.

use std::time::SystemTime;

const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// The fields of a certificate. Names stay in DER.
pub(crate) struct Fields<'a> {
    pub(crate) issuer: &'a [u8],
    pub(crate) subject: &'a [u8],
    pub(crate) valid_from: SystemTime,
    pub(crate) expires: SystemTime,
}

pub(crate) fn fields(der: &[u8]) -> Option<Fields<'_>> {
    let (_, certificate) = values(der).next()?;
    let (_, signed) = values(certificate).next()?;
    // The serial number and the algorithm precede the issuer.
    let mut fields = values(signed).skip_while(|(tag, _)| *tag == VERSION).skip(2).map(|(_, value)| value);
    let issuer = fields.next()?;
    let validity = fields.next()?;
    let subject = fields.next()?;
    let mut times = values(validity).map(|(tag, text)| decode_time(tag, text));
    Some(Fields { issuer, subject, valid_from: times.next()??, expires: times.next()?? })
}

/// Returns the tag and content of consecutive DER values, up to the first malformed value.
fn values(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, length, rest) = match der {
            [tag, length @ 0..=0x7f, rest @ ..] | [tag, 0x81, length, rest @ ..] => {
                (tag, u16::from(*length), rest)
            }
            [tag, 0x82, high, low, rest @ ..] => (tag, u16::from_be_bytes([*high, *low]), rest),
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length.into())?;
        der = rest;
        Some((*tag, content))
    })
}

fn decode_time(tag: u8, text: &[u8]) -> Option<SystemTime> {
    let pair = |digits| std::str::from_utf8(digits).ok()?.parse::<u8>().ok();
    let pairs: Vec<u8> = text.strip_suffix(b"Z")?.chunks(2).map(pair).collect::<Option<_>>()?;
    let (century, rest) = match (tag, pairs.as_slice()) {
        // RFC 5280 4.1.2.5.1: two-digit years of 50 or more mean 19xx.
        (UTC_TIME, all @ [50..=99, ..]) => (19, all),
        (UTC_TIME, all) => (20, all),
        (GENERALIZED_TIME, [century, rest @ ..]) => (i32::from(*century), rest),
        _ => return None,
    };
    let &[year, month, day, hour, minute, second] = rest else { return None };
    let date = time::Date::from_calendar_date(century * 100 + i32::from(year), month.try_into().ok()?, day);
    Some(date.ok()?.with_hms(hour, minute, second).ok()?.assume_utc().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_time_formats_are_read_and_damage_causes_no_panic() {
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(1999, 12, 31);
        params.not_after = rcgen::date_time_ymd(2051, 2, 3);
        let der = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().to_vec();
        let read = fields(&der).unwrap();
        assert_eq!((read.valid_from, read.expires), (params.not_before.into(), params.not_after.into()));
        assert_eq!(read.issuer, read.subject);
        for at in 0..der.len() {
            assert!(fields(&der[..at]).is_none());
            for byte in [0, b'9', 0x81, 0x82, 0xff] {
                fields(&[&der[..at], &[byte], &der[at + 1..]].concat());
            }
        }
    }
}
