//! The probe taps. Each guest network has one probe tap on each host, which is filtered and connected like a guest's tap.

use super::survey::Survey;
use super::sys::Wire;
use crate::Bridges;
use holdfast_netcheck::{Key, Mac, Order, Prober, TapReport};
use holdfast_settings::{Port, PortSettings, Vlans};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use tokio::time::{Duration, sleep};

pub(crate) const PREFIX: &str = "hfp-";
/// Number of frames that are sent without a pause. A switch in user space has a small queue.
const BURST: usize = 16;

/// A guest network, as the cluster map has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbedNetwork {
    pub bridge: String,
    pub vlans: Vlans,
}

#[derive(Debug)]
struct Tap {
    wire: Arc<Wire>,
    mac: Mac,
    /// The MTU of the network. `None` until the tap has settled.
    mtu: Option<u16>,
    round: Option<Round>,
}

#[derive(Debug)]
struct Round {
    key: Key,
    prober: Prober,
    /// The order, once all its frames are sent.
    sent: Option<Order>,
}

/// The open taps, by network ID.
#[derive(Debug, Default)]
pub(crate) struct Taps(Mutex<BTreeMap<u64, Tap>>);

fn name_of(network: u64) -> String {
    format!("{PREFIX}{network:x}")
}

impl Taps {
    /// Connects and opens the tap of a network, or notes the state of an open one.
    pub async fn keep(
        &self,
        bridges: &Bridges,
        survey: &Survey,
        id: u64,
        network: &ProbedNetwork,
        mac: Mac,
    ) -> io::Result<()> {
        let name = name_of(id);
        let open_link = survey.link(&name).filter(|_| self.0.lock().contains_key(&id));
        let Some(link) = open_link else {
            // The device is missing or not open. Forget any old handle, and connect the tap anew.
            self.0.lock().remove(&id);
            let ProbedNetwork { bridge, vlans } = network.clone();
            let port = Port { name, mac, bridge, vlans, settings: PortSettings::default() };
            let is_multi_queue = false;
            bridges.connect(&port, None, is_multi_queue).await?;
            let wire = Arc::new(Wire::tap(&port.name)?);
            self.0.lock().insert(id, Tap { wire, mac, mtu: None, round: None });
            return Ok(());
        };

        // The tap is open. Its MTU is noted only when the device has settled and is as large as the bridge's.
        let mtu = survey.link(&network.bridge).unwrap_or(link).mtu;
        // A bridge takes the MTU of its smallest port. The tap must not keep that MTU low when an operator raises the
        // uplink's MTU.
        let needed = mtu.max(survey.uplink_mtu(&network.bridge).unwrap_or(0));
        if let Some(tap) = self.0.lock().get_mut(&id) {
            tap.mtu = u16::try_from(mtu).ok().filter(|_| link.has_settled() && link.mtu >= mtu);
        }

        // Raise the MTU of the tap, and of the inner (`i`) and outer (`o`) end of its relay if it has one.
        for part in ["i", "o", ""].iter().filter_map(|end| survey.link(&format!("{name}{end}"))) {
            if part.mtu < needed {
                holdfast_subprocess::run(
                    "ip",
                    &["link", "set", "dev", &part.name, "mtu", &needed.to_string()],
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Deletes the taps that are not needed, including those of an earlier daemon.
    pub async fn retain(
        &self,
        bridges: &Bridges,
        survey: &Survey,
        is_needed: impl Fn(u64) -> bool,
    ) -> io::Result<()> {
        let mut all = BTreeSet::from_iter(self.0.lock().keys().copied());
        all.extend(
            survey.links().filter_map(|link| u64::from_str_radix(link.name.strip_prefix(PREFIX)?, 16).ok()),
        );
        for id in all.into_iter().filter(|id| !is_needed(*id)) {
            self.0.lock().remove(&id);
            bridges.remove(&name_of(id)).await?;
        }
        Ok(())
    }

    pub fn listen(&self, key: Key, available: &[u64]) -> BTreeSet<u64> {
        let listen = |(id, tap): (&u64, &mut Tap)| {
            tap.round = None;
            let prober = Prober::new(key, *id, tap.mac, tap.mtu.filter(|_| available.contains(id))?);
            tap.wire.filter_tap(prober.pattern()).and_then(|()| tap.wire.drain()).ok()?;
            tap.round = Some(Round { key, prober, sent: None });
            Some(*id)
        };
        self.0.lock().iter_mut().filter_map(listen).collect()
    }

    pub async fn send(&self, key: Key, orders: BTreeMap<u64, Order>) {
        let mut count = 0_usize;
        for (id, order) in orders {
            let Some((wire, prober)) = self.in_round(id, key, |wire, round| (wire.clone(), round.prober))
            else {
                continue;
            };
            let mut is_sent = true;
            for frame in Vec::from_iter(prober.frames(&order)) {
                is_sent &= wire.send(&frame).is_ok();
                count += 1;
                if count.is_multiple_of(BURST) {
                    sleep(Duration::from_millis(1)).await;
                }
            }
            self.in_round(id, key, |_, round| round.sent = is_sent.then_some(order));
        }
    }

    pub fn report(&self, key: Key) -> BTreeMap<u64, TapReport> {
        let report = |(id, tap): (&u64, &mut Tap)| {
            let round = tap.round.take_if(|round| round.key == key)?;
            Some((*id, round.prober.report(&round.sent?, &tap.wire.drain().ok()?)))
        };
        self.0.lock().iter_mut().filter_map(report).collect()
    }

    /// Does nothing if another round has begun, as after a change of the leader.
    fn in_round<T>(&self, id: u64, key: Key, work: impl FnOnce(&Arc<Wire>, &mut Round) -> T) -> Option<T> {
        let mut taps = self.0.lock();
        let tap = taps.get_mut(&id)?;
        Some(work(&tap.wire, tap.round.as_mut().filter(|round| round.key == key)?))
    }
}
