//! A long-running qemu-io process. It uses QEMU's block layer, including its reconnection logic, as an NBD or
//! iSCSI (libiscsi) initiator.

use crate::process::ChildGuard;
use crate::record::record_if_corrupt;
use crate::wait::TIMEOUT_MARK;
use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// Time without output after which qemu-io is prompted with an empty line.
const NUDGE_INTERVAL: Duration = Duration::from_millis(100);

/// A qemu-io process with an open image.
pub struct QemuIo {
    /// Guard that kills the process on drop.
    _process: ChildGuard,
    input: ChildStdin,
    lines: Receiver<String>,
}

impl QemuIo {
    /// Opens an image given as a URL or as an `--image-opts` string.
    pub fn open(image: &str) -> QemuIo {
        let form: &[&str] = if image.contains("driver=") { &["--image-opts"] } else { &["-f", "raw"] };
        let mut command = Command::new("qemu-io");
        command.args(form).arg(image).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("qemu-io runs (package qemu-utils)");
        let (input, output, errors) = match (child.stdin.take(), child.stdout.take(), child.stderr.take()) {
            (Some(i), Some(o), Some(e)) => (i, o, e),
            _ => unreachable!("all three are piped"),
        };
        let (sender, lines) = channel();
        let other = sender.clone();
        std::thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).for_each(|l| drop(sender.send(l)))
        });
        std::thread::spawn(move || {
            BufReader::new(errors).lines().map_while(Result::ok).for_each(|l| drop(other.send(l)))
        });
        QemuIo { _process: ChildGuard(child), input, lines }
    }

    /// Sends a command without waiting for its result.
    pub fn begin(&mut self, command: &str) {
        self.input.write_all(format!("{command}\n").as_bytes()).expect("qemu-io reads commands");
        self.input.flush().expect("qemu-io reads commands");
    }

    /// Waits for a previously sent command to complete. On failure, returns qemu-io's message.
    pub fn end(&mut self, limit: Duration) -> Result<(), String> {
        let end = Instant::now() + limit;
        loop {
            let line = match self.lines.recv_timeout(NUDGE_INTERVAL) {
                Ok(line) => line,
                Err(RecvTimeoutError::Timeout) if Instant::now() < end => {
                    self.nudge();
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => {
                    return Err(format!("{TIMEOUT_MARK} qemu-io says nothing for {limit:?}"));
                }
                Err(RecvTimeoutError::Disconnected) => return Err("qemu-io has ended".to_owned()),
            };
            if line.contains("ops;") {
                return Ok(());
            }
            if ["failed", "error", "Pattern", "can't", "Invalid"].iter().any(|word| line.contains(word)) {
                record_if_corrupt(&line);
                return Err(line);
            }
        }
    }

    /// Sends an empty line. Until new input arrives, qemu-io holds back the output of asynchronous commands
    /// and ignores input that it has already buffered.
    fn nudge(&mut self) {
        // Ignore errors. If qemu-io has exited, the caller notices the missing output.
        let _ = self.input.write_all(b"\n").and_then(|()| self.input.flush());
    }

    /// Executes one command and waits for its result.
    pub fn run(&mut self, command: &str, limit: Duration) -> Result<(), String> {
        self.begin(command);
        self.end(limit)
    }
}
