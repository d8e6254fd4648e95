//! Plays histories. A history installs a cluster, and then plays rounds of commands and faults. After each round, all
//! faults are mended and the cluster must settle.

mod blanks;
mod domains;
mod explanations;
mod predictions;
mod random;
mod scripts;
mod systematic;

pub use scripts::Script;

use crate::checks::FIRST_VMS;
use crate::cluster::Setup;
use crate::faults::Fault;
use crate::kernel::{HostIndex, Kernel};
use crate::operations::{Operation, Theme};
use crate::world::World;
use anyhow::{Context, Result};
use blanks::Play;
use domains::Layout;
use std::io::Write;
use std::time::Duration;

/// The beginning of a line that names an event which a search counts.
pub const COUNTED: &str = "Counted among the ";

const HOST_MEMORY_MIB: u64 = 9 << 10;
/// Greatest error of a host's clock. NTP corrects up to this rate.
const MAX_DRIFT_PPM: u32 = 500;
/// Time after which the operator stops waiting for a command.
const COMMAND_PATIENCE: Duration = Duration::from_secs(20);
/// Size of the part of a disk that a guest uses.
const BLANK_BYTES: usize = 4 << 20;
const MAX_VMS: usize = 5;
const LIBVIRT_DOMAIN: &str = "<domain type='kvm'><name>old</name><memory unit='MiB'>512</memory><vcpu>1</vcpu>\
    <os><type arch='x86_64'>hvm</type></os><devices><disk type='file' device='disk'><driver name='qemu' type='raw'/>\
    <source file='/run/blank.raw'/><target dev='vda' bus='virtio'/></disk></devices></domain>";

/// The kind of a history.
pub enum Plot {
    Random,
    /// Whole racks or rooms fail at random moments. The seed chooses the layout.
    Domains,
    /// The operation is interrupted after each of its proposals, in turn.
    Interruptions(Theme, Operation),
    /// Each operation runs once, without faults. Together they must use the whole API.
    Tour,
    Script(Script),
    /// The fault hits a sound cluster, and `holdfast why` must name it.
    Explanation(Fault),
}

/// Plays and prints a history, inside a furnished sandbox. The error begins with the name of the broken rule.
pub fn play(seed: u64, plot: &Plot, trace: Option<Box<dyn Write>>) -> Result<()> {
    let mut random = fastrand::Rng::with_seed(seed);
    let hosts = match plot {
        Plot::Random => match random.u8(..16) {
            // The cost of a history grows with the square of its hosts.
            0 => 5,
            1 | 2 => 4,
            _ => 3,
        },
        Plot::Domains => Layout::of(seed).hosts(),
        // Copies move only if there is a spare disk.
        Plot::Interruptions(Theme::Storage, _) => 4,
        _ => 3,
    };

    let mut kernel = Kernel::new(random.u64(..), hosts, trace)?;
    kernel.first_lines = matches!(plot, Plot::Tour).then(Default::default);
    for host in &mut kernel.hosts {
        host.memory_mib = HOST_MEMORY_MIB;
        host.clock.drift_ppm = random.u32(..=MAX_DRIFT_PPM);
        host.clock.ahead = Duration::from_millis(random.u64(..50));
    }

    println!("Seed {seed} has {hosts} hosts.");
    let setup = match plot {
        Plot::Domains => Layout::of(seed).setup(&mut random),
        _ => Setup::default(),
    };
    let mut history = History { world: World::new(kernel, setup, random)?, plays: 0 };
    let result = match plot {
        Plot::Random => history.play_randomly(),
        Plot::Interruptions(theme, operation) => history.interrupt_each_step(*theme, *operation),
        Plot::Domains => history.lose_domains(Layout::of(seed)),
        Plot::Tour => history.tour(),
        Plot::Script(script) => history.follow(*script),
        Plot::Explanation(fault) => history.explain(*fault, seed),
    };
    history.world.narrate(format_args!(
        "The history ends with the digest {:016x}.",
        history.world.cluster.kernel.digest()
    ));

    // Linux counts the processor time of a child only if its parent has waited for it.
    for host in history.world.cluster.hosts() {
        history.world.cluster.kernel.power_off(host)?;
    }
    result
}

