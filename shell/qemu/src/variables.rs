//! The variables of a machine's UEFI. A UEFI writes them byte by byte, thousands of times while it boots, so QEMU has them in a file beside
//! the process. The machine's own volume has them for its next process, wherever that is.
//!
//! The volume has two copies, each with a number and a checksum. The older one is written over, and of those that are whole the later one
//! counts. They are kept once they have not changed for a moment: what a UEFI wrote just before its host died is lost, as if the power
//! had failed before it wrote that.

use crate::host::UEFI_VARIABLES;
use crate::process_dir::ProcessDir;
use crate::processes::StartError;
use holdfast_checksum::crc32c;
use holdfast_vm::{DISKS, DISKS_DIR, Firmware, Launch, Lifecycle, VARIABLES};
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::process::Command;
use tokio::task::JoinHandle;
use tokio::time::{Duration, timeout};

const MAGIC: [u8; 8] = *b"HFUEFIVR";
/// Before each copy stands its head: magic, number (8 bytes), length (4), crc32c of the number, the length and the copy (4).
const HEAD_BYTES: usize = 4096;
const HEAD_USED: usize = 24;
const COPIES: usize = 2;
/// They are kept when nothing has changed for so long.
const SAVE_DELAY: Duration = Duration::from_secs(1);
/// How long a volume may take. What could not be kept is kept later.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a process that has ended. Whoever waits for its end is not to wait for its disks.
const FINAL_SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The size of the volume for variables of so many bytes.
pub fn volume_bytes(variables: u64) -> u64 {
    COPIES as u64 * (HEAD_BYTES as u64 + variables.next_multiple_of(HEAD_BYTES as u64))
}

/// Puts the variables where a process that is about to begin finds them, if it boots with a UEFI.
pub(crate) async fn fetch(launch: &Launch, folder: &ProcessDir) -> Result<(), StartError> {
    let Firmware::Uefi { variables, .. } = &launch.firmware else { return Ok(()) };
    let new = tokio::fs::read(UEFI_VARIABLES).await?;
    // A guest that comes brings its own.
    let kept = match launch.incoming {
        true => None,
        false => {
            let read = timeout(VOLUME_TIMEOUT, read_volume(folder, variables)).await;
            latest(&read.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??)
        }
    };
    folder.create_shared_file(VARIABLES, &kept.map_or(new, |kept| kept.content))?;
    Ok(())
}

/// Keeps the variables of a process while it lives.
#[derive(Debug)]
pub(crate) struct VariableSaver {
    export: String,
    /// When those changed that are kept.
    saved_mtime: Option<SystemTime>,
    /// Whether it worked.
    save_task: Option<JoinHandle<bool>>,
    /// Before its guest has come a process has the variables of a new one, which nobody is to have.
    belongs_to_guest: bool,
}

impl VariableSaver {
    /// None: it boots with a BIOS.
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

    /// Keeps them if they have changed, and if nothing has changed since.
    pub(crate) async fn save_if_changed(&mut self, folder: &Arc<ProcessDir>, life: &Lifecycle) {
        self.belongs_to_guest |= *life == Lifecycle::Running;
        if !self.belongs_to_guest || self.save_task.as_ref().is_some_and(|keeping| !keeping.is_finished()) {
            return;
        }
        if let Some(keeping) = self.save_task.take()
            && !keeping.await.unwrap_or(false)
        {
            self.saved_mtime = None;
        }
        let changed = folder.modified_at(VARIABLES);
        if changed == self.saved_mtime
            || changed.is_none_or(|at| at.elapsed().is_ok_and(|since| since < SAVE_DELAY))
        {
            return;
        }
        self.saved_mtime = changed;
        let (folder, export) = (Arc::clone(folder), self.export.clone());
        self.save_task = Some(tokio::spawn(async move {
            let kept = timeout(VOLUME_TIMEOUT, save(&folder, &export)).await;
            kept.is_ok_and(|kept| warn_on_error(&folder, kept))
        }));
    }

