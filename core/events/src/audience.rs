//! The role that may see each kind of event (docs/design/security.md#audit-trail).
//!
//! An event needs the role of the list or the action about which it tells. The kind decides, because it is all that the
//! events of earlier versions have. A test demands that every kind is listed here.

/// The lowest role that may see an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    Viewers,
    Operators,
    Admins,
}

/// Credentials, people and logins, and requests, whose paths may name any of these.
#[rustfmt::skip]
const FOR_ADMINS: &[&str] = &[
    "admin-token-rotated", "api-token-created", "api-token-deleted", "backup-closed", "backup-opened",
    "backup-password-shown", "browser-refused", "chap-set", "code-requested", "console-opened", "data-read",
    "grant-added", "grant-removed", "logged-in", "logged-out", "login-failed", "login-link-created",
    "credential-adopted", "login-policy-set", "token-misused",
    "login-provider-added", "login-provider-changed", "login-provider-failed", "login-provider-removed",
    "login-without-role", "outcome-unknown", "password-set", "recovery-code-used", "request-failed",
    "request-refused", "request-succeeded", "token-created", "token-deleted", "totp-set", "user-added",
    "user-removed",
];

const FOR_OPERATORS: &[&str] =
    &["screen-closed", "screen-opened", "serial-console-closed", "serial-console-opened"];

#[rustfmt::skip]
const FOR_VIEWERS: &[&str] = &[
    "alarm-acknowledged", "alarm-ended", "alarm-raised", "alarm-target-deleted", "alarm-target-set",
    "alarms-muted", "alarms-unmuted", "backing-full", "backing-space-recovered", "backup-deleted",
    "backup-key-added", "backup-key-missing",
    "backup-loss-accepted", "backup-password-confirmed", "backup-policy-changed", "backup-pruning",
    "backup-requested", "backup-restored", "backup-site", "backup-target-added", "backup-target-changed",
    "backup-target-removed", "backups-adopted", "bad-frame", "bin-deleted", "bin-restored",
    "certificate-installed", "certificate-removed", "cluster-changed", "cluster-resumed", "cluster-shutdown",
    "cluster-test-started", "connection-refused", "control-recovery", "control-reverted",
    "control-state-lost", "control-state-repaired", "control-write-failed", "control-write-recovered",
    "copies-unplaceable", "copy-replaced", "cpu-baseline-set", "daemon-continued", "daemon-paused",
    "default-copies-rose", "directed", "disk-added", "disk-checked", "disk-evacuation", "disk-full",
    "disk-growth-limited", "disk-locked", "disk-lost", "disk-moved", "disk-nearly-full", "disk-opened", "disk-refused",
    "disk-regressed", "disk-removed", "disk-responding", "disk-returned", "disk-silent", "disk-skipped",
    "disk-slow", "disk-space-recovered", "disk-speed-recovered", "domain-spread", "finding-closed", "finding-opened",
    "format-raised", "guard-witnessed", "ha-changed", "ha-disarmed", "host-changed", "host-confirmed-off",
    "host-expelled", "host-joined", "host-lost", "host-readmitted", "host-rejoined", "host-removed",
    "host-renamed", "host-shut-out", "host-started", "host-stopped", "host-was-removed",
    "host-was-superseded", "image-added", "image-changed", "image-deleted", "import-started", "journal-full",
    "leadership-transferred", "liveness", "login", "lost-host-running", "maintenance", "network-added",
    "network-changed", "network-deleted", "no-connection", "no-majority", "path-broken", "path-clean",
    "path-lossy", "path-restored", "pool-created", "pool-deleted", "pool-rebalancing", "pool-reclaim",
    "replication", "reservation-preempted", "reservations-cleared", "rolled-back", "rule-deleted", "rule-set",
    "scrub-behind", "scrub-errors", "segments-wait", "snapshot-deleted", "snapshot-failed", "snapshot-taken",
    "snapshots-scheduled", "space-reclaimed", "store", "task-cancelled", "task-failed", "task-succeeded",
    "trust-reset", "update-cancelled", "update-done", "update-resumed", "update-started", "update-step",
    "update-stopped", "vm-changed", "vm-created", "vm-deleted", "vm-ended", "vm-frames-dropped", "vm-frozen",
    "vm-migrated", "vm-migrates", "vm-not-returned", "vm-paused", "vm-rebalancing", "vm-reset", "vm-started",
    "vm-started-early", "vm-waited", "vm-wanted", "volume-copies-set", "volume-created", "volume-deleted",
    "volume-flattened", "volume-resized", "volume-resolved", "volume-salvaged", "volume-unreserved",
    "volume-clients-set", "vote-changed", "voter-replaced",
];

impl Audience {
    /// Returns the audience of a kind. An unknown kind, as from a later version, is for admins.
    pub fn of(kind: &str) -> Self {
        let lists =
            [(FOR_ADMINS, Self::Admins), (FOR_OPERATORS, Self::Operators), (FOR_VIEWERS, Self::Viewers)];
        let found = lists.into_iter().find(|(kinds, _)| kinds.contains(&kind));
        found.map_or(Self::Admins, |(_, audience)| audience)
    }
}
