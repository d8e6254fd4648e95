//! The random operator, and his luck. He knows nothing of any fault that Holdfast has had.

use super::{History, Play};
use crate::cluster::host_name;
use crate::faults::Fault;
use crate::guest::Behaviour;
use crate::kernel::HostIndex;
use crate::operations::{MIGRATE, Operation, THEMES, Theme};
use anyhow::Result;
use std::time::Duration;

/// Simulated time after which a history begins no further round. Time costs more than commands do.
const LENGTH: Duration = Duration::from_secs(40);
/// Time for which the operator may wait for a command before his next move.
const BRIEF_PATIENCE: Duration = Duration::from_secs(4);
/// Time for which a move waits for the proposal that it should follow.
const STEP_LIMIT: Duration = Duration::from_millis(500);

/// The character of a round. The fewer things happen at once, the more the checks can demand.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    /// The operator waits for each command, and the guests are prompt.
    Orderly,
    /// The same, but each command loses its daemon or its connections after some steps.
    Interrupted,
    /// The same, but a single host dies at some point.
    HostFailure,
    /// Commands overlap, and guests may be slow or deaf.
    Overlapping,
    /// The same, but a migration of its VM follows the first steps of each command.
    Migrating,
    /// Commands overlap, guests may be slow or deaf, and there are faults.
    Faulty,
}

impl Style {
    fn overlaps(self) -> bool {
        matches!(self, Self::Overlapping | Self::Migrating | Self::Faulty)
    }
}

enum Move<'a> {
    Command(&'a Play, &'static str),
    Fault,
}

/// The faults that have yet to be mended, with their hosts.
type Lasting = Vec<(Fault, HostIndex)>;

