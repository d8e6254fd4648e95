//! The representation of a problem in the API and in alarms.

use crate::Code;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};

/// The severity of a problem, based on its impact.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// The condition is intentional or resolves automatically.
    #[default]
    Info,
    /// Service continues, but an operator should act within days.
    Warning,
    /// Data or virtual machines are unavailable, or will be after one more fault.
    Critical,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        })
    }
}

/// The type of an object in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ObjectType {
    /// The cluster itself.
    #[default]
    Cluster,
    /// A host, identified by its ID.
    Host,
    /// A disk, identified by its ID.
    Disk,
    /// A pool, identified by its name.
    Pool,
    /// A volume, identified by its name.
    Volume,
    /// A virtual machine, identified by its name.
    Vm,
    /// An image, identified by its name.
    Image,
    /// A network, identified by its name.
    Network,
    /// A task, identified by its ID.
    Task,
    /// The network path between two hosts, identified by both host IDs, such as `1-2`.
    Path,
    /// An alarm, identified by its ID.
    Alarm,
    /// A finding of the guard, identified by its ID.
    Finding,
    /// A host's network device, or its connection to a guest network, such as `2/eth1` or `2/lan`.
    Link,
    /// A snapshot. Only errors name this type.
    Snapshot,
    /// An interface. Only errors name this type.
    Interface,
    /// An API token. Only errors name this type.
    ApiToken,
    /// A local user. Only errors name this type.
    User,
    /// A grant. Only errors name this type.
    Grant,
    /// An alarm target. Only errors name this type.
    AlarmTarget,
    /// A mute. Only errors name this type.
    Mute,
    /// A backup. Only errors name this type.
    Backup,
    /// A backup target. Only errors name this type.
    BackupTarget,
    /// A bin entry. Only errors name this type.
    BinEntry,
    /// A backup policy. Only errors name this type.
    BackupPolicy,
    /// A login provider, identified by its name.
    LoginProvider,
    /// A placement rule, identified by its name.
    Rule,
}

impl ObjectType {
    /// Returns the word for this type in the API.
    pub const fn word(self) -> &'static str {
        match self {
            ObjectType::Cluster => "cluster",
            ObjectType::Host => "host",
            ObjectType::Disk => "disk",
            ObjectType::Pool => "pool",
            ObjectType::Volume => "volume",
            ObjectType::Vm => "vm",
            ObjectType::Image => "image",
            ObjectType::Network => "network",
            ObjectType::Rule => "rule",
            ObjectType::Task => "task",
            ObjectType::Path => "path",
            ObjectType::Alarm => "alarm",
            ObjectType::Finding => "finding",
            ObjectType::Link => "link",
            ObjectType::Snapshot => "snapshot",
            ObjectType::Interface => "interface",
            ObjectType::ApiToken => "api-token",
            ObjectType::User => "user",
            ObjectType::Grant => "grant",
            ObjectType::AlarmTarget => "alarm-target",
            ObjectType::LoginProvider => "login-provider",
            ObjectType::Mute => "mute",
            ObjectType::Backup => "backup",
            ObjectType::BackupTarget => "backup-target",
            ObjectType::BinEntry => "bin-entry",
            ObjectType::BackupPolicy => "backup-policy",
        }
    }

    /// Returns the indefinite article for the type's noun.
    pub const fn article(self) -> &'static str {
        match self {
            Self::Image | Self::Interface | Self::Alarm | Self::AlarmTarget | Self::ApiToken => "an",
            _ => "a",
        }
    }
}

/// Writes the noun for messages.
impl fmt::Display for ObjectType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Vm => "virtual machine",
            Self::ApiToken => "API token",
            Self::AlarmTarget => "alarm target",
            Self::BackupTarget => "backup target",
            Self::LoginProvider => "login provider",
            Self::BinEntry => "bin entry",
            Self::BackupPolicy => "backup policy",
            other => other.word(),
        })
    }
}

/// The object that a problem affects.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Subject {
    /// The type of the object.
    #[serde(rename = "type")]
    pub object_type: ObjectType,
    /// The name or ID of the object. Empty for the cluster itself. A failure domain has the type `cluster`, and its name
    /// with the IDs of its hosts, such as `room-a/1-2`.
    pub id: String,
}

