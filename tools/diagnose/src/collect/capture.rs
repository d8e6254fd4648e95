//! Captures a command's output, with limits on time and size.
//!
//! Incomplete output is always reported: a missing command, a failure (with its error message), a timeout or
//! truncation.

use std::io::{self, Read};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use holdfast_evidence::text::printable;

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
    let (said, complaint) = (child.stdout.take(), child.stderr.take());
    let (done, wait) = mpsc::channel();
    let output = std::thread::spawn(move || {
        let mut bytes = Vec::new();
        let read = said.map_or(Ok(0), |s| s.take(most + 1).read_to_end(&mut bytes));
        // Wake the thread that waits with the timeout. The send only fails if `run_command` has already
        // returned with an error.
        let _ = done.send(());
        read.map(|_| bytes)
    });
    let errors = std::thread::spawn(move || {
        const FIRST: u64 = 4096;
        let mut bytes = Vec::new();
        let mut complaint = complaint?;
        complaint.by_ref().take(FIRST).read_to_end(&mut bytes).ok()?;
        // Drain the rest, so that the command does not block on a full pipe.
        io::copy(&mut complaint, &mut io::sink()).ok()?;
        Some(bytes)
    });
    let failed = || io::Error::other("the reader of its answer failed");
    let mut answer = CommandOutput::default();
    let late = wait.recv_timeout(time) == Err(mpsc::RecvTimeoutError::Timeout);
    if late {
        child.kill()?;
        answer.failed =
            Some(format!("stopped after {} s; what it had said by then was taken", time.as_secs()));
    }
    answer.bytes = output.join().map_err(|_| failed())??;
    let cut = answer.bytes.len() as u64 > most;
    if cut {
        answer.bytes.truncate(most as usize);
        answer.truncated = Some(format!("longer than {most} bytes; the rest was cut"));
        child.kill()?;
    }
    let status = child.wait()?;
    let complaint = errors.join().map_err(|_| failed())?.unwrap_or_default();
    if !late && !cut && !status.success() {
        let word = complaint.split(|b| *b == b'\n').find(|l| !l.trim_ascii().is_empty()).unwrap_or_default();
        let word = printable(word.trim_ascii(), 200);
        answer.failed = Some(if word.is_empty() { status.to_string() } else { format!("{status}: {word}") });
    }
    Ok(answer)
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
        assert!(run_command(&["/no/such/program"], 1, long).is_err());
    }
}
