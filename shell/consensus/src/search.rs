//! Finds the leader by asking the voters, over connections that this host opens.
//!
//! A host normally learns of a leader from its appends. Those do not arrive at a host with a new address, or behind a
//! firewall that drops incoming connections.

use crate::Control;
use crate::wire::{Request, Response};
use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_director::LeaderSearch;

impl Control {
    /// Queries all other voters concurrently for the leader.
    pub(crate) async fn search_leader(&self) -> LeaderSearch {
        let voters = self.metrics().voters;
        let ask = |host| async move {
            let address = self.peers.address(host, &self.listed_address(host));
            // Use `ReadIndex` as the probe, because only a leader that has a majority answers it with an
            // index.
            let limit = self.timings().election_min + self.peers.pace.request_delay(host);
            (host, self.peers.call(host, address, &Request::ReadIndex, limit).await)
        };
        let mut answers: FuturesUnordered<_> =
            voters.iter().copied().filter(|host| *host != self.host()).map(ask).collect();
        let mut reached = usize::from(voters.contains(&self.host()));
        while let Some((host, answer)) = answers.next().await {
            match answer {
                Ok(Response::ReadIndex(_)) => return LeaderSearch::Found(host),
                Ok(Response::NotLeader) => reached += 1,
                _ => {}
            }
        }
        if 2 * reached > voters.len() { LeaderSearch::NoOtherLeader } else { LeaderSearch::NoMajority }
    }
}
