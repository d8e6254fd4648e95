//! The work that is in progress when a domain fails.

use super::Site;
use crate::checks::NEW_NAME;
use crate::cluster::host_name;
use crate::faults::Fault;
use crate::history::{COMMAND_PATIENCE, History};
use crate::kernel::HostIndex;
use anyhow::Result;
use serde_json::Value;
use std::time::Duration;

/// Time in which the cluster must notice that a host is away. No promise can know of that earlier.
const NOTICE_TIME: Duration = Duration::from_secs(6);
/// Time after which the operator stops watching a command whose work the cluster continues.
const GLANCE: Duration = Duration::from_secs(1);

/// The work of a round. All its commands have ended, so only the cluster itself changes anything.
#[derive(Default)]
pub(super) struct Chore {
    /// The host that took the commands, and so knows their effects.
    pub asked: HostIndex,
    /// The longest time for which the outage waits for a good moment.
    pub seconds: u64,
    /// A host that is off.
    pub away: Option<HostIndex>,
    /// The commands that end its lasting effects.
    after: Vec<String>,
}

impl History {
    pub(super) fn rest(&mut self) -> Result<Chore> {
        Ok(Chore { asked: self.any_host()?, ..Chore::default() })
    }

    pub(super) fn begin_to_spread(&mut self, site: &Site) -> Result<Chore> {
        let asked = self.any_host()?;
        // The guests write the data that will move.
        self.world.pass(Duration::from_secs(3))?;
        let sets_copies_first = self.one_in(2);
        if sets_copies_first {
            self.set_copies(asked, site.copies)?;
        }

        for host in 0..site.names.len() {
            self.order(asked, &site.naming(host))?;
        }
        self.order(asked, "domain spread on")?;
        if !sets_copies_first {
            self.set_copies(asked, site.copies)?;
        }
        Ok(Chore { asked, seconds: 15, ..Chore::default() })
    }

    /// Changes the images last, because an origin has as many as its clones.
    fn set_copies(&mut self, asked: HostIndex, copies: u8) -> Result<()> {
        let mut volumes = self.world.cluster.list::<Value>(asked, "volumes")?.unwrap_or_default();
        volumes.sort_by_key(|volume| volume["origin"].is_null());
        for volume in volumes.iter().filter(|volume| volume["copies"] != copies) {
            self.order(asked, &format!("volume set {} --copies {copies}", text(&volume["name"])))?;
        }
        Ok(())
    }

    pub(super) fn begin_any_chore(&mut self, site: &mut Site) -> Result<Chore> {
        // Copies can move only within a domain of several hosts.
        let servers = site.layout.servers();
        let has_neighbour =
            |host: &HostIndex| site.names.iter().filter(|name| **name == site.names[*host]).count() > 1;
        let crowded = self.world.random.choice(Vec::from_iter((0..servers).filter(has_neighbour)));
        let any = self.world.random.usize(..servers);
        let host = crowded.filter(|_| !self.one_in(5)).unwrap_or(any);

        let asked = (host + self.world.random.usize(1..site.layout.hosts())) % site.layout.hosts();
        let mut chore = Chore { asked, seconds: 4, ..Chore::default() };
        match self.world.random.u8(..16) {
            0..3 => self.evacuate(&mut chore, host)?,
            3..7 => self.rebuild(&mut chore, host)?,
            7..10 => self.update(&mut chore)?,
            10 => self.rebalance(&mut chore, host)?,
            11 => self.change_copies(&mut chore)?,
            12 => self.rename_domain(&mut chore, site, host)?,
            13 => self.swap_hosts(&mut chore, site, host)?,
            14 => self.maintain(&mut chore, any)?,
            _ => self.fill_memory(&mut chore)?,
        }
        Ok(chore)
    }

    fn evacuate(&mut self, chore: &mut Chore, host: HostIndex) -> Result<()> {
        let disks = self.world.cluster.list::<Value>(chore.asked, "disks")?.unwrap_or_default();
        for disk in disks.iter().filter(|disk| disk["host"] == host + 1) {
            let line = format!("disk evacuate {}", text(&disk["id"]));
            self.order(chore.asked, &line)?;
            chore.after.push(format!("{line} --cancel"));
        }
        Ok(())
    }

    /// Switches a host off. It returns and catches up, or its copies are rebuilt with or without an order.
    fn rebuild(&mut self, chore: &mut Chore, host: HostIndex) -> Result<()> {
        self.world.inflict(Fault::PowerCut, host)?;
        self.world.pass(NOTICE_TIME)?;
        chore.away = Some(host);
        chore.seconds = 20;

        match self.world.random.u8(..3) {
            0 => {
                self.world.pass(NOTICE_TIME)?;
                self.world.mend(Fault::PowerCut, host)?;
                chore.away = None;
            }
            1 => {
                self.world.round.has_disk_errors = true;
                self.order(chore.asked, &format!("host lost {}", host_name(host)))?;
            }
            _ => {}
        }
        Ok(())
    }

