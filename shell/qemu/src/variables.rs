//! Persists a VM's UEFI variables.
//!
//! UEFI writes its variables byte by byte, thousands of times per boot, so QEMU uses a local file. The file
//! is saved to a volume of the VM, where the next process finds it on any host.
//!
//! The volume holds two copies, each with a sequence number and a checksum. A save overwrites the older copy,
//! and a load uses the newest intact one. The file is saved once it has been unchanged for a moment. Changes
//! made just before a host failure are lost, as if the power had failed slightly earlier.

use crate::host::UEFI_VARIABLES;
use crate::process_dir::{ProcessDir, blocking};
use crate::processes::StartError;
use holdfast_checksum::crc32c;
use holdfast_nbd_client::TRUSTED_SOCKET;
use holdfast_vm::{Firmware, Launch, Lifecycle, VARIABLES};
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::process::Command;
use tokio::task::JoinHandle;
use tokio::time::{Duration, timeout};

const MAGIC: [u8; 8] = *b"HFUEFIVR";
/// Size of the header before each copy. It holds the magic, the sequence number (8 bytes), the length (4),
/// and a crc32c (4) over number, length and content.
const HEAD_BYTES: usize = 4096;
const HEAD_USED: usize = 24;
pub(crate) const COPIES: usize = 2;
/// Time for which the variables must be unchanged before they are saved.
const SAVE_DELAY: Duration = Duration::from_secs(1);
/// Timeout for volume I/O. A failed save is retried later.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the save after a process exits. It is short, so that unresponsive disks do not hold up
/// reporting the exit.
const FINAL_SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Size of the variables file of the firmware's 4 MiB build.
const FILE_BYTES: usize = 528 << 10;
/// Size of the variables' area at the start of the volume. The TPM's area follows.
pub(crate) const VARIABLES_BYTES: usize = COPIES * (HEAD_BYTES + FILE_BYTES);
/// Size of a VM's UEFI volume.
pub const UEFI_VOLUME_BYTES: u64 = (VARIABLES_BYTES + crate::tpm::AREA_BYTES) as u64;
/// The bytes of that volume that hold the TPM.
pub const TPM_AREA: std::ops::Range<u64> = VARIABLES_BYTES as u64..UEFI_VOLUME_BYTES;

/// Creates the variables file for a process that is about to start. Does nothing for a BIOS guest.
pub(crate) async fn fetch(launch: &Launch, folder: &Arc<ProcessDir>) -> Result<(), StartError> {
    let Firmware::Uefi { variables, secure_boot, .. } = &launch.firmware else { return Ok(()) };
    let new = tokio::fs::read(UEFI_VARIABLES).await?;
    // Load the saved variables from their volume, except on a migration target, which receives them with the
    // guest's state.
    let kept = match launch.incoming {
        true => None,
        false => latest_variables(&read_for_start(folder, variables).await?),
    };
    let folder = Arc::clone(folder);
    let mut content = kept.map_or(new, |kept| kept.content);
    holdfast_vm::set_secure_boot(&mut content, *secure_boot)?;
    blocking(move || folder.create_shared_file(VARIABLES, &content)).await?;
    Ok(())
}

/// The state for saving the UEFI variables of a running process.
#[derive(Debug)]
pub(crate) struct VariableSaver {
    export: String,
    /// The file's modification time when the last save started.
    saved_mtime: Option<SystemTime>,
    /// The latest save task, which returns true on success.
    save_task: Option<JoinHandle<bool>>,
    /// True if the file holds the guest's variables. A migration target starts with the defaults, which must
    /// not be saved.
    belongs_to_guest: bool,
}

impl VariableSaver {
    /// Creates the saver for a UEFI guest. Returns `None` for a BIOS guest.
    pub(crate) fn for_launch(launch: &Launch) -> Option<Self> {
        match &launch.firmware {
            Firmware::Bios => None,
            Firmware::Uefi { variables, .. } => Some(Self {
                export: variables.clone(),
                saved_mtime: None,
                save_task: None,
                belongs_to_guest: !launch.incoming,
            }),
        }
    }