impl History {
    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.world.random.usize(..choices.len())]
    }

    pub(super) fn one_in(&mut self, odds: u32) -> bool {
        self.world.random.u32(..odds) == 0
    }

    pub(super) fn play_randomly(&mut self) -> Result<()> {
        // The first three themes move guests the most, and so count three times.
        let count = self.pick(&[1, 1, 2, 2, 3]);
        let themes =
            self.world.random.choose_multiple(THEMES.iter().chain(&THEMES[..3]).chain(&THEMES[..3]), count);
        let operations = Vec::from_iter(themes.iter().flat_map(|(_, operations)| operations.iter().copied()));

        // With more VMs than hosts, the guests compete for memory.
        let vm_count = self.pick(&[3, 4, 4]);
        let vm_options = Vec::from_iter((0..vm_count).map(|_| {
            format!("--memory {}G {}", self.pick(&[1, 2, 3, 3, 5]), self.pick(&["--ha", "--ha", "--no-ha"]))
        }));
        self.populate(themes.iter().any(|(theme, _)| *theme == Theme::Backups), vm_options)?;

        while self.world.now() < LENGTH {
            if self.one_in(5) {
                self.play_foretold_round(&operations)?;
                continue;
            }

            let style = self.pick(&[
                Style::Orderly,
                Style::Interrupted,
                Style::HostFailure,
                Style::Overlapping,
                Style::Migrating,
                Style::Faulty,
                Style::Faulty,
            ]);
            self.play_round(&operations, style)?;
        }
        self.tidy_up()
    }

    fn play_round(&mut self, operations: &[Operation], style: Style) -> Result<()> {
        // Most moves of a round concern the same VM, so that they meet.
        let subject = self.world.random.usize(..self.world.vms.len());
        let mut plays = Vec::new();
        for _ in 0..self.pick(if style == Style::Faulty { &[1, 2, 3, 5] } else { &[2, 4, 6, 9] }) {
            let operation = self.pick(operations);
            let position = subject + self.pick(&[0, 0, 0, 0, 1, 2]);
            let memory_gib = self.pick(&[1, 2, 4, 5, 6, 6]);
            plays.push(self.cast(operation, position, memory_gib));
        }
        // Holdfast moves guests by itself, so every operation must expect a migration.
        if style.overlaps() && self.one_in(2) {
            plays.push(self.cast(MIGRATE, subject, 0));
        }

        self.prepare(&plays)?;
        self.choose_behaviour(style)?;

        let lasting = self.make_moves(&plays, style)?;
        self.endure(lasting)?;
        // Only a patient operator waits until he is told of a guest that ignores him.
        if !self.one_in(3) {
            for vm in &self.world.vms {
                let behaviour = Behaviour::load(&vm.uuid);
                Behaviour { shutdown_seconds: behaviour.shutdown_seconds.or(Some(1)), ..behaviour }
                    .store(&vm.uuid)?;
            }
        }
        self.restart_agents_of_frozen_guests()?;
        self.conclude(&plays)
    }

    /// An agent that has ended during a freeze is a fault too. Nobody can thaw its guest until it returns.
    fn restart_agents_of_frozen_guests(&self) -> Result<()> {
        for (uuid, _) in self.world.witness.guests.iter().filter(|(_, guest)| guest.is_frozen) {
            let behaviour = Behaviour::load(uuid);
            Behaviour { freeze_seconds: behaviour.freeze_seconds.or(Some(0)), ..behaviour }.store(uuid)?;
        }
        Ok(())
    }

    fn make_moves(&mut self, plays: &[Play], style: Style) -> Result<Lasting> {
        let mut lasting = Vec::new();
        let mut asked = 0;

        for next in self.choose_moves(plays, style) {
            let Some(any_host) = self.world.any_present_host() else { break };
            match next {
                Move::Command(play, template) => {
                    asked = any_host;
                    self.begin(play, asked, template)?;
                    if style == Style::Interrupted {
                        self.interrupt_any_step(asked)?;
                    } else if style == Style::Migrating {
                        self.pass_some_steps(asked)?;
                        self.begin(play, asked, MIGRATE.command)?;
                    }
                }
                Move::Fault if style == Style::HostFailure => {
                    let is_present = self.world.present_hosts().contains(&plays[0].host);
                    let host = if is_present && self.one_in(2) { plays[0].host } else { any_host };
                    self.world.inflict(Fault::PowerCut, host)?;
                    lasting.push((Fault::PowerCut, host));
                }
                Move::Fault => {
                    let host = self.pick(&[asked, plays[0].host, any_host, any_host]);
                    lasting.extend(self.inflict_any(host)?);
                }
            }
            self.pause(asked, style)?;
        }
        Ok(lasting)
    }

    fn interrupt_any_step(&mut self, asked: HostIndex) -> Result<()> {
        if self.pass_some_steps(asked)? && self.world.present_hosts().contains(&asked) {
            let fault = self.pick(&[
                Fault::DaemonCrash,
                Fault::DaemonCrash,
                Fault::DaemonCrash,
                Fault::ConnectionsReset,
            ]);
            self.world.inflict(fault, asked)?;
            self.world.pass(STEP_LIMIT)?;
        }
        Ok(())
    }

    fn choose_behaviour(&mut self, style: Style) -> Result<()> {
        let any = Behaviour {
            freeze_seconds: self.pick(&[None, Some(3), Some(15), Some(15), Some(45), Some(45)]),
            shutdown_seconds: self.pick(&[None, None, Some(0), Some(15), Some(140), Some(140)]),
            migration_seconds: self.pick(&[0, 0, 1, 3, 12]),
            is_busy: false,
        };
        let behaviour = if style.overlaps() { any } else { Behaviour::PROMPT };
        self.world.narrate(format_args!("A round begins. The guests have {behaviour:?}"));
        Ok(self.world.vms.iter().try_for_each(|vm| behaviour.store(&vm.uuid))?)
    }

    fn choose_moves<'a>(&mut self, plays: &'a [Play], style: Style) -> Vec<Move<'a>> {
        let mut moves = Vec::new();
        for play in plays {
            let position = self.world.random.usize(..=moves.len());
            moves.insert(position, Move::Command(play, play.operation.command));
            if let Some(regret) = play.operation.regret.filter(|_| self.one_in(2)) {
                moves
                    .insert(self.world.random.usize(position + 1..=moves.len()), Move::Command(play, regret));
            }
        }

        let faults = match style {
            Style::Faulty => self.pick(&[1, 1, 1, 2, 3]),
            Style::HostFailure => 1,
            Style::Orderly | Style::Interrupted | Style::Overlapping | Style::Migrating => 0,
        };
        for _ in 0..faults {
            let earliest = usize::from(!self.one_in(4));
            moves.insert(self.world.random.usize(earliest..=moves.len()), Move::Fault);
        }
        moves
    }

    fn pass_some_steps(&mut self, asked: HostIndex) -> Result<bool> {
        let steps = self.world.random.u64(1..=7);
        let has_passed = self.world.pass_steps(asked, steps, STEP_LIMIT)?;

        // A step has effects that need no further proposal.
        let milliseconds = self.pick(&[0, 0, 3, 30]);
        self.world.pass(Duration::from_millis(milliseconds))?;
        Ok(has_passed)
    }

    /// Waits for a few proposals, for the running commands, or for a time of any magnitude.
    fn pause(&mut self, asked: HostIndex, style: Style) -> Result<()> {
        match self.world.random.u8(..3) {
            _ if !style.overlaps() => self.world.await_commands(BRIEF_PATIENCE)?,
            0 => _ = self.pass_some_steps(asked)?,
            1 => self.world.await_commands(BRIEF_PATIENCE)?,
            _ => {
                let magnitude = self.pick(&[10, 100, 1000, 3000, 12_000]);
                let milliseconds = self.world.random.u64(..magnitude);
                self.world.pass(Duration::from_millis(milliseconds))?;
            }
        }

        // The next move would give a guest an excuse to stay off after its restart.
        let now = self.world.now();
        if self
            .world
            .witness
            .guests
            .values()
            .any(|guest| guest.wish.has_reserved_room && !guest.is_running(now))
        {
            self.restart_agents_of_frozen_guests()?;
            self.world.expect_guests()?;
        }
        Ok(())
    }

    /// Inflicts a fault on this host, or sometimes on all. Returns what must be mended.
    fn inflict_any(&mut self, host: HostIndex) -> Result<Lasting> {
        let fault = Fault::choose(&mut self.world.random);
        let victims = if self.one_in(6) { self.world.cluster.hosts() } else { host..host + 1 };
        let gap = Duration::from_millis(self.pick(&[0, 0, 5, 2000]));

        let mut lasting = Vec::new();
        for victim in victims {
            if self.world.present_hosts().contains(&victim) && self.world.inflict(fault, victim)? {
                lasting.push((fault, victim));
            }
            self.world.pass(gap)?;
        }
        Ok(lasting)
    }

    /// Lets the faults last for a while, and mends them in any order.
    fn endure(&mut self, mut lasting: Lasting) -> Result<()> {
        // A single dead host must not keep a guest off, unless the operator has weakened the cluster.
        let round = &self.world.round;
        let is_weakened = ["cluster shutdown", "host stop", "--copies", "trust reset"]
            .iter()
            .any(|part| round.has_command(part));
        if let [(Fault::PowerCut, host)] = lasting[..]
            && round.faults == 1
            && !is_weakened
        {
            // A guest that has just got high availability may still have an endless lease.
            if round.has_command("-ha") || self.one_in(8) {
                self.world.pass(BRIEF_PATIENCE)?;
                if let Some(asked) = self.world.any_present_host() {
                    self.world.command(asked, &format!("host confirm-off {}", host_name(host)))?;
                }
            }
            self.restart_agents_of_frozen_guests()?;
            self.world.expect_guests()?;
        } else if !lasting.is_empty() {
            let seconds = self.pick(&[0, 1, 3, 8, 11, 14, 18, 40]);
            self.world.pass(Duration::from_secs(seconds))?;
        }

        self.world.random.shuffle(&mut lasting);
        for (fault, host) in lasting {
            self.world.mend(fault, host)?;
            let gap = self.pick(&[0, 100, 3000]);
            self.world.pass(Duration::from_millis(gap))?;
        }
        Ok(())
    }
}
