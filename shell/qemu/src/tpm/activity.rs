//! Finds out whether a TPM is idle, busy or stalled.

use super::{EMULATOR, RELAY_COMMAND, STATE};
use crate::monitor::CommandError;
use crate::process::Process;
use crate::system::SystemProcess;
use holdfast_vm::Lifecycle;
use serde_json::json;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{OnceLock, Weak};
use tokio::time::{Duration, sleep};

/// Prints the register `TPM_CRB_CTRL_START`, which is 1 while the guest waits for an answer. The relay cannot tell
/// that, because QEMU sends it nothing of a command whose length is 0.
const PRINT_START_REGISTER: &str = "xp /1wx 0xfed4004c";
const CHECK_INTERVAL: Duration = Duration::from_secs(4);
/// Number of checks without progress after which a TPM counts as stalled.
const STALLED_AFTER: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct TpmActivity {
    relay: OnceLock<SystemProcess>,
    emulator: OnceLock<SystemProcess>,
    checks_without_progress: AtomicU32,
}

impl Process {
    /// Returns true if the guest's TPM has been busy for about 12 s without an answer.
    pub fn is_tpm_stalled(&self) -> bool {
        self.tpm.checks_without_progress.load(Ordering::Relaxed) >= STALLED_AFTER
    }

    /// Returns true if QEMU would have to wait for the TPM's state.
    pub(crate) async fn is_tpm_busy(&self) -> Result<bool, CommandError> {
        if self.launch().tpm.is_none() {
            return Ok(false);
        }
        for (known, word) in [(&self.tpm.relay, RELAY_COMMAND), (&self.tpm.emulator, EMULATOR)] {
            let process = match known.get() {
                None => SystemProcess::find(self.folder(), word)?.map(|found| known.get_or_init(|| found)),
                process => process,
            };
            if !process.is_some_and(SystemProcess::is_idle) {
                return Ok(true);
            }
        }
        let printed =
            self.execute("human-monitor-command", json!({ "command-line": PRINT_START_REGISTER })).await?;
        Ok(printed.as_str().is_some_and(|line| line.trim_end().ends_with("0x00000001")))
    }
}

/// Keeps [`Process::is_tpm_stalled`] current until the process's handle is dropped.
pub(crate) async fn watch_for_stalls(process: Weak<Process>) {
    let mut last_answer = None;
    let mut checks = 0_u32;
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(process) = process.upgrade() else { return };
        if *process.state().borrow() != Lifecycle::Running {
            continue;
        }
        let Ok(is_busy) = process.is_tpm_busy().await else { continue };
        let answer = process.folder().modified_at(STATE);
        checks = if is_busy && answer == last_answer { checks.saturating_add(1) } else { 0 };
        last_answer = answer;
        process.tpm.checks_without_progress.store(checks, Ordering::Relaxed);
    }
}
