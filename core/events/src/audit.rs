//! The actions of the API's callers. The actions that `holdfast why` reads are in the modules `vm` and `host`.

use crate::Object;
use crate::entry::{Entry, Hosts, info, warning};
use alloc::{format, string::String};
use holdfast_types::{DiskId, HostId, Size};

/// A change to hosts, disks, pools, networks or tasks.
#[derive(Clone, Debug)]
pub enum ClusterAction {
    HostJoined { host: HostId, name: String, is_tie_breaker: bool, token: JoinTokenName },
    DefaultCopiesRose { copies: u8, outgrown: usize },
    HostRemoved { host: HostId, name: String },
    HostRenamed { host: HostId, from: String, to: String },
    HostLost { host: HostId, accept_loss: bool },
    HostExpelled { host: HostId, name: String, accept_loss: bool },
    FailureDomainSet { host: HostId, name: String },
    DiskAdded { disk: DiskId, path: String },
    DiskRemoved { disk: DiskId, path: String, host: HostId },
    DiskLost { disk: DiskId, path: String, host: HostId, accept_loss: bool },
    DiskEvacuation { disk: DiskId, path: String, host: HostId, on: bool },
    ShutdownRequested { seconds: u64 },
    ResumeRequested,
    Resumed { missing: alloc::vec::Vec<HostId> },
    PoolCreated { pool: String },
    PoolDeleted { pool: String },
    Rebalancing { pool: String, paused: bool },
    ReclaimSet { pool: String, after_seconds: Option<u32> },
    NetworkAdded { name: String, device: String },
    NetworkChanged { name: String, from: String, to: String },
    NetworkDeleted { name: String },
    RuleSet { name: String, demand: String, is_strict: bool },
    RuleDeleted { name: String },
    VmBalancing { on: bool },
    DomainSpread { on: bool },
    VmRebalanceRequested,
    VmRebalanceCancelled,
    HaDisarmed { seconds: u64 },
    TakeoverTimeSet { seconds: u64 },
    HostConfirmedOff { host: HostId },
    QuarantineEnded { host: HostId },
    TaskCancelled { task: u64 },
    CpuBaselinesSet { models: alloc::vec::Vec<String> },
    TestStarted { task: u64 },
    ImportStarted { task: u64, work: String },
    MigrationRateSet { rate: Option<String> },
}