    /// Starts a save if the variables have changed and have then been stable for `SAVE_DELAY`.
    pub(crate) async fn save_if_changed(&mut self, folder: &Arc<ProcessDir>, life: &Lifecycle) {
        self.belongs_to_guest |= *life == Lifecycle::Running;
        if !self.belongs_to_guest || self.save_task.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }

        // Forget a failed save, so that it is repeated.
        if let Some(task) = self.save_task.take()
            && !task.await.unwrap_or(false)
        {
            self.saved_mtime = None;
        }

        let mtime = folder.modified_at(VARIABLES);
        let is_recent = |at: SystemTime| at.elapsed().is_ok_and(|since| since < SAVE_DELAY);
        if mtime == self.saved_mtime || mtime.is_none_or(is_recent) {
            return;
        }

        self.saved_mtime = mtime;
        let folder = Arc::clone(folder);
        let export = self.export.clone();
        self.save_task = Some(tokio::spawn(async move {
            let saved = timeout(VOLUME_TIMEOUT, save(&folder, &export)).await;
            saved.is_ok_and(|saved| warn_on_error(&folder, saved))
        }));
    }

    /// Saves the remaining changes after the process has exited.
    pub(crate) async fn save_on_exit(self, folder: &ProcessDir) {
        // Wait for a save in progress, which writes to the same volume.
        if let Some(keeping) = self.save_task {
            let _ = timeout(FINAL_SAVE_TIMEOUT, keeping).await;
        }
        if self.belongs_to_guest
            && folder.modified_at(VARIABLES) != self.saved_mtime
            && let Ok(kept) = timeout(FINAL_SAVE_TIMEOUT, save(folder, &self.export)).await
        {
            warn_on_error(folder, kept);
        }
    }
}

fn warn_on_error(folder: &ProcessDir, kept: io::Result<()>) -> bool {
    kept.inspect_err(|error| {
        tracing::warn!(folder = %folder.path().display(), %error, "cannot save UEFI variables yet");
    })
    .is_ok()
}

/// A copy of the variables, or of the TPM's state, in the volume.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StoredCopy {
    pub(crate) place: usize,
    pub(crate) number: u64,
    pub(crate) content: Vec<u8>,
}

fn latest_variables(volume: &[u8]) -> Option<StoredCopy> {
    latest(volume.get(..VARIABLES_BYTES)?)
}

/// Returns the newest intact copy in an area of the volume.
pub(crate) fn latest(area: &[u8]) -> Option<StoredCopy> {
    let places = area.chunks_exact((area.len() / COPIES).max(1)).enumerate();
    places.filter_map(|(place, bytes)| read_copy(place, bytes)).max_by_key(|copy| copy.number)
}

fn read_copy(place: usize, bytes: &[u8]) -> Option<StoredCopy> {
    let (head, content) = bytes.split_at_checked(HEAD_BYTES)?;
    let number = u64::from_le_bytes(head[8..16].try_into().ok()?);
    let length = u32::from_le_bytes(head[16..20].try_into().ok()?);
    let content = content.get(..length as usize)?.to_vec();
    (head[..HEAD_USED] == head_of(number, &content)).then_some(StoredCopy { place, number, content })
}

fn head_of(number: u64, content: &[u8]) -> [u8; HEAD_USED] {
    let mut head = [0; HEAD_USED];
    head[..8].copy_from_slice(&MAGIC);
    head[8..16].copy_from_slice(&number.to_le_bytes());
    head[16..20].copy_from_slice(&(content.len() as u32).to_le_bytes());
    let sum = crc32c(&[&head[8..20], content].concat());
    head[20..].copy_from_slice(&sum.to_le_bytes());
    head
}

/// Encodes a copy with its header, padded to whole blocks.
pub(crate) fn encode_copy(number: u64, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0; HEAD_BYTES + content.len().next_multiple_of(HEAD_BYTES)];
    bytes[..HEAD_USED].copy_from_slice(&head_of(number, content));
    bytes[HEAD_BYTES..HEAD_BYTES + content.len()].copy_from_slice(content);
    bytes
}

