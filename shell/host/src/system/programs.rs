//! The daemon's own program, and the backup worker's.

use holdfast_api::programs::sibling_program;
use std::fs::File;

/// The daemon's own program. This path still works after an upgrade has replaced the file.
const OWN_PROGRAM: &str = "/proc/self/exe";
pub(crate) const BACKUP_PROGRAM: &str = "holdfast-backup-worker";

/// The program that executes the jobs on backup targets.
pub struct BackupProgram {
    /// The file that lay beside the daemon when it started. An upgrade replaces that file before it restarts the
    /// daemon, and the new program may not understand the old daemon's jobs.
    pub(crate) at_start: Option<File>,
    /// The key that a worker has last unlocked for each target. It is kept only in memory.
    pub keys: parking_lot::Mutex<std::collections::BTreeMap<String, holdfast_backup_core::UnlockedKey>>,
}

impl BackupProgram {
    pub fn open() -> Self {
        let path = Some(sibling_program(BACKUP_PROGRAM)).filter(|path| path.is_absolute());
        Self { at_start: path.and_then(|path| File::open(path).ok()), keys: Default::default() }
    }

    /// Drops the keys of the targets that were removed, or whose addition has failed.
    pub fn forget_removed_targets(&self, map: &holdfast_cluster::ClusterMap) {
        self.keys.lock().retain(|target, _| map.backup_targets.contains_key(target));
    }
}

/// Returns a subcommand of the daemon's own program.
pub(crate) fn own_command(name: &str) -> tokio::process::Command {
    let mut command = tokio::process::Command::new(OWN_PROGRAM);
    command.arg0("holdfast").arg(name);
    command
}
