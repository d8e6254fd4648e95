//! All probes of one host.

use super::pings;
use super::survey::Survey;
use super::sys::Wire;
use super::taps::{ProbedNetwork, Taps};
use crate::{Bridges, SwitchFault};
use holdfast_alarm::Code;
use holdfast_netcheck::{
    AddressWatch, DeviceFault, DeviceWatch, HostReport, Key, Order, Pinger, Scope, probe_mac,
};
use holdfast_types::{HostId, RaisedLink, Time, UnixSeconds};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::UdpSocket;

/// The facts that [`HostProbes::look`] needs from the daemon.
#[derive(Clone, Debug)]
pub struct Situation {
    pub now: Time,
    pub clock: UnixSeconds,
    /// The guest networks, by ID.
    pub networks: BTreeMap<u64, ProbedNetwork>,
    /// The IDs of the networks on which this host runs a VM.
    pub used: BTreeSet<u64>,
    /// False if no other machine could receive this host's probes.
    pub has_peers: bool,
    /// The internal ports and bonds of this host that have an active alarm.
    pub alarmed_devices: BTreeSet<String>,
}

/// A host's sockets and taps, with their latest observations.
#[derive(Debug)]
pub struct HostProbes {
    key: Key,
    host: HostId,
    address: SocketAddr,
    bridges: Arc<Bridges>,
    pinger: Mutex<Pinger>,
    taps: Taps,
    faults: Mutex<Vec<DeviceFault>>,
    unplugged: Mutex<BTreeSet<u64>>,
    /// The state that is kept between calls of [`Self::look`]. `None` after [`Self::stop`].
    looks: tokio::sync::Mutex<Option<Looks>>,
}

#[derive(Debug)]
struct Looks {
    survey: Survey,
    devices: DeviceWatch,
    address: AddressWatch,
    /// The packet socket on the storage device, with that device's index.
    wire: Option<(i32, Wire)>,
    /// The steps whose failure has been logged.
    failing: BTreeSet<&'static str>,
}

impl Looks {
    /// Logs the first of a step's consecutive failures. Returns true on success.
    fn note(&mut self, step: &'static str, result: io::Result<()>) -> bool {
        match &result {
            Ok(()) => drop(self.failing.remove(step)),
            Err(error) if self.failing.insert(step) => {
                tracing::warn!(%error, "the network checks cannot {step}")
            }
            Err(_) => {}
        }
        result.is_ok()
    }

    /// Reads the answers to the last probe for a duplicate of this host's address, and sends a new probe.
    fn ask_for_address(&mut self, address: SocketAddr) -> io::Result<()> {
        let answers = self.wire.as_ref().and_then(|(_, wire)| wire.drain().ok()).unwrap_or_default();
        let own = BTreeSet::from_iter(self.survey.links().filter_map(|link| link.mac()));
        self.address.observe(&answers, |mac| own.contains(&mac));
        let link = self.survey.holder_of(address.ip()).filter(|_| !address.ip().is_loopback());
        let Some((index, mac)) = link.and_then(|link| Some((link.index, link.mac()?))) else {
            return Ok(());
        };
        let wire = match self.wire.take() {
            Some((bound, wire)) if bound == index => wire,
            _ => Wire::device(index, self.address.ether_type(), self.address.pattern())?,
        };
        self.wire.insert((index, wire)).1.send(&self.address.probe(mac))
    }
}

impl HostProbes {
    /// Creates the probes. All hosts of the cluster share `key`, and `address` is this host's address.
    pub fn new(key: Key, host: HostId, address: SocketAddr, bridges: Arc<Bridges>) -> Self {
        let looks = Looks {
            survey: Survey::default(),
            devices: DeviceWatch::default(),
            address: AddressWatch::new(address.ip()),
            wire: None,
            failing: BTreeSet::new(),
        };
        let pinger = Pinger::new(key, host, address.is_ipv4()).into();
        Self {
            key,
            host,
            address,
            bridges,
            pinger,
            taps: Taps::default(),
            faults: Mutex::default(),
            unplugged: Mutex::default(),
            looks: Some(looks).into(),
        }
    }

    /// Replaces the key that authenticates pings. The taps keep their addresses.
    pub fn set_ping_key(&self, key: Key) {
        self.pinger.lock().set_key(key);
    }

    /// Pings the other hosts for ever. `first_round` must be far from the rounds of earlier starts.
    pub async fn ping(
        &self,
        socket: UdpSocket,
        first_round: u64,
        peers: impl Fn() -> BTreeMap<HostId, SocketAddr>,
    ) {
        pings::run(socket, self.address, &self.pinger, first_round, peers).await;
    }

