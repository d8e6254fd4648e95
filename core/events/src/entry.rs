//! An event in words, ready for the log.

use crate::Clue;
use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
};
use core::fmt::{self, Display};
use holdfast_alarm::{Code, ObjectType, Severity, Subject, host_label};
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};

/// The severity level of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum EventLevel {
    /// Normal operation.
    #[default]
    Info,
    /// Part of the cluster is missing or degraded.
    Warning,
    /// An operator must act.
    Error,
}

impl From<Severity> for EventLevel {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Critical => Self::Error,
            Severity::Warning => Self::Warning,
            Severity::Info => Self::Info,
        }
    }
}

/// A VM, a volume or an image, by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Object {
    Vm(String),
    Volume(String),
    Image(String),
}

impl Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vm(name) => write!(f, "virtual machine {name}"),
            Self::Volume(name) => write!(f, "volume {name}"),
            Self::Image(name) => write!(f, "image {name}"),
        }
    }
}

/// The names of the hosts, as the host that logs an event knows them.
pub struct Hosts<'a> {
    own: HostId,
    name_of: &'a dyn Fn(HostId) -> Option<String>,
}

impl<'a> Hosts<'a> {
    pub fn new(own: HostId, name_of: &'a dyn Fn(HostId) -> Option<String>) -> Self {
        Self { own, name_of }
    }

    pub(crate) fn own(&self) -> HostId {
        self.own
    }

    pub(crate) fn own_name(&self) -> String {
        self.name(self.own)
    }

    /// Returns the words for a host in a message.
    pub(crate) fn name(&self, host: HostId) -> String {
        host_label(host, (self.name_of)(host).as_deref())
    }
}

/// An entry for the event log, which adds the time and a sequence number.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    pub level: EventLevel,
    /// The name of the host that logs the event.
    pub host_name: String,
    /// The user or component that caused the event.
    pub actor: String,
    /// The word by which scripts recognise the event.
    pub kind: &'static str,
    pub message: String,
    pub reason: String,
    /// The affected objects by type. The event appears in the history of each.
    pub subjects: BTreeMap<String, String>,
    pub clue: Option<Clue>,
}

pub(crate) fn info(kind: &'static str, message: impl Into<String>) -> Entry {
    Entry::new(EventLevel::Info, kind, message)
}

pub(crate) fn warning(kind: &'static str, message: impl Into<String>) -> Entry {
    Entry::new(EventLevel::Warning, kind, message)
}

pub(crate) fn error(kind: &'static str, message: impl Into<String>) -> Entry {
    Entry::new(EventLevel::Error, kind, message)
}

impl Entry {
    pub(crate) fn new(level: EventLevel, kind: &'static str, message: impl Into<String>) -> Self {
        Self { level, actor: "host".into(), kind, message: message.into(), ..Self::default() }
    }

    /// Sets the actor.
    pub fn by(self, actor: impl Into<String>) -> Self {
        Self { actor: actor.into(), ..self }
    }

    /// Adds a subject.
    pub fn about(mut self, key: &str, value: impl Display) -> Self {
        self.subjects.insert(key.into(), value.to_string());
        self
    }

    pub(crate) fn with_clue(self, clue: Clue) -> Self {
        Self { clue: Some(clue), ..self }
    }

    /// Marks the entry as a [`Clue::Fault`].
    pub(crate) fn sign_of(self, code: Code, object_type: ObjectType, id: impl Display) -> Self {
        self.with_clue(Clue::Fault { code, subject: Subject::new(object_type, id) })
    }

    pub(crate) fn because(self, reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), ..self }
    }

    pub(crate) fn of(self, object: impl Into<Option<Object>>) -> Self {
        match object.into() {
            Some(Object::Vm(name)) => self.about("vm", name),
            Some(Object::Volume(name)) => self.about("volume", name),
            Some(Object::Image(name)) => self.about("image", name),
            None => self,
        }
    }

    pub(crate) fn on_disk(self, disk: impl Display) -> Self {
        self.by(format!("disk {disk}")).about("disk", disk)
    }

    pub(crate) fn held_by(mut self, holders: Option<String>) -> Self {
        self.message.extend(holders.map(|holders| format!("; its space is held by {holders}")));
        self
    }
}
