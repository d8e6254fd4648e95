//! The connection with one QEMU's monitor: made, and made again when it breaks, for as long as somebody asks for what
//! comes next.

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

/// Between two attempts to connect: a process that was just begun has no socket yet.
const RETRY: Duration = Duration::from_millis(20);
/// So many commands are under way. Further ones wait with who gave them.
const MAX_IN_FLIGHT: usize = 64;

/// Why a command gave nothing.
#[derive(Debug, Error)]
pub enum CommandError {
    /// QEMU did not do it.
    #[error(transparent)]
    Refused(#[from] QmpRefusal),
    /// The process ended, or the connection broke, before an answer came. It may have been done.
    #[error("QEMU gave no answer to {command}: it may have done it or not")]
    Unanswered {
        /// The command.
        command: String,
    },
    /// An answer came, and what belongs to it cannot be read.
    #[error("QEMU's answer cannot be read: {0}")]
    Io(#[from] io::Error),
}

/// A command, and who waits for its answer.
#[derive(Debug)]
pub(crate) struct MonitorRequest {
    pub(crate) command: String,
    pub(crate) arguments: Value,
    /// Whether QEMU is to take it while another one keeps it busy.
    pub(crate) urgent: bool,
    pub(crate) answer: oneshot::Sender<Result<Value, QmpRefusal>>,
}

/// What became known by the monitor.
#[derive(Debug)]
pub(crate) enum MonitorEvent {
    /// Commands are taken from now on, as they are after each new connection.
    Ready,
    /// The guest's state, which was asked for.
    Status(RunState),
    Event(Event),
}

impl MonitorEvent {
    /// As something that a life is made of.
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
    /// Commands that came before QEMU took any.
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

/// Who waits for an answer.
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

    /// Whether another order is taken.
    pub(crate) fn has_capacity(&self) -> bool {
        self.early.len() + self.link.as_ref().map_or(0, |l| l.in_flight.len()) < MAX_IN_FLIGHT
    }

    /// Gives a command, at once or as soon as QEMU takes one.
    pub(crate) fn submit(&mut self, order: MonitorRequest) {
        match &mut self.link {
            Some(link) if link.ready => link.submit(order),
            _ => self.early.push_back(order),
        }
    }

    /// Asks for the guest's state.
    pub(crate) fn query_status(&mut self) {
        self.send_if_ready("query-status", Value::Null, ReplyTo::Status);
    }

    /// Has QEMU keep the picture of its screen and end.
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

    /// What comes next. Nothing is lost if this is given up for something else and asked again.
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
                if self.link.take().is_some() {
                    tracing::warn!(folder = %folder.path().display(), error = %e, "lost QEMU's monitor");
                }
                self.retry_at = Instant::now() + RETRY;
            }
        }
        outputs.into_iter().filter_map(|output| self.handle_output(output)).collect()
    }

    /// What a process that is gone had said before.
    pub(crate) async fn drain(mut self) -> Vec<MonitorEvent> {
        let mut outputs = Vec::new();
        if let Some(link) = &mut self.link {
            link.to_send.clear();
            // Its end of the socket is closed: this comes to an end without waiting.
            while link.next(&mut outputs).await.is_ok() {}
        }
        outputs.into_iter().filter_map(|output| self.handle_output(output)).collect()
    }

    fn handle_output(&mut self, output: QmpOutput) -> Option<MonitorEvent> {
        // The connection may have broken after the last of them.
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
                // Who asked may have given up.
                ReplyTo::Caller(caller) => drop(caller.send(result)),
                ReplyTo::Nobody => {}
            },
        }
        None
    }
}

impl Link {
    fn new(stream: UnixStream) -> Self {
        let (qmp, to_send, under_way) = (Qmp::new(), Vec::new(), BTreeMap::new());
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

    /// Sends and receives what the socket takes and has.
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

/// A socket that is not ready after all is no error.
fn ignore_would_block(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Ok(n) => Ok(Some(n)),
        Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(None),
        Err(e) => Err(e),
    }
}
