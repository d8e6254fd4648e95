//! The history of a VM.

use crate::Event;
use crate::entry::{Entry, EventLevel, Hosts, info, warning};
use alloc::{format, string::String, vec::Vec};
use core::time::Duration;
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};

/// The way in which a VM's process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Exit {
    Stopped,
    ShutDown,
    /// The process could not be started.
    Refused,
    /// The daemon found no trace of the process.
    Lost,
    /// The guest's kernel panicked.
    Panicked,
    Crashed,
    /// The guest powered off during a shutdown of the cluster.
    WithCluster,
    /// The guest did not power off in time during a shutdown of the cluster.
    ForcedOff,
}

/// An operator's request for a power state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PowerRequest {
    Start,
    ShutDown,
    Stop,
    Restart,
}

/// Something that happened to a VM, or was asked of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VmEvent {
    Created {
        image: Option<String>,
    },
    Cloned {
        origin: String,
    },
    Deleted {
        held_by: Option<String>,
    },
    Changed {
        settings: String,
    },
    DiskAdded {
        volume: String,
    },
    DeletionRequested {
        is_permanent: bool,
    },
    /// A deletion that waited for the guest has taken effect.
    DeletionFinished,
    DiskDeletionRequested {
        volume: String,
    },
    DiskDetaching {
        volume: String,
    },
    /// The removal of a disk was withdrawn.
    DiskKept {
        volume: String,
    },
    InterfaceKept {
        mac: String,
    },
    InterfaceAdded {
        network: String,
    },
    InterfaceChanged {
        mac: String,
        network: String,
        settings: String,
    },
    InterfaceDetaching {
        mac: String,
    },
    PowerRequested {
        request: PowerRequest,
    },
    Reset,
    Started {
        host: HostId,
        failed_host: Option<HostId>,
    },
    /// The VM has waited for its predecessors, and starts now. `unready` names the predecessors that were not ready within
    /// the time limit.
    Waited {
        seconds: u32,
        unready: Vec<String>,
    },
    /// The process has ended. It has no `pid` if it ended before the daemon started.
    Ended {
        exit: Exit,
        reason: String,
        pid: Option<u32>,
    },
    Paused,
    Frozen,
    /// A port's filter has dropped frames by this rule. `can_be_allowed` is true if the rule is named after an allowance.
    FramesDropped {
        mac: String,
        rule: String,
        frames: u64,
        can_be_allowed: bool,
    },
    MigrationRequested {
        to: HostId,
    },
    /// The leader has started a migration. `purpose` is a phrase such as "to keep rule dcs".
    MigrationPlanned {
        to: HostId,
        purpose: String,
    },
    /// The leader has given up returning the VM to its host after maintenance.
    NotReturned,
    Migrated {
        to: HostId,
        took: Duration,
        downtime: Duration,
    },
    Renamed {
        from: String,
    },
    Labelled {
        tags: Vec<String>,
        has_new_note: bool,
    },
}

impl VmEvent {
    /// Names the VM to which the event belongs.
    pub fn of(self, vm: &str) -> Event {
        Event::Vm { name: vm.into(), event: self }
    }

