//! Runs the host's programs with a time limit. A stuck systemd or kernel must fail a start, so that the VM is placed
//! elsewhere.
#![forbid(unsafe_code)]

use std::io;
use std::process::{Output, Stdio};
use tokio::process::{Child, Command};
use tokio::time::{Duration, timeout};

const LIMIT: Duration = Duration::from_secs(60);
/// Length of the longest command line that an error repeats.
const MAX_QUOTED_BYTES: usize = 80;

/// Starts a program from a blocking thread, because loading it waits for a disk that may hang. This uses up `command`.
/// Dropping the future or the child kills the program.
pub async fn spawn(command: &mut Command) -> io::Result<Child> {
    let mut command = std::mem::replace(command, Command::new(""));
    tokio::task::spawn_blocking(move || command.kill_on_drop(true).spawn()).await?
}

/// Runs a program to its end, however long it takes.
pub async fn unlimited_output(command: &mut Command) -> io::Result<Output> {
    spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped())).await?.wait_with_output().await
}

/// Runs a program to its end. Kills it and fails if it takes too long.
pub async fn output(command: &mut Command) -> io::Result<Output> {
    output_within(LIMIT, command).await
}

async fn output_within(limit: Duration, command: &mut Command) -> io::Result<Output> {
    let program = command.as_std().get_program().display().to_string();
    match timeout(limit, unlimited_output(command)).await {
        Ok(output) => output.map_err(|e| io::Error::new(e.kind(), format!("cannot run {program}: {e}"))),
        Err(_) => {
            let text = format!("{program} did not finish within {} s", limit.as_secs());
            Err(io::Error::new(io::ErrorKind::TimedOut, text))
        }
    }
}

/// Runs a program and returns its stdout. On failure the error contains the first line of its stderr.
pub async fn run(program: &str, arguments: &[&str]) -> io::Result<Vec<u8>> {
    run_within(LIMIT, program, arguments).await
}

/// Like [`run`], with another time limit.
pub async fn run_within(limit: Duration, program: &str, arguments: &[&str]) -> io::Result<Vec<u8>> {
    let output = output_within(limit, Command::new(program).args(arguments)).await?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.lines().next().unwrap_or_default().trim_start_matches(&format!("{program}: "));
    let said = said.trim_start_matches("RTNETLINK answers: ").trim_start_matches("Error: ");
    let line = format!("{program} {}", arguments.join(" "));
    let line = if line.len() <= MAX_QUOTED_BYTES { &line } else { program };
    Err(io::Error::other(format!("`{line}` failed: {said}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_program_that_hangs_is_an_error() {
        let error = output(Command::new("sleep").arg("1000")).await.expect_err("it takes too long");
        assert_eq!(error.to_string(), "sleep did not finish within 60 s");
    }
}
