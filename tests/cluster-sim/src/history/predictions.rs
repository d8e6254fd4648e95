//! Asks a settled cluster what will happen, lets that happen alone, and compares the two.

use super::{COMMAND_PATIENCE, History};
use crate::cluster::host_name;
use crate::faults::Fault;
use crate::kernel::HostIndex;
use crate::operations::Operation;
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time in which the VMs of a dead host restart, even with the longest takeover time that the operator sets.
const FAILOVER_TIME: Duration = Duration::from_secs(45);
/// Time in which the segments of a dead host get other owners.
const TAKEOVER_TIME: Duration = Duration::from_secs(8);
/// The end of the message with which the command line refuses an option.
const USAGE_ERROR: &str = "add --help to see what is allowed";

impl History {
    /// Compares the verdict of an operation's dry run with that of its real run. Returns false if it has no dry run, or
    /// still runs.
    pub(super) fn compare_dry_run(&mut self, host: HostIndex, line: &str) -> Result<bool> {
        let predicted = self.world.cluster.run(host, &format!("{line} --dry-run"));
        let has_dry_run = !predicted.as_ref().is_err_and(|error| error.to_string().contains(USAGE_ERROR));

        let failures = self.world.round.failed_commands.len();
        self.world.command(host, line)?;
        self.world.await_commands(COMMAND_PATIENCE)?;
        if !has_dry_run || self.world.has_running_commands() {
            return Ok(false);
        }

        let has_passed = self.world.round.failed_commands.len() == failures;
        ensure!(predicted.is_ok() == has_passed, "mispredicted: the dry run of `{line}` gave {predicted:?}");
        Ok(true)
    }

    /// Plays a round in which the operator asks before he acts.
    pub(super) fn play_foretold_round(&mut self, operations: &[Operation]) -> Result<()> {
        self.tidy_up()?;
        let hosts = self.world.cluster.hosts();
        let host = self.world.random.usize(hosts.clone());
        match self.world.random.u8(..4) {
            0 => {
                let is_disarmed = self.one_in(3);
                self.compare_failover(host, is_disarmed)
            }
            1 => self.compare_maintenance(&[host, (host + 1) % hosts.end]),
            _ => {
                let operation = self.pick(operations);
                let memory_gib = self.pick(&[1, 4, 6]);
                let plays = [self.cast(operation, host, memory_gib)];
                self.prepare(&plays)?;
                self.world.expect_guests()?;

                if let Some(line) = plays[0].fill(&mut self.world, host, operation.command)?
                    && self.compare_dry_run(host, &line)?
                {
                    super::count("dry runs that were compared");
                }
                self.conclude(&plays)
            }
        }
    }

    /// Cuts the power of a host, and compares the places of its VMs with those of `ha what-if`.
    pub(super) fn compare_failover(&mut self, victim: HostIndex, is_disarmed: bool) -> Result<()> {
        let asked = (victim + 1) % self.world.cluster.hosts().end;
        if is_disarmed {
            self.world.cluster.run(asked, "ha disarm --for 10m")?;
        }
        let predicted = self.ask(asked, &format!("ha/what-if/{}", host_name(victim)))?;

        self.world.inflict(Fault::PowerCut, victim)?;
        self.world.pass(FAILOVER_TIME)?;
        self.compare_places(asked, victim, &predicted)?;
        super::count("failovers that were predicted");

        self.world.mend(Fault::PowerCut, victim)?;
        self.world.cluster.run(asked, "ha arm")?;
        self.conclude(&[])
    }

