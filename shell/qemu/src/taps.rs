//! The tap devices that connect guests to this host's bridges.
//!
//! A tap is created before its process starts and removed when the process is forgotten. The stored launch
//! parameters list the taps, so a daemon restart does not leak any.

use crate::{Processes, unit};
use holdfast_bridges::links;
use holdfast_vm::{INTERFACE_SLOTS, Launch, LaunchInterface, LaunchNetwork, tap_name};
use std::io;

impl Processes {
    /// Creates the taps of these interfaces, or applies their new networks and settings.
    pub(crate) async fn connect_taps(
        &self,
        launch: &Launch,
        interfaces: &[LaunchInterface],
    ) -> io::Result<()> {
        let group = self.host().systemd.then(|| unit::own_group(launch));
        for interface in interfaces {
            let Some(port) = interface.port() else { continue };
            self.bridges().connect(&port, group.as_deref(), interface.queues.is_some()).await?;
        }
        Ok(())
    }

    /// Marks each interface whose tap was deleted as pending, so that the agent replaces its adapter. Returns true if there
    /// is such an interface.
    pub async fn mark_deleted_taps(&self) -> bool {
        let deleted = self.bridges().deleted_taps().await;
        let is_lost = |it: &&LaunchInterface| {
            !it.is_unplugging && it.port().is_some_and(|port| deleted.contains(&port.name))
        };

        let mut has_marked = false;
        for process in self.all() {
            for interface in process.launch().interfaces.iter().filter(is_lost) {
                process.mark_pending(interface.slot);
                has_marked = true;
            }
        }
        has_marked
    }

    /// Removes the taps of interfaces that are no longer in use.
    pub(crate) async fn remove_taps(&self, interfaces: &[LaunchInterface]) -> io::Result<()> {
        for port in interfaces.iter().filter_map(LaunchInterface::port) {
            self.bridges().remove(&port.name).await?;
        }
        Ok(())
    }
}

/// Returns true if an interface needs a tap that does not exist.
pub(crate) async fn is_deleted(interface: &LaunchInterface) -> io::Result<bool> {
    let Some(port) = interface.port() else { return Ok(false) };
    Ok(links::all().await?.iter().all(|link| link.name != port.name))
}

/// Returns an interface for every tap that a process may have, for a process whose launch parameters are lost.
pub(crate) fn all_possible(process: u64) -> Vec<LaunchInterface> {
    let network = |slot| LaunchNetwork::Tap {
        name: tap_name(process, slot),
        bridge: String::new(),
        vlans: Default::default(),
    };
    (0..INTERFACE_SLOTS)
        .map(|slot| LaunchInterface { slot, network: network(slot), ..Default::default() })
        .collect()
}
