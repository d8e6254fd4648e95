//! The faults that hit hosts, links, disks and guests. Each can be undone, so the cluster must recover by itself.

use crate::cluster::{data_directory, disk_file, host_name};
use crate::guest::{PANIC_KEY, POWER_OFF_KEY};
use crate::kernel::{DiskFault, HostIndex};
use crate::world::World;
use anyhow::Result;
use nix::sys::signal::Signal;
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::time::Duration;

const SLOW_FLUSH: DiskFault = DiskFault::FlushesIn(Duration::from_millis(400));
const SLOW_NETWORK: Duration = Duration::from_millis(80);
/// Length of an outage that ends well before the takeover time, even with TCP's backoff.
const BRIEF_OUTAGE: Duration = Duration::from_secs(4);
const CLOCK_ERROR: Duration = Duration::from_secs(2 * 3600);

/// A fault of one host, or of one of its guests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    PowerCut,
    DaemonCrash,
    DaemonAway,
    DaemonRestart,
    DaemonPause,
    Isolation,
    Firewall,
    BrokenLink,
    ConnectionsReset,
    SlowNetwork,
    DataDisk(DiskFault),
    SystemDisk(DiskFault),
    ClockJump,
    QemuCrash,
    GuestPanic,
    GuestPowerOff,
    CommandsKilled,
}

/// All faults, with their names on the command line, their weights and their words.
const FAULTS: [(Fault, &str, usize, &str); 21] = [
    (Fault::PowerCut, "power-cut", 10, "loses power"),
    (Fault::DaemonCrash, "daemon-crash", 8, "has its daemon killed and restarted"),
    (Fault::DaemonAway, "daemon-away", 3, "loses its daemon"),
    (Fault::DaemonRestart, "daemon-restart", 2, "restarts its daemon"),
    (Fault::DaemonPause, "daemon-pause", 3, "has its daemon paused"),
    (Fault::Isolation, "isolation", 4, "loses all its links"),
    (Fault::Firewall, "firewall", 1, "drops incoming connections"),
    (Fault::BrokenLink, "broken-link", 2, "loses its link to the next host"),
    (Fault::ConnectionsReset, "connections-reset", 3, "has its connections reset"),
    (Fault::SlowNetwork, "slow-network", 1, "floods the network"),
    (Fault::DataDisk(DiskFault::Fails), "data-disk-fails", 1, "gets errors from its data disk"),
    (Fault::DataDisk(DiskFault::Hangs), "data-disk-hangs", 1, "has a data disk that hangs"),
    (Fault::DataDisk(SLOW_FLUSH), "data-disk-slow", 1, "has a slow data disk"),
    (Fault::SystemDisk(DiskFault::Fails), "system-disk-fails", 1, "gets errors from its system disk"),
    (Fault::SystemDisk(DiskFault::Hangs), "system-disk-hangs", 1, "has a system disk that hangs"),
    (Fault::SystemDisk(SLOW_FLUSH), "system-disk-slow", 1, "has a slow system disk"),
    (Fault::ClockJump, "clock-jump", 1, "has its clock set two hours ahead"),
    (Fault::QemuCrash, "qemu-crash", 2, "has a QEMU killed"),
    (Fault::GuestPanic, "guest-panic", 1, "has a guest that panics"),
    (Fault::GuestPowerOff, "guest-power-off", 1, "has a guest that powers off"),
    (Fault::CommandsKilled, "commands-killed", 2, "has an operator who kills his commands"),
];

impl Fault {
    /// Returns all faults with their names.
    pub fn all() -> impl Iterator<Item = (Self, &'static str)> + Send {
        FAULTS.into_iter().map(|(fault, name, ..)| (fault, name))
    }

    pub fn choose(random: &mut fastrand::Rng) -> Self {
        let lots = Vec::from_iter(FAULTS.iter().flat_map(|(fault, _, weight, _)| vec![*fault; *weight]));
        lots[random.usize(..lots.len())]
    }

    fn words(self) -> &'static str {
        FAULTS.iter().find(|(fault, ..)| *fault == self).map_or("", |(.., words)| words)
    }

    /// Returns the pairs of a client's and a server's host that this fault separates.
    fn blocked_links(self, host: HostIndex, hosts: usize) -> Vec<(HostIndex, HostIndex)> {
        let others = (0..hosts).filter(|other| *other != host);
        let both_ways = |other| [(host, other), (other, host)];
        match self {
            Self::Isolation => others.flat_map(both_ways).collect(),
            Self::Firewall => others.map(|other| (other, host)).collect(),
            Self::BrokenLink => both_ways((host + 1) % hosts).into(),
            _ => Vec::new(),
        }
    }
}

impl World {
    /// Lets a fault hit a host that is present. Returns true if it lasts until [`World::mend`].
    pub fn inflict(&mut self, fault: Fault, host: HostIndex) -> Result<bool> {
        self.witness.observe(&self.cluster.kernel)?;
        self.narrate(format_args!("FAULT {} {}", host_name(host), fault.words()));
        self.round.faults += 1;
        self.round.has_disk_errors |= fault == Fault::DataDisk(DiskFault::Fails);
        self.weigh(fault);
        self.witness.guests.values_mut().for_each(|guest| guest.wish.has_reserved_room = false);

        match fault {
            Fault::DaemonCrash => {
                self.cluster.signal_daemon(host, Signal::SIGKILL)?;
                self.cluster.start_daemon(host)?;
            }
            Fault::DaemonRestart => {
                self.round.may_stop_daemons = true;
                self.cluster.signal_daemon(host, Signal::SIGTERM)?;
            }
            Fault::ConnectionsReset => self.cluster.kernel.network.reset_connections(host),
            Fault::QemuCrash | Fault::GuestPanic | Fault::GuestPowerOff => self.hit_guest(fault, host)?,
            Fault::CommandsKilled => self.finish_commands(Duration::ZERO)?,
            _ => return self.switch(fault, host, true).map(|()| true),
        }
        Ok(false)
    }

