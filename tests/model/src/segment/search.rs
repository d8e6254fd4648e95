//! Two searches for invariant violations: exhaustive exploration within bounds, and long random histories.

use super::checks::Fault;
use super::rules::{Bounds, Rules};
use super::state::{COPIES, CopySet, Log, State};
use super::steps::{self, Step};
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// Maximum number of steps in one random history.
const WALK_STEPS: usize = 300;
/// Number of states to visit between checks of the time limit.
const CLOCK_EVERY: u64 = 1 << 16;

/// The reason why an exploration ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Every state was visited.
    Complete,
    /// The state limit or the time limit was exceeded.
    Stopped,
    Fault(Fault),
}

/// The result of an exploration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Explored {
    pub states: usize,
    pub transitions: u64,
    pub end: End,
}

/// Visits every state reachable within the bounds, depth first. States that differ only by a permutation of
/// the copies count as one, if the same copies share a host in both.
pub fn explore(bounds: &Bounds, rules: Rules, states_most: usize, within: Duration) -> Explored {
    let began = Instant::now();
    let mut visited = 0_u64;
    let mut transitions = 0;
    let mut seen = HashSet::new();
    let mut open = vec![State::new(bounds)];
    let mut possible = Vec::new();

    // A permutation gives each copy a new index. Keep those that map each copy to one whose host has as many copies.
    let keeps_hosts = |name: &[usize; COPIES]| {
        (0..COPIES).all(|copy| bounds.host_of(copy).len() == bounds.host_of(name[copy]).len())
    };
    let symmetries: Vec<_> = PERMUTATIONS.into_iter().filter(keeps_hosts).collect();
    seen.insert(fingerprint(&State::new(bounds), &symmetries));

    while let Some(state) = open.pop() {
        steps::possible(&state, bounds, rules, &mut possible);
        for step in &possible {
            transitions += 1;
            let mut next = state;
            if let Err(fault) = steps::take(&mut next, rules, *step) {
                return Explored { states: seen.len(), transitions, end: End::Fault(fault) };
            }
            if seen.insert(fingerprint(&next, &symmetries)) {
                open.push(next);
            }
        }

        visited += 1;
        let is_late = visited.is_multiple_of(CLOCK_EVERY) && began.elapsed() > within;
        if seen.len() > states_most || is_late {
            return Explored { states: seen.len(), transitions, end: End::Stopped };
        }
    }
    Explored { states: seen.len(), transitions, end: End::Complete }
}

/// A history that ends in an invariant violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counterexample {
    pub steps: Vec<Step>,
    pub fault: Fault,
}

/// Follows one random history. Grants, crashes and wipes are rare in some histories and frequent in others.
pub fn walk(bounds: &Bounds, rules: Rules, seed: u64) -> Result<usize, Counterexample> {
    let mut random = Random(seed);
    let mut state = State::new(bounds);
    let mut possible = Vec::new();
    let mut taken = Vec::new();
    let rarity = 1 + random.below(24);

    while taken.len() < WALK_STEPS {
        steps::possible(&state, bounds, rules, &mut possible);
        if possible.is_empty() {
            break;
        }

        // Draw again, up to three times, to make the disruptive steps as rare as `rarity` says.
        let mut step = possible[random.below(possible.len())];
        for _ in 0..3 {
            let is_rare = matches!(
                step,
                Step::Grant { .. } | Step::Crash { .. } | Step::Wipe { .. } | Step::Fail { .. }
            );
            if is_rare && random.below(rarity) != 0 {
                step = possible[random.below(possible.len())];
            }
        }

        taken.push(step);
        if let Err(fault) = steps::take(&mut state, rules, step) {
            return Err(shortened(bounds, rules, Counterexample { steps: taken, fault }));
        }
    }
    Ok(taken.len())
}

