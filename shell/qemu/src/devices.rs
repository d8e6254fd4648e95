//! Hot-plugging of disks and network interfaces. Each operation can resume work that an earlier daemon
//! incarnation left unfinished.

use crate::monitor::CommandError;
use crate::process::Process;
use crate::{Processes, taps};
use holdfast_vm::{
    DeviceChange, Event, LaunchDisk, LaunchInterface, Medium, cdrom_id, cdrom_node, cdrom_node_name,
    connection_name, connection_node, disk_device, disk_id, disk_node, disk_throttle, interface_device,
    interface_id, netdev, netdev_id, node_name, own_controller,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::slice::from_ref;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Duration, timeout};

/// Time to wait for the guest to release a device before other operations on the process continue. The guest
/// may still release it later.
const UNPLUG_TIMEOUT: Duration = Duration::from_secs(2);

impl Processes {
    /// Plugs in or unplugs a device. Returns false if the guest has not released the device yet.
    pub async fn change_device(
        &self,
        process: &Process,
        change: &DeviceChange,
    ) -> Result<bool, CommandError> {
        match change {
            DeviceChange::SetMedium(drive, medium) => process.set_medium(*drive, medium).await?,
            DeviceChange::CloseTray(drive, _) => process.close_tray(*drive).await?,
            DeviceChange::AddDisk(disk) => {
                process.add_disk(disk).await?;
                if !disk.settings.limits.is_unlimited() {
                    process.set_limits(disk).await?;
                }
            }
            DeviceChange::SetLimits(disk) => {
                process.mark_pending_limits(disk).await?;
                process.set_limits(disk).await?;
            }
            DeviceChange::AddInterface(interface) => {
                let added = async {
                    self.connect_taps(&process.launch(), from_ref(interface)).await?;
                    process.add_interface(interface).await
                };
                if let Err(error) = added.await {
                    // No launch parameters list the tap, so nothing else would remove it.
                    self.remove_taps(from_ref(interface)).await?;
                    return Err(error);
                }
                process.set_link(interface).await?;
            }
            DeviceChange::SetInterface(interface) => {
                // The guest may have ejected the adapter, and QEMU cannot use a new tap in place of a deleted one.
                if !process.has_device(&interface_id(interface)).await? || taps::is_deleted(interface).await?
                {
                    // QEMU aborts if the guest changes the number of queues of a deleted tap that is still its backend.
                    process.remove_netdev(interface).await;
                    return process.mark_unplugging(interface).await.map(|()| false);
                }

                process.mark_pending(interface.slot);
                self.connect_taps(&process.launch(), from_ref(interface)).await?;
                process.set_link(interface).await?;
            }
            DeviceChange::RemoveDisk(disk) => {
                // QEMU would remove a SCSI disk without asking the guest, but it asks for a controller.
                let id = own_controller(disk).map_or_else(|| disk_id(disk), |(id, _)| id);
                if !process.try_unplug(&id).await? {
                    return Ok(false);
                }
                process.remove_nodes(disk).await?;
            }
            DeviceChange::RemoveInterface(interface) => {
                if !process.try_unplug(&interface_id(interface)).await? {
                    return Ok(false);
                }
                process.remove_netdev(interface).await;
                self.remove_taps(from_ref(interface)).await?;
            }
        }

        process.change_launch(change).await?;
        Ok(true)
    }

    /// Completes the removal of each disk and interface that QEMU no longer has.
    pub async fn find_released(&self, process: &Process) -> Result<(), CommandError> {
        let launch = process.launch();
        for disk in launch.disks.iter().filter(|disk| disk.settings.bus.is_hot_pluggable()) {
            if !process.has_device(&disk_id(disk)).await? {
                self.change_device(process, &DeviceChange::RemoveDisk(disk.clone())).await?;
            }
        }
        for interface in launch.interfaces.iter().filter(|it| it.settings.model.is_hot_pluggable_in(it.slot))
        {
            if !process.has_device(&interface_id(interface)).await? {
                self.change_device(process, &DeviceChange::RemoveInterface(interface.clone())).await?;
            }
        }
        Ok(())
    }
}

impl Process {
    async fn set_medium(&self, drive: usize, medium: &Medium) -> Result<(), CommandError> {
        // If the daemon exits halfway, the next daemon repeats the change, even if the old medium is wanted again.
        self.change_launch(&DeviceChange::SetMedium(drive, Medium::Changing)).await?;
        let id = cdrom_id(drive);
        let node = cdrom_node_name(drive);
        self.execute("eject", json!({ "id": id, "force": true })).await?;
        if self.block_nodes().await?.contains_key(&node) {
            self.execute("blockdev-del", json!({ "node-name": node })).await?;
        }
        if let Medium::Image { export, .. } = medium {
            self.execute("blockdev-add", cdrom_node(drive, export)).await?;
            self.execute("blockdev-insert-medium", json!({ "id": id, "node-name": node })).await?;
        }
        self.close_tray(drive).await
    }

    async fn close_tray(&self, drive: usize) -> Result<(), CommandError> {
        self.execute("blockdev-close-tray", json!({ "id": cdrom_id(drive) })).await.map(drop)
    }

    async fn add_disk(&self, disk: &LaunchDisk) -> Result<(), CommandError> {
        if self.has_device(&disk_id(disk)).await? {
            return Ok(());
        }
        self.remove_nodes(disk).await?;
        let connection = connection_name(disk, 0);
        self.execute("blockdev-add", connection_node(disk, &connection)).await?;
        self.execute("blockdev-add", disk_node(disk, &connection)).await?;
        if let Some((id, controller)) = own_controller(disk)
            && !self.has_device(&id).await?
        {
            self.execute("device_add", controller).await?;
        }
        self.execute("device_add", disk_device(disk, None)).await.map(drop)
    }