    pub(crate) fn describe(self, vm: &str, hosts: &Hosts) -> Entry {
        match self {
            Self::Created { image } => {
                let from = image.map(|image| format!(" from image {image}")).unwrap_or_default();
                info("vm-created", format!("virtual machine {vm} created{from}"))
            }
            Self::Cloned { origin } => {
                info("vm-created", format!("virtual machine {vm} created as a clone of {origin}"))
            }
            Self::Deleted { held_by } => {
                info("vm-deleted", format!("virtual machine {vm} and its own disks deleted")).held_by(held_by)
            }
            Self::Changed { settings } => {
                info("vm-changed", format!("virtual machine {vm} was changed: {settings}"))
            }
            Self::DiskAdded { volume } => {
                info("vm-changed", format!("virtual machine {vm} now has disk {volume}"))
                    .about("volume", volume)
            }
            Self::DeletionRequested { is_permanent } => {
                let fate = if is_permanent { "be deleted permanently" } else { "go to the recycle bin" };
                info("vm-changed", format!("virtual machine {vm} was requested to stop and {fate}"))
            }
            Self::DeletionFinished => {
                info("vm-deleted", format!("virtual machine {vm} and its own disks deleted"))
                    .by("control")
                    .because("its deletion was requested, and its process has ended")
            }
            Self::DiskDeletionRequested { volume } => info(
                "vm-changed",
                format!("virtual machine {vm} was requested to detach disk {volume} and delete it"),
            ),
            Self::DiskDetaching { volume } => {
                info("vm-changed", format!("virtual machine {vm} was requested to detach disk {volume}"))
                    .about("volume", volume)
            }
            Self::DiskKept { volume } => info(
                "vm-changed",
                format!("virtual machine {vm} keeps disk {volume}, which was being detached"),
            )
            .about("volume", volume),
            Self::InterfaceKept { mac } => info(
                "vm-changed",
                format!("virtual machine {vm} keeps interface {mac}, which was being detached"),
            ),
            Self::InterfaceAdded { network } => {
                info("vm-changed", format!("virtual machine {vm} has a new interface on network {network}"))
            }
            Self::InterfaceChanged { mac, network, settings } => info(
                "vm-changed",
                format!("virtual machine {vm} has interface {mac} on network {network}{settings}"),
            ),
            Self::InterfaceDetaching { mac } => {
                info("vm-changed", format!("virtual machine {vm} was requested to detach interface {mac}"))
            }
            Self::PowerRequested { request } => {
                let verb = match request {
                    PowerRequest::Start => "start",
                    PowerRequest::ShutDown => "shut down",
                    PowerRequest::Stop => "stop immediately",
                    PowerRequest::Restart => "restart",
                };
                info("vm-wanted", format!("virtual machine {vm} was requested to {verb}"))
            }
            Self::Renamed { from } => {
                info("vm-changed", format!("virtual machine {from} was renamed to {vm}"))
            }
            Self::Labelled { tags, has_new_note } => {
                let tags =
                    if tags.is_empty() { "no tags".into() } else { format!("the tags {}", tags.join(", ")) };
                let note = if has_new_note { ", and its note was changed" } else { "" };
                info("vm-changed", format!("virtual machine {vm} has {tags}{note}"))
            }
            Self::Waited { unready, .. } if unready.is_empty() => {
                info("vm-waited", format!("virtual machine {vm} has waited for its turn in the start order"))
                    .by("control")
            }
            Self::Waited { seconds, unready } => warning(
                "vm-started-early",
                format!("virtual machine {vm} no longer waits for {}", unready.join(", ")),
            )
            .by("control")
            .because(format!("the limit of its start order has passed after {seconds} s")),
            Self::Reset => info("vm-reset", format!("virtual machine {vm} was reset")),
            Self::Started { host: host_id, failed_host } => {
                let message = format!("virtual machine {vm} starts on {}", hosts.name(host_id));
                let (level, reason) = match failed_host.map(|failed| hosts.name(failed)) {
                    Some(failed) => {
                        (EventLevel::Warning, format!("it ran on {failed}, which does not answer"))
                    }
                    None => (EventLevel::Info, "its desired state is running".into()),
                };
                Entry::new(level, "vm-started", message).by("control").because(reason).about("host", host_id)
            }
            Self::Ended { exit, reason, .. } => {
                let (level, verb) = match exit {
                    Exit::Stopped | Exit::ShutDown | Exit::WithCluster => (EventLevel::Info, "exited"),
                    Exit::ForcedOff => (EventLevel::Warning, "was forced off"),
                    Exit::Refused => (EventLevel::Error, "could not start"),
                    Exit::Lost => (EventLevel::Error, "was lost"),
                    Exit::Panicked | Exit::Crashed => (EventLevel::Error, "crashed"),
                };
                Entry::new(level, "vm-ended", format!("virtual machine {vm} {verb} on {}", hosts.own_name()))
                    .by("agent")
                    .because(reason)
            }
            Self::Paused => {
                let host = hosts.own_name();
                warning("vm-paused", format!("virtual machine {vm} is paused on {host}"))
                    .by("agent")
                    .because(format!("{host} cannot reach a majority, so another host may start the VM"))
            }
            Self::FramesDropped { mac, rule, frames, can_be_allowed } => {
                let what = format!(
                    "the filter of virtual machine {vm} has dropped {frames} frames from {mac} ({rule})"
                );
                warning("vm-frames-dropped", what).by("agent").because(match can_be_allowed {
                    true => format!("they need `holdfast vm interface set {vm} {mac} --allow {rule}`"),
                    false => "the interface's network does not carry such frames".into(),
                })
            }
            Self::Frozen => {
                warning("vm-frozen", format!("virtual machine {vm} is frozen on {}", hosts.own_name()))
                    .by("agent")
                    .because(
                        "its lease has ended; it continues when a majority confirms that it has no successor",
                    )
            }
            Self::MigrationRequested { to } => info(
                "vm-migrates",
                format!("virtual machine {vm} was requested to migrate to {}", hosts.name(to)),
            ),
            Self::MigrationPlanned { to, purpose } => {
                info("vm-migrates", format!("virtual machine {vm} migrates to {} {purpose}", hosts.name(to)))
                    .by("control")
            }
            Self::NotReturned => warning(
                "vm-not-returned",
                format!("virtual machine {vm} does not return to its host after maintenance"),
            )
            .by("control")
            .because(format!("it cannot migrate there by itself; try `holdfast vm migrate {vm} --to HOST`")),
            Self::Migrated { to, took, downtime } => {
                let source = hosts.own_name();
                let target = hosts.name(to);
                let seconds = took.as_secs_f64();
                let ms = downtime.as_millis();

                info("vm-migrated", format!("virtual machine {vm} migrated from {source} to {target}"))
                    .by("agent")
                    .because(format!("took {seconds:.1} s, with {ms} ms of downtime"))
                    .about("host", to)
            }
        }
    }
}
