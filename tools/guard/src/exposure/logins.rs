//! Reads the attempts to log in with a password from sshd's messages.
//!
//! The journal comes first, because it records who sent a message. Any user can forge a line of a text log.

use crate::host::now;
use crate::path::{HostPath, escape};
use crate::tree::{Root, existing};
use holdfast_evidence::civil::MICROS;
use holdfast_evidence::{Civil, Record, parse_line};
use holdfast_guard_core::LoginAttempt;
use holdfast_types::UnixSeconds;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

const JOURNALS: [&str; 2] = ["/var/log/journal", "/run/log/journal"];
const TEXT_LOGS: [&str; 3] = ["/var/log/auth.log.1", "/var/log/auth.log", "/var/log/secure"];
/// Number of bytes that are read from the end of a text log.
const TAIL_BYTES: u64 = 8 << 20;
const MAX_MESSAGES: &str = "100000";
/// Maximum number of attempts that one line of rsyslog's "message repeated" stands for.
const MAX_REPEATS: usize = 20;

/// Returns the attempts in the order of time. `seconds` limits the age of those in the journal.
pub fn read(root: &Root, real_root: &Path, seconds: u64) -> io::Result<Vec<LoginAttempt>> {
    let holds_files = |folder: &HostPath| root.list(folder).is_ok_and(|files| !files.is_empty());
    let has_journal = JOURNALS
        .iter()
        .flat_map(|folder| root.list(&HostPath::new(folder)))
        .flatten()
        .any(|it| holds_files(&it));
    let mut attempts = if has_journal { from_journal(root, real_root, seconds)? } else { Vec::new() };
    let is_whole = has_journal && (!attempts.is_empty() || real_root == Path::new("/"));
    for log in TEXT_LOGS.iter().filter(|_| !is_whole) {
        let Some(mut file) = existing(root.open_regular(&HostPath::new(log)))? else { continue };
        let (about, mut tail) = (file.metadata()?, Vec::new());
        file.seek(SeekFrom::Start(about.size().saturating_sub(TAIL_BYTES)))?;
        root.feed(&file, TAIL_BYTES, |chunk| tail.extend(chunk))?;
        attempts
            .extend(tail.split(|byte| *byte == b'\n').flat_map(|line| parse(line, about.mtime())).flatten());
    }
    attempts.sort_by_key(|attempt| attempt.at);
    Ok(attempts)
}

/// Runs this machine's journalctl, and never one from the examined tree.
fn from_journal(root: &Root, real_root: &Path, seconds: u64) -> io::Result<Vec<LoginAttempt>> {
    let mut command = Command::new("/usr/bin/journalctl");
    if real_root != Path::new("/") {
        command.arg("--root").arg(real_root);
    }
    command.args(["--quiet", "--no-pager", "--utc", "--output=short-iso", "--lines", MAX_MESSAGES]);
    command.arg(format!("--since=@{}", now().0.saturating_sub(seconds)));
    command.args(["_UID=0", "SYSLOG_IDENTIFIER=sshd", "SYSLOG_IDENTIFIER=sshd-session"]);
    let spawned =
        command.env_clear().stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut child = spawned.map_err(|error| io::Error::other(format!("cannot run journalctl: {error}")))?;
    let lines = child
        .stdout
        .take()
        .into_iter()
        .flat_map(|out| BufReader::new(out).split(b'\n').map_while(Result::ok));
    let attempts = lines.inspect(|_| root.step()).flat_map(|line| parse(&line, 0)).flatten().collect();
    if child.wait()?.success() {
        Ok(attempts)
    } else {
        Err(io::Error::other("journalctl cannot read the journal"))
    }
}

/// Parses a line. A time without a year lies before `written`, and one without a zone counts as UTC.
fn parse(line: &[u8], written: i64) -> Option<Vec<LoginAttempt>> {
    let Record { stamp, program, message, .. } = parse_line(line)?;
    let (stamp, message) = (stamp.filter(|_| program.starts_with(b"sshd"))?, escape(message));
    let (count, message) =
        match message.strip_prefix("message repeated ").and_then(|rest| rest.split_once(" times: [ ")) {
            Some((count, message)) => (count.parse().ok()?, message),
            None => (1, message.as_str()),
        };
    // The client chooses the user's name, so the address is read from the end.
    let (start, end) = message.rsplit_once(" from ")?;
    let (verdict, user) =
        start.split_once(" password for ").or(start.split_once(" keyboard-interactive/pam for "))?;
    let user = match verdict {
        "Accepted" => Some(user.to_owned()),
        "Failed" => None,
        _ => return None,
    };
    let at =
        |year| Civil { year, ..stamp.civil }.to_micros() - stamp.offset.map_or(0, |offset| offset.micros());
    let year = Civil::from_micros(written.saturating_mul(MICROS)).year;
    let year = if stamp.has_year() {
        stamp.civil.year
    } else {
        year - i32::from(at(year) / MICROS > written + 86_400)
    };
    let address = end.split(' ').next()?.split('%').next()?.parse::<std::net::IpAddr>().ok()?.to_string();
    Some(vec![
        LoginAttempt { at: UnixSeconds(u64::try_from(at(year) / MICROS).ok()?), address, user };
        MAX_REPEATS.min(count)
    ])
}
