//! Client for the optional `qemu-guest-agent`, which reports the guest's addresses and freezes its file
//! systems.
//!
//! The guest is untrusted, so the size of responses is limited.
//!
//! Source: qga/qapi-schema.json and docs/interop/qemu-ga.rst of QEMU 7.2.

use crate::monitor::CommandError;
use crate::process::Process;
use holdfast_vm::{AGENT, mac_text};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::{Duration, Instant, timeout};

/// Timeout for simple agent requests.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for requests that make the guest work. A freeze has to flush the file systems first.
const WORK_TIMEOUT: Duration = Duration::from_secs(20);
const ADDRESS_CACHE_TTL: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: u64 = 1 << 20;
/// Maximum number of addresses per interface. The addresses go into the host's report, and a guest must not inflate that
/// report.
const MAX_ADDRESSES: usize = 32;
const MAX_ERROR_CHARS: usize = 200;
/// The byte that precedes the response to `guest-sync-delimited`.
const SYNC_DELIMITER: u8 = 0xff;
const FREEZE: &str = "guest-fsfreeze-freeze";
const THAW: &str = "guest-fsfreeze-thaw";
const SET_TIME: &str = "guest-set-time";

/// The number of file systems that were thawed, or the agent's reason why none was frozen any more. Windows gives one if
/// it has ended a freeze by itself.
pub type Thawed = Result<u64, String>;

/// The reason why a guest agent request failed.
#[derive(Debug, Error)]
pub enum AgentError {
    /// No agent is listening.
    #[error("no guest agent is running: install and start qemu-guest-agent in the guest")]
    None,
    /// The agent returned an error.
    #[error("the guest agent refused: {0}")]
    Refused(String),
    /// The agent sent no valid response.
    #[error("the guest agent did not answer: {0}")]
    Silent(#[from] io::Error),
    /// QEMU could not report whether an agent is listening.
    #[error(transparent)]
    Qemu(#[from] CommandError),
}

/// The addresses of a guest's network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestInterface {
    pub mac: String,
    pub addresses: Vec<String>,
}

/// The addresses that the agent last reported.
#[derive(Debug, Default)]
pub(crate) struct AddressCache {
    queried_at: Option<Instant>,
    interfaces: Vec<GuestInterface>,
}

impl Process {
    /// Returns the guest's addresses, or an empty list if it has no agent. The result may be a few seconds
    /// old.
    pub async fn addresses(&self) -> Vec<GuestInterface> {
        let mut known = self.address_cache.lock().await;
        if known.queried_at.is_none_or(|at| at.elapsed() >= ADDRESS_CACHE_TTL) {
            // Limit the wait for QEMU too. Otherwise the callers would pile up while QEMU hangs.
            let query = self.ask_agent("guest-network-get-interfaces", Value::Null, QUERY_TIMEOUT);
            let said = timeout(2 * QUERY_TIMEOUT, query).await.ok().and_then(Result::ok);
            let macs = self.launch().interfaces.iter().map(|interface| mac_text(interface.mac)).collect();
            *known = AddressCache {
                queried_at: Some(Instant::now()),
                interfaces: said.map(|said| interfaces(&said, macs)).unwrap_or_default(),
            };
        }
        known.interfaces.clone()
    }

    /// Succeeds if the guest's agent answers.
    pub async fn ping_agent(&self) -> Result<(), AgentError> {
        self.ask_agent("guest-ping", Value::Null, QUERY_TIMEOUT).await.map(drop)
    }

    /// Succeeds if QEMU reports that an agent listens. The guest is not asked.
    pub async fn find_agent(&self) -> Result<(), AgentError> {
        let ports = self.execute("query-chardev", Value::Null).await?;
        let listens = |port: &Value| port["label"] == "agent" && port["frontend-open"] == true;
        ports.as_array().is_some_and(|all| all.iter().any(listens)).then_some(()).ok_or(AgentError::None)
    }

    /// Flushes and freezes the guest's file systems. Returns how many were frozen. They may still freeze after an error.
    pub async fn freeze(&self) -> Result<u64, AgentError> {
        let frozen = self.ask_agent(FREEZE, Value::Null, WORK_TIMEOUT).await?;
        Ok(frozen.as_u64().unwrap_or_default())
    }

    /// Thaws the guest's file systems. Success means that none is frozen.
    pub async fn thaw(&self) -> Result<Thawed, AgentError> {
        // Each thaw runs the guest's hook before it is answered, so a slow hook would make every repetition late too.
        // The first thaw is always sent: a freeze that fails, or finds no file system, has run its hook all the same.
        let has_thawed = self.has_unconfirmed_thaw.load(Ordering::Relaxed) && !self.is_frozen().await?;
        let thawed = if has_thawed { Ok(0) } else { self.send_thaw().await? };
        self.has_unconfirmed_thaw.store(false, Ordering::Relaxed);
        Ok(thawed)
    }

    async fn send_thaw(&self) -> Result<Thawed, AgentError> {
        let refusal = match self.ask_agent(THAW, Value::Null, WORK_TIMEOUT).await {
            Err(AgentError::Refused(refusal)) => refusal,
            answer => return Ok(Ok(answer?.as_u64().unwrap_or_default())),
        };
        if self.is_frozen().await? { Err(AgentError::Refused(refusal)) } else { Ok(Err(refusal)) }
    }

    /// Returns true if the file systems are frozen once the agent has finished all earlier requests.
    async fn is_frozen(&self) -> Result<bool, AgentError> {
        match self.ask_agent("guest-fsfreeze-status", Value::Null, WORK_TIMEOUT).await {
            // An agent that cannot freeze refuses every thaw, and may refuse this query too.
            Err(AgentError::Refused(_)) => Ok(false),
            status => Ok(status? == "frozen"),
        }
    }