    /// Keeps what the process left.
    pub(crate) async fn save_on_exit(self, folder: &ProcessDir) {
        // What is under way writes to the same volume.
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
        tracing::warn!(folder = %folder.path().display(), %error, "the variables of a UEFI are not kept yet");
    })
    .is_ok()
}

/// A copy in the volume.
#[derive(Debug, PartialEq, Eq)]
struct StoredCopy {
    place: usize,
    number: u64,
    content: Vec<u8>,
}

/// The later one of those that are whole.
fn latest(volume: &[u8]) -> Option<StoredCopy> {
    let places = volume.chunks_exact((volume.len() / COPIES).max(1)).enumerate();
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

/// A copy as it is written: whole blocks.
fn encode_copy(number: u64, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0; HEAD_BYTES + content.len().next_multiple_of(HEAD_BYTES)];
    bytes[..HEAD_USED].copy_from_slice(&head_of(number, content));
    bytes[HEAD_BYTES..HEAD_BYTES + content.len()].copy_from_slice(content);
    bytes
}

async fn save(folder: &ProcessDir, export: &str) -> io::Result<()> {
    let content = folder.read(VARIABLES)?;
    let volume = read_volume(folder, export).await?;
    let last = latest(&volume);
    if last.as_ref().is_some_and(|last| last.content == content) {
        return Ok(());
    }
    let (place, number) = last.map_or((0, 1), |last| (1 - last.place, last.number + 1));
    let bytes = encode_copy(number, &content);
    let file = private_temp_path(folder, "part");
    tokio::fs::write(&file, &bytes).await?;
    let write = format!("write -q -s {} {} {}", file.display(), place * (volume.len() / COPIES), bytes.len());
    let done = run(folder, "qemu-io", &["--image-opts", "-c", &write, &image(export)]).await;
    tokio::fs::remove_file(&file).await?;
    done
}

async fn read_volume(folder: &ProcessDir, export: &str) -> io::Result<Vec<u8>> {
    let file = private_temp_path(folder, "read");
    let to = file.to_string_lossy();
    run(folder, "qemu-img", &["convert", "--image-opts", "-O", "raw", &image(export), &to]).await?;
    let volume = tokio::fs::read(&file).await?;
    tokio::fs::remove_file(&file).await?;
    Ok(volume)
}

/// A file that only we can come to: a guest that has taken over its QEMU could put a link into the folder of that.
fn private_temp_path(folder: &ProcessDir, what: &str) -> std::path::PathBuf {
    folder.path().with_extension(what)
}

/// The volume, as QEMU's tools take it. A socket's path has room for 108 bytes: it is named from the process's folder.
fn image(export: &str) -> String {
    let socket = Path::new("..").join(DISKS_DIR).join(DISKS);
    let server = format!("file.server.type=unix,file.server.path={}", socket.display());
    format!("driver=raw,file.driver=nbd,{server},file.export={export}")
}

async fn run(folder: &ProcessDir, program: &str, arguments: &[&str]) -> io::Result<()> {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(folder.path()).kill_on_drop(true).stdin(Stdio::null());
    let output = command.output().await?;
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_whole_copy_counts() {
        let (older, later) = (encode_copy(7, b"older"), encode_copy(8, b"later"));
        let volume = [later.clone(), older.clone()].concat();
        assert_eq!(volume.len() as u64, volume_bytes(5));
        let later_one = StoredCopy { place: 0, number: 8, content: b"later".to_vec() };
        assert_eq!(latest(&volume), Some(later_one));
        // A host died while it wrote that one.
        for at in [0, 9, 17, 21, HEAD_BYTES + 2] {
            let mut torn = volume.clone();
            torn[at] ^= 1;
            assert_eq!(latest(&torn).map(|copy| (copy.place, copy.number)), Some((1, 7)), "byte {at}");
        }
        assert_eq!(latest(&vec![0; volume.len()]), None, "a new volume has none");
        assert_eq!(latest(&[]), None);
    }
}
