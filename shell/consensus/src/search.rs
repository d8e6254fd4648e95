//! Finds the leader by asking the voters, over connections that this node opens.
//!
//! A node normally learns of a leader from its appends. Those do not arrive at a node with a new address, or behind a
//! firewall that drops incoming connections.

use crate::Control;
use crate::wire::{Request, Response};
use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_director::LeaderSearch;

impl Control {
    /// Queries all other voters concurrently for the leader.
    pub(crate) async fn search_leader(&self) -> LeaderSearch {
        let voters = self.metrics().voters;
        let ask = |node| async move {
            let address = self.peers.address(node, &self.listed_address(node));
            // Use `ReadIndex` as the probe, because only a leader that has a majority answers it with an
            // index.
            let limit = self.timings().election_min + self.peers.pace.request_delay(node);
            (node, self.peers.call(node, address, &Request::ReadIndex, limit).await)
        };
        let mut answers: FuturesUnordered<_> =
            voters.iter().copied().filter(|node| *node != self.node()).map(ask).collect();
        let mut reached = usize::from(voters.contains(&self.node()));
        while let Some((node, answer)) = answers.next().await {
            match answer {
                Ok(Response::ReadIndex(_)) => return LeaderSearch::Found(node),
                Ok(Response::NotLeader) => reached += 1,
                _ => {}
            }
        }
        if 2 * reached > voters.len() { LeaderSearch::NoOtherLeader } else { LeaderSearch::NoMajority }
    }
}
