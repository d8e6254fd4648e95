//! The client's side of QEMU's monitor protocol, QMP: bytes in; answers and events out.
//!
//! A [`Qmp`] is one connection. It agrees on what both can do, gives each command a number, and hands its answer out under
//! that number, in whatever order answers come. It promises that no bytes make it panic, and that it keeps no more than one
//! line. It has no clock: how long to wait for an answer is for its caller to say.
//!
//! Source: docs/interop/qmp-spec.txt of QEMU 7.2.

use crate::Event;
use alloc::{borrow::ToOwned, string::String, vec::Vec};
use core::fmt;
use serde_json::{Value, json};
use thiserror::Error;

/// The longest line that is read: QEMU's description of itself, by far its longest answer, has a fifteenth of it.
pub const MAX_LINE_BYTES: usize = 4 << 20;

/// The number of a command on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommandId(u64);

/// QEMU's version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// The first number.
    pub major: u16,
    /// The second.
    pub minor: u16,
    /// The third.
    pub micro: u16,
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.micro)
    }
}

/// Why QEMU did not do a command.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("QEMU refused: {description}")]
pub struct QmpRefusal {
    /// Its kind of the error, mostly `GenericError`.
    pub class: String,
    /// What it says to people.
    pub description: String,
}

/// Why a connection cannot be used any longer: what came was not of QMP.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum QmpProtocolError {
    /// A line does not end.
    #[error("a line of the monitor is longer than {MAX_LINE_BYTES} bytes")]
    TooLong,
    /// A line is not JSON.
    #[error("the monitor sent what is not JSON: {0}")]
    NotJson(String),
    /// A line is JSON, and neither a greeting nor an answer nor an event where it could be one.
    #[error("the monitor sent what is no answer and no event: {0}")]
    Unexpected(String),
}

/// What comes out of a connection.
#[derive(Clone, Debug, PartialEq)]
pub enum QmpOutput {
    /// To be sent to QEMU.
    Send(Vec<u8>),
    /// Commands may be given from now on.
    Ready(Version),
    /// What a command came to.
    Answer {
        /// The command.
        id: CommandId,
        /// What it gave.
        result: Result<Value, QmpRefusal>,
    },
    /// Something happened.
    Event(Event),
}

/// One connection with QEMU's monitor.
#[derive(Debug, Default)]
pub struct Qmp {
    /// The line that has not ended.
    line: Vec<u8>,
    phase: Phase,
    last: u64,
    out_of_band: bool,
}

#[derive(Debug, Default)]
enum Phase {
    /// QEMU has not said what it is.
    #[default]
    AwaitingGreeting,
    /// It has not agreed on what both can do.
    Negotiating(CommandId, Version),
    Ready,
}

impl Qmp {
    /// A connection that was just made.
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether [`Qmp::urgent`] is understood.
    pub fn has_out_of_band(&self) -> bool {
        self.out_of_band
    }

    /// A command, as bytes to be sent. To be used from [`QmpOutput::Ready`] on.
    pub fn command(&mut self, name: &str, arguments: Value) -> (CommandId, Vec<u8>) {
        self.encode("execute", name, arguments)
    }

    /// A command that QEMU takes also while another one keeps it busy: few can be given so, such as `yank`.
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

    /// Bytes came from QEMU. After an error the connection is of no use.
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
        // An answer without a number is to a line that QEMU could not read.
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
            Phase::Negotiating(agreement, version) if id == agreement => {
                result.map_err(|refused| QmpProtocolError::Unexpected(refused.description))?;
                self.phase = Phase::Ready;
                out.push(QmpOutput::Ready(version));
            }
            _ => out.push(QmpOutput::Answer { id, result }),
        }
        Ok(())
    }

    /// Takes what QEMU offers and is of use here.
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

/// So much of a line as a person wants to read of it.
fn excerpt(line: &[u8]) -> String {
    String::from_utf8_lossy(&line[..line.len().min(80)]).trim().to_owned()
}
