//! The logic for running one VM under QEMU, without any process, socket or clock.
//!
//! [`command_line`] builds QEMU's arguments from a [`Launch`]. [`Qmp`] implements the client side of the
//! monitor protocol. [`Lifecycle`] tracks the lifecycle of the process. [`Seed`] builds the cloud-init disk
//! for a new guest.
//!
//! Guarantees:
//! - The same launch always yields the same virtual hardware.
//! - No output from QEMU causes a panic or unbounded memory use.
//! - The exit reason of a process is as precise as QEMU reported it.
//!
//! VM placement is decided elsewhere.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(test)]
extern crate std;

mod address_filter;
mod command_line;
mod devices;
mod event;
mod fat;
mod foreign;
mod iso;
mod launch;
mod life;
mod migration;
mod qmp;
mod secure_boot;
mod seed;
mod user_data;

pub use address_filter::{AddressFilter, Cidr};
pub use command_line::{
    AGENT, CONSOLE, CONSOLE_LOG, DISKS, HOST_MONITOR, INTERFACE_SLOTS, MONITOR, SCREEN, UNUSED_CPU_FLAG,
    VARIABLES, cdrom_id, cdrom_node, cdrom_node_name, command_line, connection_name, connection_node,
    disk_device, disk_id, disk_node, disk_throttle, interface_device, interface_id, netdev, netdev_id,
    node_name, own_controller,
};
pub use devices::DeviceChange;
pub use event::Event;
pub use foreign::ForeignFile;
pub use holdfast_settings::mac_text;
pub use holdfast_settings::{DiskBus, DiskLimits, DiskSettings, InterfaceModel, InterfaceSettings};
pub use launch::{
    Boot, Firmware, Launch, LaunchDisk, LaunchInterface, LaunchNetwork, Medium, tap_name, uuid_text,
};
pub use life::{ExitReason, Lifecycle, PauseReason, ProcessInput, RunState, needs_status_query};
pub use migration::{
    CONVERGE_MINUTES, MemoryTransfer, MigrationSide, capabilities, downtime_limit_ms, parameters,
    without_description,
};
pub use qmp::{CommandId, MAX_LINE_BYTES, Qmp, QmpOutput, QmpProtocolError, QmpRefusal, Version};
pub use secure_boot::{SecureBootError, set_secure_boot};
pub use seed::{Seed, SeedAddress, SeedError, SeedInterface, SeedUser};
pub use user_data::{UserDataError, UserDataKind, check_user_data, readable_user_data};

#[cfg(test)]
mod tests;
