//! The client side of QMP, QEMU's monitor protocol. Turns received bytes into responses and events.
//!
//! A [`Qmp`] represents one connection. It negotiates capabilities, assigns an ID to each command, and
//! matches responses by ID in any order. It never panics on any input and buffers at most one line. It has no
//! clock, so timeouts are up to the caller.
//!
//! Source: docs/interop/qmp-spec.txt of QEMU 7.2.

use crate::Event;
use alloc::{borrow::ToOwned, string::String, vec::Vec};
use core::fmt;
use serde_json::{Value, json};
use thiserror::Error;

/// Maximum length of a received line. This is about 15 times the size of QEMU's schema, by far its longest
/// response.
pub const MAX_LINE_BYTES: usize = 4 << 20;

/// The ID of a command, unique within its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommandId(u64);

/// QEMU's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub major: u16,
    pub minor: u16,
    pub micro: u16,
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.micro)
    }
}

/// QEMU's error response to a command.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("QEMU refused: {description}")]
pub struct QmpRefusal {
    /// The QMP error class, usually `GenericError`.
    pub class: String,
    /// The human-readable error message.
    pub description: String,
}

/// A violation of QMP that makes the connection unusable.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum QmpProtocolError {
    /// A line exceeds [`MAX_LINE_BYTES`].
    #[error("a line of the monitor is longer than {MAX_LINE_BYTES} bytes")]
    TooLong,
    /// A line is not JSON.
    #[error("the monitor sent invalid JSON: {0}")]
    NotJson(String),
    /// A line is valid JSON, but not a greeting, response or event that is allowed at this point.
    #[error("the monitor sent neither a reply nor an event: {0}")]
    Unexpected(String),
}

/// An output of a [`Qmp`] connection.
#[derive(Clone, Debug, PartialEq)]
pub enum QmpOutput {
    /// Bytes to send to QEMU.
    Send(Vec<u8>),
    /// Negotiation is complete, and commands may be sent.
    Ready(Version),
    /// The response to a command.
    Answer {
        id: CommandId,
        result: Result<Value, QmpRefusal>,
    },
    Event(Event),
}

/// A connection to QEMU's monitor.
#[derive(Debug, Default)]
pub struct Qmp {
    /// The partially received line.
    line: Vec<u8>,
    phase: Phase,
    last: u64,
    out_of_band: bool,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    AwaitingGreeting,
    /// Waiting for the response to `qmp_capabilities`.
    Negotiating(CommandId, Version),
    Ready,
}

impl Qmp {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns true if QEMU supports [`Qmp::out_of_band_command`].
    pub fn has_out_of_band(&self) -> bool {
        self.out_of_band
    }

    /// Encodes a command and returns its ID and the bytes to send. Call this only after [`QmpOutput::Ready`].
    pub fn command(&mut self, name: &str, arguments: Value) -> (CommandId, Vec<u8>) {
        self.encode("execute", name, arguments)
    }

    /// Encodes a command that QEMU executes even while it is busy with another. Only a few commands allow
    /// this, such as `yank`.
    pub fn out_of_band_command(&mut self, name: &str, arguments: Value) -> (CommandId, Vec<u8>) {
        self.encode("exec-oob", name, arguments)
    }

    fn encode(&mut self, how: &str, name: &str, arguments: Value) -> (CommandId, Vec<u8>) {
        self.last += 1;
        let mut command = json!({ "id": self.last });
        command[how] = name.into();
        if !arguments.is_null() {
            command["arguments"] = arguments;
        }
        let mut bytes = serde_json::to_vec(&command).expect("a JSON value has text keys only");
        bytes.push(b'\n');
        (CommandId(self.last), bytes)
    }

    /// Processes bytes received from QEMU. After an error the connection is unusable.
    pub fn received(&mut self, mut bytes: &[u8], out: &mut Vec<QmpOutput>) -> Result<(), QmpProtocolError> {
        while let Some(end) = bytes.iter().position(|b| *b == b'\n') {
            self.buffer(&bytes[..end])?;
            bytes = &bytes[end + 1..];
            let line = core::mem::take(&mut self.line);
            if !line.trim_ascii().is_empty() {
                self.read(&line, out)?;
            }
        }
        self.buffer(bytes)
    }

    fn buffer(&mut self, bytes: &[u8]) -> Result<(), QmpProtocolError> {
        if self.line.len() + bytes.len() > MAX_LINE_BYTES {
            return Err(QmpProtocolError::TooLong);
        }
        self.line.extend_from_slice(bytes);
        Ok(())
    }

    /// Handles one line from QEMU, which is an event, the initial greeting, or the answer to a command.
    fn read(&mut self, line: &[u8], out: &mut Vec<QmpOutput>) -> Result<(), QmpProtocolError> {
        let mut message: Value =
            serde_json::from_slice(line).map_err(|_| QmpProtocolError::NotJson(excerpt(line)))?;
        if let Some(name) = message["event"].as_str() {
            out.push(QmpOutput::Event(Event::new(name, message["data"].clone())));
            return Ok(());
        }

        if let Phase::AwaitingGreeting = self.phase {
            let version = version(&message).ok_or_else(|| QmpProtocolError::Unexpected(excerpt(line)))?;
            self.negotiate(version, &message["QMP"]["capabilities"], out);
            return Ok(());
        }

        // Treat a missing or unknown ID as a protocol error. QEMU omits the ID if it could not parse the
        // command.
        let id = message["id"].as_u64().filter(|id| (1..=self.last).contains(id));
        let id = id.map(CommandId).ok_or_else(|| QmpProtocolError::Unexpected(excerpt(line)))?;

        let result = if message.get("return").is_some() {
            Ok(message["return"].take())
        } else if let Some(error) = message.get("error") {
            let text = |field: &str| error[field].as_str().unwrap_or_default().to_owned();
            Err(QmpRefusal { class: text("class"), description: text("desc") })
        } else {
            return Err(QmpProtocolError::Unexpected(excerpt(line)));
        };

        match self.phase {
            Phase::Negotiating(negotiation_id, version) if id == negotiation_id => {
                result.map_err(|refused| QmpProtocolError::Unexpected(refused.description))?;
                self.phase = Phase::Ready;
                out.push(QmpOutput::Ready(version));
            }
            _ => out.push(QmpOutput::Answer { id, result }),
        }
        Ok(())
    }

    /// Sends `qmp_capabilities`, enabling out-of-band commands if QEMU offers them.
    fn negotiate(&mut self, version: Version, offered: &Value, out: &mut Vec<QmpOutput>) {
        self.out_of_band = offered.as_array().is_some_and(|o| o.iter().any(|c| c == "oob"));
        let arguments = if self.out_of_band { json!({ "enable": ["oob"] }) } else { Value::Null };
        let (id, bytes) = self.command("qmp_capabilities", arguments);
        self.phase = Phase::Negotiating(id, version);
        out.push(QmpOutput::Send(bytes));
    }
}

fn version(greeting: &Value) -> Option<Version> {
    let numbers = &greeting["QMP"]["version"]["qemu"];
    let number = |name: &str| numbers[name].as_u64().and_then(|n| u16::try_from(n).ok());
    Some(Version { major: number("major")?, minor: number("minor")?, micro: number("micro")? })
}

/// Returns the start of `line` for use in error messages.
fn excerpt(line: &[u8]) -> String {
    String::from_utf8_lossy(&line[..line.len().min(80)]).trim().to_owned()
}
