//! The agent in a guest, `qemu-guest-agent`, if there is one that listens: it knows the guest's addresses, and has its file systems
//! stand still.
//!
//! What it says is the guest's, which may be anybody's: no more is read of it than an answer has.
//!
//! Source: qga/qapi-schema.json and docs/interop/qemu-ga.rst of QEMU 7.2.

use crate::monitor::CommandError;
use crate::process::Process;
use holdfast_vm::AGENT;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::{Duration, Instant, timeout};

/// How long it may take for what it only has to look up.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long file systems may take to stand still: they write what they have first.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(20);
/// For so long addresses count as known.
const ADDRESS_CACHE_TTL: Duration = Duration::from_secs(10);
/// More no answer has.
const MAX_ANSWER_BYTES: u64 = 1 << 20;
/// What stands before the answer with which a conversation begins.
const SYNC_DELIMITER: u8 = 0xff;

/// Why the agent did not do something.
#[derive(Debug, Error)]
pub enum AgentError {
    /// None listens.
    #[error("the guest has no agent that listens: install qemu-guest-agent in it")]
    None,
    /// It did not.
    #[error("the guest's agent refused: {0}")]
    Refused(String),
    /// It said nothing, or something else than an answer.
    #[error("the guest's agent gives no answer: {0}")]
    Silent(#[from] io::Error),
    /// QEMU does not know whether there is one.
    #[error(transparent)]
    Qemu(#[from] CommandError),
}

/// The addresses of a guest's network interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestInterface {
    /// Its hardware address.
    pub mac: String,
    /// Its IP addresses.
    pub addresses: Vec<String>,
}

/// The addresses that the agent said last.
#[derive(Debug, Default)]
pub(crate) struct AddressCache {
    queried_at: Option<Instant>,
    interfaces: Vec<GuestInterface>,
}

impl Process {
    /// The guest's addresses, as its agent says; none without one. They may be some seconds old.
    pub async fn addresses(&self) -> Vec<GuestInterface> {
        let mut known = self.address_cache.lock().await;
        if known.queried_at.is_none_or(|at| at.elapsed() >= ADDRESS_CACHE_TTL) {
            let said = self.ask_agent("guest-network-get-interfaces", Value::Null, QUERY_TIMEOUT).await;
            *known = AddressCache {
                queried_at: Some(Instant::now()),
                interfaces: said.map(|said| interfaces(&said)).unwrap_or_default(),
            };
        }
        known.interfaces.clone()
    }

    /// Has the guest's file systems write what they have and stand still. How many.
    pub async fn freeze(&self) -> Result<u64, AgentError> {
        let frozen = self.ask_agent("guest-fsfreeze-freeze", Value::Null, FREEZE_TIMEOUT).await;
        if frozen.is_err() {
            // Some of them may stand still, or do so in a moment.
            let _ = self.thaw().await;
        }
        Ok(frozen?.as_u64().unwrap_or_default())
    }

    /// Lets the guest's file systems go on. How many stood still.
    pub async fn thaw(&self) -> Result<u64, AgentError> {
        let thawed = self.ask_agent("guest-fsfreeze-thaw", Value::Null, FREEZE_TIMEOUT).await?;
        Ok(thawed.as_u64().unwrap_or_default())
    }

    /// Has the agent shut the guest down. It answers only if it does not.
    pub(crate) async fn shut_down_by_agent(&self) {
        let mode = json!({ "mode": "powerdown" });
        if let Err(AgentError::Refused(error)) = self.ask_agent("guest-shutdown", mode, QUERY_TIMEOUT).await {
            tracing::warn!(vm = self.launch().name, error, "a guest's agent does not shut it down");
        }
    }

    async fn ask_agent(
        &self,
        command: &str,
        arguments: Value,
        within: Duration,
    ) -> Result<Value, AgentError> {
        let ports = self.execute("query-chardev", Value::Null).await?;
        let listens = |port: &Value| port["label"] == "agent" && port["frontend-open"] == true;
        if !ports.as_array().is_some_and(|all| all.iter().any(listens)) {
            return Err(AgentError::None);
        }
        // The socket is for one at a time.
        let _turn = self.agent.lock().await;
        let late = |_| io::Error::from(io::ErrorKind::TimedOut);
        let answer = timeout(within, self.agent_round_trip(command, arguments)).await.map_err(late)??;
        match answer.get("error") {
            Some(error) => Err(AgentError::Refused(error["desc"].as_str().unwrap_or_default().to_owned())),
            None => Ok(answer["return"].clone()),
        }
    }

    async fn agent_round_trip(&self, command: &str, arguments: Value) -> io::Result<Value> {
        let mut stream = self.folder().connect(AGENT).await?;
        // What somebody was told before and did not wait for is read over.
        let begin =
            json!({ "execute": "guest-sync-delimited", "arguments": { "id": self.launch().process } });
        stream.write_all(&[&[SYNC_DELIMITER], begin.to_string().as_bytes(), b"\n"].concat()).await?;
        let mut stream = BufReader::new(stream);
        read_to(&mut stream, SYNC_DELIMITER).await?;
        read_to(&mut stream, b'\n').await?;
        let mut request = json!({ "execute": command });
        if !arguments.is_null() {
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

/// What `guest-network-get-interfaces` gives, without the guest's loopback.
fn interfaces(said: &Value) -> Vec<GuestInterface> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let interface = |interface: &Value| {
        let addresses = interface["ip-addresses"].as_array().into_iter().flatten();
        Some(GuestInterface {
            mac: text(&interface["hardware-address"])?,
            addresses: addresses.filter_map(|address| text(&address["ip-address"])).collect(),
        })
    };
    let all = said.as_array().into_iter().flatten().filter(|interface| interface["name"] != "lo");
    all.filter_map(interface).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_and_anything_else_is_none() {
        let said = json!([
            { "name": "lo", "hardware-address": "00:00:00:00:00:00", "ip-addresses": [{ "ip-address": "127.0.0.1" }] },
            { "name": "eth0", "hardware-address": "52:54:00:12:34:56", "ip-addresses": [
                { "ip-address": "10.0.2.15", "prefix": 24 }, { "ip-address": "fe80::1", "prefix": 64 }, 7] },
            { "name": "odd" },
        ]);
        let (mac, addresses) = ("52:54:00:12:34:56".into(), vec!["10.0.2.15".into(), "fe80::1".into()]);
        assert_eq!(interfaces(&said), [GuestInterface { mac, addresses }]);
        assert_eq!(interfaces(&json!({ "a": [] })), []);
    }
}
