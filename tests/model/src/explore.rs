//! The breadth-first search that the small models share. It finds a shortest history that violates an invariant.

use std::collections::{HashSet, VecDeque};
use std::hash::Hash;

/// The result of an exploration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explored<Step, Fault> {
    pub states: usize,
    /// The shortest history that violates an invariant.
    pub fault: Option<(Vec<Step>, Fault)>,
}

/// Visits every state that `start` leads to. `next` returns a state's steps, each with its result.
pub fn breadth_first<State: Copy + Eq + Hash, Step: Copy, Fault>(
    start: State,
    next: impl Fn(&State) -> Vec<(Step, Result<State, Fault>)>,
) -> Explored<Step, Fault> {
    let mut seen = HashSet::from([start]);
    let mut open = VecDeque::from([(start, None)]);
    // For each state: the trail index of its predecessor and the step that led to the state.
    let mut trail: Vec<(Option<usize>, Step)> = Vec::new();

    while let Some((state, reached)) = open.pop_front() {
        for (step, result) in next(&state) {
            match result {
                Ok(next) => {
                    if seen.insert(next) {
                        trail.push((reached, step));
                        open.push_back((next, Some(trail.len() - 1)));
                    }
                }
                Err(fault) => {
                    // Follow the trail back to the start, to list the steps that lead to the fault.
                    let mut steps = vec![step];
                    let mut before = reached;
                    while let Some(place) = before {
                        let (predecessor, earlier_step) = trail[place];
                        steps.push(earlier_step);
                        before = predecessor;
                    }
                    steps.reverse();
                    return Explored { states: seen.len(), fault: Some((steps, fault)) };
                }
            }
        }
    }
    Explored { states: seen.len(), fault: None }
}
