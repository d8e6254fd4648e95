//! Knows which evidence a bundle has, so that a report never asks for what it has just read.
//!
//! A usual log is recognised by its path or by the programs in it, because a journal holds many logs in one file.

use std::collections::BTreeSet;

use holdfast_evidence::civil::{DAY_SECONDS, MICROS};
use serde::Deserialize;

use crate::facts::Fact;
use crate::resolve::Resolver;
use crate::scan::FileReport;
use crate::selection::AFTER;
use crate::window::Window;
use crate::words::Localised;

/// A log whose last line is older than this at the time of a fact is taken for an old rotation.
const MAX_QUIET: i64 = DAY_SECONDS * MICROS;

/// Evidence that several rules ask for. `holdfast collect` gathers it, except for the logs of switches and arrays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Log {
    Kernel,
    System,
    Logins,
    Cron,
    Cluster,
    Clock,
    Guests,
    Ovs,
    Ceph,
    Df,
    Switch,
    /// The log of a storage array or an iSCSI target.
    Array,
    /// The logs of the other hosts of a cluster.
    Peers,
    /// The logs of the Holdfast hosts that facts name.
    Hosts,
}

impl Log {
    /// Returns the description of the log, with `{host}` not yet replaced, and the way to get the log.
    pub fn request(self) -> (Localised, Localised) {
        let file = match self {
            Log::Switch => {
                return (
                    Localised::new("the log of the switch", &[]),
                    Localised::new("show logging on the switch", &[]),
                );
            }
            Log::Array => {
                return (
                    Localised::new("the log of the target or array that {host} uses", &[]),
                    Localised::new("`journalctl -u UNIT` on the target; the event log of the array", &[]),
                );
            }
            Log::Kernel => Localised::new("kern.log of {host}", &[]),
            Log::System => Localised::new("the journal of {host}", &[]),
            Log::Logins => Localised::new("auth.log of {host}", &[]),
            Log::Cron => Localised::new("the crontabs of {host}", &[]),
            Log::Cluster => Localised::new("the cluster log of {host}", &[]),
            Log::Clock => Localised::new("the log of chronyd or ntpd", &[]),
            Log::Guests => Localised::new("the logs of the guests on {host}", &[]),
            Log::Ovs => Localised::new("ovs-vswitchd.log", &[]),
            Log::Ceph => Localised::new("the logs of the OSDs and monitors", &[]),
            Log::Df => Localised::new("the output of df on {host}", &[]),
            Log::Peers => Localised::new("the logs of the other hosts", &[]),
            Log::Hosts => Localised::new("the logs of the hosts that are away", &[]),
        };
        (file, Localised::new("`holdfast collect -o FILE` on each host concerned", &[]))
    }
}

/// The contents of a bundle.
pub struct Inventory<'a> {
    pub files: &'a [FileReport],
    pub settled: &'a Resolver,
    pub window: &'a Window,
    /// The facts of the moment.
    pub facts: &'a [Fact],
    /// True if a host was asked for its logs and did not send them.
    pub has_silent_hosts: bool,
}