fn count(events: impl std::fmt::Display) {
    println!("{COUNTED}{events}");
}

struct History {
    world: World,
    plays: u64,
}

impl History {
    /// Gives a new cluster its image, its targets, and a VM for each of these options.
    fn populate(&mut self, has_backups: bool, vm_options: Vec<String>) -> Result<()> {
        self.populate_from(&vec![0; BLANK_BYTES], has_backups, vm_options)
    }

    fn populate_from(&mut self, image: &[u8], has_backups: bool, vm_options: Vec<String>) -> Result<()> {
        std::fs::write("/run/blank.raw", image)?;
        std::fs::write("/run/old.xml", LIBVIRT_DOMAIN)?;

        let cluster = &mut self.world.cluster;
        cluster.run(0, "image add blank /run/blank.raw")?;
        cluster.run(0, "alarm target add pager --webhook http://pager/")?;
        if has_backups {
            cluster.run(0, "backup target add /run/backups")?;
            cluster.run(0, "backup target password default --stored")?;
        }
        for (name, options) in FIRST_VMS.iter().zip(vm_options) {
            println!("The VM {name} has {options}.");
            cluster.run(0, &format!("vm run blank {name} --tag all --overcommit {options}"))?;
            cluster.run(0, &format!("vm snapshot create {name} base"))?;
        }
        self.world.settle()
    }

    /// Chooses the objects of an operation on the VM at this position of the list.
    fn cast(&mut self, operation: Operation, position: usize, memory_gib: u64) -> Play {
        let vms = &self.world.vms;
        let vm = &vms[position % vms.len()];
        let other = &vms[(position + 1) % vms.len()];
        self.plays += 1;
        Play {
            operation,
            vm: vm.uuid.clone(),
            other: other.uuid.clone(),
            host: vm.host().unwrap_or_default(),
            memory_gib,
            number: self.plays,
        }
    }

    fn begin(&mut self, play: &Play, host: HostIndex, template: &str) -> Result<()> {
        match play.fill(&mut self.world, host, template)? {
            Some(line) => self.world.command(host, &line),
            None => Ok(()),
        }
    }

    /// Runs commands one after the other. They may fail.
    fn complete(&mut self, play: &Play, templates: &[&str]) -> Result<()> {
        for template in templates {
            let host = self.world.any_present_host().context("no-answer: all daemons have stopped")?;
            self.begin(play, host, template)?;
            self.world.finish_commands(COMMAND_PATIENCE)?;
            self.world.look_at_vms(host)?;
        }
        Ok(())
    }

    fn prepare(&mut self, plays: &[Play]) -> Result<()> {
        for play in plays {
            self.complete(play, play.operation.before)?;
        }
        self.world.adopt_wishes();
        Ok(())
    }

    /// Ends a round whose faults are mended.
    fn conclude(&mut self, plays: &[Play]) -> Result<()> {
        self.world.finish_commands(COMMAND_PATIENCE)?;
        if plays.iter().any(|play| !play.operation.after.is_empty()) {
            self.world.expect_guests()?;
        }
        for play in plays {
            self.complete(play, play.operation.after)?;
        }
        self.world.settle()
    }

    /// Deletes the VMs that are too many, and starts the others.
    fn tidy_up(&mut self) -> Result<()> {
        let vms = self.world.vms.clone();
        let is_crowded = vms.len() > MAX_VMS;
        for vm in vms {
            if is_crowded && vm.tags.is_empty() {
                self.world.command(0, &format!("vm rm {} --force --now", vm.name))?;
            } else if vm.state == "stopped" || vm.is_waiting_for_guest() {
                self.world.command(0, &format!("vm start {}", vm.name))?;
            }
        }
        if self.world.has_running_commands() { self.conclude(&[]) } else { Ok(()) }
    }
}
