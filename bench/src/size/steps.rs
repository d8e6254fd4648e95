//! The steps of `./x bench size`, on the cluster of one size.

use super::probe::{BLOCK, Probe, TIMEOUT, write_all};
use super::report::{Figure, Goal};
use crate::cluster::{Cluster, Disks, VOLUME};
use crate::error::BenchError;
use crate::migration::qemu::{wait_for, write_image};
use clap::ValueEnum;
use holdfast_tests::nbd::Client;
use holdfast_tests::reservations::{Action, Member, Type};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const NETWORK: &str = "127.0.13";
const HOSTS: usize = 3;
/// The host that dies. The clients and the commands use the first one.
const VICTIM: usize = 3;
/// The size of each disk. Three of them accept the largest volume.
const DISK_BYTES: u64 = 8 << 40;
const NEIGHBOUR: &str = "neighbour";
const GUEST: &str = "guest";
/// The volume has this many places with data, and this much data in each.
const PLACES: u64 = 16;
const PLACE_BYTES: usize = 4 << 20;
/// The time for which the effects of a deletion are watched, and for which the idle cost is measured.
const WATCH_TIME: Duration = Duration::from_secs(5);
/// The time for which a host stays dead. The owners drop its copies meanwhile.
const ABSENCE: Duration = Duration::from_secs(20);
/// The pause between two requests for the status, which cost the cluster time too.
const STATUS_PAUSE: Duration = Duration::from_millis(200);

/// A step of the benchmark. The steps run in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Step {
    Create,
    Idle,
    Check,
    Snapshot,
    Rollback,
    Clone,
    Backup,
    Preempt,
    Migration,
    /// The death of a host, and its return
    Death,
    Delete,
}