    /// Gives QEMU the limits of all disks. The guest must run even if that fails, so a failure only marks them as pending.
    pub(crate) async fn set_all_limits(&self) {
        for disk in self.launch().disks.iter().filter(|disk| !disk.settings.limits.is_unlimited()) {
            if self.set_limits(disk).await.is_err()
                && let Err(error) = self.mark_pending_limits(disk).await
            {
                tracing::warn!(slot = disk.slot, %error, "the limits of a disk may not be in effect");
            }
        }
    }

    async fn set_limits(&self, disk: &LaunchDisk) -> Result<(), CommandError> {
        self.execute("block_set_io_throttle", disk_throttle(disk)).await.map(drop)
    }

    /// Makes the agent set the limits again, even if those that the launch parameters name are wanted.
    async fn mark_pending_limits(&self, disk: &LaunchDisk) -> Result<(), CommandError> {
        let marked = LaunchDisk { has_pending_limits: true, ..disk.clone() };
        Ok(self.change_launch(&DeviceChange::SetLimits(marked)).await?)
    }

    async fn add_interface(&self, interface: &LaunchInterface) -> Result<(), CommandError> {
        if self.has_device(&interface_id(interface)).await? {
            return Ok(());
        }
        self.remove_netdev(interface).await;
        self.execute("netdev_add", netdev(&self.launch(), interface)).await?;
        self.execute("device_add", interface_device(interface, None)).await.map(drop)
    }

    async fn mark_unplugging(&self, interface: &LaunchInterface) -> Result<(), CommandError> {
        let marked = LaunchInterface { is_unplugging: true, ..interface.clone() };
        Ok(self.change_launch(&DeviceChange::SetInterface(marked)).await?)
    }

    /// Tells the guest whether its interface has a link. If it has a link, announces the guest's address to the switches.
    async fn set_link(&self, interface: &LaunchInterface) -> Result<(), CommandError> {
        let id = interface_id(interface);
        let is_up = !interface.settings.port.is_down;
        self.execute("set_link", json!({ "name": id, "up": is_up })).await?;
        if is_up {
            // These are the intervals that QEMU uses after a migration, in milliseconds.
            let rounds =
                json!({ "initial": 50, "max": 550, "rounds": 5, "step": 100, "interfaces": [id], "id": id });
            self.execute("announce-self", rounds).await?;
        }
        Ok(())
    }

    /// Removes an interface's network backend, if it exists.
    async fn remove_netdev(&self, interface: &LaunchInterface) {
        let _ = self.execute("netdev_del", json!({ "id": netdev_id(interface) })).await;
    }

    async fn has_device(&self, id: &str) -> Result<bool, CommandError> {
        let devices = self.execute("qom-list", json!({ "path": "/machine/peripheral" })).await?;
        Ok(devices.as_array().is_some_and(|all| all.iter().any(|device| device["name"] == id)))
    }

    /// Asks the guest to release a device. Returns true if the device is removed.
    async fn try_unplug(&self, id: &str) -> Result<bool, CommandError> {
        let mut events = self.events();
        if !self.has_device(id).await? {
            return Ok(true);
        }
        // Ignore errors: QEMU rejects `device_del` while an earlier unplug request is pending in the guest.
        let _ = self.execute("device_del", json!({ "id": id })).await;
        let gone = async {
            loop {
                match events.recv().await {
                    Ok(Event::Other { name, data }) if name == "DEVICE_DELETED" && data["device"] == id => {
                        break;
                    }
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => break,
                }
            }
        };
        // Ignore a timeout. QEMU's device list decides the result, whether or not `DEVICE_DELETED` arrived.
        let _ = timeout(UNPLUG_TIMEOUT, gone).await;
        Ok(!self.has_device(id).await?)
    }

    /// Returns the size in bytes of each QEMU block node, by node name.
    pub(crate) async fn block_nodes(&self) -> Result<BTreeMap<String, u64>, CommandError> {
        let nodes = self.execute("query-named-block-nodes", json!({ "flat": true })).await?;
        let node = |node: &Value| {
            Some((node["node-name"].as_str()?.to_owned(), node["image"]["virtual-size"].as_u64()?))
        };
        Ok(nodes.as_array().into_iter().flatten().filter_map(node).collect())
    }

    /// Removes QEMU's block nodes for `disk`. No guest device may still be using them.
    async fn remove_nodes(&self, disk: &LaunchDisk) -> Result<(), CommandError> {
        let nodes = self.block_nodes().await?;
        if nodes.contains_key(&node_name(disk)) {
            self.execute("blockdev-del", json!({ "node-name": node_name(disk) })).await?;
        }
        self.remove_connections(disk, nodes.keys()).await
    }

    /// Removes each of `nodes` that is an NBD connection of `disk`.
    pub(crate) async fn remove_connections(
        &self,
        disk: &LaunchDisk,
        nodes: impl Iterator<Item = &String>,
    ) -> Result<(), CommandError> {
        let is_its =
            |name: &&String| name.strip_prefix(&node_name(disk)).is_some_and(|rest| rest.starts_with('-'));
        for node in nodes.filter(is_its) {
            self.execute("blockdev-del", json!({ "node-name": node })).await?;
        }
        Ok(())
    }
}