    fn update(&mut self, chore: &mut Chore) -> Result<()> {
        self.world.command(chore.asked, "cluster update --reboot always")?;
        self.world.finish_commands(GLANCE)?;
        let milliseconds = self.world.random.u64(..20_000);
        self.world.pass(Duration::from_millis(milliseconds))?;

        chore.seconds = 10;
        chore.after.push("cluster update --cancel".into());
        Ok(())
    }

    /// Gathers the VMs on one host. Their copies follow them, and the cluster may move the VMs apart again.
    fn rebalance(&mut self, chore: &mut Chore, host: HostIndex) -> Result<()> {
        self.order(chore.asked, "pool rebalance --pause")?;
        for vm in self.world.vms.clone().iter().filter(|vm| vm.host() != Some(host)) {
            self.order(chore.asked, &format!("vm migrate {} --to {}", vm.name, host_name(host)))?;
        }
        self.order(chore.asked, "pool rebalance --resume")?;
        self.order(chore.asked, "vm rebalance --automatic")?;

        chore.seconds = 25;
        chore.after.push("vm rebalance --no-automatic".into());
        Ok(())
    }

    /// Lowers the copies of a VM, or raises them again. Two rooms refuse the third copy.
    fn change_copies(&mut self, chore: &mut Chore) -> Result<()> {
        let name = self.world.vms[self.world.random.usize(..self.world.vms.len())].name.clone();
        self.order(chore.asked, &format!("vm set {name} --copies 2"))?;
        if !self.one_in(3) {
            self.order(chore.asked, &format!("vm set {name} --copies 3"))?;
        }
        Ok(())
    }

    fn rename_domain(&mut self, chore: &mut Chore, site: &mut Site, host: HostIndex) -> Result<()> {
        let old = site.names[host].clone();
        let members = Vec::from_iter((0..site.names.len()).filter(|host| site.names[*host] == old));
        for member in &members {
            site.names[*member] = format!("{old}x");
        }
        self.name_some(chore, site, &members)
    }

    /// Carries two servers into each other's domains.
    fn swap_hosts(&mut self, chore: &mut Chore, site: &mut Site, host: HostIndex) -> Result<()> {
        let others = (0..site.layout.servers()).filter(|other| site.names[*other] != site.names[host]);
        let other = self.pick(&Vec::from_iter(others));
        site.names.swap(host, other);
        self.name_some(chore, site, &[host, other])
    }

    /// Tells the cluster of the new domains of these hosts. The outage may come before the operator has finished.
    fn name_some(&mut self, chore: &mut Chore, site: &Site, hosts: &[HostIndex]) -> Result<()> {
        let (now, later) = hosts.split_at(self.world.random.usize(1..=hosts.len()));
        for host in now {
            self.order(chore.asked, &site.naming(*host))?;
        }

        chore.seconds = 20;
        chore.after.extend(later.iter().map(|host| site.naming(*host)));
        Ok(())
    }

    fn maintain(&mut self, chore: &mut Chore, host: HostIndex) -> Result<()> {
        self.world.command(chore.asked, &format!("host maintenance on {}", host_name(host)))?;
        self.world.finish_commands(GLANCE)
    }

    /// Starts a large VM, for which the other domains may have no room.
    fn fill_memory(&mut self, chore: &mut Chore) -> Result<()> {
        self.plays += 1;
        let name = format!("{NEW_NAME}{}", self.plays);
        let memory_gib = self.pick(&[3, 5, 6]);
        self.order(chore.asked, &format!("vm run blank {name} --memory {memory_gib}G --ha --overcommit"))?;
        chore.after.push(format!("vm rm {name} --force --now"));
        Ok(())
    }

    pub(super) fn end_chore(&mut self, site: &Site, chore: Chore) -> Result<()> {
        if let Some(host) = chore.away.filter(|host| self.world.absent.contains(host)) {
            self.world.mend(Fault::PowerCut, host)?;
        }
        self.world.expect_hosts()?;

        let asked = self.any_host()?;
        for line in &chore.after {
            self.order(asked, line)?;
        }

        // A cancelled update leaves its host in maintenance.
        let status = self.read(asked, "status")?;
        for host in (0..site.layout.hosts()).filter(|host| status["hosts"][host]["maintenance"] == true) {
            self.order(asked, &format!("host maintenance off {}", host_name(host)))?;
        }
        Ok(())
    }

    /// Runs a command, which may fail.
    pub(super) fn order(&mut self, asked: HostIndex, line: &str) -> Result<()> {
        self.world.command(asked, line)?;
        self.world.finish_commands(COMMAND_PATIENCE)
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
