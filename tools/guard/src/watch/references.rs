//! Watches the way to the files that links and jobs refer to.
//!
//! The file may lie anywhere, and neither it nor its folder need exist yet. A process that creates or replaces one of
//! them is the probable author of the file.

use super::Watch;
use crate::path::HostPath;
use crate::sensors::files::Role;
use holdfast_guard_core::Write;
use holdfast_types::Time;

/// Maximum number of folders that are marked for one file. A user could otherwise stall the guard with deep paths.
const MAX_FOLDERS: usize = 12;

impl Watch {
    /// Marks the folders above a file that a job runs, or above a link's target. Call this before the file is read.
    pub(super) fn mark_way_to(&mut self, path: &HostPath) {
        let is_followed = self.host.run_by(path).is_some();
        let may_be_link = self.symbolic_links.contains(path) || self.pending.has_writer(path.as_str());
        let target = (is_followed || may_be_link).then(|| self.host.tree().resolve(path)).flatten();
        let Some(target) = target.filter(|target| is_followed || target != path) else {
            self.references.remove(path);
            return;
        };

        // Go downwards, so that a folder which appears meanwhile is either marked or reported.
        let parent = path.split().0;
        for folder in Vec::from_iter(target.ancestors().skip(1)).into_iter().rev().take(MAX_FOLDERS) {
            if !self.host.tree().is_folder(&folder).unwrap_or(false) {
                break;
            }
            self.mark(&folder, if folder == parent { Role::Folder } else { Role::Ancestor });
        }
        self.references.insert(path.clone(), target);
    }

    /// Notes that a process has created, renamed or removed `entry`, which may lie on the way to such a file.
    pub(super) fn note_way(&mut self, now: Time, entry: &HostPath, pid: u32) {
        let behind =
            self.references.iter().filter(|(path, target)| *path != entry && target.is_within(entry));
        for (path, _) in behind {
            self.pending.note(now, path.as_str(), Write::Attributes, pid, &self.table.author(pid).inferred());
        }
    }
}
