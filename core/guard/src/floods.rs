//! Recognises a host that floods the network, from the kernel's counters (RFC 4293, RFC 4022, RFC 4113).
//!
//! Bridged frames of guests are in none of the counters, and storage and migrations use few TCP connections.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_types::{Duration, Time};
use serde::{Deserialize, Serialize};

const FLOOD_TIME: Duration = Duration::from_secs(60);
/// Time for which traffic may fall below the threshold and still count as the same flood.
const MAX_PAUSE: Duration = Duration::from_secs(12);

/// Totals since boot, of IPv4 and IPv6 together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SentCounters {
    /// OutRequests. Since Linux 6.6 it lacks forwarded packets, and those whose header a program has written.
    pub requests: u64,
    /// OutTransmits, which Linux 6.1 does not have.
    pub transmits: u64,
    pub forwarded: u64,
    pub tcp_segments: u64,
    pub udp_datagrams: u64,
    pub icmp_messages: u64,
    /// Number of TCP connections that the host has opened (ActiveOpens).
    pub connections: u64,
    /// The packets of all interfaces but the loopback.
    pub outbound: u64,
}

/// The type of a flood.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Flood {
    Udp,
    /// Packets of raw sockets. Those of a tunnel look the same, so this is a finding only together with a sender.
    Raw,
    Connections,
}

impl Flood {
    /// Returns the number of packets or connections per second from which traffic counts as this flood.
    pub const fn rate(self) -> u64 {
        match self {
            Flood::Udp | Flood::Raw => 10_000,
            Flood::Connections => 1_000,
        }
    }

    pub const fn unit(self) -> &'static str {
        match self {
            Flood::Udp => "UDP packets",
            Flood::Raw => "raw packets",
            Flood::Connections => "requests for TCP connections",
        }
    }

    fn count(self, before: &SentCounters, now: &SentCounters) -> u64 {
        let sent = |counter: fn(&SentCounters) -> u64| counter(now).saturating_sub(counter(before));
        let count = match self {
            Flood::Udp => sent(|it| it.udp_datagrams),
            Flood::Connections => sent(|it| it.connections),
            Flood::Raw => {
                let requests = sent(|it| it.requests);
                let transmits = sent(|it| it.transmits);
                // With segmentation offload, TCP counts more segments than IP counts packets.
                let known = sent(|it| it.tcp_segments + it.udp_datagrams + it.icmp_messages);
                let other =
                    transmits.saturating_sub(requests).max(requests.max(transmits).saturating_sub(known));
                other.saturating_sub(sent(|it| it.forwarded))
            }
        };
        count.min(sent(|it| it.outbound))
    }
}

/// A meter that measures for how long each type of traffic has exceeded its threshold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FloodMeter {
    last: Option<(Time, SentCounters)>,
    /// The first and the last time of each rate that is too high.
    high: BTreeMap<Flood, (Time, Time)>,
}

impl FloodMeter {
    /// Records the present counters, and returns the floods that have lasted a minute and still go on.
    pub fn sample(&mut self, now: Time, counters: SentCounters) -> Vec<Flood> {
        let Some((then, before)) = self.last.replace((now, counters)) else { return Vec::new() };
        self.high.retain(|_, (_, last)| then.since(*last) <= MAX_PAUSE);
        let milliseconds = (now.since(then).0 / 1_000_000).max(1);
        let is_high = |flood: &Flood| {
            flood.count(&before, &counters).saturating_mul(1000) / milliseconds >= flood.rate()
        };
        let high = [Flood::Udp, Flood::Raw, Flood::Connections].into_iter().filter(is_high);
        high.filter(|flood| {
            let (first, last) = self.high.entry(*flood).or_insert((then, now));
            *last = now;
            now.since(*first) >= FLOOD_TIME
        })
        .collect()
    }
}
