//! QEMU's processes on this host: started, found again, ended; their monitors, consoles and screens; the bridges that their guests are on.
//!
//! [`Host`] says what can run here, [`Processes`] starts and finds, a [`Process`] is one of them, [`keep_bridges`] makes networks. Promises: a process outlives
//! the daemon and is found by the next one; its end is seen at once; [`Process::stop`] ends it surely; a start that fails
//! says why in one line and leaves nothing running. What is started, and what a state means for a machine, is decided
//! elsewhere.
#![forbid(unsafe_code)]

mod agent;
mod bridges;
mod console;
mod devices;
mod grow;
mod host;
mod links;
mod load;
mod migration;
mod monitor;
mod power_button;
mod process;
mod process_dir;
mod processes;
mod spawn;
mod supervisor;
mod system;
mod taps;
mod unit;
mod variables;

pub use agent::{AgentError, GuestInterface};
pub use bridges::{Bridge, BridgeStatus, Uplink, reconcile_bridges};
pub use console::Console;
pub use host::{Hypervisor, PROGRAM, UEFI_CODE, UEFI_VARIABLES};
pub use load::Load;
pub use monitor::CommandError;
pub use power_button::shut_down_guest;
pub use process::Process;
pub use processes::{Processes, StartError};
pub use unit::is_host_shutting_down;
pub use variables::volume_bytes;
