//! Libraries that are loaded into daemons with LD_PRELOAD, for what a disk does that no file system of ours can, and for clocks.

use crate::succeed;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Builds `tests/lies/NAME.c` in `folder`: what is to be in the daemons' environment.
pub fn build_library(name: &str, folder: &Path) -> (String, String) {
    let library = folder.join(name).with_extension("so");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("preload").join(name).with_extension("c");
    let built = Command::new("cc").args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(source).status();
    assert!(built.is_ok_and(|s| s.success()), "the library {name} does not build");
    let path = library.to_str().expect("the target folder's name is text").to_owned();
    ("LD_PRELOAD".to_owned(), path)
}

/// What has a program go by a clock that is as far off as the file says, such as `+1h`; without one, it is right. Time that passes, by which
/// nodes wait for one another, is as it was.
pub fn clock(file: &Path) -> Vec<(String, String)> {
    // Without the package the dynamic linker would only complain.
    succeed("faketime", &["--version"]);
    let path = file.to_str().expect("the target folder's name is text");
    let libfaketime = [
        // The dynamic linker knows the folder of its architecture.
        ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
        ("FAKETIME_TIMESTAMP_FILE", path),
        ("FAKETIME_NO_CACHE", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("NO_FAKE_STAT", "1"),
    ];
    libfaketime.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec()
}

/// What the C library flushes in daemons, which is what they keep in their data folders, and how that does.
pub struct FlushFaults(PathBuf);

impl FlushFaults {
    /// And what is to be in the daemons' environment.
    pub fn new(folder: &Path) -> (FlushFaults, Vec<(String, String)>) {
        let flag = folder.join("flushes");
        let path = flag.to_str().expect("the target folder's name is text").to_owned();
        let environment = vec![build_library("hang", folder), ("HOLDFAST_HANG".to_owned(), path)];
        (FlushFaults(flag), environment)
    }

    /// Of that process none comes back.
    pub fn hang(&self, pid: u32) {
        self.set(pid, "");
    }

    /// Of that process each takes so much longer.
    pub fn slow_down(&self, pid: u32, by: Duration) {
        self.set(pid, &by.as_millis().to_string());
    }

    /// They do as they did.
    pub fn restore(&self, pid: u32) {
        fs::remove_file(self.flag(pid)).expect("the flag is set");
    }

    fn set(&self, pid: u32, how: &str) {
        fs::write(self.flag(pid), how).expect("the flag can be set");
    }

    fn flag(&self, pid: u32) -> PathBuf {
        self.0.with_extension(pid.to_string())
    }
}