impl ClusterAction {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
        match self {
            Self::DefaultCopiesRose { copies, outgrown } => info(
                "default-copies-rose",
                format!("new volumes now get {copies} copies; existing volumes that keep fewer: {outgrown}"),
            ),
            Self::HostJoined { host, name, is_tie_breaker, token } => {
                let role = if is_tie_breaker { " as a tie-breaker" } else { "" };
                info("host-joined", format!("{name} was admitted{role} with {token}")).about("host", host)
            }
            Self::HostRemoved { host, name } => {
                info("host-removed", format!("{name} and its disks were removed")).about("host", host)
            }
            Self::HostExpelled { host, name, accept_loss } => {
                info("host-expelled", format!("{name} was expelled{}", loss(accept_loss))).about("host", host)
            }
            Self::HostLost { host, accept_loss } => info(
                "host-lost",
                format!("{} and its disks were declared lost{}", hosts.name(host), loss(accept_loss)),
            )
            .about("host", host),
            Self::HostRenamed { host, from, to } => {
                info("host-renamed", format!("{from} was renamed to {to}")).about("host", host)
            }
            Self::FailureDomainSet { host, name } => {
                info("host-changed", format!("the failure domain of {} is now '{name}'", hosts.name(host)))
                    .about("host", host)
            }
            Self::DiskAdded { disk, path } => info("disk-added", format!("disk {disk} at {path}")),
            Self::DiskRemoved { disk, path, host } => {
                info("disk-removed", format!("disk {disk} at {path} on {} was removed", hosts.name(host)))
                    .about("host", host)
            }
            Self::DiskLost { disk, path, host, accept_loss } => {
                let loss = loss(accept_loss);
                info(
                    "disk-lost",
                    format!("disk {disk} at {path} on {} was declared lost{loss}", hosts.name(host)),
                )
                .about("host", host)
            }
            Self::DiskEvacuation { disk, path, host, on } => {
                let outcome = if on { "started" } else { "cancelled" };
                let message =
                    format!("the evacuation of disk {disk} at {path} on {} was {outcome}", hosts.name(host));
                info("disk-evacuation", message).about("disk", disk).about("host", host)
            }
            Self::Rebalancing { pool, paused } => {
                let outcome = if paused { "paused" } else { "resumed" };
                info("pool-rebalancing", format!("the rebalancing of pool {pool} was {outcome}"))
                    .about("pool", pool)
            }
            Self::PoolCreated { pool } => {
                info("pool-created", format!("pool {pool} was created")).about("pool", pool)
            }
            Self::PoolDeleted { pool } => {
                info("pool-deleted", format!("pool {pool} was deleted")).about("pool", pool)
            }
            Self::ReclaimSet { pool, after_seconds } => {
                let rule = after_seconds.map_or("off".into(), |seconds| format!("on, after {seconds} s"));
                info("pool-reclaim", format!("early deletion in pool {pool} was turned {rule}"))
                    .about("pool", pool)
            }
            Self::NetworkAdded { name, device } => {
                info("network-added", format!("network {name} added: {device}"))
            }
            Self::NetworkChanged { name, from, to } => {
                info("network-changed", format!("network {name} changed from {from} to {to}"))
            }
            Self::NetworkDeleted { name } => info("network-deleted", format!("network {name} deleted")),
            Self::HaDisarmed { seconds } => match seconds {
                0 => info("ha-disarmed", "high availability is armed"),
                _ => info("ha-disarmed", format!("high availability is disarmed for {seconds} s")),
            },
            Self::RuleSet { name, demand, is_strict } => {
                let how = if is_strict { "strictly" } else { "if possible" };
                info("rule-set", format!("rule {name} keeps {demand}, {how}")).about("rule", name)
            }
            Self::RuleDeleted { name } => {
                info("rule-deleted", format!("rule {name} deleted")).about("rule", name)
            }
            Self::VmBalancing { on } => {
                let how = if on { "automatically" } else { "only on request" };
                info("vm-rebalancing", format!("virtual machines are rebalanced {how}"))
            }
            Self::DomainSpread { on } => {
                let state = if on { "on" } else { "off" };
                info("domain-spread", format!("the spreading over failure domains is {state}"))
            }
            Self::VmRebalanceRequested => {
                info("vm-rebalancing", "a rebalancing of the virtual machines was requested")
            }
            Self::VmRebalanceCancelled => {
                info("vm-rebalancing", "the requests to rebalance or return virtual machines were cancelled")
            }
            Self::TakeoverTimeSet { seconds } => {
                info("ha-changed", format!("the takeover time is now {seconds} s"))
            }
            Self::ShutdownRequested { seconds } => {
                info("cluster-shutdown", format!("the cluster was requested to shut down within {seconds} s"))
            }
            Self::ResumeRequested => info("cluster-resumed", "the cluster was requested to resume its work"),
            Self::Resumed { missing } if missing.is_empty() => {
                info("cluster-resumed", "the cluster resumes after its shutdown").by("control")
            }
            Self::Resumed { missing } => {
                let names =
                    holdfast_types::text::name_some(missing.into_iter().map(|host| hosts.name(host)), 8);
                warning("cluster-resumed", format!("the cluster resumes after its shutdown without {names}"))
                    .by("control")
            }
            Self::HostConfirmedOff { host } => {
                info("host-confirmed-off", format!("{} was confirmed to be off", hosts.name(host)))
                    .about("host", host)
            }
            Self::QuarantineEnded { host } => {
                info("host-changed", format!("the quarantine of {} was ended", hosts.name(host)))
                    .about("host", host)
            }
            Self::CpuBaselinesSet { models } => {
                info("cpu-baseline-set", format!("the CPU baseline was set to {}", models.join(" and ")))
            }
            Self::MigrationRateSet { rate } => {
                let rate = rate.as_deref().unwrap_or("half of its link's speed");
                info("cluster-changed", format!("the migrations of each host are now limited to {rate}"))
            }
            Self::TestStarted { task } => {
                info("cluster-test-started", format!("a test of the cluster was started as task {task}"))
            }
            Self::ImportStarted { task, work } => {
                info("import-started", format!("task {task} was started to {work}"))
            }
            Self::TaskCancelled { task } => info("task-cancelled", format!("task {task} was cancelled")),
        }
    }
}