    /// Begins the maintenance of some hosts, and compares each evacuation with its dry run. Then switches off all of them
    /// that are called safe, which must stop neither the control plane nor a segment.
    pub(super) fn compare_maintenance(&mut self, hosts: &[HostIndex]) -> Result<()> {
        let asked =
            self.world.cluster.hosts().find(|host| !hosts.contains(host)).context("no host is left")?;
        let mut safe = Vec::new();
        for &host in hosts {
            let line = format!("host maintenance on {}", host_name(host));
            let predicted =
                serde_json::from_str(&self.world.cluster.run(asked, &format!("{line} --dry-run --json"))?)?;
            self.world.command(asked, &line)?;
            self.world.finish_commands(COMMAND_PATIENCE)?;
            self.compare_places(asked, host, &predicted)?;

            let state = self.ask(asked, &format!("hosts/{}/maintenance", host_name(host)))?;
            let is_empty = state["vms"].as_array().is_some_and(Vec::is_empty);
            let is_safe =
                is_empty && state["stop_blocks_writes"] == false && state["stop_loses_majority"] == false;
            safe.extend(is_safe.then_some(host));
        }

        for host in &safe {
            self.world.inflict(Fault::PowerCut, *host)?;
        }
        self.world.pass(TAKEOVER_TIME)?;
        let status = self.ask(asked, "status")?;
        ensure!(
            status["control_quorum"] == true && status["segments"]["stalled"] == 0,
            "mispredicted: hosts were called safe to switch off, but the cluster has stopped: {}",
            status["problems"]
        );
        super::count("maintenances that were predicted");

        for host in safe {
            self.world.mend(Fault::PowerCut, host)?;
        }
        for host in hosts {
            self.world.command(asked, &format!("host maintenance off {}", host_name(*host)))?;
        }
        self.conclude(&[])
    }

    /// Backs up a site of thin VMs from one template, and burns it down. Its restore on the same hardware must go as its
    /// dry run says, and bring back each disk with its serial number.
    pub(super) fn compare_site_restore(&mut self) -> Result<()> {
        std::fs::write("/run/password", "throwaway-walrus-q7-pumice")?;
        let add_target = "backup target add /run/backups --password-file /run/password";
        let cluster = &mut self.world.cluster;
        for line in [
            &format!("{add_target} --create"),
            "vm create base --disk 3G --memory 128M",
            "image add gold --from-vm base",
            "vm rm base --now",
            "vm create gold web --count 5",
        ] {
            cluster.run(0, line)?;
        }
        let before = self.serial_numbers()?;
        for name in before.keys() {
            self.world.cluster.run(0, &format!("backup create {name}"))?;
        }
        self.world.cluster.run(0, "backup describe")?;

        let cluster = &mut self.world.cluster;
        cluster.reinstall()?;
        cluster.run(0, add_target)?;
        cluster.run(0, "backup restore --all --dry-run")?;
        cluster
            .run(0, "backup restore --all")
            .context("mispredicted: the dry run of the site's restore has passed")?;

        let after = self.serial_numbers()?;
        ensure!(
            after == before,
            "mispredicted: the site had {before:?}, but has {after:?} after its restore"
        );
        Ok(())
    }

    /// Returns the serial numbers of each VM's disks.
    fn serial_numbers(&mut self) -> Result<BTreeMap<String, Vec<Value>>> {
        let vms: Vec<Value> = self.world.cluster.list(0, "vms")?.context("no-answer: vms")?;
        let entry = |vm: &Value| {
            let serials = vm["disks"].as_array().into_iter().flatten().map(|disk| disk["serial"].clone());
            (vm["name"].as_str().unwrap_or_default().to_owned(), serials.collect())
        };
        Ok(vms.iter().map(entry).collect())
    }

    fn ask(&mut self, host: HostIndex, path: &str) -> Result<Value> {
        self.world.cluster.get(host, path)?.with_context(|| format!("no-answer: {path}"))
    }

    /// Checks that each VM in a prediction about the host `from` is on its destination, or has not left if it had none.
    fn compare_places(&mut self, asked: HostIndex, from: HostIndex, predicted: &Value) -> Result<()> {
        ensure!(self.world.look_at_vms(asked)?, "no-answer: a host does not list the VMs");
        for entry in predicted["vms"].as_array().into_iter().flatten() {
            let vm = self.world.vms.iter().find(|vm| entry["vm"] == vm.name);
            let place = vm.and_then(|vm| vm.host()).filter(|host| *host != from);
            let expected = entry["to"].as_u64().map(|id| id as HostIndex - 1);
            ensure!(
                place == expected,
                "mispredicted: {entry}, but the VM has gone to {:?}",
                place.map(host_name)
            );
        }
        Ok(())
    }
}
