//! `LD_PRELOAD` libraries for daemons. They fake clocks and inject disk faults that the test file system
//! cannot produce.

use crate::succeed;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Compiles `tests/fixtures/preload/NAME.c` into `folder`. Returns the environment variable that preloads the library.
pub fn build_library(name: &str, folder: &Path) -> (String, String) {
    let library = folder.join(name).with_extension("so");
    let source =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/preload").join(name).with_extension("c");
    let built = Command::new("cc").args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(source).status();
    assert!(built.is_ok_and(|s| s.success()), "the library {name} does not build");
    let path = library.to_str().expect("the target folder's name is text").to_owned();
    ("LD_PRELOAD".to_owned(), path)
}

/// The library that shifts a program's clock. The dynamic linker expands `$LIB` to the library directory of its architecture.
///
/// Tests preload it themselves. The wrapper `faketime` fails if a killed process with the same ID has left its semaphore.
pub const LIBFAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";

/// Returns environment variables that shift a program's wall clock by the offset in `file`, such as `+1h`. A
/// missing file means no offset. The monotonic clock, which drives timeouts, is unaffected.
pub fn clock(file: &Path) -> Vec<(String, String)> {
    // Fail now if faketime is not installed. For a missing `LD_PRELOAD` library, the dynamic linker only
    // prints a warning.
    succeed("faketime", &["--version"]);
    let path = file.to_str().expect("the target folder's name is text");
    let libfaketime = [
        ("LD_PRELOAD", LIBFAKETIME),
        ("FAKETIME_TIMESTAMP_FILE", path),
        ("FAKETIME_NO_CACHE", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("NO_FAKE_STAT", "1"),
    ];
    libfaketime.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec()
}

/// Fault injector that blocks or delays the flushes that a daemon issues through libc. These are the flushes
/// of the files in its data directory.
pub struct FlushFaults(PathBuf);

impl FlushFaults {
    /// Returns the injector and the environment variables that the daemons need for it.
    pub fn new(folder: &Path) -> (FlushFaults, Vec<(String, String)>) {
        let flag = folder.join("flushes");
        let path = flag.to_str().expect("the target folder's name is text").to_owned();
        let environment = vec![build_library("hang", folder), ("HOLDFAST_HANG".to_owned(), path)];
        (FlushFaults(flag), environment)
    }

    /// Blocks every flush of the given process.
    pub fn hang(&self, pid: u32) {
        self.set(pid, "");
    }

    /// Adds latency to every flush of the given process.
    pub fn slow_down(&self, pid: u32, by: Duration) {
        self.set(pid, &by.as_millis().to_string());
    }

    /// Adds latency to every flush of all daemons, also of those that start later.
    pub fn slow_down_all(&self, by: Duration) {
        fs::write(&self.0, by.as_millis().to_string()).expect("the flag can be set");
    }

    /// Restores normal flushes for the given process.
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
