//! A guest is asked to shut down by who is not its daemon, which may be gone: by its unit, when the host goes down.

use crate::process_dir::ProcessDir;
use holdfast_vm::{Event, HOST_MONITOR, Qmp, QmpOutput, RunState};
use serde_json::Value;
use std::io;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Duration, timeout};

/// Guests that have just begun do not listen yet: they are asked again so often.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Asks the guest of the process that works in `dir` to shut down, again and again, and comes back when it has, or when it is none
/// that could: its process is gone, or it stands still. How long that may take is for the caller to say.
pub async fn shut_down_guest(dir: &Path) -> io::Result<()> {
    // Nobody is there any more if this fails.
    let Ok(mut stream) = ProcessDir::open(dir)?.connect(HOST_MONITOR).await else { return Ok(()) };
    let (mut qmp, mut bytes, mut outputs) = (Qmp::new(), [0; 4096], Vec::new());
    let (mut is_ready, mut asked) = (false, None);
    loop {
        let read = timeout(RETRY_INTERVAL, stream.read(&mut bytes)).await;
        let is_quiet = read.is_err();
        match read {
            Ok(read) => match read? {
                0 => return Ok(()),
                n => qmp.received(&bytes[..n], &mut outputs).map_err(io::Error::other)?,
            },
            // It has not even begun: it waits for its disks.
            Err(_) if !is_ready => return Ok(()),
            Err(_) => {}
        }
        let mut to_send = Vec::new();
        let was_ready = is_ready;
        for output in outputs.drain(..) {
            match output {
                QmpOutput::Send(bytes) => to_send.extend(bytes),
                QmpOutput::Ready(_) => is_ready = true,
                QmpOutput::Event(Event::Shutdown { .. }) => return Ok(()),
                QmpOutput::Answer { id, result: Ok(status) } if asked == Some(id) => {
                    if RunState::from_response(&status) != RunState::Running {
                        return Ok(());
                    }
                    to_send.extend(qmp.command("system_powerdown", Value::Null).1);
                }
                QmpOutput::Answer { .. } | QmpOutput::Event(_) => {}
            }
        }
        if is_ready && (!was_ready || is_quiet) {
            let (id, question) = qmp.command("query-status", Value::Null);
            asked = Some(id);
            to_send.extend(question);
        }
        stream.write_all(&to_send).await?;
    }
}
