//! The guest agent. Like qemu-ga on its serial port, it executes one request at a time and knows no connections.
//! A late answer therefore goes to the next client.

use crate::machine::{Machine, State};
use anyhow::Result;
use holdfast_cluster_sim::guest::Experience;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

const SYNC_DELIMITER: u8 = 0xff;

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
enum FileSystems {
    #[default]
    Thawed,
    FreezingUntil(Duration),
    Frozen,
}

/// The agent's part of the guest's memory.
#[derive(Default, Serialize, Deserialize)]
pub struct Agent {
    file_systems: FileSystems,
    requests: VecDeque<Value>,
    unsent: Vec<u8>,
}

impl Agent {
    pub fn is_frozen(&self) -> bool {
        self.file_systems == FileSystems::Frozen
    }

    fn answer(&mut self, answer: Value) {
        self.unsent.extend(format!("{answer}\n").bytes());
    }
}

pub fn serve(machine: &Machine, client: UnixStream) -> Result<()> {
    machine.lock().agent_client = Some(client.try_clone()?);
    for line in BufReader::new(client).split(b'\n') {
        let mut line = line?;
        line.retain(|byte| *byte != SYNC_DELIMITER);

        let mut state = machine.lock();
        state.memory.agent.requests.push_back(serde_json::from_slice(&line)?);
        work(machine, &mut state);
    }
    Ok(())
}

/// Executes requests until the agent must wait.
pub fn work(machine: &Machine, state: &mut State) {
    while state.is_running() {
        let agent = &mut state.memory.agent;
        if let FileSystems::FreezingUntil(time) = agent.file_systems {
            if state.memory.uptime < time || state.has_request_in_flight {
                return;
            }
            machine.report(Experience::Frozen);
            agent.file_systems = FileSystems::Frozen;
            agent.answer(json!({ "return": 1 }));
        }

        if state.agent_client.as_mut().is_none_or(|client| client.write_all(&agent.unsent).is_err()) {
            return;
        }
        agent.unsent.clear();

        let Some(request) = agent.requests.pop_front() else { return };
        execute(machine, state, &request);
    }
}

fn execute(machine: &Machine, state: &mut State, request: &Value) {
    let agent = &mut state.memory.agent;
    let was_frozen = agent.is_frozen();
    let result = match request["execute"].as_str().unwrap_or_default() {
        "guest-sync-delimited" => {
            agent.unsent.push(SYNC_DELIMITER);
            request["arguments"]["id"].clone()
        }
        "guest-ping" => json!({}),
        "guest-fsfreeze-status" => json!(if was_frozen { "frozen" } else { "thawed" }),
        "guest-fsfreeze-thaw" => {
            if was_frozen {
                machine.report(Experience::Thawed);
            }
            agent.file_systems = FileSystems::Thawed;
            json!(u8::from(was_frozen))
        }
        command if was_frozen => {
            let text = format!("Command {command} has been disabled: the agent is in frozen state");
            return agent.answer(json!({ "error": { "class": "CommandNotFound", "desc": text } }));
        }
        "guest-fsfreeze-freeze" => {
            machine.report(Experience::FreezeBegan);
            let length = Duration::from_secs(machine.behaviour().freeze_seconds.unwrap_or_default());
            agent.file_systems = FileSystems::FreezingUntil(state.memory.uptime + length);
            return;
        }
        "guest-shutdown" => return crate::guest::press_power_button(machine, &mut state.memory),
        "guest-network-get-interfaces" => json!([]),
        _ => json!({}),
    };
    agent.answer(json!({ "return": result }));
}