/// A change to volumes or images. `held_by` lists the objects that keep the space in use.
#[derive(Clone, Debug)]
pub enum VolumeAction {
    Created { name: String, size: u64 },
    Cloned { name: String, origin: String },
    Resized { name: String, size: u64, vm: Option<String> },
    Deleted { name: String, held_by: Option<String> },
    DeletionFinished { name: String },
    Salvaged { name: String },
    Unreserved { name: String },
    CopiesSet { name: String, copies: u8 },
    ClientsSet { name: String, clients: alloc::vec::Vec<String> },
    Resolved { name: String, host: HostId },
    Flattening { name: String },
    ImageAdded { name: String, source: String },
    ImageKindSet { name: String, is_iso: bool },
    ImageDeleted { name: String, held_by: Option<String> },
}

impl VolumeAction {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
        match self {
            Self::Created { name, size } => {
                info("volume-created", format!("volume {name} of {} created", Size(size)))
                    .about("volume", name)
            }
            Self::Cloned { name, origin } => {
                info("volume-created", format!("volume {name} created as a clone of {origin}"))
                    .about("volume", name)
            }
            Self::Resized { name, size, vm } => {
                info("volume-resized", format!("volume {name} was resized to {}", Size(size)))
                    .of(vm.map(Object::Vm))
                    .about("volume", name)
            }
            Self::Deleted { name, held_by } => info("volume-deleted", format!("volume {name} deleted"))
                .held_by(held_by)
                .about("volume", name),
            Self::DeletionFinished { name } => info("volume-deleted", format!("volume {name} deleted"))
                .by("control")
                .because("its deletion was requested, and its guest has released it")
                .about("volume", name),
            Self::Salvaged { name } => {
                info("volume-salvaged", format!("volume {name} was salvaged from its remaining copies"))
                    .about("volume", name)
            }
            Self::Unreserved { name } => warning(
                "volume-unreserved",
                format!("the reservation and all keys of volume {name} were removed"),
            )
            .about("volume", name),
            Self::ClientsSet { name, clients } => {
                let clients = if clients.is_empty() { "none".into() } else { clients.join(", ") };
                info("volume-clients-set", format!("the clients of volume {name} are now: {clients}"))
                    .about("volume", name)
            }
            Self::CopiesSet { name, copies } => info(
                "volume-copies-set",
                format!("the number of copies of volume {name} was set to {copies}"),
            )
            .about("volume", name),
            Self::Resolved { name, host } => info(
                "volume-resolved",
                format!(
                    "where the copies of volume {name} differ, the one on {} was chosen",
                    hosts.name(host)
                ),
            )
            .about("volume", name),
            Self::Flattening { name } => info(
                "volume-flattened",
                format!("volume {name} was requested to become independent of its origin"),
            )
            .about("volume", name),
            Self::ImageAdded { name, source } => {
                info("image-added", format!("image {name} created from {source}"))
            }
            Self::ImageKindSet { name, is_iso } => {
                let kind = if is_iso { "an ISO" } else { "a disk" };
                info("image-changed", format!("image {name} was declared to be {kind}"))
            }
            Self::ImageDeleted { name, held_by } => {
                info("image-deleted", format!("image {name} deleted")).held_by(held_by)
            }
        }
    }
}

/// A change to snapshots or to the bin.
#[derive(Clone, Debug)]
pub enum SnapshotAction {
    Taken { of: Object, name: String },
    Deleted { of: Object, name: String, held_by: Option<String> },
    Scheduled { of: Object, is_set: bool },
    RollingBack { of: Object, name: String },
    RestoredFromBin { object: Object },
    DeletedFromBin { object: Object, held_by: Option<String> },
}

