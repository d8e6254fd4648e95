//! Finds the faults that a host's own devices show: flapping links, bonds without redundancy, and raised internal ports
//! of Open vSwitch. Links and bonds count only if the storage or a guest network uses them.

use crate::text::list;
use crate::{DeviceFault, Scope};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::{format, string::String, vec::Vec};
use holdfast_alarm::Code;
use holdfast_types::{Duration, RaisedLink, Time, UnixSeconds};

/// Number of changes of the carrier within [`FLAP_WINDOW`] at which a link flaps. Replugging a cable twice is fewer.
const FLAP_CHANGES: usize = 5;
const FLAP_WINDOW: Duration = Duration::from_secs(600);
/// Time without a change after which a link has stopped flapping.
const FLAP_CALM: Duration = Duration::from_secs(120);
/// Time for which a bond's member must stay down. A flapping member returns sooner, and LACP needs a few seconds.
const MEMBER_DOWN: Duration = Duration::from_secs(15);
/// Time by which the guard's record may precede the end of a look that still saw the port down.
const LOOK_SECONDS: u64 = 10;
const MAX_FAULTS: usize = 32;
const MAX_AUTHOR_BYTES: usize = 300;

/// The role of a device, which decides the faults that it can have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeviceKind {
    #[default]
    Other,
    /// A bond of the kernel or of Open vSwitch.
    Bond,
    /// An internal port of Open vSwitch, such as a bridge's own port.
    InternalPort,
    /// The port of a datapath itself, which no configuration raises.
    Datapath,
}

/// The state of a network device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Device {
    pub kind: DeviceKind,
    /// The devices that carry this device's traffic: a bridge's uplinks, a bond's members, or a VLAN's parent.
    pub lower: BTreeSet<String>,
    /// True if the device is administratively up.
    pub is_up: bool,
    /// True if the device has a carrier, and its bond can use it.
    pub is_working: bool,
    /// True if the host uses the device: it has an address, or another device builds on it.
    pub is_used: bool,
    pub carrier_changes: u64,
}

#[derive(Clone, Debug, Default)]
struct History {
    device: Device,
    /// The times of the last changes of the carrier.
    changes: VecDeque<Time>,
    /// The last time at which the device changed, or was first seen.
    steady_since: Time,
    /// The last time at which the device was administratively down.
    seen_down: Option<UnixSeconds>,
}

impl History {
    fn flaps(&self, now: Time) -> bool {
        let (Some(first), Some(last)) = (self.changes.front(), self.changes.get(FLAP_CHANGES - 1)) else {
            return false;
        };
        last.since(*first) <= FLAP_WINDOW && now.since(*last) < FLAP_CALM
    }

    fn is_idle_port(&self) -> bool {
        let Device { kind, is_up, is_used, .. } = self.device;
        is_up && (kind == DeviceKind::Datapath || kind == DeviceKind::InternalPort && !is_used)
    }
}

/// The recent history of a host's devices.
#[derive(Clone, Debug, Default)]
pub struct DeviceWatch {
    now: Time,
    devices: BTreeMap<String, History>,
}

impl DeviceWatch {
    /// Takes the current state of the host's devices, by name.
    pub fn observe(&mut self, now: Time, clock: UnixSeconds, devices: BTreeMap<String, Device>) {
        self.now = now;
        self.devices.retain(|name, _| devices.contains_key(name));
        for (name, device) in devices {
            let new = || History { device: device.clone(), steady_since: now, ..History::default() };
            let history = self.devices.entry(name).or_insert_with(new);
            let counted = device.carrier_changes.saturating_sub(history.device.carrier_changes);
            // A bond may drop a member that keeps its carrier.
            let changes = counted.max(u64::from(device.is_working != history.device.is_working));
            history.changes.extend((0..changes).take(FLAP_CHANGES).map(|_| now));
            history.changes.drain(..history.changes.len().saturating_sub(FLAP_CHANGES));
            if device != history.device {
                history.steady_since = now;
            }
            history.seen_down = (!device.is_up).then_some(clock).or(history.seen_down);
            history.device = device;
        }
    }

    /// Returns true if [`Self::faults`] needs the guard's records.
    pub fn needs_authors(&self) -> bool {
        self.devices.values().any(History::is_idle_port)
    }

