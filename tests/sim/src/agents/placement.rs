//! The operator's placement rules, and the checks of the placements and of the mover.

use super::{Cluster, VMS};
use crate::failure::{Checker, Failure};
use holdfast_cluster::{ClusterMap, Command, PlacementCommand, Rule, RuleChange, RuleKind};
use holdfast_director::HostIndex;
use holdfast_director::moves::Plan;
use holdfast_director::vms::PendingReason;
use holdfast_types::{HostId, VmId};

/// Number of moves that may follow the last fault and the last command.
const MAX_FINAL_MOVES: u64 = 4 * VMS as u64;

impl Cluster {
    /// Proposes a random placement command, as an operator would. The map refuses a rule that contradicts another rule.
    pub(super) fn change_placement(&mut self) {
        let Self { rng, map, .. } = self;
        let name = format!("rule{}", rng.below(3));
        let kind = match rng.below(4) {
            0 => RuleKind::Together,
            1 => RuleKind::OnlyOn(map.hosts.keys().copied().filter(|_| rng.one_in(2)).collect()),
            _ => RuleKind::Apart,
        };
        let vms = map.vms.values().map(|vm| vm.history).filter(|_| !rng.one_in(4)).collect();
        let command = match (rng.below(10), map.in_maintenance().next()) {
            (0..=2, Some(host)) => PlacementCommand::Recall { host },
            (3, _) => PlacementCommand::SetAutomatic { on: rng.one_in(2) },
            (4, _) => PlacementCommand::Rebalance,
            _ if map.rules.contains_key(&name) => PlacementCommand::RemoveRule { name },
            _ => {
                PlacementCommand::AddRule { name, rule: Rule { kind, vms, is_strict: rng.one_in(2) }.into() }
            }
        };
        self.propose(Command::Placement(command));
        self.forget_failures();
    }

    /// Clears the recent failures of all hosts. A real cluster does this after half an hour, and the mover then trusts
    /// the hosts again.
    fn forget_failures(&mut self) {
        for (host, outages) in Vec::from_iter(self.map.hosts.values().map(|host| (host.id, host.outages))) {
            self.propose(Command::Placement(PlacementCommand::ForgetFailures { host, outages }));
        }
    }

    /// Turns all rules into preferences, so that every VM must run. Also enables automatic moves and requests a rebalance.
    pub(super) fn release_placement(&mut self) {
        for name in Vec::from_iter(self.map.rules.keys().cloned()) {
            let change = RuleChange { is_strict: Some(false), ..RuleChange::default() }.into();
            self.propose(Command::Placement(PlacementCommand::ChangeRule { name, change }));
        }
        self.forget_failures();
        self.propose(Command::Placement(PlacementCommand::SetAutomatic { on: true }));
        self.propose(Command::Placement(PlacementCommand::Rebalance));
    }

    /// Checks that preferences keep no VM off: a VM that finds no host must also find none without the preferences.
    pub(super) fn check_preferences(&mut self) -> Result<(), Failure> {
        let map = &self.map;
        let clock = self.clock();
        let homeless = map
            .vms
            .values()
            .filter(|vm| vm.should_run() && vm.run.is_none_or(|run| !map.is_responsive(run.host)));
        for vm in homeless {
            let Err(reason) = HostIndex::new(map).place(vm, clock) else { continue };
            self.counts.kept_off += u64::from(matches!(reason, PendingReason::Rule { .. }));
            let mut strict = map.clone();
            strict.rules.retain(|_, rule| rule.is_strict);
            if HostIndex::new(&strict).place(vm, clock).is_ok() {
                return fail(map, format!("a preference keeps {} off: {reason:?}", vm.name));
            }
        }
        Ok(())
    }

    /// Checks a start or a migration that is about to be proposed. It reads the rules without the director's help.
    pub(super) fn check_placement(&mut self, id: VmId, host: HostId, is_start: bool) -> Result<(), Failure> {
        let map = &self.map;
        let vm = &self.map.vms[&id];
        for (name, rule) in map.rules.iter().filter(|(_, rule)| rule.vms.contains(&vm.history)) {
            let others = map.vms.values().filter(|it| it.id != id && rule.vms.contains(&it.history));
            let running = others
                .filter(|it| it.run.is_some_and(|run| run.loading_memory || map.is_responsive(run.host)));
            let taken = Vec::from_iter(running.flat_map(|it| it.hosts()).filter(|it| map.is_responsive(*it)));
            let is_broken = match &rule.kind {
                RuleKind::OnlyOn(hosts) => !hosts.contains(&host),
                RuleKind::Apart => taken.contains(&host),
                // The VMs of a group migrate one at a time, so only a start can break this rule.
                RuleKind::Together => is_start && !taken.is_empty() && !taken.contains(&host),
            };
            if is_broken && rule.is_strict {
                return fail(map, format!("{} goes to host {host} against {name}", vm.name));
            }
            self.counts.strict_placements += u64::from(rule.is_strict);
            self.counts.broken_preferences += u64::from(is_broken && is_start);
        }
        Ok(())
    }

    /// Checks that the mover has nothing left to do, and has not needed many `moves` since the last fault.
    pub(super) fn check_moves_have_ended(&self, moves: u64) -> Result<(), Failure> {
        let next = Plan::new(&self.map, self.map.vm_balancing.is_automatic).next();
        if next.is_some() || self.map.has_requested_moves() || moves > MAX_FINAL_MOVES {
            return fail(
                &self.map,
                format!("the mover has not finished after {moves} moves; the next is {next:?}"),
            );
        }
        Ok(())
    }
}

fn fail(map: &ClusterMap, what: String) -> Result<(), Failure> {
    Err(Failure::new(Checker::Placement, format!("{what}; the rules are {:?}", map.rules)))
}