impl Inventory<'_> {
    /// Returns true if the bundle has a log for the host and time of a fact.
    pub fn has(&self, log: Log, fact: &Fact) -> bool {
        // A log is recognised by a part of its path, or by the programs that write it.
        let (paths, programs): (&[&str], &[&str]) = match log {
            Log::Kernel => (&["kern.log", "dmesg"], &["kernel"]),
            Log::System => (&["journalctl"], &["systemd"]),
            Log::Logins => (&["auth.log", "log/secure"], &["sshd", "sudo"]),
            Log::Cron => (&["etc/cron"], &[]),
            Log::Cluster => (&["corosync.log", "pacemaker.log"], &["corosync", "pacemaker"]),
            Log::Clock => (&[], &["chronyd", "ntpd", "systemd-timesyncd"]),
            Log::Guests => (&["libvirt/qemu/"], &["qemu"]),
            Log::Ovs => (&["ovs-vswitchd"], &["ovs"]),
            Log::Ceph => (&["ceph-osd", "ceph-mon"], &["ceph"]),
            Log::Df => {
                // A full file system is known only from the output of `df`, so the bundle has that output.
                let is_full_here = |it: &Fact| it.rule == "fs.full" && is_same_machine(&it.host, &fact.host);
                if self.facts.iter().any(is_full_here) {
                    return true;
                }
                (&["commands/df", "filesys/df"], &[])
            }
            Log::Switch => return self.has_device(&["switch"], fact),
            Log::Array => return self.has_device(&["array", "target"], fact),
            Log::Peers => return self.has_peers(fact),
            Log::Hosts => return self.has_named_hosts(),
        };

        let is_logged = |(index, file): (usize, &FileReport)| {
            let mut kinds =
                file.kinds.iter().filter(|kind| programs.iter().any(|name| kind.program.starts_with(name)));
            let is_near = |host: &str| {
                log == Log::Ceph
                    || is_same_machine(&self.settled.host_of(self.files, index, host), &fact.host)
            };
            kinds.any(|kind| is_near(&kind.host))
        };

        // Collecting on the same host again would bring nothing new. Only the daemons of Ceph may run on any host.
        let is_collected = log != Log::Ceph && self.has_path(&["COLLECT.txt"], fact);
        is_collected || self.has_path(paths, fact) || self.covering(fact).any(is_logged)
    }

    /// Returns true if the path of a file for the host and time of a fact contains one of `parts`.
    pub fn has_path(&self, parts: &[impl AsRef<str>], fact: &Fact) -> bool {
        self.covering(fact).any(|(index, file)| {
            is_same_machine(&self.settled.file_host[index], &fact.host)
                && parts.iter().any(|part| file.path.contains(part.as_ref()))
        })
    }

    /// Returns true if the name of a dated log for the time of a fact begins with one of `names`, whatever its host is.
    fn has_device(&self, names: &[&str], fact: &Fact) -> bool {
        let logs = self.covering(fact).filter(|(_, file)| file.span.is_some());
        logs.filter_map(|(_, file)| file.path.rsplit('/').next())
            .any(|file| names.iter().any(|name| file.starts_with(name)))
    }

    fn has_peers(&self, fact: &Fact) -> bool {
        let logs = self.covering(fact).filter(|(_, file)| file.span.is_some());
        let hosts = logs.flat_map(|(index, file)| {
            file.hosts.keys().chain(file.hosts.is_empty().then(|| &self.settled.file_host[index]))
        });
        !self.has_silent_hosts && BTreeSet::from_iter(hosts).len() > 1
    }

    fn has_named_hosts(&self) -> bool {
        let own = self.facts.iter().filter(|fact| fact.rule.starts_with("holdfast."));
        let mut named = own
            .flat_map(|fact| ["host", "n2", "n3"].map(|key| fact.fields.get(key)?.parse::<u32>().ok()))
            .flatten();
        !self.has_silent_hosts && named.all(|host| self.files.iter().any(|file| file.host == Some(host)))
    }

    /// Returns the files that have lines, except for logs that do not cover the time of `fact`.
    fn covering(&self, fact: &Fact) -> impl Iterator<Item = (usize, &FileReport)> {
        let at = fact.start;
        self.files.iter().enumerate().filter(move |(index, file)| {
            let instant = |time| self.settled.instant(*index, &self.settled.file_host[*index], time);
            let span = file.span.and_then(|(first, last)| instant(first).zip(instant(last)));
            file.lines > 0
                && span
                    .zip(at)
                    .is_none_or(|((a, b), at)| (a.min(b) - AFTER..=a.max(b) + MAX_QUIET).contains(&at))
        })
    }
}

/// Returns true if the files of `host` are evidence about the host `of_fact`. Several hosts on one machine have names such
/// as `host/host1`.
pub(crate) fn is_same_machine(host: &str, of_fact: &str) -> bool {
    of_fact == "cluster" || host.split('/').next() == of_fact.split('/').next()
}