    /// Returns the faults. `roots` has the top device of each network. `has_alarm` tells whether a device has an alarm
    /// already, which must outlast a restart of the daemon.
    pub fn faults(
        &self,
        roots: &[(Scope, &str)],
        raised: &[RaisedLink],
        has_alarm: impl Fn(&str) -> bool,
    ) -> Vec<DeviceFault> {
        let mut scopes = self.scopes(roots);
        let faults = self.devices.iter().filter_map(|(name, history)| {
            let scopes = scopes.remove(name.as_str()).unwrap_or_default();
            let (code, text) = match history.device.kind {
                DeviceKind::InternalPort | DeviceKind::Datapath => {
                    let record = raised.iter().find(|record| record.link == *name);
                    (Code::SwitchPortRaised, raised_port(history, record, has_alarm(name))?)
                }
                _ if scopes.is_empty() => return None,
                DeviceKind::Bond => (Code::BondDegraded, self.degraded_bond(history, has_alarm(name))?),
                DeviceKind::Other => (Code::LinkFlapping, self.flapping_link(name, history)?),
            };
            Some(DeviceFault { code, device: name.clone(), scopes, text })
        });
        faults.take(MAX_FAULTS).collect()
    }

    /// Returns true if every way from `bridge` to the wire has a device that is down or lacks a carrier.
    pub fn is_unplugged(&self, bridge: &str) -> bool {
        let mut seen = BTreeSet::new();
        let mut due = Vec::from([bridge]);
        while let Some(name) = due.pop() {
            let Some(History { device, .. }) = self.devices.get(name) else { return false };
            // The bridges and bonds of Open vSwitch forward without being up.
            if seen.insert(name) && (device.kind != DeviceKind::Other || device.is_up && device.is_working) {
                if device.lower.is_empty() {
                    return false;
                }
                due.extend(device.lower.iter().map(String::as_str));
            }
        }
        true
    }

    /// Returns the networks that use each device.
    fn scopes<'a>(&'a self, roots: &[(Scope, &'a str)]) -> BTreeMap<&'a str, BTreeSet<Scope>> {
        let mut scopes = BTreeMap::<_, BTreeSet<_>>::new();
        let mut due = roots.to_vec();
        while let Some((scope, name)) = due.pop() {
            if let Some(history) = self.devices.get(name)
                && scopes.entry(name).or_default().insert(scope)
            {
                due.extend(history.device.lower.iter().map(|lower| (scope, lower.as_str())));
            }
        }
        scopes
    }

    fn flapping_link(&self, name: &str, link: &History) -> Option<String> {
        // The devices above a link only follow it.
        if !link.device.lower.is_empty() || !link.flaps(self.now) {
            return None;
        }
        let bond = self
            .devices
            .iter()
            .find(|(_, it)| it.device.kind == DeviceKind::Bond && it.device.lower.contains(name));
        let what = bond.map_or_else(|| "the link".into(), |(bond, _)| format!("this member of bond {bond}"));
        Some(format!("{what} keeps going down and up"))
    }

    fn degraded_bond(&self, bond: &History, has_alarm: bool) -> Option<String> {
        let is_steady = |it: &History| self.now.since(it.steady_since) >= MEMBER_DOWN;
        let is_lost = |it: &History| !it.device.is_working && is_steady(it) && !it.flaps(self.now);
        let (lost, left): (Vec<_>, Vec<_>) =
            bond.device.lower.iter().partition(|name| self.devices.get(*name).is_none_or(is_lost));
        let left = match left[..] {
            _ if !has_alarm && lost.is_empty() && !is_steady(bond) => return None,
            [] => "no member".into(),
            [last] => format!("only {last}"),
            _ => return None,
        };
        // The kernel lists no member whose card has vanished, or was not found at boot.
        Some(match lost.is_empty() {
            true => format!("the bond has {left} left; any other card is gone, or has not joined it"),
            false => format!("the bond has {left} left; it has lost {}", list("member", lost)),
        })
    }
}

/// Describes a raised port. Many hosts raise a bridge's port at boot, so a port that was always up is no fault.
fn raised_port(port: &History, record: Option<&RaisedLink>, has_alarm: bool) -> Option<String> {
    let record =
        record.filter(|it| port.seen_down.is_none_or(|down| it.at.0.saturating_add(LOOK_SECONDS) >= down.0));
    let is_odd = has_alarm
        || port.device.kind == DeviceKind::Datapath
        || port.seen_down.is_some()
        || record.is_some_and(|it| it.is_by_job);
    (port.is_idle_port() && is_odd).then(|| {
        let author = record.map(|it| {
            it.author[..it.author.floor_char_boundary(MAX_AUTHOR_BYTES)].replace(char::is_control, "")
        });
        let by =
            author.map_or_else(|| "; no guard has seen by whom".into(), |author| format!(" by {author}"));
        format!("this internal port of Open vSwitch was raised{by}")
    })
}
