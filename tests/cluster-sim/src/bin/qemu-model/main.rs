//! A model of QEMU and its guest, which takes the place of `qemu-system-x86_64` in a simulated cluster.
//!
//! It has QEMU's command line, monitor, run states, migration and NBD client, as far as Holdfast uses them. The tests
//! of `shell/qemu` run against both. It has no firmware, TPM or network.

mod agent;
mod disk;
mod guest;
mod machine;
mod migration;
mod monitor;

use anyhow::{Context, Result};
use holdfast_cluster_sim::guest::Experience;
use machine::{Machine, Status};
use serde_json::Value;
use std::io::Write;
use std::os::unix::net::{UnixListener, UnixStream};
use std::thread::spawn;

fn main() {
    if let Err(error) = run() {
        exit_with(&error);
    }
}

fn exit_with(error: &anyhow::Error) -> ! {
    eprintln!("qemu-system-x86_64: {error}");
    std::process::exit(1)
}

fn run() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args());
    let values = |option: &'static str| {
        arguments.windows(2).filter(move |pair| pair[0] == option).map(|pair| pair[1].as_str())
    };
    let value = |option| values(option).next().with_context(|| format!("the model needs {option}"));

    let machine: &Machine = Box::leak(Box::new(Machine::new(value("-uuid").unwrap_or_default())));
    if value("-qmp").is_ok() {
        return monitor::converse(machine, std::io::stdin(), std::io::stdout());
    }

    let name = value("-name")?.split(['=', ',']).nth(1).unwrap_or_default().to_owned();
    let memory_kib: u64 = value("-m")?.trim_end_matches('K').parse()?;
    machine.report(Experience::QemuStarted { name, memory_mib: memory_kib >> 10 });

    // QEMU listens at once, but answers only when it has opened its disks.
    let services: [(&str, Service); _] = [
        ("qmp.sock", monitor::serve),
        ("host.sock", monitor::serve),
        ("console.sock", guest::serve_console),
        ("agent.sock", agent::serve),
        ("vnc.sock", |_, mut viewer| Ok(viewer.write_all(b"RFB 003.008\n")?)),
    ];
    let listeners = services.map(|(socket, _)| UnixListener::bind(socket));
    for (option, command) in [("-blockdev", "blockdev-add"), ("-device", "device_add")] {
        for description in values(option).filter_map(|text| serde_json::from_str::<Value>(text).ok()) {
            monitor::execute(machine, command, &description)?;
        }
    }

    if value("-incoming").is_err() {
        let is_paused = arguments.iter().any(|word| word == "-S");
        machine.lock().set_status(if is_paused { Status::Prelaunch } else { Status::Running });
    }
    for (listener, (_, service)) in listeners.into_iter().zip(services) {
        let listener = listener?;
        spawn(move || listener.incoming().flatten().for_each(|client| _ = service(machine, client)));
    }
    spawn(|| guest::use_disk(machine));
    guest::execute(machine)
}

/// A function that serves one client of a socket, while further clients wait.
type Service = fn(&'static Machine, UnixStream) -> Result<()>;
