//! Manages the QEMU processes on this host, their monitors, consoles, screens and taps.
//!
//! [`Hypervisor`] describes what this host can run. [`Processes`] starts processes and rediscovers them, and
//! [`Process`] controls one.
//!
//! Guarantees:
//! - A process outlives the daemon, and the next daemon incarnation finds it.
//! - The exit of a process is detected immediately.
//! - [`Process::stop`] reliably terminates the process.
//! - A failed start returns a one-line reason and leaves nothing running.
//!
//! Other crates decide which VMs to start and how to react to their states.
#![forbid(unsafe_code)]

mod agent;
mod console;
mod cpu;
mod devices;
mod disk_sockets;
mod grow;
mod host;
mod load;
mod memory;
mod migration;
mod monitor;
mod power_button;
mod process;
mod process_dir;
mod processes;
mod reach;
mod spawn;
mod supervisor;
mod system;
mod taps;
mod tpm;
mod unit;
mod variables;

pub use agent::{AgentError, GuestInterface};
pub use console::Console;
pub use cpu::CpuSupport;
pub use disk_sockets::DiskSockets;
pub use host::{
    Hypervisor, PROGRAM, SECURE_BOOT_CODE, UEFI_CODE, UEFI_VARIABLES, boot_id, has_kvm, is_virtual_machine,
};
pub use load::Load;
pub use memory::host_memory_mib;
pub use monitor::CommandError;
pub use power_button::shut_down_guest;
pub use process::Process;
pub use processes::{Processes, StartError};
pub use reach::Reach;
pub use tpm::{exec_with_tpm, relay_tpm};
pub use unit::{DAEMON_UNIT, guest_resolv_conf, is_host_shutting_down};
pub use variables::{TPM_AREA, UEFI_VOLUME_BYTES};
