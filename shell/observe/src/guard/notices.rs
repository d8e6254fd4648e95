//! Sends a witness's notices. They need neither the leader nor a quorum, and no mute applies to them, because the
//! intruder may be on the leader.

use super::witness::{TICK_INTERVAL, Witnesses};
use crate::alarms;
use holdfast_alarm::NotificationTarget;
use holdfast_events::AlarmEvent;
use holdfast_guard_core::{Notice, WITNESSES, approving_host, overrulings};
use holdfast_host::view::running_witnesses;
use holdfast_host::{Shared, unix_seconds};
use holdfast_types::HostId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time for which the second witness waits for the first to send a notice, so that operators get only one message.
const FIRST_WITNESS_TIME: Duration = Duration::from_secs(15);
/// Time within which the witnesses of another host have fetched an approval that is already in use.
const APPROVAL_TIME: Duration = Duration::from_secs(20);
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Number of attempts to reach a target if another target already has the notice, or if the target was removed.
const MAX_TRIES: usize = 5;

/// The progress of one notice.
struct Delivery {
    next_try: Instant,
    tries: usize,
    told: alarms::Told,
}

/// A witness keeps a copy of the journal of another host's guard, and a notice reports a problem in it. A host has several
/// witnesses. All but the first wait a while, and send nothing if another one has delivered the notice.
pub(super) async fn deliver(shared: &Shared, witnessed: &Witnesses) {
    // The notices about a silent guard all have the same keys. Two of them may wait for a target that is down, so the
    // start time tells them apart.
    let identity = |notice: &Notice| (notice.keys.clone(), notice.problem.since_ms);
    let mut deliveries: BTreeMap<_, Delivery> = BTreeMap::new();
    loop {
        sleep(TICK_INTERVAL).await;
        let notices = witnessed.undelivered();
        deliveries.retain(|known, _| notices.iter().any(|(_, notice)| identity(notice) == *known));

        for (host, notice) in notices {
            if is_approved(shared, host, &notice).await {
                witnessed.delivered(host, &notice);
                continue;
            }

            let map = shared.map();
            let witnesses = running_witnesses(&map, host);
            let delivery = deliveries.entry(identity(&notice)).or_insert_with(|| {
                let delay =
                    if witnesses.first() == Some(&shared.host) { Duration::ZERO } else { FIRST_WITNESS_TIME };
                let delay = delay + notice.approval.as_ref().map_or(Duration::ZERO, |_| APPROVAL_TIME);
                Delivery { next_try: Instant::now() + delay, tries: 0, told: alarms::Told::new() }
            });

            if Instant::now() < delivery.next_try {
                continue;
            }
            if delivery.tries == 0 {
                shared.events.record(AlarmEvent::Witnessed { host, problem: notice.problem.clone() });
            }

            let targets = map.alarms.iter().flat_map(|registry| registry.targets.values());
            let targets = Vec::from_iter(targets.map(|target| NotificationTarget::clone(target)));
            let is_done = has_delivered(shared, witnesses, host, &notice).await
                || alarms::send_notice(shared, &targets, &notice.problem, &mut delivery.told).await;

            delivery.next_try = Instant::now() + RETRY_DELAY;
            delivery.tries += 1;

            // After `MAX_TRIES`, it is enough that one target has the notice.
            let has_tried_enough = delivery.tries >= MAX_TRIES && !delivery.told.is_empty();
            if is_done || has_tried_enough {
                witnessed.delivered(host, &notice);
            }
        }
    }
}

/// Returns true if a notice is about acceptances under an approval that has its own notice. `host` itself is not trusted
/// here, because its root may be the intruder.
async fn is_approved(shared: &Shared, host: HostId, notice: &Notice) -> bool {
    let Some(key) = &notice.approval else { return false };
    let map = shared.map();
    let guards = super::approving_guards(&map);
    let Some(origin) = approving_host(unix_seconds(), key, host, guards) else { return false };
    let mut witnesses = BTreeSet::from_iter(running_witnesses(&map, origin));
    // An approval of this host may have no other witness that is up.
    if origin != shared.host || witnesses.len() > 1 {
        witnesses.remove(&host);
    }
    let request = |_| super::HasWitnessed { host: origin, approval: key.clone() };
    let read = |has: bool| has.then_some(());
    !shared.peers.ask_hosts(&map, witnesses, ASK_TIMEOUT, request, read).await.answered.is_empty()
}

/// Returns true if one of the other witnesses has delivered a notice.
async fn has_delivered(shared: &Shared, witnesses: Vec<HostId>, host: HostId, notice: &Notice) -> bool {
    let others = witnesses.into_iter().filter(|host_id| *host_id != shared.host).collect();
    let request = |_| super::HasDelivered { host, keys: notice.keys.clone() };
    let read = |has: bool| has.then_some(());
    !shared.peers.ask_hosts(&shared.map(), others, ASK_TIMEOUT, request, read).await.answered.is_empty()
}

/// Notifies the targets when somebody removes or mutes them. Two hosts do so, because an intruder may control one of them.
pub(super) async fn announce_overrulings(shared: &Arc<Shared>) {
    // A starting host replays changes that were announced long ago.
    let mut before = shared.wait_for_newest_map().await.alarms.clone().unwrap_or_default();
    let mut maps = shared.control.map();

    while maps.changed().await.is_ok() {
        let map = maps.borrow_and_update().clone();
        let after = map.alarms.clone().unwrap_or_default();

        let running = map.hosts.values().filter(|host| host.state.is_responsive());
        if running.take(WITNESSES).any(|host| host.id == shared.host) {
            for (problem, targets) in overrulings(&before, &after) {
                let shared = shared.clone();
                tokio::spawn(async move {
                    let mut told = alarms::Told::new();
                    for _ in 0..MAX_TRIES {
                        if alarms::send_notice(&shared, &targets, &problem, &mut told).await {
                            return;
                        }
                        sleep(RETRY_DELAY).await;
                    }
                });
            }
        }

        before = after;
    }
}
