//! The owner of this host's ports and created bridges.
//!
//! A lock orders all changes. Surveys run outside it, so a hanging Open vSwitch does not hold up other bridges.

use crate::filter::{Drops, Filters, Tables};
use crate::name_servers::{DnsFilter, DnsLimit};
use crate::notifications::Notifications;
use crate::ports::{self, Relay};
use crate::survey::{Survey, Unusable};
use crate::{links, ovs, uplinks};
use holdfast_settings::{Port, Vlans};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use tokio::sync::{Mutex, Notify, watch};

/// Interval between reconciliations. An administrator or the host's network manager may have changed something.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(5);

/// A network that this host should offer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostNetwork {
    pub id: u64,
    pub bridge: String,
    /// The device to create the bridge on. `None` means that the host's own configuration provides the bridge.
    pub uplink: Option<String>,
    pub vlans: Vlans,
    /// A number that orders the changes of all networks' settings.
    pub last_change: u64,
}

/// The availability of the networks on this host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgeStatus {
    /// The IDs of the networks that ports can join.
    pub networks: Vec<u64>,
    /// A human-readable reason for each other network, by its ID.
    pub missing: BTreeMap<u64, String>,
    pub switch_fault: Option<SwitchFault>,
    /// The highest [`HostNetwork::last_change`] of the networks that were examined.
    pub last_change: u64,
}

/// A report that Open vSwitch hangs or does not run, although a network needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwitchFault {
    /// The first bridge that is affected.
    pub bridge: String,
    pub reason: String,
}

/// This host's ports, and the bridges that Holdfast creates.
#[derive(Debug, Default)]
pub struct Bridges {
    state: Mutex<State>,
    status: watch::Sender<Option<BridgeStatus>>,
    drops: watch::Sender<BTreeMap<String, Drops>>,
    /// Signals that a port has left its bridge, which may still have a record of it.
    departure: Notify,
    dns: Mutex<DnsFilter>,
    /// Signals that the kernel has taken a filter, so that this host has nftables and the right to use it.
    has_filters: Notify,
}

#[derive(Debug, Default)]
struct State {
    ports: BTreeMap<String, Port>,
    filters: Filters,
    /// The taps that were changed since the current reconciliation began. The reconciliation's survey of them is out of
    /// date.
    touched: BTreeSet<String>,
    /// The last error of each tap that is not connected.
    failing: BTreeMap<String, io::ErrorKind>,
    /// The ports whose taps somebody else has deleted.
    deleted: BTreeSet<String>,
    /// True from the first use of Open vSwitch until its database is seen without Holdfast's ports.
    uses_open_vswitch: bool,
}

impl Bridges {
    /// Returns the result of the last reconciliation, or `None` before the first.
    pub fn status(&self) -> Option<BridgeStatus> {
        self.status.borrow().clone()
    }

    /// Returns the frames that a tap's filter had dropped at the last reconciliation.
    pub fn drops(&self, tap: &str) -> Drops {
        self.drops.borrow().get(tap).cloned().unwrap_or_default()
    }

    /// Returns the taps that somebody else has deleted. Reconciliation cannot replace them, because QEMU must open a new one.
    pub async fn deleted_taps(&self) -> BTreeSet<String> {
        self.state.lock().await.deleted.clone()
    }

    /// Connects a tap, or changes its port. Creates a missing tap for `group`, or else for this process's user.
    /// The kernel lets a process open the tap only if both agree on `is_multi_queue`.
    ///
    /// After an error the tap is not on its former network, and reconciliation tries again until [`Self::remove`].
    pub async fn connect(&self, port: &Port, group: Option<&str>, is_multi_queue: bool) -> io::Result<()> {
        let name = &port.name;
        let mut state = self.state.lock().await;
        state.touched.insert(name.clone());

        if !links::all().await?.iter().any(|link| link.name == *name) {
            ports::create(name, group, is_multi_queue).await?;
        } else if state
            .ports
            .get(name)
            .is_none_or(|old| (&old.bridge, &old.vlans) != (&port.bridge, &port.vlans))
        {
            links::set(name, &["down"]).await?;
        }

        let has_moved =
            state.ports.insert(name.clone(), port.clone()).is_some_and(|old| old.bridge != port.bridge);
        drop(state);

        let survey = Survey::take(links::all().await?, [port.bridge.as_str()].into(), false).await?;
        let mut state = self.state.lock().await;
        state.touched.insert(name.clone());
        state.filters.forget(name);
        if has_moved {
            self.departure.notify_one();
        }
        state.repair(name, &survey).await.inspect(|()| self.has_filters.notify_one())
    }