    /// Sets the guest's clock to the host's. Does nothing if the guest has no agent.
    pub async fn set_clock(&self) -> Result<(), AgentError> {
        match self.ask_agent(SET_TIME, Value::Null, WORK_TIMEOUT).await {
            Ok(_) | Err(AgentError::None) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Asks the agent to shut the guest down. The agent replies only on failure.
    pub(crate) async fn shut_down_by_agent(&self) {
        let mode = json!({ "mode": "powerdown" });
        if let Err(AgentError::Refused(error)) = self.ask_agent("guest-shutdown", mode, QUERY_TIMEOUT).await {
            tracing::warn!(vm = self.launch().name, error, "guest agent shutdown failed");
        }
    }

    /// Sends a command to the agent. The limit `within` includes the wait for earlier requests.
    async fn ask_agent(
        &self,
        command: &str,
        arguments: Value,
        within: Duration,
    ) -> Result<Value, AgentError> {
        self.find_agent().await?;

        // The socket serves one client at a time.
        let request = async {
            let mut turn = self.agent.lock().await;
            *turn = turn.wrapping_add(1);
            let id = self.launch().process << u16::BITS | u64::from(*turn);
            self.agent_round_trip(id, command, arguments).await
        };

        let late = |_| io::Error::from(io::ErrorKind::TimedOut);
        let answer = timeout(within, request).await.map_err(late)??;
        match answer.get("error") {
            Some(error) => Err(AgentError::Refused(
                error["desc"].as_str().unwrap_or_default().chars().take(MAX_ERROR_CHARS).collect(),
            )),
            None => Ok(answer["return"].clone()),
        }
    }

    async fn agent_round_trip(&self, id: u64, command: &str, arguments: Value) -> io::Result<Value> {
        let mut stream = self.folder().connect(AGENT).await?;
        // Synchronise with the agent first, to skip stale responses to earlier, abandoned requests.
        let begin = json!({ "execute": "guest-sync-delimited", "arguments": { "id": id } });
        stream.write_all(&[&[SYNC_DELIMITER], begin.to_string().as_bytes(), b"\n"].concat()).await?;
        let mut stream = BufReader::new(stream);
        loop {
            read_to(&mut stream, SYNC_DELIMITER).await?;
            let answer = serde_json::from_slice::<Value>(&read_to(&mut stream, b'\n').await?);
            if answer.is_ok_and(|answer| answer["return"] == id) {
                break;
            }
        }

        if matches!(command, FREEZE | THAW) {
            self.has_unconfirmed_thaw.store(command == THAW, Ordering::Relaxed);
        }
        let mut request = json!({ "execute": command });
        if command == SET_TIME {
            // Read the clock after the wait for the agent. Without a time, the agent needs `hwclock`, which many guests lack.
            let now = UNIX_EPOCH.elapsed().map_err(io::Error::other)?;
            request["arguments"] = json!({ "time": now.as_nanos() as u64 });
        } else if !arguments.is_null() {
            request["arguments"] = arguments;
        }
        stream.write_all(format!("{request}\n").as_bytes()).await?;
        Ok(serde_json::from_slice(&read_to(&mut stream, b'\n').await?)?)
    }
}

async fn read_to(stream: &mut BufReader<UnixStream>, end: u8) -> io::Result<Vec<u8>> {
    let mut read = Vec::new();
    stream.take(MAX_ANSWER_BYTES).read_until(end, &mut read).await?;
    match read.last() {
        Some(last) if *last == end => Ok(read),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Parses a response to `guest-network-get-interfaces` into one entry for each of `macs`. A bridge or VLAN in the guest
/// shares the MAC address of its interface.
fn interfaces(said: &Value, macs: Vec<String>) -> Vec<GuestInterface> {
    let interface = |mac: String| {
        let has_mac = |entry: &&Value| {
            entry["hardware-address"].as_str().is_some_and(|its| its.eq_ignore_ascii_case(&mac))
        };
        let entries = said.as_array().into_iter().flatten().filter(has_mac);
        let texts = entries.filter_map(|entry| entry["ip-addresses"].as_array()).flatten();
        // Windows appends a zone to link-local addresses.
        let parse = |text: &Value| text["ip-address"].as_str()?.split('%').next()?.parse::<IpAddr>().ok();
        let addresses =
            texts.filter_map(parse).take(MAX_ADDRESSES).map(|address| address.to_string()).collect();
        GuestInterface { mac, addresses }
    };
    macs.into_iter().map(interface).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guest_addresses_are_parsed_and_other_replies_are_ignored() {
        let said = json!([
            { "name": "lo", "hardware-address": "00:00:00:00:00:00", "ip-addresses": [{ "ip-address": "127.0.0.1" }] },
            { "name": "eth0", "hardware-address": "52:54:00:12:34:56", "ip-addresses": [
                { "ip-address": "10.0.2.15", "prefix": 24 }, { "ip-address": "fe80::1%5", "prefix": 64 }, 7, { "ip-address": "<text>" }] },
            { "name": "odd" },
        ]);
        let mac = String::from("52:54:00:12:34:56");
        let read = |said: Value| interfaces(&said, vec![mac.clone()]).remove(0).addresses;
        assert_eq!(read(said), ["10.0.2.15", "fe80::1"]);
        assert!(read(json!({ "a": [] })).is_empty());
        let many =
            json!({ "hardware-address": mac, "ip-addresses": vec![json!({ "ip-address": "10.0.0.1" }); 30] });
        assert_eq!(read(json!(vec![many; 1000])).len(), MAX_ADDRESSES);
    }
}
