//! Drives the procedures that read, change and clear SCSI reservations.

use holdfast_api::ApiError;
use holdfast_cluster::Requester;
use holdfast_data::boot_time;
use holdfast_engine::Input;
use holdfast_events::ReservationEvent;
use holdfast_host::Shared;
use holdfast_host::procedures::drive;
use holdfast_host::rejection::api_error;
use holdfast_host::rpc::host_requests;
use holdfast_procedures::reservation::{
    ClearReservations, NOTICE_TIMEOUT, Notice, Notify, ServeReservations, SettleOrphans,
};
use holdfast_procedures::{Context, Procedure};
use holdfast_types::{ReservationRequest, VolumeId};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

host_requests! {
    /// Tells a gateway of changed reservations or a reset. The reply is true if its engines have the news.
    NotifyGateway { notice: Notice } -> bool;
}

/// Serves a session's request, and answers the engine.
pub async fn serve(shared: Arc<Shared>, from: Requester, request: ReservationRequest) {
    let procedure = ServeReservations::new(boot_time(), from.clone(), request);
    let answer = run(&shared, Logged { shared: shared.clone(), from, request, procedure }).await;
    shared.data.input(answer);
}

/// A request that records its event as soon as it is applied, because its fences may outlast this host.
struct Logged {
    shared: Arc<Shared>,
    from: Requester,
    request: ReservationRequest,
    procedure: ServeReservations,
}

impl Procedure for Logged {
    type Action = Notify;
    type Outcome = Input;

    fn advance(&mut self, cx: &mut Context<'_, Notify>) -> Poll<Input> {
        let answer = self.procedure.advance(cx);
        let key = &self.from.key;
        let removed = self.procedure.take_removed();
        if let ReservationRequest::Change(change) = self.request
            && !removed.is_empty()
            && let Some(name) = self.shared.map().export_name(key.volume)
            && let Some(event) = ReservationEvent::of(key.volume, &name, &key.nexus, change, &removed)
        {
            self.shared.events.record(event);
        }
        answer
    }
}

/// Removes all keys and reservations of a volume.
pub async fn clear(shared: &Arc<Shared>, volume: VolumeId) -> Result<(), ApiError> {
    run(shared, ClearReservations::new(shared.host, volume)).await.map_err(api_error)
}

/// Settles the changes that their hosts have left unfinished. Never returns.
pub async fn settle_orphans(shared: Arc<Shared>) {
    run(&shared, SettleOrphans::new(shared.host)).await;
}

async fn run<P: Procedure<Action = Notify>>(shared: &Shared, procedure: P) -> P::Outcome {
    drive(shared, procedure, |Notify(host, notice, reply)| {
        Box::pin(async move {
            reply.with(shared.peers.call_host(host, &NotifyGateway { notice }).await.unwrap_or(false))
        })
    })
    .await
}

/// Gives a notice and its map to the engines. Returns false if the map does not arrive in time.
pub async fn take_notice(shared: &Shared, notice: Notice) -> bool {
    let mut maps = shared.control.map();
    let arrival = async { maps.wait_for(|map| map.version >= notice.version).await.is_ok() };
    if tokio::time::timeout(Duration::from_nanos(NOTICE_TIMEOUT.0), arrival).await != Ok(true) {
        return false;
    }
    shared.data.input(Input::Map(shared.map()));
    if let Some(reset) = notice.into_input() {
        shared.data.input(reset);
        // Unlike a map, this input does not overtake the initiators' bytes. A query waits behind it.
        shared.data.status().await;
    }
    true
}
