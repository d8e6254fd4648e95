//! Collects this host's logs for other hosts. A child process does the work, so the daemon parses no log.

use holdfast_api::diagnosis::LogBundle;
use holdfast_api::programs::{bundle, sibling_program, time_argument};
use holdfast_host::Shared;
use holdfast_host::rpc::host_requests;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

pub const PROGRAM: &str = "holdfast-diagnose";
/// Maximum size of a host's bundle, and of all bundles together. One must fit into a frame in base64.
pub const MAX_HOST_KIB: usize = 4 << 10;
/// Timeout for a run of the program, including the wait for an earlier one. A client of the API waits 60 s.
pub const RUN_TIMEOUT: Duration = Duration::from_secs(45);
/// The child's nice value and OOM score. It must not inherit the daemon's privileges over the guests. Busy guests must
/// not starve it either, because a request waits for it.
const NICE: i32 = 0;
const OOM_SCORE: &str = "500";

host_requests! {
    GetLogs { at_ms: Option<u64>, max_kib: usize } -> Result<LogBundle, String>;
}

/// Locks that let one collection and one diagnosis run at a time, which bounds their memory.
static COLLECTING: Mutex<()> = Mutex::const_new(());

/// Collects this host's logs. An error is a message for the operator.
pub async fn collect(shared: &Shared, at_ms: Option<u64>, max_kib: usize) -> Result<LogBundle, String> {
    let deadline = Instant::now() + RUN_TIMEOUT;
    let _turn =
        timeout_at(deadline, COLLECTING.lock()).await.map_err(|_| "it is busy with other collections")?;
    let mut command = Command::new(sibling_program(PROGRAM));
    command.args(["collect", "--output=-", "--max-kib", &max_kib.min(MAX_HOST_KIB).to_string()]);
    command.arg("--dir").arg(shared.dir.path()).args(time_argument("at", at_ms));
    Some(run(command, deadline).await?)
        .filter(|bytes| bytes.len() <= MAX_HOST_KIB << 10)
        .map(|bytes| bundle(&bytes))
        .ok_or_else(|| "its bundle is too large".into())
}

/// Runs the program, and returns its output. The exit code 1 only says that it has found no cause.
pub async fn run(mut command: Command, deadline: Instant) -> Result<Vec<u8>, String> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = holdfast_host::system::unit::spawn_job("diagnosis", &mut command)
        .await
        .map_err(|error| format!("cannot start {PROGRAM}: {error}"))?;
    if let Some(id) = child.id() {
        // Ignore errors, because the child works without these settings and may have exited already.
        _ = rustix::process::setpriority_process(rustix::process::Pid::from_raw(id as i32), NICE);
        _ = std::fs::write(format!("/proc/{id}/oom_score_adj"), OOM_SCORE);
    }
    let output = timeout_at(deadline, child.wait_with_output()).await;
    let output = output.map_err(|_| format!("{PROGRAM} took more than {} s", RUN_TIMEOUT.as_secs()))?;
    match output.map_err(|error| format!("{PROGRAM}: {error}"))? {
        output if matches!(output.status.code(), Some(0 | 1)) => Ok(output.stdout),
        output => Err(format!(
            "{PROGRAM} failed ({}): {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        )),
    }
}
