//! Reads the logins, and the failed attempts with a password, from sshd's messages.
//!
//! The journal comes first, because it records who sent a message. Any user can forge a line of a text log.

use crate::host::now;
use crate::path::{HostPath, escape};
use crate::tree::{Root, existing};
use holdfast_alarm::Login;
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

/// A message of sshd.
struct Message {
    at: UnixSeconds,
    /// The seconds since the boot, which no step of the clock changes. Only the journal has them.
    uptime: Option<u64>,
    pid: Option<u32>,
    text: String,
}

/// Returns the attempts with a password in the order of time. `seconds` limits the age of those in the journal.
pub fn attempts(root: &Root, real_root: &Path, seconds: u64) -> io::Result<Vec<LoginAttempt>> {
    let since = format!("--since=@{}", now().0.saturating_sub(seconds));
    let mut attempts = read(root, real_root, &[since], &Message::attempts)?.concat();
    attempts.sort_by_key(|attempt| attempt.at);
    Ok(attempts)
}

/// Returns the logins that these processes of sshd have accepted, each with its process and its second since the boot.
pub fn accepted(root: &Root, real_root: &Path, pids: &[u32]) -> io::Result<Vec<(u32, u64, Login)>> {
    let of_boot = format!("_BOOT_ID={}", crate::watch::boot_id().replace('-', ""));
    let filter = Vec::from_iter(pids.iter().map(|pid| format!("_PID={pid}")).chain([of_boot]));
    let booted = now().0.saturating_sub(crate::sensors::clock().0 / 1_000_000_000);
    let take = |it: &Message| {
        Some((
            it.pid.filter(|pid| pids.contains(pid))?,
            it.uptime.or(it.at.0.checked_sub(booted))?,
            it.login()?,
        ))
    };
    match read(root, real_root, &filter, &take)? {
        // Fall back to this machine's log, because the author of a change in another tree has logged in here.
        found if found.is_empty() && real_root != Path::new("/") => {
            Ok(from_journal(root, Path::new("/"), &filter, &take).unwrap_or_default())
        }
        found => Ok(found),
    }
}

/// Returns the values that `take` finds in the messages. `filter` holds arguments of journalctl.
fn read<T>(
    root: &Root,
    real_root: &Path,
    filter: &[String],
    take: &dyn Fn(&Message) -> Option<T>,
) -> io::Result<Vec<T>> {
    let holds_files = |folder: &HostPath| root.list(folder).is_ok_and(|files| !files.is_empty());
    let has_journal = JOURNALS
        .iter()
        .flat_map(|folder| root.list(&HostPath::new(folder)))
        .flatten()
        .any(|it| holds_files(&it));
    let mut found = if has_journal { from_journal(root, real_root, filter, take)? } else { Vec::new() };
    let is_whole = has_journal && (!found.is_empty() || real_root == Path::new("/"));
    for log in TEXT_LOGS.iter().filter(|_| !is_whole) {
        let Some(mut file) = existing(root.open_regular(&HostPath::new(log)))? else { continue };
        let about = file.metadata()?;
        let mut tail = Vec::new();
        file.seek(SeekFrom::Start(about.size().saturating_sub(TAIL_BYTES)))?;
        root.feed(&file, TAIL_BYTES, |chunk| tail.extend(chunk))?;
        found.extend(tail.split(|byte| *byte == b'\n').filter_map(|line| take(&parse(line, about.mtime())?)));
    }
    Ok(found)
}

