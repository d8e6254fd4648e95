//! Sends a witness's notices. They need neither the leader nor a quorum, and no mute applies to them, because the
//! intruder may be on the leader.

use super::witness::TICK_INTERVAL;
use crate::control::api::NodeBackend;
use crate::control::node_requests::{NodeAnswer, NodeRequest};
use crate::control::{Shared, alarms};
use holdfast_alarm::{NotificationTarget, Problem};
use holdfast_api::event_log::NewEvent;
use holdfast_api::events::EventLevel;
use holdfast_guard_core::{Fingerprint, Notice, WITNESSES, overrulings, witnesses_of};
use holdfast_types::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time that the second witness leaves to the first, so that operators get one message.
const FIRST_WITNESS_TIME: Duration = Duration::from_secs(15);
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Number of attempts to reach a former target, which may have been removed because it is gone.
const FORMER_TARGET_TRIES: usize = 3;

pub(super) async fn deliver(shared: &Arc<Shared>) {
    let mut next_try: BTreeMap<Vec<Fingerprint>, Instant> = BTreeMap::new();
    loop {
        sleep(TICK_INTERVAL).await;
        let notices = shared.witnesses.undelivered();
        next_try.retain(|keys, _| notices.iter().any(|(_, notice)| notice.keys == *keys));
        for (host, notice) in notices {
            let map = shared.map();
            let first = witnesses_of(host, map.nodes.keys().copied())
                .first()
                .copied()
                .filter(|first| *first != shared.node);
            let due = next_try.entry(notice.keys.clone()).or_insert_with(|| {
                log(shared, host, &notice.problem);
                Instant::now() + first.map_or(Duration::ZERO, |_| FIRST_WITNESS_TIME)
            });
            if Instant::now() < *due {
                continue;
            }
            let targets = map.alarms.iter().flat_map(|registry| registry.targets.values());
            let targets = Vec::from_iter(targets.map(|target| NotificationTarget::clone(target)));
            if has_delivered(shared, first, host, &notice).await
                || alarms::send_notice(shared, &targets, &notice.problem).await
            {
                shared.witnesses.delivered(host, &notice);
            }
            *due = Instant::now() + RETRY_DELAY;
        }
    }
}

async fn has_delivered(shared: &Arc<Shared>, witness: Option<NodeId>, host: NodeId, notice: &Notice) -> bool {
    let Some(witness) = witness else { return false };
    let request = NodeRequest::HasDelivered { host, keys: notice.keys.clone() };
    let answer = timeout(ASK_TIMEOUT, NodeBackend::new(shared).call_node(witness, &request)).await;
    matches!(answer, Ok(Ok(NodeAnswer::HasDelivered(true))))
}

fn log(shared: &Shared, host: NodeId, problem: &Problem) {
    shared.events.log().append(NewEvent {
        level: EventLevel::Warning,
        actor: "witness".into(),
        kind: "guard-witnessed",
        message: problem.summary.clone(),
        reason: problem.advice.clone(),
        subjects: [("node".into(), host.to_string())].into(),
    });
}

/// Tells the targets when somebody removes or mutes them. Two nodes do so, because one of them may be the intruder's.
pub(super) async fn announce_overrulings(shared: &Arc<Shared>) {
    // A starting node replays changes that were announced long ago.
    let mut before = shared.wait_for_newest_map().await.alarms.clone().unwrap_or_default();
    let mut maps = shared.control.map();
    while maps.changed().await.is_ok() {
        let map = maps.borrow_and_update().clone();
        let after = map.alarms.clone().unwrap_or_default();
        let running = map.nodes.values().filter(|node| node.state.is_responsive());
        if running.take(WITNESSES).any(|node| node.id == shared.node) {
            for (problem, targets) in overrulings(&before, &after) {
                let shared = shared.clone();
                tokio::spawn(async move {
                    for _ in 0..FORMER_TARGET_TRIES {
                        if alarms::send_notice(&shared, &targets, &problem).await {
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
