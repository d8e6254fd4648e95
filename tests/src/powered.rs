//! Disk fault injection for a three-host test cluster. Each disk file is on its own FUSE file system, which
//! can lose power, hang or slow down. The file systems must stay mounted for as long as the cluster runs.

use crate::cluster::Options;
use crate::process::clusters_dir;
use crate::wait::LIMIT;
use crate::wait_for;
use holdfast_powercut::{HangGuard, PowerCut};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

/// Number of writes that must be unflushed before `cut_power` cuts the power. Each survives the cut with
/// probability 1/3, so some are almost certainly lost.
const MIN_UNFLUSHED: usize = 16;

/// Three fault-injecting file systems, one for each host's disk.
pub struct FaultyDisks {
    powers: Vec<PowerCut>,
    folder: TempDir,
}

impl FaultyDisks {
    /// Mounts the three file systems.
    #[allow(clippy::new_without_default, reason = "it mounts file systems")]
    pub fn new() -> FaultyDisks {
        let folder =
            TempDir::with_prefix_in("power", clusters_dir()).expect("the target folder can be written");
        let power = |n: usize| {
            let mount = folder.path().join(format!("mount{n}"));
            let backing = folder.path().join(format!("backing{n}"));
            std::fs::create_dir(&mount)
                .and_then(|()| std::fs::create_dir(&backing))
                .expect("folders can be made");
            PowerCut::mount(&mount, &backing).expect("FUSE mounts (package fuse3, as root)")
        };
        FaultyDisks { powers: (1..=3).map(power).collect(), folder }
    }

    /// Returns a temporary directory that exists until `self` is dropped.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns options for a cluster with its disks on these file systems.
    pub fn options(&self) -> Options {
        let mut options = Options::new(3);
        options.disk_dirs = (1..=3).map(|n| self.folder.path().join(format!("mount{n}"))).collect();
        options
    }

    /// Simulates a power cut on all three disks. The test must be writing, because this first waits for
    /// enough unflushed writes.
    ///
    /// It then blocks all disk requests, calls `stop`, which must kill the daemons, and drops or tears some
    /// of the unflushed writes. In this order, no daemon ever observes the cut.
    pub fn cut_power(&self, seed: u64, stop: impl FnOnce()) {
        let hung = wait_for("writes that are not flushed", LIMIT, || {
            let hung: Vec<HangGuard> = self.powers.iter().map(PowerCut::hang).collect();
            (hung.iter().map(HangGuard::unflushed).sum::<usize>() >= MIN_UNFLUSHED).then_some(hung)
        });
        stop();
        let mut lost = 0;
        for (n, power) in hung.into_iter().enumerate() {
            let report = power.cut(seed * 3 + n as u64).expect("the power can be cut");
            println!("power cut: {} kept, {} dropped, {} torn", report.kept, report.dropped, report.torn);
            lost += report.dropped + report.torn;
        }
        assert!(lost > 0, "the power cut took nothing, and so tested nothing");
    }

    /// Restores power to all disks.
    pub fn power_on(&self) {
        self.powers.iter().for_each(PowerCut::power_on);
    }

    /// Returns the path of the file that holds the durable content of host `n`'s disk.
    pub fn backing(&self, n: usize, disk: &Path) -> PathBuf {
        self.folder.path().join(format!("backing{n}")).join(disk.file_name().expect("a disk is a file"))
    }

    /// Makes the sector at byte `offset` of host `n`'s disk unreadable until it is rewritten.
    pub fn lose_sector(&self, n: usize, disk: &Path, offset: u64) {
        let name = disk.file_name().expect("a disk is a file");
        assert!(self.powers[n - 1].lose_sector(name, offset), "{} is not there", disk.display());
    }

    /// Adds latency to every subsequent request to host `n`'s disk.
    pub fn slow_down(&self, n: usize, by: Duration) {
        self.powers[n - 1].slow_down(by);
    }

    /// Blocks all requests to host `n`'s disk until the returned guard is dropped.
    pub fn hang(&self, n: usize) -> HangGuard<'_> {
        self.powers[n - 1].hang()
    }
}