/// Shrinks a counterexample by removing ever smaller runs of steps, as long as the rest is valid and ends in
/// a fault.
fn shortened(bounds: &Bounds, rules: Rules, mut found: Counterexample) -> Counterexample {
    let mut size = found.steps.len();
    while size > 0 {
        let mut at = 0;
        let mut is_shorter = false;
        while at + size <= found.steps.len() {
            let mut steps = found.steps.clone();
            steps.drain(at..at + size);
            match replay(bounds, rules, &steps) {
                Some(shorter) => (found, is_shorter) = (shorter, true),
                None => at += 1,
            }
        }
        if size > 1 || !is_shorter {
            size /= 2;
        }
    }
    found
}

/// Replays `history` up to its first fault. Returns `None` if there is no fault or a step is not possible.
pub fn replay(bounds: &Bounds, rules: Rules, history: &[Step]) -> Option<Counterexample> {
    let mut state = State::new(bounds);
    let mut possible = Vec::new();
    for (index, step) in history.iter().enumerate() {
        steps::possible(&state, bounds, rules, &mut possible);
        if !possible.contains(step) {
            return None;
        }
        if let Err(fault) = steps::take(&mut state, rules, *step) {
            return Some(Counterexample { steps: history[..=index].to_vec(), fault });
        }
    }
    None
}

/// SplitMix64, a seeded random number generator with the same output on every platform.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ mixed >> 31) % bound as u64) as usize
    }
}

/// All permutations of three copies. Each entry maps a copy to its new index.
const PERMUTATIONS: [[usize; COPIES]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// Returns a 64-bit hash of the state that is invariant under the given permutations. With 10^8 states,
/// the chance of any collision is about one in 4,000.
///
/// A permutation `name` gives each copy a new index. The state is hashed under each one, and the lowest hash is the
/// result. The shifts place several small numbers in one word.
fn fingerprint(state: &State, symmetries: &[[usize; COPIES]]) -> u64 {
    let counters = [state.granted, state.active, state.writes, state.crashes, state.wipes, state.errors];
    let unnamed = mix(packed(counters.map(usize::from)), log_hash(&state.history));
    let replica_logs = state.replicas.map(|replica| log_hash(&replica.log));
    let ownership_logs = state.ownerships.map(|ownership| log_hash(&ownership.log));

    let hash_renamed = |name: &[usize; COPIES]| {
        // Invert the permutation, to visit the copies in the order of their new indices.
        let mut copies = [0; COPIES];
        for copy in 0..COPIES {
            copies[name[copy]] = copy;
        }
        let mut hash = unnamed;
        for copy in copies {
            let replica = &state.replicas[copy];
            let epochs = [replica.promised, replica.wiped_in, replica.lease, replica.has_failed.into()]
                .map(usize::from);
            hash = mix(mix(hash, replica_logs[copy]), packed(epochs) << 5 | replica.flushed as u64);
        }

        for epoch in state.epochs() {
            let ownership = state.ownership(epoch);
            let renamed = |set: CopySet| set.iter().fold(0, |renamed, copy| renamed | 1 << name[copy]);
            let sets =
                [ownership.set, ownership.base_set, ownership.seals, ownership.leases, ownership.releases]
                    .map(renamed);
            let scalars = [
                name[ownership.owner],
                ownership.phase as usize,
                ownership.sends.into(),
                ownership.committed,
                ownership.base_epoch.into(),
                ownership.tail_promise.into(),
            ];
            let acknowledged = copies.map(|copy| ownership.acknowledged[copy]);
            hash = mix(mix(hash, ownership_logs[usize::from(epoch)]), packed(scalars));
            hash = mix(hash, packed(sets) << 15 | packed(acknowledged));
        }
        hash
    };

    symmetries.iter().map(hash_renamed).min().unwrap_or_default()
}

/// Packs small numbers into one word, five bits each.
fn packed<const COUNT: usize>(numbers: [usize; COUNT]) -> u64 {
    numbers.iter().fold(0, |packed, number| packed << 5 | *number as u64)
}

fn log_hash(log: &Log) -> u64 {
    log.records()
        .iter()
        .fold(log.len() as u64, |hash, record| mix(hash, packed([record.epoch.into(), record.write.into()])))
}

fn mix(hash: u64, word: u64) -> u64 {
    let product = (hash ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    product ^ product >> 29
}
