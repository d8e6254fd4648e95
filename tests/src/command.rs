//! Runs external programs with a timeout. A missing program fails the test and names the package to install,
//! so no test is skipped silently.

use crate::process::binary;
use crate::record::record_if_corrupt;
use crate::wait::{TIMEOUT_MARK, timed_out};
use serde_json::Value;
use std::process::{Command, Output, Stdio};
use std::time::Instant;

/// External programs that the tests call, each with the Debian package that provides it.
const PACKAGES: &[(&str, &str)] = &[
    ("qemu-img", "qemu-utils"),
    ("qemu-io", "qemu-utils"),
    ("nbdinfo", "libnbd-bin"),
    ("nbdcopy", "libnbd-bin"),
    ("iscsi-ls", "libiscsi-bin"),
    ("iscsi-inq", "libiscsi-bin"),
    ("iscsi-readcapacity16", "libiscsi-bin"),
    ("fio", "fio"),
    ("iscsi-test-cu", "libiscsi-bin"),
    ("systemd-socket-activate", "systemd"),
    ("systemd-nspawn", "systemd-container"),
    ("ip", "iproute2"),
    ("nft", "nftables"),
];
/// Timeout for a single command.
pub const LIMIT_SECONDS: u32 = 540;
/// Messages with which `holdfast` and `./x` report that something ran late.
const LATE: &[&str] = &[
    "the control plane did not answer in time",
    "the control plane has no majority at present",
    "timed out adding host",
    "no answer within",
    "no answer in time",
    "try again in a moment",
    "has no owner that can check it now",
    "the disk handover timed out",
    " did not answer: ",
    "QEMU did not answer",
    "did not come up within",
];

/// Returns the output of a failed command, marked as a timeout if it reports one.
pub fn mark_if_late(said: String) -> String {
    if LATE.iter().any(|words| said.contains(words)) { format!("{TIMEOUT_MARK} {said}") } else { said }
}

/// Runs a program and returns its output, regardless of the exit status. Panics on timeout.
pub fn output_of(program: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new("timeout");
    command.args(["-k", "2", &LIMIT_SECONDS.to_string(), program]).args(arguments).stdin(Stdio::null());
    let start = Instant::now();
    // proof: timeout(1) is part of coreutils, which all tests require.
    let output = command.output().expect("timeout(1) of coreutils runs");
    if output.status.code() == Some(127) {
        let package = PACKAGES.iter().find(|p| p.0 == program).map_or(program, |p| p.1);
        panic!("{program} is not installed; its package is {package}");
    }
    if start.elapsed().as_secs() >= LIMIT_SECONDS.into() && !output.status.success() {
        record_if_corrupt(&String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
        timed_out(format!("{program} {arguments:?} did not end within {LIMIT_SECONDS} s"));
    }
    output
}

/// Runs a program. Returns stdout on success, and the command line, exit status and output on failure.
pub fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = output_of(program, arguments);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(text);
    }
    let line = arguments.join(" ");
    let said =
        format!("{program} {line}: {}\n{text}{}", output.status, String::from_utf8_lossy(&output.stderr));
    record_if_corrupt(&said);
    Err(mark_if_late(said))
}

/// Runs a program and returns its stdout. Panics on failure.
pub fn succeed(program: &str, arguments: &[&str]) -> String {
    run(program, arguments).unwrap_or_else(|said| panic!("{said}"))
}

/// Parses the output of a `--json` command. Panics if it is not valid JSON.
pub fn parse_json(arguments: &[&str], text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|e| panic!("--json of {arguments:?} is no JSON: {e}\n{text}"))
}

/// Runs `holdfast --json` and parses its output. Panics on failure.
pub fn json(arguments: &[&str]) -> Value {
    parse_json(arguments, &succeed(&binary().to_string_lossy(), &[arguments, &["--json"]].concat()))
}