    /// Examines the devices and maintains the taps. Awaits `authors`, the guard's record of who brought links up, only if
    /// a port may have been brought up.
    ///
    /// A probe tap is a device through which this host tests a guest network. A step that fails is logged once by `note`.
    pub async fn look(&self, situation: Situation, authors: impl Future<Output = Vec<RaisedLink>>) {
        let Situation { now, clock, networks, used, has_peers, alarmed_devices } = situation;
        let mut looks = self.looks.lock().await;
        let Some(looks) = looks.as_mut() else { return };
        if self.address.ip().is_loopback() && networks.is_empty() {
            // A demo on one machine depends on no device.
            return self.faults.lock().clear();
        }

        let refreshed = looks.survey.refresh().await;
        if !looks.note("list this host's devices", refreshed) {
            return;
        }

        let asked = looks.ask_for_address(self.address);
        looks.note("look for a duplicate of this host's address", asked);
        let storage =
            looks.survey.holder_of(self.address.ip()).map(|link| link.name.clone()).unwrap_or_default();
        self.pinger.lock().describe(storage.clone(), looks.address.rival());

        // Find the faults of the devices below each root: the bridge of a guest network, or the device with the storage
        // address.
        looks.devices.observe(now, clock, looks.survey.devices());
        let raised = if looks.devices.needs_authors() { authors.await } else { Vec::new() };
        let mut roots =
            Vec::from_iter(networks.iter().map(|(id, it)| (Scope::Guest(*id), it.bridge.as_str())));
        roots.push((Scope::Storage, &storage));
        let mut faults = looks.devices.faults(&roots, &raised, |name| alarmed_devices.contains(name));

        // The daemon has no current list of networks before the first status.
        let status = self.bridges.status();
        if let Some(SwitchFault { bridge, reason }) = status.as_ref().and_then(|it| it.switch_fault.clone()) {
            let scopes = roots.iter().filter(|(_, root)| *root == bridge).map(|(scope, _)| *scope).collect();
            faults.push(DeviceFault { code: Code::SwitchUnresponsive, device: bridge, scopes, text: reason });
        }

        // A network that is missing is a fault only if running VMs use it.
        let missing = status.iter().filter(|it| it.switch_fault.is_none()).flat_map(|it| &it.missing);
        for (id, reason) in missing.filter(|(id, _)| used.contains(id)) {
            let Some(device) = networks.get(id).map(|it| it.bridge.clone()) else { continue };
            let code = Code::NetworkUnreachable;
            let text = format!("running VMs have lost their network: {reason}");
            if !faults.iter().any(|it| it.code == code && it.device == device) {
                faults.push(DeviceFault { code, device, scopes: [Scope::Guest(*id)].into(), text });
            }
        }
        *self.faults.lock() = faults;

        *self.unplugged.lock() = networks
            .iter()
            .filter(|(_, it)| looks.devices.is_unplugged(&it.bridge))
            .map(|(id, _)| *id)
            .collect();

        // Remove the probe taps that are no longer needed. If this host has peers, maintain a tap for each network that it
        // provides.
        let Some(status) = status.filter(|_| !self.address.ip().is_loopback()) else { return };
        let mut kept = self
            .taps
            .retain(&self.bridges, &looks.survey, |id| has_peers && networks.contains_key(&id))
            .await;

        for (id, network) in &networks {
            // Each further tap would wait for the same hanging program.
            let hangs = kept.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut);
            if has_peers && status.networks.contains(id) && !hangs {
                let mac = probe_mac(&self.key, *id, self.host);
                kept = self.taps.keep(&self.bridges, &looks.survey, *id, network, mac).await.and(kept);
            }
        }

        looks.note("maintain a probe tap", kept);
    }

    /// Begins the round with this key. Returns the networks on which this host takes part.
    pub fn listen(&self, key: Key) -> BTreeSet<u64> {
        self.taps.listen(key, &self.bridges.status().unwrap_or_default().networks)
    }

    pub async fn send(&self, key: Key, orders: BTreeMap<u64, Order>) {
        self.taps.send(key, orders).await;
    }

    /// Ends the round with this key, and returns all observations.
    pub fn report(&self, key: Key, has_direct_path: impl Fn(HostId) -> bool) -> HostReport {
        let mut report = self.pinger.lock().report(has_direct_path);
        report.faults = self.faults.lock().clone();
        report.taps = self.taps.report(key);
        report.unplugged = self.unplugged.lock().clone();
        report
    }

    /// Returns the storage device of each host, as far as it is known.
    pub fn storage_devices(&self) -> BTreeMap<HostId, String> {
        self.pinger.lock().devices().collect()
    }

    /// Deletes the taps permanently.
    pub async fn stop(&self) {
        if let Some(mut looks) = self.looks.lock().await.take() {
            let removed = self.taps.retain(&self.bridges, &Survey::default(), |_| false).await;
            looks.note("delete a probe tap", removed);
        }
    }
}
