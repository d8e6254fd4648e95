//! The histories that leave little to chance: the interruption of each step, and the tour of all operations.

use super::{COMMAND_PATIENCE, History, Play};
use crate::faults::Fault;
use crate::operations::{self, Operation, Theme};
use anyhow::{Result, ensure};
use std::time::Duration;

/// Time without a proposal after which an operation has no further step, once its command has ended.
const QUIET_TIME: Duration = Duration::from_millis(500);

const TOUR_PATIENCE: Duration = Duration::from_secs(300);

impl History {
    pub(super) fn populate_evenly(&mut self, has_backups: bool) -> Result<()> {
        self.populate(has_backups, vec!["--memory 1G".into(); 3])
    }

    fn prepare_one(&mut self, operation: Operation) -> Result<[Play; 1]> {
        self.tidy_up()?;
        let position = self.world.vms.iter().rposition(|vm| !vm.tags.is_empty()).unwrap_or_default();
        let plays = [self.cast(operation, position, 1 + self.plays % 2)];
        self.prepare(&plays)?;
        Ok(plays)
    }

    pub(super) fn interrupt_each_step(&mut self, theme: Theme, operation: Operation) -> Result<()> {
        self.populate_evenly(theme == Theme::Backups)?;
        for fault in [Fault::ConnectionsReset, Fault::DaemonCrash] {
            let mut step = 1;
            while self.interrupt(operation, step, fault)? {
                step += 1;
            }
        }
        Ok(())
    }

    /// Inflicts a fault after this many proposals of an operation. Returns false if it has fewer.
    fn interrupt(&mut self, operation: Operation, step: u64, fault: Fault) -> Result<bool> {
        // The VM's host then has both the request and most of the work.
        let plays = self.prepare_one(operation)?;
        let host = plays[0].host;
        self.begin(&plays[0], host, operation.command)?;

        let deadline = self.world.now() + COMMAND_PATIENCE;
        let mut passed = 0;
        while passed < step && self.world.now() < deadline {
            if self.world.pass_steps(host, 1, QUIET_TIME)? {
                passed += 1;
            } else if !self.world.has_running_commands() {
                break;
            }
        }

        let is_reached = passed == step && self.world.present_hosts().contains(&host);
        if is_reached {
            self.world.narrate(format_args!("Step {step} is stored."));
            self.world.inflict(fault, host)?;
        } else if operation.name != "cluster-test" {
            // The cluster's test rightly objects to a host whose daemon has crashed so often.
            let failed = &self.world.round.failed_commands;
            ensure!(failed.is_empty(), "refused: {failed:?} fails after the earlier interruptions");
        }
        self.conclude(&plays)?;
        Ok(is_reached)
    }

    pub(super) fn tour(&mut self) -> Result<()> {
        self.populate_evenly(true)?;
        for (_, operation) in operations::all() {
            let plays = self.prepare_one(operation)?;
            if let Some(line) = plays[0].fill(&mut self.world, 0, operation.command)? {
                self.compare_dry_run(0, &line)?;
            }
            self.world.finish_commands(TOUR_PATIENCE)?;
            let failed = &self.world.round.failed_commands;
            ensure!(failed.is_empty(), "refused: {failed:?} fails in a sound cluster");

            if let Some(regret) = operation.regret {
                self.world.expect_guests()?;
                self.complete(&plays[0], &[regret])?;
            }
            self.conclude(&plays)?;
        }

        // No task lasts until its regret here.
        self.world.command(0, "task cancel 1")?;
        self.conclude(&[])?;
        let document = self.world.cluster.get(0, "openapi.json")?.unwrap_or_default();
        crate::endpoints::check(&document, &self.world.cluster.kernel.first_lines.take().unwrap_or_default())
    }
}
