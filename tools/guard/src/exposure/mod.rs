//! Finds out how easily a host can be entered, and whether somebody has guessed a password.

mod passwords;
mod ports;
mod sshd;

use crate::facts::accounts::is_usable;
use crate::host::now;
use crate::logins::sshd_log;
use crate::tree::Root;
use holdfast_guard_core::{
    Condition, Fact, FindingCode, Fingerprint, Level, LoginAttempt, logins_after_failures,
};
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

const MAX_LOGINS: usize = 100;
/// Time for which a failed login from the internet shows that sshd can be reached from there.
const REACHED_SECONDS: u64 = 7 * 24 * 3600;

/// The part of a survey that is kept for the next one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// Whether a password is weak, by a hash of its salted hash.
    weak: BTreeMap<String, bool>,
    /// The logins that followed a burst of wrong passwords, with the number of failures. They outlast the logs.
    logins: Vec<(LoginAttempt, usize)>,
    /// The start of the last day on which a login from a public address failed.
    reached: Option<UnixSeconds>,
}

/// The scope of a survey.
#[derive(Clone, Debug)]
pub struct Request {
    pub real_root: PathBuf,
    /// True if the tree's host is running here, so that its ports can be seen.
    pub is_live: bool,
    /// The age of the oldest login to read from the journal, in seconds. `None` reads no log.
    pub log_seconds: Option<u64>,
}

/// The result of a survey.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exposure {
    pub memory: Memory,
    pub conditions: Vec<Condition>,
    pub not_checked: Vec<String>,
}

/// Looks for easy ways into the host: weak passwords, password logins over ssh, suspicious logins, and services on public
/// addresses. `last` is what the previous survey has remembered.
pub fn survey(root: &Root, request: &Request, last: Memory) -> Exposure {
    let mut exposure = Exposure { memory: last, ..Exposure::default() };
    let hashes = passwords::hashes(root).unwrap_or_else(|error| {
        exposure.not_checked.push(format!("passwords: {error}"));
        Vec::new()
    });
    exposure.add_passwords(root, &hashes);

    // The argument of `takes_password` is true to ask about root, and false to ask about any user from the internet.
    let sshd = sshd::Config::read(root);
    if let Some(file) =
        sshd.iter().filter(|sshd| sshd.takes_password(true)).find_map(|sshd| sshd.permitting_file.as_ref())
    {
        let has_password = hashes.iter().any(|(account, hash)| account.uid == 0 && is_usable(hash));
        let (level, text) = match has_password {
            true => (Level::Warning, "root may log in over ssh with a password"),
            false => (Level::Note, "root could log in over ssh with a password, once it has one"),
        };
        let remedy = "give root an ssh key, set `PermitRootLogin prohibit-password`, and reload sshd";
        exposure.add(FindingCode::RootPasswordLogin, level, file.as_str(), text.into(), "", remedy);
    }

    if let Some(seconds) = request.log_seconds {
        match sshd_log::attempts(root, &request.real_root, seconds) {
            Ok(attempts) => exposure.memory.note(&attempts),
            Err(error) => exposure.not_checked.push(format!("logins: {error}")),
        }
    }
    exposure.add_logins();

    let listeners = request.is_live.then(ports::public_listeners).transpose().unwrap_or_else(|error| {
        exposure.not_checked.push(format!("ports: {error}"));
        None
    });
    for (port, service) in listeners.iter().flatten().filter_map(|port| Some((port, ports::service(*port)?)))
    {
        let text = format!("port {port} ({service}) is open on a public address");
        let remedy = "bind the service to the cluster's private network; the guard cannot see whether a firewall closes the port";
        exposure.add(FindingCode::PortPublic, Level::Warning, "/proc/net/tcp", text, "", remedy);
    }

    let is_reached = exposure.memory.reached.is_some_and(|at| now().0.abs_diff(at.0) < REACHED_SECONDS);
    let is_public =
        |sshd: &sshd::Config| is_reached || listeners.iter().flatten().any(|port| sshd.has_port(*port));
    if sshd.is_some_and(|sshd| is_public(&sshd) && sshd.takes_password(false))
        && hashes.iter().any(|(_, hash)| is_usable(hash))
    {
        let text = "sshd accepts passwords, and can be reached from the internet".into();
        let remedy =
            "use ssh keys, set `PasswordAuthentication no` here and in sshd_config.d, and reload sshd";
        exposure.add(FindingCode::PortPublic, Level::Warning, sshd::CONFIG, text, "", remedy);
    }

    exposure
}

impl Memory {
    fn note(&mut self, attempts: &[LoginAttempt]) {
        for (login, failures) in logins_after_failures(attempts) {
            if let Err(at) = self.logins.binary_search_by(|(known, _)| known.cmp(login)) {
                self.logins.insert(at, (login.clone(), failures));
            }
        }
        self.logins.drain(..self.logins.len().saturating_sub(MAX_LOGINS));
        let public =
            attempts.iter().filter(|it| it.user.is_none() && it.address.parse().is_ok_and(ports::is_public));
        self.reached = public.map(|it| UnixSeconds(it.at.0 - it.at.0 % 86_400)).chain(self.reached).max();
    }
}

impl Exposure {
    /// Adds a condition. Its identity is its text together with `detail`.
    fn add(
        &mut self,
        code: FindingCode,
        level: Level,
        path: &str,
        text: String,
        detail: &str,
        remedy: &str,
    ) -> &mut Condition {
        let fact = Fact::new(code, Fingerprint::of(&[text.as_bytes(), detail.as_bytes()]), level, text);
        self.conditions.push_mut(Condition::new(path, fact, remedy))
    }

    fn add_logins(&mut self) {
        for (LoginAttempt { at, address, user }, failures) in self.memory.logins.clone() {
            let text = format!(
                "{} logged in from {address} after a burst of wrong passwords",
                user.unwrap_or_default()
            );
            let remedy = "see `holdfast guard changes`; if the login is not yours, follow \"After a break-in\" in the manual";
            let login = self.add(
                FindingCode::LoginAfterFailures,
                Level::Critical,
                "/var/log",
                text,
                &at.0.to_string(),
                remedy,
            );
            login.since = Some(at);
            login.fact.quote = Some(format!("{failures} failures within an hour"));
        }
    }
}
