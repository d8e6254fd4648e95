//! The commands of an update, and their handlers. Each names the state that it expects, so a retry does no harm.

use crate::apply::{Changed, Outcome, check_limit};
use crate::format::{Format, Handling};
use crate::{
    ClusterMap, CommandError, MAX_UPDATE_TEXT_BYTES, PlacementCommand, SingleResult, TurnEnd, Update,
    UpdateAction, UpdatePhase, UpdateReport, UpdateStep, UpdateTerms, UpdateTurn, hosts,
};
use alloc::{string::String, vec::Vec};
use holdfast_types::{Growing, HostId, UnixSeconds};
use serde::{Deserialize, Serialize};

const CHANGED: Outcome = Ok((SingleResult::Done, Changed::Yes));
const UNCHANGED: Outcome = Ok((SingleResult::Done, Changed::No));

/// A change to the update. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateCommand {
    /// Starts the update with this number. Fails while another update is open.
    Begin { number: u64, hosts: Vec<HostId>, terms: Growing<UpdateTerms>, now: UnixSeconds },
    /// Records a decision of the leader. Fails unless `attempt` is the update's current attempt.
    Advance { attempt: u64, change: UpdateChange, now: UnixSeconds },
    /// Records the end of an order. Ignored if the host no longer has that order, unless the map
    /// [awaits the report](ClusterMap::awaits_idle_report) that the host is idle.
    Report { host: HostId, attempt: u64, report: Growing<UpdateReport> },
    /// Restarts the turn at which the update has stopped. With `skips_host`, continues with the next turn instead.
    Resume { attempt: u64, skips_host: bool },
    /// Ends the update. A host finishes an order that it has begun.
    Cancel { number: u64 },
}

/// A decision of the leader about the current turn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateChange {
    Enter(UpdateStep),
    /// The step waits for this reason.
    Wait(String),
    End(TurnEnd),
    /// The update stops for this reason.
    Stop(String),
}

impl UpdateCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Begin { .. }
            | Self::Advance { .. }
            | Self::Report { .. }
            | Self::Resume { .. }
            | Self::Cancel { .. } => Handling::idempotent(Format::FIRST),
        }
    }

    /// Applies a command of a rolling update, in which the hosts take turns. `number` identifies the update, and `attempt`
    /// the try that the sender has seen, so that a late command has no effect.
    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        let state = (map.update.phase, map.update.attempt);
        match self {
            Self::Begin { number, hosts, terms, now } => begin(map, number, hosts, terms, now),
            Self::Advance { attempt, change, now } if state == (UpdatePhase::Running, attempt) => {
                advance(map, change, now)
            }
            Self::Advance { .. } => Err(CommandError::MapChanged),
            Self::Report { host, attempt, report } => match map.update_order(host) {
                Some(order) if order.attempt == attempt => {
                    record(map.update.make_mut(), order.action, &report)
                }
                None if attempt == map.update.attempt && map.awaits_idle_report(host) => {
                    map.update.make_mut().outcome = Some(Ok(()));
                    CHANGED
                }
                _ => UNCHANGED,
            },
            Self::Resume { attempt, skips_host } if state == (UpdatePhase::Stopped, attempt) => {
                map.check_not_shut_down()?;
                map.update.make_mut().phase = UpdatePhase::Running;
                if skips_host {
                    abandon_turn(map);
                    map.update.make_mut().end_turn(TurnEnd::Skipped("an operator has skipped it".into()));
                } else {
                    map.update.make_mut().enter(UpdateStep::Checking);
                }
                CHANGED
            }
            Self::Cancel { number } if number == map.update.number && map.update.is_open() => {
                abandon_turn(map);
                let update = map.update.make_mut();
                update.phase = UpdatePhase::Cancelled;
                update.reason = None;
                CHANGED
            }
            Self::Resume { .. } | Self::Cancel { .. } => UNCHANGED,
        }
    }
}

/// Begins the rolling update `number`, with one turn for each of `hosts`. A repeated proposal changes nothing.
fn begin(
    map: &mut ClusterMap,
    number: u64,
    hosts: Vec<HostId>,
    terms: Growing<UpdateTerms>,
    now: UnixSeconds,
) -> Outcome {
    let is_retry = (number, &terms, now) == (map.update.number, &map.update.terms, map.update.started)
        && map.update.turns.len() == hosts.len()
        && map.update.turns.iter().all(|turn| hosts.contains(&turn.host));
    if is_retry || hosts.is_empty() {
        return UNCHANGED;
    }

    map.check_not_shut_down()?;
    if map.update.is_open() {
        return Err(CommandError::UpdateIsOpen);
    }
    if number != map.update.number + 1 {
        return Err(CommandError::MapChanged);
    }

    // `check_limit` asks whether one more item fits, so the last host is left out of the count.
    check_limit("hosts", hosts.len().saturating_sub(1), crate::MAX_HOSTS)?;

    // The host whose turn was cancelled may be half updated, or still updating. It gets the first turn.
    let has_begun = |turn: &UpdateTurn| turn.before.is_some() || turn.boot.is_some();
    let unfinished = map.update.turn().filter(|turn| has_begun(turn));
    let first = unfinished.filter(|turn| hosts.contains(&turn.host)).map(|turn| UpdateTurn {
        host: turn.host,
        holds_maintenance: turn.holds_maintenance,
        before: turn.before.clone(),
        ..UpdateTurn::default()
    });
    let others = hosts.into_iter().filter(|host| unfinished.is_none_or(|turn| turn.host != *host));
    let others = others.map(|host| UpdateTurn { host, ..UpdateTurn::default() });
    let turns = Vec::from_iter(first.into_iter().chain(others).map(Growing::from));

    let phase = UpdatePhase::Running;
    let attempt = map.update.attempt + 1;
    map.update = Update { number, attempt, phase, terms, started: now, turns, ..Update::default() }.into();
    CHANGED
}

