//! The connection to a QEMU monitor. It connects, and reconnects after errors, as long as `Monitor::next` is
//! polled.

use crate::process_dir::ProcessDir;
use holdfast_vm::{CommandId, Event, MONITOR, ProcessInput, Qmp, QmpOutput, QmpRefusal, RunState};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use thiserror::Error;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::sync::oneshot;
use tokio::time::{Duration, Instant, sleep_until};

/// Delay between connection attempts. A process that has just started has no socket yet.
const RETRY: Duration = Duration::from_millis(20);
/// Maximum number of commands in flight. Further callers wait.
const MAX_IN_FLIGHT: usize = 64;

/// The reason why a monitor command failed.
#[derive(Debug, Error)]
pub enum CommandError {
    /// QEMU rejected the command.
    #[error(transparent)]
    Refused(#[from] QmpRefusal),
    /// The process exited or the connection broke before a response arrived. The command may have been
    /// executed.
    #[error("QEMU did not answer {command}: the outcome is unknown")]
    Unanswered { command: String },
    /// I/O failed on a file or socket that belongs to the command.
    #[error("QEMU's answer cannot be read: {0}")]
    Io(#[from] io::Error),
}

/// A command and the channel for its response.
#[derive(Debug)]
pub(crate) struct MonitorRequest {
    pub(crate) command: String,
    pub(crate) arguments: Value,
    /// True if QEMU should execute the command out of band, even while it is busy with another.
    pub(crate) urgent: bool,
    pub(crate) answer: oneshot::Sender<Result<Value, QmpRefusal>>,
}

/// A notification from the monitor connection.
#[derive(Debug)]
pub(crate) enum MonitorEvent {
    /// The monitor accepts commands. Sent after every new connection.
    Ready,
    /// The response to a status query.
    Status(RunState),
    Event(Event),
}

impl MonitorEvent {
    /// Converts the notification into an input for the lifecycle state machine.
    pub(crate) fn to_input(&self) -> Option<ProcessInput<'_>> {
        match self {
            Self::Ready => None,
            Self::Status(state) => Some(ProcessInput::Status(*state)),
            Self::Event(event) => Some(ProcessInput::Event(event)),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Monitor {
    link: Option<Link>,
    retry_at: Instant,
    /// Commands submitted before the monitor was ready.
    early: VecDeque<MonitorRequest>,
}

#[derive(Debug)]
struct Link {
    stream: UnixStream,
    qmp: Qmp,
    ready: bool,
    to_send: Vec<u8>,
    in_flight: BTreeMap<CommandId, ReplyTo>,
}

/// The recipient of a command's response.
#[derive(Debug)]
enum ReplyTo {
    Caller(oneshot::Sender<Result<Value, QmpRefusal>>),
    Status,
    Nobody,
}

impl Monitor {
    pub(crate) fn new() -> Self {
        Self { link: None, retry_at: Instant::now(), early: VecDeque::new() }
    }

    /// Returns true if another command may be submitted.
    pub(crate) fn has_capacity(&self) -> bool {
        self.early.len() + self.link.as_ref().map_or(0, |l| l.in_flight.len()) < MAX_IN_FLIGHT
    }

    /// Sends a command, or queues it until the monitor is ready.
    pub(crate) fn submit(&mut self, order: MonitorRequest) {
        match &mut self.link {
            Some(link) if link.ready => link.submit(order),
            _ => self.early.push_back(order),
        }
    }

    /// Queries the guest's run state.
    pub(crate) fn query_status(&mut self) {
        self.send_if_ready("query-status", Value::Null, ReplyTo::Status);
    }

    /// Tells QEMU to save a screenshot and exit.
    pub(crate) fn quit(&mut self, picture: &str) {
        self.send_if_ready("screendump", json!({ "filename": picture, "format": "png" }), ReplyTo::Nobody);
        self.send_if_ready("quit", Value::Null, ReplyTo::Nobody);
    }

    fn send_if_ready(&mut self, command: &str, arguments: Value, who: ReplyTo) {
        if let Some(link) = self.link.as_mut().filter(|l| l.ready) {
            let (id, bytes) = link.qmp.command(command, arguments);
            link.send(id, &bytes, who);
        }
    }

    /// Waits for the next notifications. Cancel safe.
    pub(crate) async fn next(&mut self, folder: &ProcessDir) -> Vec<MonitorEvent> {
        let mut outputs = Vec::new();
        while outputs.is_empty() {
            let result = match &mut self.link {
                Some(link) => link.next(&mut outputs).await,
                None => {
                    sleep_until(self.retry_at).await;
                    folder.connect(MONITOR).await.map(|stream| self.link = Some(Link::new(stream)))
                }
            };
            if let Err(e) = result {
                // QEMU closes its monitor when it exits, and the supervisor reports that.
                let is_closed = matches!(
                    e.kind(),
                    io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
                );
                if self.link.take().is_some() && !is_closed {
                    tracing::warn!(folder = %folder.path().display(), error = %e, "lost QEMU's monitor");
                }
                self.retry_at = Instant::now() + RETRY;
            }
        }
        outputs.into_iter().filter_map(|output| self.handle_output(output)).collect()
    }

    /// Returns the notifications that the process sent before it exited.
    pub(crate) async fn drain(mut self) -> Vec<MonitorEvent> {
        let mut outputs = Vec::new();
        if let Some(link) = &mut self.link {
            link.to_send.clear();
            // QEMU's end of the socket is closed, so this loop does not block.
            while link.next(&mut outputs).await.is_ok() {}
        }
        outputs.into_iter().filter_map(|output| self.handle_output(output)).collect()
    }

    fn handle_output(&mut self, output: QmpOutput) -> Option<MonitorEvent> {
        // `self.link` is `None` if the connection broke after this output was received. Only events are
        // passed on in that case.
        match output {
            QmpOutput::Event(event) => return Some(MonitorEvent::Event(event)),
            QmpOutput::Send(bytes) => self.link.as_mut()?.to_send.extend(bytes),
            QmpOutput::Ready(_) => {
                let link = self.link.as_mut()?;
                link.ready = true;
                self.early.drain(..).for_each(|order| link.submit(order));
                return Some(MonitorEvent::Ready);
            }
            QmpOutput::Answer { id, result } => match self.link.as_mut()?.in_flight.remove(&id)? {
                ReplyTo::Status => {
                    return result.ok().map(|r| MonitorEvent::Status(RunState::from_response(&r)));
                }
                // Ignore a failed send: the caller may have stopped waiting.
                ReplyTo::Caller(caller) => drop(caller.send(result)),
                ReplyTo::Nobody => {}
            },
        }
        None
    }
}

impl Link {
    fn new(stream: UnixStream) -> Self {
        let qmp = Qmp::new();
        let to_send = Vec::new();
        let under_way = BTreeMap::new();
        Self { stream, qmp, ready: false, to_send, in_flight: under_way }
    }

    fn submit(&mut self, order: MonitorRequest) {
        let MonitorRequest { command, arguments, urgent, answer } = order;
        let urgent = urgent && self.qmp.has_out_of_band();
        let give = if urgent { Qmp::out_of_band_command } else { Qmp::command };
        let (id, bytes) = give(&mut self.qmp, &command, arguments);
        self.send(id, &bytes, ReplyTo::Caller(answer));
    }

    fn send(&mut self, id: CommandId, bytes: &[u8], who: ReplyTo) {
        self.to_send.extend_from_slice(bytes);
        self.in_flight.insert(id, who);
    }

    /// Waits until the socket is ready, then writes and reads without blocking.
    async fn next(&mut self, outputs: &mut Vec<QmpOutput>) -> io::Result<()> {
        let both = Interest::READABLE | Interest::WRITABLE;
        let wanted = if self.to_send.is_empty() { Interest::READABLE } else { both };
        let ready = self.stream.ready(wanted).await?;
        if ready.is_writable() && !self.to_send.is_empty() {
            let sent = ignore_would_block(self.stream.try_write(&self.to_send))?;
            self.to_send.drain(..sent.unwrap_or(0));
        }
        if ready.is_readable() {
            let mut bytes = [0; 4096];
            match ignore_would_block(self.stream.try_read(&mut bytes))? {
                Some(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Some(n) => self.qmp.received(&bytes[..n], outputs).map_err(io::Error::other)?,
                None => {}
            }
        }
        Ok(())
    }
}

/// Maps `WouldBlock` to `None`.
fn ignore_would_block(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Ok(n) => Ok(Some(n)),
        Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(None),
        Err(e) => Err(e),
    }
}