    pub fn mend(&mut self, fault: Fault, host: HostIndex) -> Result<()> {
        self.narrate(format_args!("MENDED {} {}", host_name(host), fault.words()));
        self.weigh(fault);
        self.switch(fault, host, false)
    }

    /// Breaks or mends all links between two rooms. Both still reach every other host.
    pub fn switch_link(&mut self, [one, other]: [&[HostIndex]; 2], is_up: bool) {
        let names = |room: &[HostIndex]| Vec::from_iter(room.iter().copied().map(host_name)).join(", ");
        let verdict = if is_up { "MENDED" } else { "FAULT" };
        self.narrate(format_args!("{verdict} {} cannot reach {}", names(one), names(other)));

        let now = self.now();
        self.round.faults += u32::from(!is_up);
        self.round.changed_at = now;
        self.round.may_cost_guests = true;

        let network = &mut self.cluster.kernel.network;
        let pairs = one.iter().flat_map(|a| other.iter().flat_map(|b| [(*a, *b), (*b, *a)]));
        for (client, server) in pairs {
            if is_up { network.unblock(client, server) } else { network.block(now, client, server) }
        }
    }

    /// Decides, at the beginning and at the end of a fault, whether it may cost a guest its life.
    fn weigh(&mut self, fault: Fault) {
        let now = self.now();
        self.round.changed_at = now;
        self.round.may_cost_guests |= match fault {
            Fault::PowerCut | Fault::QemuCrash | Fault::GuestPanic => true,
            Fault::DataDisk(_) | Fault::SystemDisk(SLOW_FLUSH) | Fault::SlowNetwork | Fault::ClockJump => {
                false
            }
            Fault::ConnectionsReset | Fault::GuestPowerOff | Fault::CommandsKilled => false,
            Fault::BrokenLink if self.round.faults == 1 => false,
            _ => now > *self.round.outage_began.get_or_insert(now) + BRIEF_OUTAGE,
        };
    }

    /// Begins or ends a fault that lasts.
    fn switch(&mut self, fault: Fault, host: HostIndex, is_on: bool) -> Result<()> {
        let now = self.now();
        if matches!(fault, Fault::PowerCut | Fault::DaemonAway | Fault::DaemonPause) {
            self.absent.remove(&host);
            self.absent.extend(is_on.then_some(host));
        }

        let kernel = &mut self.cluster.kernel;
        for (client, server) in fault.blocked_links(host, kernel.hosts.len()) {
            if is_on {
                kernel.network.block(now, client, server)
            } else {
                kernel.network.unblock(client, server)
            }
        }

        let machine = &mut kernel.hosts[host];
        match (fault, is_on) {
            (Fault::PowerCut, true) => kernel.power_off(host)?,
            (Fault::PowerCut, false) => {
                kernel.power_on(host);
                self.cluster.start_daemon(host)?;
            }
            (Fault::DaemonAway, true) => self.cluster.signal_daemon(host, Signal::SIGKILL)?,
            (Fault::DaemonAway, false) => self.cluster.start_daemon(host)?,
            (Fault::DaemonPause, true) => self.cluster.signal_daemon(host, Signal::SIGSTOP)?,
            (Fault::DaemonPause, false) => self.cluster.signal_daemon(host, Signal::SIGCONT)?,
            (Fault::DataDisk(kind), true) => _ = machine.storage.faults.insert(disk_file(host), kind),
            (Fault::DataDisk(_), false) => _ = machine.storage.faults.remove(&disk_file(host)),
            (Fault::SystemDisk(kind), true) => _ = machine.storage.faults.insert(data_directory(host), kind),
            (Fault::SystemDisk(_), false) => _ = machine.storage.faults.remove(&data_directory(host)),
            (Fault::SlowNetwork, _) => {
                kernel.network.delay = if is_on { SLOW_NETWORK } else { Duration::ZERO }
            }
            (Fault::ClockJump, _) => machine.clock.ahead = if is_on { CLOCK_ERROR } else { Duration::ZERO },
            _ => {}
        }
        Ok(())
    }

    fn hit_guest(&mut self, fault: Fault, host: HostIndex) -> Result<()> {
        let kernel = &mut self.cluster.kernel;
        let guests = self.witness.guests.values().filter_map(|guest| guest.process);
        let local = Vec::from_iter(guests.filter(|process| kernel.host_of(*process) == Some(host)));
        let Some(process) = self.random.choice(local) else { return Ok(()) };

        let key = match fault {
            Fault::GuestPanic => PANIC_KEY,
            Fault::GuestPowerOff => POWER_OFF_KEY,
            _ => return kernel.kill(process),
        };
        Ok(UnixStream::connect(format!("/proc/{process}/cwd/console.sock"))?.write_all(&[key])?)
    }
}
