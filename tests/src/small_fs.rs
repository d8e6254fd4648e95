//! A small tmpfs for out-of-space tests. Requires root.

use crate::succeed;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A tmpfs mount that is unmounted on drop.
pub struct SmallFs(PathBuf);

impl SmallFs {
    /// Mounts a tmpfs of `mib` MiB at `at`, creating the directory if necessary.
    pub fn mount(at: &Path, mib: u32) -> SmallFs {
        std::fs::create_dir_all(at).expect("the folder can be made");
        let options = format!("size={mib}m,mode=700");
        succeed("mount", &["-t", "tmpfs", "-o", &options, "tmpfs", &at.display().to_string()]);
        SmallFs(at.to_owned())
    }

    /// Changes the size to `mib` MiB, which must hold the current content.
    pub fn resize(&self, mib: u32) {
        succeed("mount", &["-o", &format!("remount,size={mib}m"), &self.0.display().to_string()]);
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for SmallFs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
