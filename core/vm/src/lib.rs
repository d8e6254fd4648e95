//! One virtual machine's QEMU, without a process, a socket or a clock.
//!
//! [`command_line`] makes QEMU's arguments of a [`Launch`]; [`Qmp`] speaks the client's side of its monitor; [`Life`]
//! is what is known of the process; [`Seed`] makes the disk that tells a new guest who it is. They promise that the
//! same launch always gives the same machine, that no answer of QEMU makes them panic or take unbounded memory, and that
//! how a process ended is known as exactly as QEMU said it. What runs where, and why, is decided elsewhere.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(test)]
extern crate std;

mod command_line;
mod devices;
mod event;
mod fat;
mod launch;
mod life;
mod migration;
mod qmp;
mod seed;

pub use command_line::{
    AGENT, CONSOLE, CONSOLE_LOG, DISKS, DISKS_DIR, HOST_MONITOR, MONITOR, SCREEN, VARIABLES, command_line,
    connection_name, connection_node, disk_device, disk_id, disk_node, interface_device, interface_id,
    netdev, netdev_id, node_name,
};
pub use devices::DeviceChange;
pub use event::Event;
pub use launch::{
    Boot, Firmware, Launch, LaunchDisk, LaunchInterface, LaunchNetwork, mac_text, tap_name, uuid_text,
};
pub use life::{ExitReason, Lifecycle, PauseReason, ProcessInput, RunState, needs_status_query};
pub use migration::{MemoryTransfer, MigrationSide, capabilities, parameters};
pub use qmp::{CommandId, MAX_LINE_BYTES, Qmp, QmpOutput, QmpProtocolError, QmpRefusal, Version};
pub use seed::{Seed, SeedAddress, SeedError, SeedInterface, SeedUser};

#[cfg(test)]
mod tests;
