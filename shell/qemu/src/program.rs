//! Runs the host's programs with a time limit. A stuck systemd or kernel must fail a start, so that the VM is placed
//! elsewhere.

use std::io;
use std::process::Output;
use tokio::process::Command;
use tokio::time::{Duration, timeout};

const LIMIT: Duration = Duration::from_secs(60);

/// Runs a program to its end. Kills it and fails if it takes too long.
pub(crate) async fn output(command: &mut Command) -> io::Result<Output> {
    timeout(LIMIT, command.kill_on_drop(true).output()).await.unwrap_or_else(|_| {
        let (program, seconds) = (command.as_std().get_program().display(), LIMIT.as_secs());
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("{program} did not finish within {seconds} s")))
    })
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
