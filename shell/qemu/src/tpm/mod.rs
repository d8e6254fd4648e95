//! A VM's TPM 2.0, which `swtpm` emulates (docs/design/vms.md#tpm).
//!
//! ```text
//! QEMU <> relay <> swtpm > state file
//!           v
//!    the VM's UEFI volume
//! ```
//!
//! The relay holds each answer until the state behind it is on the volume. The relay and `swtpm` descend from
//! QEMU's process, so they share its user and sandbox, outlive the daemon, and end with QEMU. This file has the
//! daemon's part.

mod activity;
mod relay;
mod stored;

pub(crate) use activity::{TpmActivity, watch_for_stalls};
pub use relay::{exec_with_tpm, relay_tpm};
pub(crate) use stored::AREA_BYTES;

use crate::host::PROGRAM;
use crate::process_dir::{ProcessDir, blocking};
use crate::processes::StartError;
use crate::system::SystemProcess;
use crate::variables::{VARIABLES_BYTES, read_for_start};
use holdfast_vm::Launch;
use std::sync::Arc;

pub(crate) const EMULATOR: &str = "swtpm";
/// The file in which the emulator keeps its state. The relay touches it at each answer.
const STATE: &str = "tpm.state";
/// The subcommand of `holdfast` that runs [`relay_tpm`].
const RELAY_COMMAND: &str = "tpm-relay";

/// Returns the words before QEMU's arguments. `holdfast` is the path of this program.
pub(crate) fn qemu_program(launch: &Launch, holdfast: &str) -> Vec<String> {
    let Some(export) = &launch.tpm else { return vec![PROGRAM.into()] };
    [holdfast, "with-tpm", export.as_str(), "--"].map(String::from).into()
}

/// Creates the state file for a process that is about to start. The emulator makes a new TPM from an empty file.
pub(crate) async fn fetch(launch: &Launch, folder: &Arc<ProcessDir>) -> Result<(), StartError> {
    let Some(export) = &launch.tpm else { return Ok(()) };
    let state = match launch.incoming {
        // A migration target receives the state with the guest.
        true => Vec::new(),
        false => {
            let volume = read_for_start(folder, export).await?;
            let area = volume.get(VARIABLES_BYTES..VARIABLES_BYTES + AREA_BYTES);
            stored::load(area.ok_or(StartError::NoRoomForTpm)?)?
        }
    };
    let folder = Arc::clone(folder);
    Ok(blocking(move || folder.create_shared_file(STATE, &state)).await?)
}

/// A watch that notices the end of a process's relay. The relay also ends if its emulator does. QEMU itself would not
/// report this, and would only fail each TPM command.
#[derive(Debug, Default)]
pub(crate) struct RelayWatch(Option<SystemProcess>);

impl RelayWatch {
    /// Returns true if the relay is gone. Call this when QEMU has just answered: the relay must exist then.
    pub(crate) fn has_ended(&mut self, folder: &ProcessDir) -> bool {
        if self.0.is_none() {
            let Ok(found) = SystemProcess::find(folder, RELAY_COMMAND) else { return false };
            self.0 = found;
        }
        self.0.as_ref().is_none_or(SystemProcess::has_exited)
    }
}
