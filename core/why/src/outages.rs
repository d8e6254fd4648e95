//! Finds the unplanned outages of the nodes in the event logs. The `fate` module explains them.
//!
//! A node is out while most of the other nodes that answer declare it dead. A single node's word is not enough,
//! because a node that is cut off declares all others dead. A start without a stop before it is an outage too.

use crate::facts::{AccountFacts, Record};
use alloc::{collections::BTreeSet, vec::Vec};
use holdfast_events::{Clue, Liveness, NodeEvent};

/// Time for which a running daemon must be out. A busy host causes shorter silences, and no recorder shows them.
const MIN_OUTAGE_MS: u64 = 3_000;

#[derive(Clone, Copy)]
pub(crate) struct Outage<'a> {
    pub(crate) node: u16,
    /// The first event that shows the outage.
    pub(crate) event: &'a Record,
    pub(crate) ended_ms: Option<u64>,
}

pub(crate) fn find(facts: &AccountFacts) -> Vec<Outage<'_>> {
    let mut events = Vec::from_iter(facts.events().filter(|event| matches!(event.clue, Clue::Node(_))));
    events.sort_by_key(|event| event.at_ms);
    facts.hosts.iter().flat_map(|host| of_node(facts, host.node, &events)).collect()
}

fn of_node<'a>(facts: &AccountFacts, node: u16, events: &[&'a Record]) -> Vec<Outage<'a>> {
    let witnesses = facts.hosts.iter().filter(|host| host.node != node && host.events.is_some()).count();
    let (mut outages, mut accusers, mut death) = (Vec::new(), BTreeSet::new(), None::<&Record>);
    // A node that joins is declared dead until its first run begins.
    let is_first_run =
        |event: &&Record| event.node == node && event.clue == Clue::Node(NodeEvent::Started { run: 1 });
    let mut should_run = !events.iter().any(is_first_run);
    for &event in events {
        let ended_ms = Some(event.at_ms);
        match event.clue {
            _ if event.is_stop_of(node) => should_run = false,
            _ if event.is_start_of(node) => {
                outages.extend(should_run.then_some(Outage {
                    node,
                    event: death.take().unwrap_or(event),
                    ended_ms,
                }));
                should_run = true;
                accusers.clear();
            }
            _ if event.is_death_of(node) => _ = accusers.insert(event.node),
            _ if event.liveness_of(node) == Some(Liveness::Alive) => _ = accusers.remove(&event.node),
            // A new daemon judges anew.
            Clue::Node(NodeEvent::Started { .. }) => _ = accusers.remove(&event.node),
            _ => {}
        }
        if should_run && 2 * accusers.len() > witnesses {
            death.get_or_insert(event);
        } else if let Some(death) = death.take().filter(|death| event.at_ms - death.at_ms >= MIN_OUTAGE_MS) {
            outages.push(Outage { node, event: death, ended_ms });
        }
    }
    outages.extend(death.map(|event| Outage { node, event, ended_ms: None }));
    outages
}