fn advance(map: &mut ClusterMap, change: UpdateChange, now: UnixSeconds) -> Outcome {
    let host = map.updating_host().ok_or(CommandError::MapChanged)?;
    match change {
        UpdateChange::Enter(step) => {
            match (step, map.is_in_maintenance(host)) {
                (UpdateStep::Draining, false) => {
                    hosts::maintain(map, host, true, now)?;
                    map.change_turn(host, |turn| turn.holds_maintenance = true);
                }
                (UpdateStep::Refreshing, _) => {
                    // A repeated turn finds its host in maintenance already.
                    crate::placement::apply::renew_attempts(map, host);
                    let capabilities = map.capabilities(host).cloned();
                    map.change_turn(host, |turn| turn.before = turn.before.take().or(capabilities));
                }
                // An operator has ended the maintenance since the leader's check, so VMs may start there.
                (UpdateStep::Rebooting, false) => return Err(CommandError::MapChanged),
                (UpdateStep::Returning, _) => end_maintenance(map),
                _ => {}
            }
            map.update.make_mut().enter(step);
        }
        UpdateChange::Wait(reason) => map.update.make_mut().reason = Some(cut(&reason)),
        UpdateChange::End(end) => map.update.make_mut().end_turn(end),
        UpdateChange::Stop(reason) => map.stop_update(&reason),
    }

    CHANGED
}

fn record(update: &mut Update, action: UpdateAction, report: &UpdateReport) -> Outcome {
    update.outcome = Some(report.error.as_deref().map(cut).map_or(Ok(()), Err));
    if let Some(turn) = update.turn_mut().filter(|_| report.error.is_none()) {
        turn.has_rebooted |= turn.boot.is_some_and(|boot| boot != report.boot);
        turn.boot = Some(report.boot);
        turn.needs_reboot = report.needs_reboot;
        turn.disturbs_guests = report.disturbs_guests;
        match action {
            UpdateAction::Refresh => (turn.pending, turn.kept_back) = (report.packages, report.kept_back),
            UpdateAction::Install => {
                turn.installed = turn.installed.saturating_add(turn.pending);
                turn.pending = 0;
                turn.has_rebooted = false;
            }
            UpdateAction::Reboot { .. } => {}
        }
    }
    CHANGED
}

/// Ends the current host's maintenance if it is only being evacuated. In any other step the host may be broken or about to
/// reboot, and stays in maintenance.
fn abandon_turn(map: &mut ClusterMap) {
    if map.update.step == UpdateStep::Draining {
        end_maintenance(map);
    }
}

/// Recalls the VMs of the current host, unless an operator has put the host into maintenance.
fn end_maintenance(map: &mut ClusterMap) {
    if let Some(turn) = map.update.make_mut().turn_mut().filter(|turn| turn.holds_maintenance) {
        turn.holds_maintenance = false;
        let recall = PlacementCommand::Recall { host: turn.host };
        // This fails only for a host that was removed.
        let _ = recall.apply(map);
    }
}

fn cut(text: &str) -> String {
    let fitting = text.char_indices().take_while(|(at, c)| at + c.len_utf8() <= MAX_UPDATE_TEXT_BYTES);
    fitting.map(|(_, c)| if c.is_control() { ' ' } else { c }).collect()
}

impl Update {
    fn enter(&mut self, step: UpdateStep) {
        self.attempt += 1;
        self.step = step;
        self.outcome = None;
        self.reason = None;
    }

    fn end_turn(&mut self, end: TurnEnd) {
        if let Some(turn) = self.turn_mut() {
            turn.end = Some(end);
            turn.before = None;
        }
        self.enter(UpdateStep::Checking);
        if self.turn().is_none() {
            self.phase = UpdatePhase::Done;
        }
    }
}

impl ClusterMap {
    /// Changes the current turn, if it is this host's.
    pub(crate) fn change_turn(&mut self, host: HostId, change: impl FnOnce(&mut UpdateTurn)) {
        if let Some(turn) = self.update.make_mut().turn_mut().filter(|turn| turn.host == host) {
            change(turn);
        }
    }

    /// Stops a running update, which withdraws its order.
    pub(crate) fn stop_update(&mut self, reason: &str) {
        if self.update.phase == UpdatePhase::Running {
            let update = self.update.make_mut();
            update.phase = UpdatePhase::Stopped;
            update.reason = Some(cut(reason));
        }
    }
}
