//! Shuts a guest down without the daemon, which may not be running. The VM's systemd unit uses this at host
//! shutdown.

use crate::process_dir::ProcessDir;
use holdfast_vm::{Event, HOST_MONITOR, Qmp, QmpOutput, RunState};
use serde_json::Value;
use std::io;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Duration, timeout};

/// Interval for repeating the shutdown request. A guest that is still booting ignores it.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Repeatedly asks the guest of the process in `dir` to shut down.
///
/// Returns when the guest has shut down, or if it is paused or its process has exited. Any timeout is up to
/// the caller, because the monitor of a running guest can be silent for long on a busy host.
pub async fn shut_down_guest(dir: &Path) -> io::Result<()> {
    // If connecting fails, the process has already exited.
    let Ok(mut stream) = ProcessDir::open(dir)?.connect(HOST_MONITOR).await else { return Ok(()) };

    let mut qmp = Qmp::new();
    let mut bytes = [0; 4096];
    let mut outputs = Vec::new();
    let mut is_ready = false;
    let mut status_query = None;

    loop {
        let read = timeout(RETRY_INTERVAL, stream.read(&mut bytes)).await;
        let is_quiet = read.is_err();
        if let Ok(read) = read {
            match read? {
                0 => return Ok(()),
                n => qmp.received(&bytes[..n], &mut outputs).map_err(io::Error::other)?,
            }
        }

        let mut to_send = Vec::new();
        let was_ready = is_ready;
        for output in outputs.drain(..) {
            match output {
                QmpOutput::Send(bytes) => to_send.extend(bytes),
                QmpOutput::Ready(_) => is_ready = true,
                QmpOutput::Event(Event::Shutdown { .. }) => return Ok(()),
                QmpOutput::Answer { id, result: Ok(status) } if status_query == Some(id) => {
                    if RunState::from_response(&status) != RunState::Running {
                        return Ok(());
                    }
                    let (_, press_button) = qmp.command("system_powerdown", Value::Null);
                    to_send.extend(press_button);
                }
                QmpOutput::Answer { .. } | QmpOutput::Event(_) => {}
            }
        }

        // Ask for the status once the monitor is ready, and after each quiet interval. The button is pressed if the answer
        // says that the guest runs.
        if is_ready && (!was_ready || is_quiet) {
            let (id, question) = qmp.command("query-status", Value::Null);
            status_query = Some(id);
            to_send.extend(question);
        }
        stream.write_all(&to_send).await?;
    }
}
