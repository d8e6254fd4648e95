//! Runs external programs to completion, killing them on Ctrl-C.

use crate::error::BenchError;
use crate::interrupt;
use serde_json::Value;
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

/// Interval between checks for program exit and Ctrl-C.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of trailing output characters shown if a program fails.
const MAX_ERROR_CHARS: usize = 600;

/// Runs a program and returns its standard output.
pub fn run(program: &str, arguments: &[&str]) -> Result<String, BenchError> {
    let start_error = |source| BenchError::Start { program: program.to_owned(), source };
    let mut command = interrupt::child(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(start_error)?;

    // Read both pipes on threads, so that a full pipe cannot block the program.
    let out = child.stdout.take();
    let errors = child.stderr.take();
    let out = thread::spawn(|| read_output(out));
    let errors = thread::spawn(|| read_output(errors));

    // Poll instead of blocking, so that an interrupt can end the program.
    let status = loop {
        if let Some(status) = child.try_wait().map_err(start_error)? {
            break status;
        }
        if interrupt::is_requested() {
            let _ = child.kill();
            let _ = child.wait();
            return Err(BenchError::Interrupted);
        }
        thread::sleep(POLL_INTERVAL);
    };

    let out = out.join().unwrap_or_default();
    let errors = errors.join().unwrap_or_default();
    if status.success() {
        return Ok(out);
    }

    // Report only the end of a long error text.
    let said = if errors.trim().is_empty() { out } else { errors };
    let skipped = said.trim().chars().count().saturating_sub(MAX_ERROR_CHARS);
    let said = said.trim().chars().skip(skipped).collect();
    Err(BenchError::Failed { program: format!("{program} {}", arguments.join(" ")), said })
}

/// Starts this program again in a new network namespace, unless it already runs in its own.
pub fn isolate() -> Result<(), BenchError> {
    const MARK: &str = "BENCH_IS_ISOLATED";
    if std::env::var_os(MARK).is_some() {
        return Ok(());
    }
    let source = Command::new("unshare").arg("--net").args(std::env::args_os()).env(MARK, "1").exec();
    Err(BenchError::Start { program: "unshare".into(), source })
}

fn read_output(from: Option<impl Read>) -> String {
    let mut bytes = Vec::new();
    if let Some(mut from) = from {
        // On a read error, keep the output read so far.
        let _ = from.read_to_end(&mut bytes);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Runs a program and parses its JSON output, skipping any text before the first `{`.
pub fn json(program: &str, arguments: &[&str]) -> Result<Value, BenchError> {
    let text = run(program, arguments)?;
    let json = text.find('{').map_or("", |at| &text[at..]);
    serde_json::from_str(json).map_err(|_| BenchError::Output { program: program.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_program_is_quoted_and_a_missing_one_is_named() {
        let failed = run("sh", &["-c", "echo broken >&2; exit 3"]).expect_err("it exits 3").to_string();
        assert!(failed.contains("broken"), "{failed}");
        let lacks = run("no-such-program-here", &[]).expect_err("there is none").to_string();
        assert!(lacks.contains("is it installed"), "{lacks}");
    }

    #[test]
    fn json_is_found_after_notes() {
        let value = json("sh", &["-c", "echo note; echo '{\"a\": 1}'"]).expect("it is JSON");
        assert_eq!(value["a"], 1);
        assert!(json("sh", &["-c", "echo nothing"]).is_err());
    }
}