impl SnapshotAction {
    pub(crate) fn describe(self) -> Entry {
        match self {
            Self::Taken { of, name } => {
                info("snapshot-taken", format!("snapshot {name} of {of} taken")).of(of)
            }
            Self::Deleted { of, name, held_by } => {
                info("snapshot-deleted", format!("snapshot {name} of {of} deleted")).held_by(held_by).of(of)
            }
            Self::Scheduled { of, is_set } => {
                info("snapshots-scheduled", format!("snapshot schedule of {of} {}", set_or_removed(is_set)))
                    .of(of)
            }
            Self::RollingBack { of, name } => {
                info("rolled-back", format!("{of} was requested to return to snapshot {name}")).of(of)
            }
            Self::RestoredFromBin { object } => {
                info("bin-restored", format!("{object} restored from the bin")).of(object)
            }
            Self::DeletedFromBin { object, held_by } => {
                info("bin-deleted", format!("{object} deleted from the bin")).held_by(held_by).of(object)
            }
        }
    }
}

/// A change to backups or their targets. `work` is the description of a task.
#[derive(Clone, Debug)]
pub enum BackupAction {
    TargetAdded { name: String, location: String },
    TargetChanged { name: String, location: String },
    Pruning { task: u64, work: String },
    TargetRemoved { name: String },
    Site { task: u64, work: String },
    Adopted { cluster: String, target: String },
    Requested { of: Object, task: u64, work: String },
    Restoring { to: Object, task: u64, work: String },
    Deleted { backup: String, target: String },
    LossAccepted { target: String },
    Policy { name: String, is_set: bool },
    PasswordShown { target: String },
    PasswordConfirmed { target: String },
    KeyAdded { target: String },
    KeyMissing { target: String, reason: String },
}

impl BackupAction {
    pub(crate) fn describe(self) -> Entry {
        match self {
            Self::TargetAdded { name, location } => {
                info("backup-target-added", format!("backup target {name} added at {location}"))
            }
            Self::TargetChanged { name, location } => {
                info("backup-target-changed", format!("backup target {name} at {location} changed"))
            }
            Self::Site { task, work } => info("backup-site", format!("task {task} was requested to {work}")),
            Self::Adopted { cluster, target } => info(
                "backups-adopted",
                format!("the backups of cluster {cluster} in target {target} were adopted"),
            ),
            Self::Pruning { task, work } => info("backup-pruning", format!("task {task} requested: {work}")),
            Self::TargetRemoved { name } => {
                info("backup-target-removed", format!("backup target {name} removed"))
            }
            Self::Requested { of, task, work } => {
                info("backup-requested", format!("task {task} was requested to {work}")).of(of)
            }
            Self::Restoring { to, task, work } => {
                info("backup-restored", format!("task {task} was requested to {work}")).of(to)
            }
            Self::Deleted { backup, target } => {
                info("backup-deleted", format!("backup {backup:.8} deleted from target {target}"))
            }
            Self::Policy { name, is_set } => {
                info("backup-policy-changed", format!("backup policy {name} {}", set_or_removed(is_set)))
            }
            Self::LossAccepted { target } => info(
                "backup-loss-accepted",
                format!("the backups that have vanished from target {target} were given up"),
            ),
            Self::KeyAdded { target } => info(
                "backup-key-added",
                format!(
                    "the password of backup target {target} had a byte order mark or white space around it; its \
                     repository now also opens without them, as restic needs"
                ),
            ),
            Self::KeyMissing { target, reason } => warning(
                "backup-key-missing",
                format!(
                    "the password of backup target {target} has a byte order mark or white space around it, so keep its \
                     file; restic needs a key without them, which cannot be added yet: {reason}"
                ),
            ),
            Self::PasswordShown { target } => {
                info("backup-password-shown", format!("the password of backup target {target} was shown"))
            }
            Self::PasswordConfirmed { target } => info(
                "backup-password-confirmed",
                format!("the password of backup target {target} was confirmed as stored elsewhere"),
            ),
        }
    }
}

/// A join token's ID, and its creator if that is known.
#[derive(Clone, Debug)]
pub struct JoinTokenName {
    pub id: String,
    pub creator: Option<String>,
}

impl core::fmt::Display for JoinTokenName {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "join token {} of {}", self.id, self.creator.as_deref().unwrap_or("an unknown creator"))
    }
}

