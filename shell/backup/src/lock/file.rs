//! The content of a lock file (restic's design document, "Locks"; docs/formats.md, "Backups").

use std::fs;
use std::io::Read;

use aes256ctr_poly1305aes::Aes256CtrPoly1305Aes;
use aes256ctr_poly1305aes::aead::Aead;
use rustic_core::Id;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::MasterKey;
use serde::{Deserialize, Serialize};

use super::Access;
use crate::layout;

/// Size above which a file is no lock.
pub(super) const LOCK_BYTES_MAX: u32 = 64 << 10;
/// Age at which restic calls a lock stale.
const STALE_SECONDS: u64 = 30 * 60;
const NONCE_BYTES: usize = 16;
/// First byte of a file that is compressed with Zstandard.
const COMPRESSED: u8 = 2;

#[derive(Serialize, Deserialize)]
pub(super) struct LockFile {
    time: Timestamp,
    exclusive: bool,
    #[serde(default)]
    hostname: String,
    #[serde(default)]
    username: String,
    #[serde(default)]
    pid: u32,
    /// Holdfast's addition, which restic ignores.
    holdfast: Option<Holder>,
}

#[derive(Serialize, Deserialize)]
struct Holder {
    access: Access,
    /// The boot and the namespace in which the process ID is valid.
    namespace: Option<String>,
    /// The start time of the process, which distinguishes it from a later process with the same ID.
    started: Option<String>,
}

/// The state of a lock's holder, as far as this host can tell.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Life {
    Running,
    /// The lock was not refreshed in time, or a clock is wrong.
    Overdue,
    Ended,
}

impl LockFile {
    pub(super) fn new(access: Access) -> Self {
        let pid = std::process::id();
        Self {
            time: Timestamp::now(),
            exclusive: access.deletes(),
            hostname: fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().into(),
            username: "holdfast".into(),
            pid,
            holdfast: Some(Holder { access, namespace: namespace(), started: started(pid) }),
        }
    }

    pub(super) fn open(key: &MasterKey, file: &[u8]) -> Option<Self> {
        let (nonce, sealed) = file.split_at_checked(NONCE_BYTES)?;
        match &cipher(key).decrypt(nonce.into(), sealed).ok()?[..] {
            [COMPRESSED, rest @ ..] => {
                let text = zstd::Decoder::new(rest).ok()?;
                serde_json::from_reader(text.take(LOCK_BYTES_MAX.into())).ok()
            }
            text => serde_json::from_slice(text).ok(),
        }
    }

    pub(super) fn is_foreign(&self) -> bool {
        self.holdfast.is_none()
    }

    pub(super) fn excludes(&self, wanted: Access) -> bool {
        match self.holdfast.as_ref().map(|holder| holder.access) {
            None => self.exclusive || wanted.deletes(),
            Some(held) => [held, wanted].contains(&Access::Alone) || held.deletes() && wanted.deletes(),
        }
    }

    pub(super) fn life(&self) -> Life {
        match &self.holdfast {
            Some(Holder { namespace: its @ Some(_), started: start @ Some(_), .. })
                if *its == namespace() =>
            {
                if *start == started(self.pid) {
                    Life::Running
                } else {
                    Life::Ended
                }
            }
            _ if self.time.as_second().abs_diff(Timestamp::now().as_second()) > STALE_SECONDS => {
                Life::Overdue
            }
            _ => Life::Running,
        }
    }

    pub(super) fn holder(&self) -> String {
        let program = if self.is_foreign() { "restic" } else { "Holdfast" };
        format!("{program} (process {} on {:.64})", self.pid, self.hostname.escape_debug().to_string())
    }
}

/// Encrypts the content of a file.
pub(crate) fn seal(key: &MasterKey, content: &[u8]) -> (Id, Vec<u8>) {
    let nonce = [(); NONCE_BYTES / 4].map(|()| Id::random().as_u32().to_le_bytes()).concat();
    let sealed = cipher(key).encrypt(nonce[..].into(), content).expect("the cipher takes any length");
    let file = [nonce, sealed].concat();
    (layout::hash(&file), file)
}

fn cipher(key: &MasterKey) -> Aes256CtrPoly1305Aes {
    Aes256CtrPoly1305Aes::new([&key.encrypt[..], &key.mac.k, &key.mac.r].concat()[..].into())
}

fn namespace() -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(format!("{} {}", boot.trim(), fs::read_link("/proc/self/ns/pid").ok()?.display()))
}

/// Returns the start time of a process that has not ended: field 22 in proc_pid_stat(5).
fn started(pid: u32) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let from_state = stat.rsplit_once(") ").filter(|(_, rest)| !rest.starts_with('Z'))?.1;
    from_state.split(' ').nth(19).map(String::from)
}
