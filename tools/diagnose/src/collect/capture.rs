//! Captures a command's output, with limits on time and size.
//!
//! Incomplete output is always reported: a missing command, a failure (with its error message), a timeout or
//! truncation.

use std::io::{self, Read};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use holdfast_evidence::text::printable;

/// Number of bytes of standard error that are searched for a message.
const MAX_ERROR_BYTES: usize = 4096;

/// The captured output of a command.
#[derive(Debug, Default)]
pub(super) struct CommandOutput {
    /// Standard output, up to the size limit.
    pub(super) bytes: Vec<u8>,
    /// The error message, if the command failed or timed out.
    pub(super) failed: Option<String>,
    /// An explanation, if the output was truncated.
    pub(super) truncated: Option<String>,
}

/// Runs a command with timeout `time` and captures up to `most` bytes of its output.
pub(super) fn run_command(command: &[&str], most: u64, time: Duration) -> io::Result<CommandOutput> {
    let mut child = Command::new(command[0])
        .args(&command[1..])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;

    let stdout_chunks = chunks(child.stdout.take());
    let complaint = child.stderr.take();
    let deadline = Instant::now() + time;
    let time_left = || deadline.saturating_duration_since(Instant::now());

    let (first_error, errors) = mpsc::channel();
    // The thread reads on to the end, so that the command does not block on a full pipe.
    std::thread::spawn(move || {
        let mut all = chunks(complaint).into_iter().flatten();
        _ = first_error.send(Vec::from_iter(all.by_ref().take(MAX_ERROR_BYTES)));
        all.for_each(drop);
    });

    // Read the output until it ends, exceeds the limit, or the time is up.
    let mut answer = CommandOutput::default();
    while answer.bytes.len() as u64 <= most
        && !time_left().is_zero()
        && let Ok(chunk) = stdout_chunks.recv_timeout(time_left())
    {
        answer.bytes.extend(chunk);
    }

    if answer.bytes.len() as u64 > most {
        answer.bytes.truncate(most as usize);
        answer.truncated = Some(format!("longer than {most} bytes; the rest was cut"));
    }
    if answer.truncated.is_some() || time_left().is_zero() {
        child.kill()?;
    }

    // A command that waits for a dead disk survives SIGKILL, so it is abandoned at the deadline.
    let (exited, status) = mpsc::channel();
    std::thread::spawn(move || exited.send(child.wait()));
    match status.recv_timeout(time_left()).ok().filter(|_| !time_left().is_zero()).transpose()? {
        None => {
            answer.failed =
                Some(format!("stopped after {} s; what it had said by then was taken", time.as_secs()))
        }
        Some(status) if !status.success() && answer.truncated.is_none() => {
            let complaint = errors.recv_timeout(time_left()).unwrap_or_default();
            let first_error_line =
                complaint.split(|b| *b == b'\n').find(|l| !l.trim_ascii().is_empty()).unwrap_or_default();
            let first_error_line = printable(first_error_line.trim_ascii(), 200);
            answer.failed = Some(if first_error_line.is_empty() {
                status.to_string()
            } else {
                format!("{status}: {first_error_line}")
            });
        }
        Some(_) => {}
    }
    Ok(answer)
}

/// Reads a pipe on a thread of its own, until it ends or the receiver is dropped.
fn chunks(mut pipe: Option<impl Read + Send + 'static>) -> mpsc::Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::sync_channel(1);
    std::thread::spawn(move || {
        let mut chunk = vec![0; 1 << 16];
        while let Some(Ok(length @ 1..)) = pipe.as_mut().map(|pipe| pipe.read(&mut chunk))
            && sender.send(chunk[..length].to_vec()).is_ok()
        {}
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_script(script: &str, most: u64, time: Duration) -> (String, Vec<String>) {
        let answer = run_command(&["sh", "-c", script], most, time).unwrap();
        (
            String::from_utf8(answer.bytes).unwrap(),
            answer.failed.into_iter().chain(answer.truncated).collect(),
        )
    }

    #[test]
    fn incomplete_output_is_reported() {
        let long = Duration::from_secs(60);
        assert_eq!(run_script("echo all", 100, long), ("all\n".into(), vec![]));
        assert_eq!(
            run_script("echo part; echo >&2; echo 'x: Operation not permitted' >&2; exit 1", 100, long),
            ("part\n".into(), vec!["exit status: 1: x: Operation not permitted".into()])
        );
        // This command floods stderr and then writes to stdout forever. The capture must stop at the size
        // limit instead of blocking on a full pipe.
        assert_eq!(
            run_script("yes no | head -c 300000 >&2; exec yes", 7, long),
            ("y\ny\ny\ny".into(), vec!["longer than 7 bytes; the rest was cut".into()])
        );
        // This command prints a line and then hangs. It must be killed, and the timeout must be reported.
        let (said, lacks) = run_script("echo first; exec sleep 1000", 100, Duration::from_secs(1));
        assert_eq!(lacks, ["stopped after 1 s; what it had said by then was taken"]);
        assert!(said == "first\n" || said.is_empty(), "{said}");
        // The pipe outlives the killed shell here, as it does with a command that cannot die.
        let (_, lacks) =
            run_script("(while echo; do sleep 0.1; done) & wait", 1 << 20, Duration::from_secs(1));
        assert_eq!(lacks.len(), 1);
        assert!(run_command(&["/no/such/program"], 1, long).is_err());
    }
}