/// A change to credentials, or a login. No variant may hold a secret.
#[derive(Clone, Debug)]
pub enum AccessAction {
    ApiTokenCreated { name: String, role: String },
    ApiTokenDeleted { name: String },
    AdminTokenRotated,
    JoinTokenCreated { id: String },
    JoinTokenDeleted { id: String },
    TrustResetStarted,
    HostRejoined { name: String, token: JoinTokenName },
    JoinTokenMisused { token: JoinTokenName, used_by: Option<String> },
    CredentialAdopted { kind: String, name: String, departed: alloc::vec::Vec<String> },
    CertificateInstalled { name: String, until: String },
    CertificateRemoved { name: String },
    ProviderSet { name: String, issuer: String, is_new: bool },
    ProviderRemoved { name: String },
    ProviderFailed { name: String, why: String },
    LoginWithoutRole { provider: String, user: String, subject: String, groups: usize },
    ChapSet { user: String },
    ChapRemoved { user: String },
    LoginLinkCreated { role: String },
    ConsoleOpened { role: String },
}

impl AccessAction {
    pub(crate) fn describe(self) -> Entry {
        match self {
            Self::ApiTokenCreated { name, role } => {
                info("api-token-created", format!("API token {name} was created with the role {role}"))
            }
            Self::ApiTokenDeleted { name } => {
                info("api-token-deleted", format!("API token {name} was revoked"))
            }
            Self::AdminTokenRotated => info("admin-token-rotated", "the admin token was replaced"),
            Self::TrustResetStarted => {
                info("trust-reset", "a trust reset was started, and all tokens were revoked")
            }
            Self::HostRejoined { name, token } => {
                info("host-rejoined", format!("{name} rejoined with a new key and {token}"))
            }
            Self::JoinTokenMisused { token, used_by } => {
                let fate =
                    used_by.map_or("was revoked".into(), |host| format!("has already admitted {host}"));
                warning("token-misused", format!("a join was refused, because {token} {fate}"))
            }
            Self::CredentialAdopted { kind, name, departed } => {
                let left = if departed.is_empty() {
                    String::new()
                } else {
                    format!(" from {}", departed.join(", "))
                };
                info("credential-adopted", format!("the credential {kind} {name} was adopted{left}"))
            }
            Self::JoinTokenCreated { id } => info("token-created", format!("join token {id} was created")),
            Self::JoinTokenDeleted { id } => info("token-deleted", format!("join token {id} was revoked")),
            Self::CertificateInstalled { name, until } => info(
                "certificate-installed",
                format!("a certificate for {name} was installed, valid until {until}"),
            ),
            Self::CertificateRemoved { name } => {
                info("certificate-removed", format!("the certificate for {name} was removed"))
            }
            Self::ProviderSet { name, issuer, is_new: true } => {
                info("login-provider-added", format!("login provider {name} at {issuer} was added"))
            }
            Self::ProviderSet { name, issuer, is_new: false } => {
                info("login-provider-changed", format!("login provider {name} at {issuer} was changed"))
            }
            Self::ProviderRemoved { name } => {
                info("login-provider-removed", format!("login provider {name} was removed"))
            }
            Self::ProviderFailed { name, why } => {
                warning("login-provider-failed", format!("a login at provider {name} failed")).because(why)
            }
            Self::LoginWithoutRole { provider, user, subject, groups } => {
                info("login-without-role", format!("{provider}:{user} has no role, and was not let in"))
                    .about("subject_id", subject)
                    .about("groups", groups)
            }
            Self::ChapSet { user } => info("chap-set", format!("the secret of CHAP account {user} was set")),
            Self::ChapRemoved { user } => info("chap-set", format!("CHAP account {user} was removed")),
            Self::LoginLinkCreated { role } => {
                info("login-link-created", format!("a console login link was created with the role {role}"))
            }
            Self::ConsoleOpened { role } => {
                info("console-opened", format!("the console was opened, with the role {role}"))
            }
        }
    }
}

fn loss(is_accepted: bool) -> &'static str {
    if is_accepted { ", accepting the loss of acknowledged writes" } else { "" }
}

fn set_or_removed(is_set: bool) -> &'static str {
    if is_set { "set" } else { "removed" }
}