/// Returns what `take` extracts from sshd's messages in the systemd journal. `filter` holds further arguments for
/// journalctl. Runs this machine's journalctl, and never one from the examined tree.
fn from_journal<T>(
    root: &Root,
    real_root: &Path,
    filter: &[String],
    take: &dyn Fn(&Message) -> Option<T>,
) -> io::Result<Vec<T>> {
    let mut command = Command::new("/usr/bin/journalctl");
    if real_root != Path::new("/") {
        command.arg("--root").arg(real_root);
    }
    command.args([
        "--quiet",
        "--no-pager",
        "--output=json",
        "--output-fields=MESSAGE,_PID",
        "--lines",
        MAX_MESSAGES,
    ]);
    command.args(filter);
    command.args(["_UID=0", "SYSLOG_IDENTIFIER=sshd", "SYSLOG_IDENTIFIER=sshd-session"]);

    let spawned =
        command.env_clear().stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut child = spawned.map_err(|error| io::Error::other(format!("cannot run journalctl: {error}")))?;

    let lines = child
        .stdout
        .take()
        .into_iter()
        .flat_map(|out| BufReader::new(out).split(b'\n').map_while(Result::ok));
    let found = lines.inspect(|_| root.step()).filter_map(|line| take(&parse_entry(&line)?)).collect();

    if child.wait()?.success() {
        Ok(found)
    } else {
        Err(io::Error::other("journalctl cannot read the journal"))
    }
}

/// Parses an entry of the journal. Skips a binary message, because sshd writes only text.
fn parse_entry(line: &[u8]) -> Option<Message> {
    let entry: serde_json::Value = serde_json::from_slice(line).ok()?;
    let seconds = |field: &str| Some(entry[field].as_str()?.parse::<u64>().ok()? / MICROS as u64);
    Some(Message {
        at: UnixSeconds(seconds("__REALTIME_TIMESTAMP")?),
        uptime: seconds("__MONOTONIC_TIMESTAMP"),
        pid: entry["_PID"].as_str().and_then(|pid| pid.parse().ok()),
        text: escape(entry["MESSAGE"].as_str()?.trim_end().as_bytes()),
    })
}

/// Parses a line. A time without a year lies before `written`, and one without a zone counts as UTC.
fn parse(line: &[u8], written: i64) -> Option<Message> {
    let Record { stamp, program, pid, message, .. } = parse_line(line)?;
    let stamp = stamp.filter(|_| program.starts_with(b"sshd"))?;
    let at =
        |year| Civil { year, ..stamp.civil }.to_micros() - stamp.offset.map_or(0, |offset| offset.micros());
    let year = Civil::from_micros(written.saturating_mul(MICROS)).year;
    let year = if stamp.has_year() {
        stamp.civil.year
    } else {
        year - i32::from(at(year) / MICROS > written + 86_400)
    };
    Some(Message {
        at: UnixSeconds(u64::try_from(at(year) / MICROS).ok()?),
        uptime: None,
        pid,
        text: escape(message.trim_ascii_end()),
    })
}

fn address(word: &str) -> Option<String> {
    Some(word.split('%').next()?.parse::<std::net::IpAddr>().ok()?.to_canonical().to_string())
}

impl Message {
    fn attempts(&self) -> Option<Vec<LoginAttempt>> {
        let (count, text) = match self
            .text
            .strip_prefix("message repeated ")
            .and_then(|rest| rest.split_once(" times: [ "))
        {
            Some((count, text)) => (count.parse().ok()?, text),
            None => (1, self.text.as_str()),
        };
        // The client chooses the user's name, so the address is read from the end.
        let (start, end) = text.rsplit_once(" from ")?;
        let (verdict, user) =
            start.split_once(" password for ").or(start.split_once(" keyboard-interactive/pam for "))?;
        let user = match verdict {
            "Accepted" => Some(user.to_owned()),
            "Failed" => None,
            _ => return None,
        };
        Some(vec![
            LoginAttempt { at: self.at, address: address(end.split(' ').next()?)?, user };
            MAX_REPEATS.min(count)
        ])
    }

    /// Parses the message of an accepted login. Reads from the start, because a certificate's name at the end may be
    /// any text.
    fn login(&self) -> Option<Login> {
        let ["Accepted", method, "for", account, "from", client, "port", _, ref rest @ ..] =
            Vec::from_iter(self.text.split(' '))[..]
        else {
            return None;
        };
        let key = rest.get(2).filter(|_| method == "publickey").map(|key| (*key).to_owned());
        Some(Login { account: account.into(), address: Some(address(client)?), key })
    }
}