impl Step {
    pub fn key(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The cluster of one size, and its figures so far.
pub struct Run {
    cluster: Cluster,
    binary: PathBuf,
    folder: tempfile::TempDir,
    gib: u64,
    /// The name under which figures are recorded.
    step: String,
    has_guest: bool,
    pub figures: Vec<Figure>,
}

impl Run {
    pub fn start(binary: &Path, parent: &Path, gib: u64) -> Result<Self, BenchError> {
        let disks = Disks::Sparse { bytes: DISK_BYTES };
        let mut cluster = Cluster::start_empty(binary, parent, NETWORK, HOSTS, disks, None)?;
        cluster.create_volume(NEIGHBOUR, 1024)?;
        let folder = tempfile::tempdir_in(parent).map_err(BenchError::io(parent))?;
        Ok(Self {
            cluster,
            binary: binary.into(),
            folder,
            gib,
            step: String::new(),
            has_guest: false,
            figures: Vec::new(),
        })
    }

    pub fn take(&mut self, step: Step) -> Result<(), BenchError> {
        self.step = step.key();
        match step {
            Step::Create => self.create(),
            Step::Idle => {
                self.idle();
                Ok(())
            }
            Step::Check => {
                self.time("the command", Goal::Check, |run| run.command(&["volume", "check", VOLUME]))
            }
            Step::Snapshot => self.time("the command", Goal::Wait, |run| run.snapshot("timed")),
            Step::Rollback => self.rollback(),
            Step::Clone => self.clone_volume(),
            Step::Backup => self.backup(),
            Step::Preempt => self.preempt(),
            Step::Migration => self.migrate(),
            Step::Death => self.lose_host(),
            Step::Delete => self.delete(),
        }?;
        self.cluster.check_alive()
    }

    fn create(&mut self) -> Result<(), BenchError> {
        self.time("until the first writes are done", Goal::Wait, |run| {
            run.command(&["volume", "create", VOLUME, "--size", &format!("{}G", run.gib)])?;
            run.write(VOLUME, &BLOCK)
        })?;
        self.write(VOLUME, &vec![1; PLACE_BYTES])?;
        self.cluster.wait_for_writeback()
    }

    fn idle(&mut self) {
        let before = self.cluster.cpu();
        std::thread::sleep(WATCH_TIME);
        let used = self.cluster.cpu().saturating_sub(before);
        let percent = 100.0 * used.as_secs_f64() / WATCH_TIME.as_secs_f64() / HOSTS as f64;
        self.record("% of a core, per host", Goal::None, percent);

        let resident: u64 = self.cluster.usage().iter().map(|usage| usage.resident).sum();
        self.record("MiB of memory, per host", Goal::None, (resident >> 20) as f64 / HOSTS as f64);
    }

    fn rollback(&mut self) -> Result<(), BenchError> {
        self.snapshot("before")?;
        self.write(VOLUME, &[2; BLOCK.len()])?;
        self.time("the command", Goal::Wait, |run| {
            run.command(&["volume", "rollback", VOLUME, "before", "--force", "--yes"])
        })
    }

    fn clone_volume(&mut self) -> Result<(), BenchError> {
        self.snapshot("gold")?;
        self.time("until the first writes are done", Goal::Wait, |run| {
            run.command(&["volume", "clone", &format!("{VOLUME}@gold"), "twin"])?;
            run.write("twin", &BLOCK)
        })?;

        // Remove the clone here, so that freeing its copies does not slow down the next step.
        self.remove("twin")?;
        self.cluster.wait_for_writeback()
    }

    fn backup(&mut self) -> Result<(), BenchError> {
        let target = self.folder.path().join("backups");
        self.command(&["backup", "target", "add", &target.to_string_lossy()])?;
        self.command(&["backup", "create", VOLUME])?;
        self.write(VOLUME, &[3; BLOCK.len()])?;
        self.time("an incremental one", Goal::Wait, |run| run.command(&["backup", "create", VOLUME]))
    }

    fn preempt(&mut self) -> Result<(), BenchError> {
        const VICTIM_KEY: u64 = 2;
        let kind = Type::WriteExclusiveRegistrantsOnly;
        let mut survivor = Member::log_in_at(&self.cluster.address(1), VOLUME, 1);
        let mut victim = Member::log_in_at(&self.cluster.address(2), VOLUME, VICTIM_KEY);
        victim.change(&[Action::Register, Action::Reserve(kind)]);
        survivor.change(&[Action::Register]);

        self.time("PREEMPT AND ABORT", Goal::Wait, |_| {
            survivor.change(&[Action::PreemptAndAbort(VICTIM_KEY, kind)]);
            Ok(())
        })?;
        survivor.change(&[Action::Clear]);
        let mut logouts = [survivor, victim].into_iter().map(|mut member| member.session.logout(TIMEOUT));
        logouts.try_for_each(|result| result.map_err(|said| BenchError::Iscsi { said }))
    }

    fn migrate(&mut self) -> Result<(), BenchError> {
        let image = self.folder.path().join("guest.img");
        write_image(&image, 2)?;
        self.command(&["image", "add", GUEST, &image.to_string_lossy()])?;
        self.has_guest = true;
        self.command(&["vm", "run", GUEST, GUEST, "--memory", "128M", "--no-ha"])?;
        self.command(&["vm", "disk", "add", GUEST, "--volume", VOLUME, "--force"])?;
        self.time("the command", Goal::None, |run| run.command(&["vm", "migrate", GUEST]))?;

        let events = || self.cluster.json(1, &["events", "--vm", GUEST]).ok();
        let pause = wait_for("the migration is logged", || downtime(&events()?))?;
        self.record("the guest's pause", Goal::Wait, pause);
        self.command(&["vm", "rm", GUEST, "--force", "--now", "--yes"])?;
        self.has_guest = false;
        Ok(())
    }

    fn lose_host(&mut self) -> Result<(), BenchError> {
        self.watch_clients(|run| {
            run.cluster.kill(VICTIM)?;
            std::thread::sleep(ABSENCE);
            run.wait_until_no_segment_is(&["stalled"])
        })?;

        self.step = "return".into();
        self.watch_clients(|run| {
            let began = Instant::now();
            run.cluster.restart(VICTIM)?;
            run.wait_until_healthy()?;
            run.record("until all segments are healthy", Goal::None, began.elapsed().as_secs_f64());
            Ok(())
        })
    }

    fn delete(&mut self) -> Result<(), BenchError> {
        self.watch_neighbour(|run| {
            let began = Instant::now();
            run.remove(VOLUME)?;
            run.record("the command", Goal::Wait, began.elapsed().as_secs_f64());
            std::thread::sleep(WATCH_TIME);
            Ok(())
        })
    }

    /// Records the duration of `work`. Also records the longest write to another volume, until the cluster is healthy
    /// again.
    fn time(
        &mut self,
        name: &'static str,
        goal: Goal,
        work: impl FnOnce(&Self) -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        self.watch_neighbour(|run| {
            let began = Instant::now();
            work(run)?;
            run.record(name, goal, began.elapsed().as_secs_f64());
            run.wait_until_healthy()
        })
    }

    fn watch_neighbour(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        let probe = Probe::start(&self.cluster.address(1), NEIGHBOUR, vec![0])?;
        work(self)?;
        self.record("longest write to another volume", Goal::Wait, probe.finish()?);
        Ok(())
    }

    /// Records the longest write to the volume itself during `work`, in addition to [`Self::watch_neighbour`].
    fn watch_clients(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        let probe = Probe::start(&self.cluster.address(1), VOLUME, self.places())?;
        self.watch_neighbour(work)?;
        self.record("longest write to the volume", Goal::Wait, probe.finish()?);
        Ok(())
    }

    fn record(&mut self, name: &'static str, goal: Goal, value: f64) {
        self.figures.push(Figure { step: self.step.clone(), name, goal, value });
    }

    fn wait_until_healthy(&self) -> Result<(), BenchError> {
        self.wait_until_no_segment_is(&["stalled", "degraded", "resyncing"])
    }

    fn wait_until_no_segment_is(&self, states: &[&str]) -> Result<(), BenchError> {
        wait_for(&format!("no segment is {}", states.join(" or ")), || {
            std::thread::sleep(STATUS_PAUSE);
            let status = self.cluster.json(1, &["status"]).ok()?;
            states.iter().all(|state| status["segments"][state] == 0).then_some(())
        })
    }

    /// Returns the offsets of the data. The last place is in the last segment.
    fn places(&self) -> Vec<u64> {
        let distance = (self.gib << 30) / PLACES;
        (1..=PLACES).map(|place| place * distance - PLACE_BYTES as u64).collect()
    }

    fn write(&self, volume: &str, data: &[u8]) -> Result<(), BenchError> {
        let client = Client::connect(&self.cluster.address(1), volume, TIMEOUT);
        client
            .and_then(|mut client| write_all(&mut client, &self.places(), data))
            .map_err(BenchError::io(volume))
    }

    fn snapshot(&self, name: &str) -> Result<(), BenchError> {
        self.command(&["volume", "snapshot", "create", VOLUME, name])
    }

    fn remove(&self, volume: &str) -> Result<(), BenchError> {
        self.command(&["volume", "rm", volume, "--now", "--force", "--yes"])
    }

    fn command(&self, arguments: &[&str]) -> Result<(), BenchError> {
        self.cluster.json(1, arguments).map(drop)
    }
}

impl Drop for Run {
    /// Stops the guest, also after Ctrl-C, because it would outlive the daemons.
    fn drop(&mut self) {
        if self.has_guest {
            let mut stop = std::process::Command::new(&self.binary);
            _ = stop.args(["vm", "stop", GUEST, "--dir"]).arg(self.cluster.dir(1)).output();
        }
    }
}

/// Returns the seconds of the pause that the event of a migration reports.
fn downtime(events: &Value) -> Option<f64> {
    let event = events.as_array()?.iter().find(|event| event["kind"] == "vm-migrated")?;
    let reason = event["reason"].as_str()?;
    let milliseconds: f64 = reason.strip_suffix(" ms of downtime")?.rsplit(' ').next()?.parse().ok()?;
    Some(milliseconds / 1000.0)
}