impl Subject {
    pub fn cluster() -> Self {
        Self::default()
    }
    pub fn new(object_type: ObjectType, id: impl ToString) -> Self {
        Self { object_type, id: id.to_string() }
    }
    /// Returns the subject for a host's network device, or for its connection to a guest network.
    pub fn link(host: HostId, name: &str) -> Self {
        Self::new(ObjectType::Link, format_args!("{host}/{name}"))
    }
    pub fn path(from: HostId, to: HostId) -> Self {
        Self::new(ObjectType::Path, format_args!("{from}-{to}"))
    }
    /// Returns the subject for a failure domain. It has no type of its own, because version 0.1 could not read one.
    pub fn domain(name: &str, hosts: impl Iterator<Item = HostId>) -> Self {
        let hosts = Vec::from_iter(hosts.map(|host| host.to_string())).join("-");
        Self::new(ObjectType::Cluster, format_args!("{name}/{hosts}"))
    }
    /// Returns the name of a failure domain, and the IDs of its hosts as text.
    pub(crate) fn as_domain(&self) -> Option<(&str, &str)> {
        self.id.rsplit_once('/').filter(|_| self.object_type == ObjectType::Cluster)
    }
    /// Returns the host itself, the host of a link, both ends of a path, or the hosts of a failure domain.
    pub fn hosts(&self) -> impl Iterator<Item = HostId> {
        let domain = self.as_domain().map(|(_, hosts)| hosts);
        let count = match self.object_type {
            _ if domain.is_some() => usize::MAX,
            ObjectType::Host | ObjectType::Link => 1,
            ObjectType::Path => 2,
            _ => 0,
        };
        domain.unwrap_or(&self.id).split(['/', '-']).take(count).filter_map(|id| id.parse().ok().map(HostId))
    }
    /// Returns the name of a link's device or network.
    pub fn link_name(&self) -> Option<&str> {
        self.id.split_once('/').filter(|_| self.object_type == ObjectType::Link).map(|(_, name)| name)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((name, _)) = self.as_domain() {
            return write!(f, "domain {name}");
        }
        let object_type = self.object_type.word();
        match self.id.as_str() {
            "" => f.write_str(object_type),
            id => write!(f, "{object_type} {id}"),
        }
    }
}

/// A current problem in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Problem {
    /// The type of the problem.
    pub code: Code,
    /// The severity of the problem.
    pub severity: Severity,
    /// The affected object.
    pub subject: Subject,
    /// A one-line description of the problem.
    pub summary: String,
    /// The recommended action, in one line. Empty if there is none.
    pub advice: String,
    /// The time when the problem began according to the responding host, in milliseconds since 1970.
    pub since_ms: Option<u64>,
    /// The number of volumes, VMs, hosts or backup targets that the problem covers, or 0 if it counts none.
    #[serde(default)]
    pub affected: u32,
}

impl Problem {
    /// Creates a problem with the default severity and advice of `code`.
    pub fn new(code: Code, subject: Subject, summary: String) -> Self {
        let entry = code.entry();
        Self {
            code,
            severity: entry.severity,
            subject,
            summary,
            advice: entry.advice.into(),
            since_ms: None,
            affected: 0,
        }
    }
    /// Replaces the default advice.
    #[must_use]
    pub fn advice(mut self, advice: impl Into<String>) -> Self {
        self.advice = advice.into();
        self
    }
    /// Sets the number of affected objects. An alarm notifies again when it rises.
    #[must_use]
    pub fn affecting(self, count: usize) -> Self {
        Self { affected: count as u32, ..self }
    }
    /// Returns the problem among `all` from which this one follows, and which follows from no other.
    pub fn cause_in<'a>(&'a self, all: &'a [Problem]) -> Option<&'a Problem> {
        crate::causes::first_cause(self, all.iter())
    }
    /// Returns the key that identifies the same problem over time.
    pub fn key(&self) -> (Code, &Subject) {
        (self.code, &self.subject)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.advice.as_str() {
            "" => f.write_str(&self.summary),
            advice => write!(f, "{}: {advice}", self.summary),
        }
    }
}
