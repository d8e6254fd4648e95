//! The monitor. Source: the QEMU QMP Reference Manual.

use crate::disk::Disk;
use crate::machine::{Machine, Status};
use crate::migration::{self, Phase};
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

pub fn serve(machine: &'static Machine, client: UnixStream) -> Result<()> {
    machine.lock().monitors.push(client.try_clone()?);
    converse(machine, &client, &client)
}

pub fn converse(machine: &'static Machine, input: impl Read, mut output: impl Write) -> Result<()> {
    let mut say = |message: Value| output.write_all(format!("{message}\n").as_bytes());
    say(json!({ "QMP": { "version": version(), "capabilities": [] } }))?;

    for line in BufReader::new(input).lines() {
        let request: Value = serde_json::from_str(&line?)?;
        let command = request["execute"].as_str().unwrap_or_default();
        say(match execute(machine, command, &request["arguments"]) {
            Ok(result) => json!({ "id": request["id"], "return": result }),
            Err(error) => {
                json!({ "id": request["id"], "error": { "class": "GenericError", "desc": error.to_string() } })
            }
        })?;
    }
    Ok(())
}

fn version() -> Value {
    json!({ "qemu": { "major": 10, "minor": 0, "micro": 0 } })
}

pub fn execute(machine: &'static Machine, command: &str, arguments: &Value) -> Result<Value> {
    match query(machine, command) {
        Some(answer) => Ok(answer),
        None => change(machine, command, arguments).map(|()| json!({})),
    }
}

fn query(machine: &Machine, command: &str) -> Option<Value> {
    let state = machine.lock();
    Some(match command {
        "query-version" => version(),
        "query-cpu-definitions" => json!([{ "name": "Nehalem-v1", "unavailable-features": [] }]),
        "query-cpu-model-expansion" => json!({ "model": { "props": { "sse4.2": true, "popcnt": true } } }),
        "query-status" => json!({ "status": state.status, "running": state.is_running() }),
        "query-migrate" => {
            json!({ "status": state.migration, "ram": { "total": 2, "remaining": 1, "dirty-sync-count": 2 } })
        }
        "query-chardev" => {
            json!([{ "label": "agent", "frontend-open": machine.behaviour().freeze_seconds.is_some() }])
        }
        "query-block" => json!([]),
        "query-blockstats" => json!([{ "stats": { "rd_bytes": crate::guest::SYSTEM_BYTES } }]),
        "query-named-block-nodes" => {
            let nodes = state.nodes.iter();
            nodes
                .map(|(name, disk)| json!({ "node-name": name, "image": { "virtual-size": disk.size } }))
                .collect()
        }
        "qom-list" => state.devices.iter().map(|name| json!({ "name": name })).collect(),
        _ => return None,
    })
}

fn change(machine: &'static Machine, command: &str, arguments: &Value) -> Result<()> {
    let text =
        |name: &str| arguments[name].as_str().with_context(|| format!("Parameter '{name}' is missing"));
    let socket = || text("uri").map(|uri| uri.trim_start_matches("unix:"));
    let node = |name: &Value| {
        let disk = name.as_str().and_then(|name| machine.lock().nodes.get(name).cloned());
        disk.with_context(|| format!("Cannot find node {name}"))
    };

    match command {
        "stop" => {
            let mut state = machine.lock();
            if state.is_running() {
                state.set_status(Status::Paused);
            }
            drop(state);
            drop(machine.drain());
        }
        "cont" => resume(machine)?,
        "system_reset" => {
            let mut state = machine.drain();
            state.memory = Default::default();
            state.emit("RESET", json!({ "guest": false }));
        }
        "system_powerdown" => {
            let mut state = machine.lock();
            state.emit("POWERDOWN", json!({}));
            crate::guest::press_power_button(machine, &mut state.memory);
        }
        "quit" => {
            machine.lock().emit("SHUTDOWN", json!({ "guest": false, "reason": "host-qmp-quit" }));
            std::process::exit(0);
        }
        "screendump" => std::fs::write(text("filename")?, b"\x89PNG\r\n\x1a\n")?,

        "migrate" => migration::send(machine, socket()?)?,
        "migrate-incoming" => migration::receive(machine, socket()?)?,
        "migrate-continue" => {
            let mut state = machine.lock();
            ensure!(state.migration == Phase::PreSwitchover, "Migration not in expected state");
            state.enter(Phase::Device);
        }
        "migrate_cancel" => {
            let mut state = machine.lock();
            if state.migration.is_under_way() {
                state.enter(Phase::Cancelling);
            }
        }

        "blockdev-add" => {
            let disk = match text("export") {
                Ok(export) => Arc::new(Disk::open(export)),
                Err(_) => node(&arguments["file"])?,
            };
            machine.lock().nodes.insert(text("node-name")?.into(), disk);
        }
        "blockdev-reopen" => change(machine, "blockdev-add", &arguments["options"][0])?,
        "blockdev-del" => {
            _ = machine.lock().nodes.remove(text("node-name")?).context("Failed to find node")?
        }
        "yank" => node(&arguments["instances"][0]["node-name"])?.yank(),
        "device_add" => ensure!(machine.lock().devices.insert(text("id")?.into()), "Duplicate device ID"),
        "device_del" => {
            // Only a guest that runs can release a device.
            let mut state = machine.lock();
            if state.is_running() && state.devices.remove(text("id")?) {
                state.emit("DEVICE_DELETED", json!({ "device": text("id")? }));
            }
        }

        "qmp_capabilities" | "migrate-set-capabilities" | "migrate-set-parameters" => {}
        "qom-set" | "system_wakeup" | "block_set_io_throttle" => {}
        "block_resize" | "eject" | "blockdev-insert-medium" | "blockdev-close-tray" => {}
        "netdev_add" | "netdev_del" | "set_link" | "announce-self" => {}
        _ => bail!("The command {command} has not been found"),
    }
    Ok(())
}

fn resume(machine: &Machine) -> Result<()> {
    let mut state = machine.lock();
    match state.status {
        Status::Shutdown | Status::GuestPanicked => bail!("Resetting the Virtual Machine is required"),
        Status::FinishMigrate => bail!("Migration is not finalized yet"),
        Status::Inmigrate => bail!("The model does not start a guest by itself after a migration"),
        _ => state.set_status(Status::Running),
    }
    Ok(())
}