    /// Limits guests on the built-in network to DNS at some servers. After an error, they may reach any port there.
    pub async fn limit_to_dns(&self, limit: DnsLimit) -> io::Result<()> {
        self.dns.lock().await.keep(limit).await.inspect(|()| self.has_filters.notify_one())
    }

    /// Loads the filters again as soon as another program has changed them. Returns only if the kernel cannot tell that.
    pub async fn guard_filters(&self) -> io::Result<Infallible> {
        self.has_filters.notified().await;
        let notifications = Notifications::open()?;
        loop {
            // The next reconciliation tries again, and reports the error.
            let _ =
                tokio::join!(self.restore_port_filters(), async { self.dns.lock().await.restore().await });
            notifications.changed().await?;
        }
    }

    async fn restore_port_filters(&self) -> io::Result<()> {
        let mut state = self.state.lock().await;
        if state.filters.is_empty() {
            return Ok(());
        }
        let (tables, links) = tokio::try_join!(Tables::list(), links::all())?;
        state.filters.restore(&tables, &links).await;
        Ok(())
    }

    /// Takes over a port that an earlier daemon connected, without interrupting it.
    pub async fn adopt(&self, port: Port) {
        self.state.lock().await.ports.insert(port.name.clone(), port);
    }

    /// Deletes a tap, if it exists. The next reconciliation removes it from the database of Open vSwitch.
    pub async fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state.lock().await;
        state.ports.remove(name);
        state.failing.remove(name);
        state.deleted.remove(name);
        links::delete(name).await?;
        links::delete(&Relay::of(name).inner).await?;
        state.filters.remove(name).await;
        self.departure.notify_one();
        Ok(())
    }

    /// Waits until the next reconciliation is due, even if the networks stay the same.
    pub async fn due(&self) {
        let is_idle =
            self.status() == Some(BridgeStatus::default()) && !self.state.lock().await.uses_open_vswitch;
        tokio::select! {
            () = self.departure.notified() => {}
            () = tokio::time::sleep(RECONCILE_INTERVAL), if !is_idle => {}
        }
    }

    /// Creates the bridges of `needed`, repairs all ports, and deletes what is obsolete. Returns true if the status
    /// has changed. Only one task may call this.
    ///
    /// Devices created here get `owner` as their alias. No other bridge or VLAN device is ever deleted.
    pub async fn reconcile(&self, owner: &str, needed: &[HostNetwork]) -> bool {
        let mut status = self.try_reconcile(owner, needed).await.unwrap_or_else(|error| {
            let missing = needed.iter().map(|network| (network.id, error.to_string())).collect();
            BridgeStatus { missing, ..BridgeStatus::default() }
        });
        status.last_change = needed.iter().map(|network| network.last_change).max().unwrap_or_default();
        self.status.send_replace(Some(status.clone())) != Some(status)
    }

    /// Provides the bridges of the `needed` networks, repairs the ports of all taps, and returns which networks are
    /// usable. The lock is released between the steps, so that taps can be connected meanwhile.
    async fn try_reconcile(&self, owner: &str, needed: &[HostNetwork]) -> io::Result<BridgeStatus> {
        let mut state = self.state.lock().await;
        state.touched.clear();

        let tables = Tables::list()
            .await
            .map_err(|e| io::Error::other(format!("guests' frames cannot be filtered with nftables: {e}")))?;
        self.drops.send_replace(state.filters.count(&tables));
        let (links, missing) = state.provide_bridges(&tables, owner, needed).await?;

        let ports = state.ports.clone();
        let uses_open_vswitch = state.uses_open_vswitch;
        // Sort working ports first, then failing ones, and last those that timed out, because a timeout ends the pass.
        let mut names = Vec::from_iter(ports.keys());
        names.sort_by_key(|name| state.failing.get(*name).map(|kind| *kind == io::ErrorKind::TimedOut));
        drop(state);

        let bridges = needed
            .iter()
            .map(|n| n.bridge.as_str())
            .chain(ports.values().map(|p| p.bridge.as_str()))
            .collect();
        let survey = Survey::take(links, bridges, uses_open_vswitch).await?;

        for name in names {
            let mut state = self.state.lock().await;

            // The survey is out of date for a tap that was changed since this pass began.
            if state.touched.contains(name) {
                continue;
            }

            // Stop after a timeout, because each further port would wait for the same hanging program.
            let repaired = state.repair(name, &survey).await;
            if repaired.is_err_and(|e| e.kind() == io::ErrorKind::TimedOut) {
                break;
            }
        }

        let mut state = self.state.lock().await;
        if !state.filters.is_empty() {
            self.has_filters.notify_one();
        }
        if let Err(error) = state.remove_stale_records(&survey, needed).await {
            tracing::warn!(%error, "cannot remove an old port from Open vSwitch");
        }
        Ok(status_of(needed, missing, &survey))
    }
}

