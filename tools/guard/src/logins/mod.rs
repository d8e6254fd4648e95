//! Finds the person behind an author: the account, the ssh client's address and the key.
//!
//! The lineage names the process of sshd that has let the author in, and the log of that process names the login. The
//! author's environment is no source, because the author controls it.

pub mod sshd_log;

use crate::host::Host;
use crate::path::HostPath;
use crate::proc;
use holdfast_alarm::Login;
use holdfast_guard_core::{Author, Process};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

const MAX_REMEMBERED: usize = 1000;
/// Time for which the guard waits for a line that sshd has sent, and that the journal has not stored yet.
const LOG_WAIT: Duration = Duration::from_secs(3);
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after a failed lookup within which the guard neither waits nor repeats it. A silent sshd must not slow it down.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Maximum time between the start of sshd's process and its login.
const LOGIN_SECONDS: u64 = 600;

/// The logins that were looked up.
#[derive(Default)]
pub struct Logins {
    /// Each login, or the time of its failed lookup, by the start and the ID of the process that has let it in.
    known: BTreeMap<(u64, u32), Result<Login, Instant>>,
    /// The time and the reason of the last lookup, if it has failed.
    failure: Option<(Instant, String)>,
}

impl Logins {
    /// Adds the login to an author.
    pub fn identify(&mut self, host: &Host, author: Author) -> Author {
        let Some(key) = author.entrance().first().map(|nearest| (nearest.started_ms, nearest.pid)) else {
            return author;
        };
        let is_recent = |failed: &Instant| failed.elapsed() < RETRY_DELAY;
        let known = self.known.remove(&key).filter(|known| known.as_ref().err().is_none_or(is_recent));
        let login = known.unwrap_or_else(|| {
            let wait = if self.failure.as_ref().is_some_and(|(at, _)| is_recent(at)) {
                Duration::ZERO
            } else {
                LOG_WAIT
            };
            let result = look_up(host, author.entrance(), Instant::now() + wait);
            self.failure = result.as_ref().err().map(|error| (Instant::now(), error.to_string()));
            result.map_err(|_| Instant::now())
        });
        if self.known.len() >= MAX_REMEMBERED {
            self.known.pop_first();
        }
        self.known.insert(key, login.clone());
        Author { login: login.ok(), ..author }
    }

    /// Returns the reason why the last lookup has failed.
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_ref().map(|(_, why)| why.as_str())
    }
}

/// Finds out who has logged in. `entrance` holds the processes that admitted the login, nearest first. The kernel names
/// the account of a console login. For ssh, it polls sshd's log until `deadline`.
fn look_up(host: &Host, entrance: &[Process], deadline: Instant) -> io::Result<Login> {
    if let Some(console) = entrance.first().filter(|nearest| !nearest.is_sshd()) {
        let uid = proc::login_user(console.pid)
            .ok_or_else(|| io::Error::other("the kernel does not name the account of a console login"))?;
        return Ok(Login { account: host.account_name(uid), address: None, key: None });
    }

    loop {
        let real_root = host.root().to_owned();
        let pids = Vec::from_iter(entrance.iter().map(|it| it.pid));
        let lines = host.tree().attempt(&HostPath::new("/var/log"), move |root, _| {
            sshd_log::accepted(root, &real_root, &pids)
        })?;

        // Ignore the lines of an earlier process with the same ID. Allow some slack, because the times are rounded.
        let matching_lines = lines.into_iter().flatten().filter(|(pid, at, _)| {
            let mut starts = entrance
                .iter()
                .filter(|process| process.pid == *pid)
                .map(|process| process.started_ms / 1000);
            starts.any(|start| (start.saturating_sub(2)..start + LOGIN_SECONDS).contains(at))
        });

        let mut logins = BTreeSet::from_iter(matching_lines.map(|(.., login)| login));
        match logins.pop_first() {
            Some(login) if logins.is_empty() => return Ok(login),
            Some(_) => {
                return Err(io::Error::other(
                    "the log has two logins for one connection, so one may be forged",
                ));
            }
            None if Instant::now() < deadline => std::thread::sleep(LOG_POLL_INTERVAL),
            None => {
                return Err(io::Error::other(
                    "the log lacks a login; sshd needs the LogLevel INFO or VERBOSE",
                ));
            }
        }
    }
}