async fn save(folder: &ProcessDir, export: &str) -> io::Result<()> {
    let content = folder.read(VARIABLES)?;
    if content.len() > FILE_BYTES {
        return Err(io::Error::other("the variables are too large for their volume"));
    }
    let volume = read_volume(folder, export).await?;
    let last = latest_variables(&volume);
    if last.as_ref().is_some_and(|last| last.content == content) {
        return Ok(());
    }
    let (place, number) = last.map_or((0, 1), |last| (1 - last.place, last.number + 1));
    let bytes = encode_copy(number, &content);
    let file = private_temp_path(folder, "part");
    tokio::fs::write(&file, &bytes).await?;
    let write =
        format!("write -q -s {} {} {}", file.display(), place * (VARIABLES_BYTES / COPIES), bytes.len());
    let done = run(folder, "qemu-io", &["--image-opts", "-c", &write, &image(export)]).await;
    tokio::fs::remove_file(&file).await?;
    done
}

/// Reads the whole volume, within the time that a start may take.
pub(crate) async fn read_for_start(folder: &ProcessDir, export: &str) -> io::Result<Vec<u8>> {
    timeout(VOLUME_TIMEOUT, read_volume(folder, export)).await.map_err(|_| io::ErrorKind::TimedOut)?
}

async fn read_volume(folder: &ProcessDir, export: &str) -> io::Result<Vec<u8>> {
    let file = private_temp_path(folder, "read");
    let to = file.to_string_lossy();
    run(folder, "qemu-img", &["convert", "--image-opts", "-O", "raw", &image(export), &to]).await?;
    let volume = tokio::fs::read(&file).await?;
    tokio::fs::remove_file(&file).await?;
    Ok(volume)
}

/// Returns a temporary path outside the process directory, where a compromised QEMU cannot plant a symlink.
fn private_temp_path(folder: &ProcessDir, what: &str) -> std::path::PathBuf {
    folder.path().with_extension(what)
}

/// Returns the `--image-opts` string for the volume. The socket path is relative to the process directory, to
/// stay within 108 bytes.
fn image(export: &str) -> String {
    let socket = Path::new("..").join(TRUSTED_SOCKET);
    let server = format!("file.server.type=unix,file.server.path={}", socket.display());
    format!("driver=raw,file.driver=nbd,{server},file.export={}", export.replace(',', ",,"))
}

async fn run(folder: &ProcessDir, program: &str, arguments: &[&str]) -> io::Result<()> {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(folder.path()).stdin(Stdio::null());
    let output = holdfast_subprocess::unlimited_output(&mut command).await?;
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_volume_keeps_the_released_layout() {
        let copy = encode_copy(7, b"state");
        assert!(copy.starts_with(b"HFUEFIVR\x07\0\0\0\0\0\0\0\x05\0\0\0\x14\xca\xe7\x49"));
        assert!(copy[4096..].starts_with(b"state"));
        assert_eq!((COPIES, TPM_AREA), (2, 1_089_536..2_138_112));
    }

    #[test]
    fn the_newer_intact_copy_is_used() {
        let older = encode_copy(7, b"older");
        let later = encode_copy(8, b"later");
        let volume = [later.clone(), older.clone()].concat();
        let later_one = StoredCopy { place: 0, number: 8, content: b"later".to_vec() };
        assert_eq!(latest(&volume), Some(later_one));
        // Corrupt the later copy, as if the host had failed while writing it. The older copy must be used.
        for at in [0, 9, 17, 21, HEAD_BYTES + 2] {
            let mut torn = volume.clone();
            torn[at] ^= 1;
            assert_eq!(latest(&torn).map(|copy| (copy.place, copy.number)), Some((1, 7)), "byte {at}");
        }
        assert_eq!(latest(&vec![0; volume.len()]), None, "a new volume has none");
        assert_eq!(latest(&[]), None);
    }
}