impl State {
    /// Returns the host's devices afterwards, and the reason for each bridge that could not be created.
    async fn provide_bridges(
        &mut self,
        tables: &Tables,
        owner: &str,
        needed: &[HostNetwork],
    ) -> io::Result<(Vec<links::Link>, BTreeMap<u64, String>)> {
        let mut links = links::all().await?;
        self.filters.restore(tables, &links).await;
        if let Err(error) = uplinks::remove_obsolete(&mut links, &mut self.filters, owner, needed).await {
            tracing::warn!(%error, "cannot delete the bridge of a former network");
        }
        let mut missing = BTreeMap::new();
        for network in needed {
            let Some(uplink) = &network.uplink else { continue };
            if let Err(error) = uplinks::provide(&mut links, &mut self.filters, owner, network, uplink).await
            {
                missing.insert(network.id, error.to_string());
            }
        }
        Ok((links, missing))
    }

    async fn repair(&mut self, name: &str, survey: &Survey) -> io::Result<()> {
        let Some(port) = self.ports.get(name) else { return Ok(()) };
        match survey.link(name) {
            Some(_) => self.deleted.remove(name),
            None => self.deleted.insert(name.into()),
        };

        let result = ports::repair(port, survey, &mut self.filters).await;
        match &result {
            Ok(()) => drop(self.failing.remove(name)),
            Err(error) if self.failing.insert(name.into(), error.kind()).is_none() => {
                tracing::warn!(tap = name, %error, "cannot connect a tap")
            }
            Err(_) => {}
        }
        result
    }

    /// Removes the ports without a device from the database of Open vSwitch, which keeps them even across a reboot.
    async fn remove_stale_records(&mut self, survey: &Survey, needed: &[HostNetwork]) -> io::Result<()> {
        let Some(database) = survey.database() else { return Ok(()) };
        let is_needed = needed.iter().any(|network| database.is_in_user_space(&network.bridge).is_some());
        self.uses_open_vswitch = is_needed || database.ports().next().is_some();
        let stale: Vec<&str> = database.ports().filter(|name| survey.link(name).is_none()).collect();
        if stale.is_empty() {
            return Ok(());
        }
        // The survey's list of devices is older than its list of ports.
        let links = links::all().await?;
        for name in stale {
            if links.iter().all(|link| link.name != name) {
                ovs::forget(name).await?;
            }
        }
        Ok(())
    }
}

fn status_of(needed: &[HostNetwork], missing: BTreeMap<u64, String>, survey: &Survey) -> BridgeStatus {
    let mut status = BridgeStatus { missing, ..BridgeStatus::default() };
    for network in needed {
        match survey.switch(&network.bridge, &network.vlans) {
            _ if status.missing.contains_key(&network.id) => {}
            Ok(_) => status.networks.push(network.id),
            Err(Unusable { reason, is_silent }) => {
                status.missing.insert(network.id, reason.clone());
                if is_silent {
                    status.switch_fault.get_or_insert(SwitchFault { bridge: network.bridge.clone(), reason });
                }
            }
        }
    }
    status
}
