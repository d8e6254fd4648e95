//! Parser for login records (`wtmp`): boots, shutdowns and logins in the 384-byte layout of 64-bit Linux.
//!
//! A torn last record is ignored, and no length in the input is trusted. The 32-bit-time variants of other
//! systems are not supported. Source: utmp(5), bits/utmp.h of glibc.

/// Length of a record in bytes.
pub const RECORD_LEN: usize = 384;

/// The type of a `wtmp` record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WtmpKind {
    /// The host booted (`BOOT_TIME`).
    Boot,
    /// The host was shut down cleanly (`RUN_LVL` with the user `shutdown`).
    Shutdown,
    /// A user logged in (`USER_PROCESS`).
    Login,
}

/// A parsed `wtmp` record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WtmpRecord {
    pub kind: WtmpKind,
    /// Seconds since 1970 UTC, according to the host's clock.
    pub seconds: i64,
    /// User name.
    pub user: String,
    /// Name of the terminal, such as `pts/0` (`ut_line`).
    pub line: String,
    /// Remote host, if the login came from one.
    pub host: String,
}

/// Parses a record. Returns `None` if it is damaged or of an irrelevant type.
pub fn parse_record(bytes: &[u8]) -> Option<WtmpRecord> {
    if bytes.len() < RECORD_LEN {
        return None;
    }
    let word = |at: usize| i32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
    let text = |from: usize, len: usize| {
        let field = &bytes[from..from + len];
        let end = memchr::memchr(0, field).unwrap_or(len);
        crate::text::printable(&field[..end], len)
    };
    let user = text(44, 32);
    let kind = match word(0) & 0xffff {
        2 => WtmpKind::Boot,
        1 if user == "shutdown" => WtmpKind::Shutdown,
        7 => WtmpKind::Login,
        _ => return None,
    };
    let seconds = i64::from(word(340));
    (seconds > 0).then(|| WtmpRecord { kind, seconds, user, line: text(8, 32), host: text(76, 256) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_record_is_read_and_a_torn_one_is_not() {
        let mut raw = vec![0u8; RECORD_LEN];
        raw[0] = 2;
        raw[44..50].copy_from_slice(b"reboot");
        raw[340..344].copy_from_slice(&1_452_161_591i32.to_le_bytes());
        let record = parse_record(&raw).expect("a whole record");
        assert_eq!((record.kind, record.seconds), (WtmpKind::Boot, 1_452_161_591));
        assert_eq!(parse_record(&raw[..100]), None);
        raw[0] = 99;
        assert_eq!(parse_record(&raw), None);
    }
}
