//! Random histories in which a whole rack or room fails, preferably while copies move or hosts are updated.
//!
//! The operator reads the promise that any one domain may fail, and the domain fails in the same instant. If the promise
//! was shown, it must be kept while the domain is off. In any case, nothing may be lost once the domain is back.

mod chores;
mod outages;

use super::{BLANK_BYTES, History};
use crate::cluster::{Setup, disk_file, host_name};
use crate::guest::Behaviour;
use crate::kernel::{DiskFault, HostIndex};
use anyhow::{Context, Result};
use serde_json::Value;
use std::time::Duration;

const ROUNDS: u32 = 3;
const LAYOUTS: [Layout; 6] = [
    Layout::Racks(&[2, 1, 1]),
    Layout::Rooms(&[1, 1]),
    Layout::Racks(&[2, 2, 1]),
    Layout::Rooms(&[2, 2]),
    Layout::Racks(&[2, 2, 2]),
    Layout::Rooms(&[3, 2]),
];

/// The numbers of the servers in each domain.
#[derive(Clone, Copy, Debug)]
pub(super) enum Layout {
    Racks(&'static [usize]),
    /// Two rooms, and a tie-breaker elsewhere.
    Rooms(&'static [usize]),
}

impl Layout {
    pub fn of(seed: u64) -> Self {
        LAYOUTS[(seed % LAYOUTS.len() as u64) as usize]
    }

    pub fn hosts(self) -> usize {
        self.servers() + usize::from(self.has_rooms())
    }

    /// Shortens the product's long timers in most histories, so that copies are rebuilt and follow their VMs.
    pub fn setup(self, random: &mut fastrand::Rng) -> Setup {
        let replace_after = if random.u8(..4) == 0 { 600 } else { 15 };
        Setup {
            has_tie_breaker: self.has_rooms(),
            daemon_options: format!("--replace-after {replace_after} --localize-after 10"),
        }
    }

    fn has_rooms(self) -> bool {
        matches!(self, Self::Rooms(_))
    }

    fn servers(self) -> usize {
        self.names().len()
    }

    /// Returns the name of a domain once for each of its servers.
    fn names(self) -> Vec<String> {
        let (kind, sizes) = match self {
            Self::Racks(sizes) => ("rack", sizes),
            Self::Rooms(sizes) => ("room", sizes),
        };
        sizes.iter().zip('a'..).flat_map(|(size, letter)| vec![format!("{kind}-{letter}"); *size]).collect()
    }
}

/// The operator's plan of his hosts.
struct Site {
    layout: Layout,
    /// The domain that each host should have. The tie-breaker is last, and may have none.
    names: Vec<String>,
    copies: u8,
}

impl Site {
    fn tie_breaker(&self) -> Option<HostIndex> {
        self.layout.has_rooms().then_some(self.layout.servers())
    }

    fn naming(&self, host: HostIndex) -> String {
        format!("host set {} --failure-domain {}", host_name(host), self.names[host])
    }
}

fn is_promised(status: &Value) -> bool {
    status["domains"]["any_may_fail"] == true
}

impl History {
    pub(super) fn lose_domains(&mut self, layout: Layout) -> Result<()> {
        let mut site = self.build_site(layout)?;
        let mut has_tested_promise = false;

        for round in 1..=ROUNDS {
            self.world.narrate("A round begins.");
            self.make_guests_busy(true)?;
            let chore = match round {
                1 => self.begin_to_spread(&site)?,
                ROUNDS if !has_tested_promise => self.rest()?,
                _ => self.begin_any_chore(&mut site)?,
            };

            has_tested_promise |= self.suffer_outage(&site, &chore)?;
            self.make_guests_busy(false)?;
            self.end_chore(&site, chore)?;
            self.world.settle()?;
            self.world.expect_promise()?;
        }
        Ok(())
    }

    /// Fills a cluster that knows nothing of its domains yet.
    fn build_site(&mut self, layout: Layout) -> Result<Site> {
        let mut names = layout.names();
        self.world.random.shuffle(&mut names);
        if layout.has_rooms() && self.one_in(2) {
            names.push("office".into());
        }
        println!("The layout is {layout:?}, with the hosts in {names:?}.");

        // All guests together fit on one host, so the promise is due in each layout.
        let vm_options = Vec::from_iter(["--ha", "--ha", self.pick(&["--ha", "--no-ha"])].map(|ha| {
            format!(
                "--memory {}G {ha} {}",
                self.pick(&[1, 2]),
                self.pick(&["", "--full-copy", "--full-copy"])
            )
        }));

        // Further data, slow disks and long links make a move last.
        let mut image = vec![0; 2 * BLANK_BYTES];
        self.world.random.fill(&mut image[BLANK_BYTES..]);
        self.populate_from(&image, false, vm_options)?;

        let flush = DiskFault::FlushesIn(Duration::from_millis(self.pick(&[1, 8, 20])));
        self.world.cluster.kernel.network.delay = Duration::from_millis(self.pick(&[0, 1, 4]));
        for (host, machine) in self.world.cluster.kernel.hosts.iter_mut().enumerate() {
            machine.storage.faults.insert(disk_file(host), flush);
        }

        // Only a fourth copy lets the promise outlast the loss of a host, and so meet a rebuild.
        let copies = if layout.has_rooms() { 2 } else { self.pick(&[2, 3, 3, 4, 4]) };
        Ok(Site { layout, names, copies })
    }

    fn make_guests_busy(&mut self, is_busy: bool) -> Result<()> {
        let behaviour = Behaviour { is_busy, migration_seconds: self.pick(&[0, 1, 3]), ..Behaviour::PROMPT };
        Ok(self.world.vms.iter().try_for_each(|vm| behaviour.store(&vm.uuid))?)
    }

    fn any_host(&mut self) -> Result<HostIndex> {
        self.world.any_present_host().context("no-answer: all daemons have stopped")
    }

    /// Reads an object of the API, which is null if the host does not answer.
    fn read(&mut self, host: HostIndex, path: &str) -> Result<Value> {
        Ok(self.world.cluster.get(host, path)?.unwrap_or_default())
    }
}
