//! Fixed histories for promises about long timers and short moments. The simulated clock makes their bounds exact.

use super::{COMMAND_PATIENCE, History};
use crate::faults::Fault;
use crate::kernel::{HostIndex, Pid};
use crate::witness::Guest;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::time::Duration;

/// A fixed history.
#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Script {
    StoppedDaemon,
    LostMajority,
    EarlyCrash,
    HungSource,
    Predictions,
    SiteRestore,
}

impl History {
    pub(super) fn follow(&mut self, script: Script) -> Result<()> {
        match script {
            Script::StoppedDaemon => self.stop_a_daemon()?,
            Script::LostMajority => self.lose_the_majority()?,
            Script::EarlyCrash => self.crash_after_a_start()?,
            Script::HungSource => self.hang_during_a_handover()?,
            Script::Predictions => self.test_predictions()?,
            // The checks of a round know only the first cluster.
            Script::SiteRestore => return self.compare_site_restore(),
        }
        self.conclude(&[])
    }

    /// Shows that no failover is promised while it is disarmed, and that the second host in maintenance is not called safe.
    fn test_predictions(&mut self) -> Result<()> {
        self.populate_evenly(false)?;
        self.compare_failover(2, true)?;
        self.compare_maintenance(&[0, 1])
    }

    fn wait(&mut self, seconds: u64) -> Result<()> {
        self.world.pass(Duration::from_secs(seconds))
    }

    fn first_guest(&self) -> &Guest {
        &self.world.witness.guests[&self.world.vms[0].uuid]
    }

    /// Returns the QEMU that executes the first guest now.
    fn running_qemu(&self) -> Option<Pid> {
        self.first_guest().process.filter(|_| self.first_guest().is_running(self.world.now()))
    }

    fn first_host(&self) -> Result<HostIndex> {
        self.world.vms[0].host().context("guest-off: the first VM has no host")
    }

    /// Shows that a daemon which was stopped on purpose keeps its guests for 60 s, each time.
    fn stop_a_daemon(&mut self) -> Result<()> {
        self.populate_evenly(false)?;
        let home = self.first_host()?;
        let qemu = self.running_qemu();
        let stop = |history: &mut Self| {
            history.world.absent.insert(home);
            history.world.cluster.signal_daemon(home, Signal::SIGTERM)
        };

        stop(self)?;
        self.wait(20)?;
        ensure!(self.running_qemu() == qemu, "guest-off: an upgrade has stopped a guest");
        self.world.mend(Fault::DaemonAway, home)?;
        self.conclude(&[])?;

        stop(self)?;
        self.wait(59)?;
        ensure!(self.first_guest().process == qemu, "needless-boot: a VM has left its host too early");
        self.wait(16)?;
        ensure!(self.running_qemu() > qemu, "guest-off: a VM has not failed over");
        self.world.round.may_cost_guests = true;
        self.world.mend(Fault::DaemonAway, home)
    }

    /// Shows that a guest does not run beside its successor if its daemon dies just after it has started QEMU.
    fn crash_after_a_start(&mut self) -> Result<()> {
        self.populate_evenly(false)?;
        self.world.command(0, "vm stop ledger")?;
        self.conclude(&[])?;

        let uuid = self.world.vms[0].uuid.clone();
        self.world.command(0, "vm start ledger")?;
        let deadline = self.world.now() + COMMAND_PATIENCE;
        let home = loop {
            self.world.pass(Duration::from_millis(1))?;
            let processes = self.world.witness.processes(&self.world.cluster.kernel);
            if let Some((_, host)) = processes.into_iter().find(|(guest, _)| *guest == uuid) {
                break host;
            }
            ensure!(self.world.now() < deadline, "guest-off: ledger gets no process");
        };

        // QEMU needs the daemon until it has opened its disk.
        self.world.pass(Duration::from_millis(2))?;
        self.world.inflict(Fault::DaemonAway, home)?;
        self.wait(15)?;
        ensure!(self.running_qemu().is_some(), "guest-off: a VM has not failed over");
        self.world.mend(Fault::DaemonAway, home)
    }

    /// Shows that a guest runs again although the daemon that it leaves hangs after the handover of its disks.
    fn hang_during_a_handover(&mut self) -> Result<()> {
        self.populate_evenly(false)?;
        let home = self.first_host()?;
        self.world.command(home, "vm migrate ledger")?;

        // The first proposal begins the migration, and the second hands the disks over.
        ensure!(self.world.pass_steps(home, 2, COMMAND_PATIENCE)?, "refused: the migration does not begin");
        self.world.inflict(Fault::DaemonPause, home)?;
        self.wait(40)?;
        let wrote_at = self.first_guest().wrote_at;
        ensure!(wrote_at + Duration::from_secs(5) > self.world.now(), "guest-stalled: ledger stays paused");
        self.world.mend(Fault::DaemonPause, home)
    }

    /// Shows that the last host keeps its guest, starts none, and sends alarms by itself.
    fn lose_the_majority(&mut self) -> Result<()> {
        // A VM starts on the host with the only copy of its disk, so its I/O needs no other host.
        self.populate(false, vec!["--memory 1G --copies 1".into(); 3])?;
        self.world.command(0, "vm stop wiki")?;
        self.conclude(&[])?;
        let home = self.first_host()?;
        let qemu = self.running_qemu();

        let others = Vec::from_iter(self.world.cluster.hosts().filter(|host| *host != home));
        for host in &others {
            self.world.inflict(Fault::PowerCut, *host)?;
        }
        self.wait(5)?;
        self.world.command(home, "vm start wiki")?;
        self.wait(20)?;
        let waited_until = self.world.now();
        self.wait(5)?;
        ensure!(
            self.first_guest().wrote_at > waited_until && self.running_qemu() == qemu,
            "guest-stalled: ledger"
        );
        ensure!(self.world.round.failed_commands == ["vm start wiki"], "a start succeeds without a majority");

        self.world.inflict(Fault::QemuCrash, home)?;
        self.wait(30)?;
        let processes = self.world.witness.processes(&self.world.cluster.kernel);
        ensure!(processes.is_empty(), "two-guests: a VM has started without a majority");
        ensure!(self.world.witness.is_alarmed("no-quorum"), "nobody-told: the majority is lost");

        self.world.mend(Fault::PowerCut, others[0])?;
        self.wait(90)?;
        ensure!(self.running_qemu() > qemu, "guest-off: a bare majority does not restart a VM");
        ensure!(!self.world.witness.is_alarmed("no-quorum"), "nobody-told: the majority is back");
        self.world.mend(Fault::PowerCut, others[1])
    }
}
