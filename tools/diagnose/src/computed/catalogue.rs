//! Catalogue of the facts that code computes, as opposed to those that a rule finds in a log line.
//!
//! Each entry states what the fact means, how it is derived, and which evidence would refute it. Reports and
//! `rule show` take these texts from here.

/// The description of a computed fact.
pub struct ComputedFactInfo {
    pub id: &'static str,
    /// The meaning of the fact.
    pub about: &'static str,
    /// The method by which the fact is computed.
    pub source: &'static str,
    /// Evidence that would refute the fact.
    pub refuted_by: &'static str,
}

/// Looks up a computed fact by ID.
pub fn by_id(id: &str) -> Option<&'static ComputedFactInfo> {
    COMPUTED_FACTS.iter().find(|k| k.id == id)
}

/// Descriptions of all computed facts.
pub const COMPUTED_FACTS: [ComputedFactInfo; 19] = [
    ComputedFactInfo {
        id: "holdfast.partition",
        about: "two running Holdfast hosts lost each other",
        source: "computed: each host declares the other dead at the same time",
        refuted_by: "a stall of both hosts at that time",
    },
    ComputedFactInfo {
        id: "process.restarted",
        about: "a program's process ID changed without a boot",
        source: "computed: one process falls silent, and another of the same program begins within two minutes",
        refuted_by: "a later line of the old process",
    },
    ComputedFactInfo {
        id: "fs.full",
        about: "df shows a file system without free space or inodes",
        source: "computed from the table of df(1)",
        refuted_by: "a file system that is a read-only image",
    },
    ComputedFactInfo {
        id: "ssh.guessed-login",
        about: "a login by password from an address that sent many wrong ones",
        source: "computed: ten or more failures from the address in the day before; OpenSSH auth.c",
        refuted_by: "an owner of the account who was at that address",
    },
    ComputedFactInfo {
        id: "host.reset",
        about: "a boot without an orderly shutdown before it",
        source: "computed: a kernel start with no shutdown line in the 15 minutes before it",
        refuted_by: "a shutdown line of that boot in a log that is missing here",
    },
    ComputedFactInfo {
        id: "host.rebooted",
        about: "a boot after an orderly shutdown",
        source: "computed: a shutdown line, then a kernel start",
        refuted_by: "a shutdown that was asked for and did not come to its end",
    },
    ComputedFactInfo {
        id: "hosts.reset-together",
        about: "several hosts stopped within three minutes",
        source: "computed from the last lines before unclean boots",
        refuted_by: "different reasons logged for each of them",
    },
    ComputedFactInfo {
        id: "host.boot-loop",
        about: "three unclean boots within 30 minutes",
        source: "computed from unclean boots",
        refuted_by: "an operator who reset it each time",
    },
    ComputedFactInfo {
        id: "host.silent",
        about: "no line in any log for an unusual time",
        source: "computed: gaps against the usual rate of the most talkative log",
        refuted_by: "lines of the same time in a log that is missing here",
    },
    ComputedFactInfo {
        id: "clock.step-kernel",
        about: "the wall clock moved against the kernel's own count",
        source: "computed: a line carries both clocks",
        refuted_by: "a suspend of the machine",
    },
    ComputedFactInfo {
        id: "config.nul-run",
        about: "NUL bytes in a configuration file",
        source: "computed: place and size of NUL runs against block edges",
        refuted_by: "a backup of the file with the same bytes from before the incident",
    },
    ComputedFactInfo {
        id: "log.nul-run",
        about: "NUL bytes in a log",
        source: "computed: place and size of NUL runs against block edges",
        refuted_by: "a backup of the file with the same bytes from before the incident",
    },
    ComputedFactInfo {
        id: "config.crontab-broken",
        about: "a crontab that Debian's cron refuses whole",
        source: "cron 3.0pl1 (Debian), entry.c and user.c",
        refuted_by: "a cron that is not Debian's (upstream skips only the bad entry)",
    },
    ComputedFactInfo {
        id: "config.quorum-below-majority",
        about: "fewer copies than a majority are accepted",
        source: "computed from the storage's own line",
        refuted_by: "a witness that breaks the tie",
    },
    ComputedFactInfo {
        id: "config.single-local-portal",
        about: "the shared disk hangs on one local portal",
        source: "computed from the portal's address",
        refuted_by: "a second session of the same disk over another host",
    },
    ComputedFactInfo {
        id: "iscsi.initiator-shared",
        about: "two hosts have one iSCSI initiator name, so a target takes them for one",
        source: "computed from /etc/iscsi/initiatorname.iscsi of each host; RFC 7143 6.3.5, Linux drivers/target/iscsi/iscsi_target_login.c iscsi_check_for_session_reinstatement",
        refuted_by: "one host that stands in the bundle under two names",
    },
    ComputedFactInfo {
        id: "storage.port-closed",
        about: "how long the storage port was closed",
        source: "computed from refusals and recovery of the initiator",
        refuted_by: "a login in between",
    },
    ComputedFactInfo {
        id: "ocfs2.disk-decided",
        about: "OCFS2 reset a host for its disk: by order and time limits",
        source: "computed: Linux fs/ocfs2/cluster/heartbeat.h, tcp_internal.h: 2 x (T - 1) s and 2 x (T + 2) s",
        refuted_by: "another threshold in the o2cb settings of the host, or lines of the last minute in a log that is missing here",
    },
    ComputedFactInfo {
        id: "ocfs2.quorum-decided",
        about: "OCFS2 reset a host for lack of quorum: by order and time limits",
        source: "computed: Linux fs/ocfs2/cluster/heartbeat.h, tcp_internal.h: 2 x (T - 1) s and 2 x (T + 2) s",
        refuted_by: "another threshold in the o2cb settings of the host, or lines of the last minute in a log that is missing here",
    },
];
