//! Reads this host's events and flight recorder data for other hosts. `None` means that they cannot be read.

use crate::recorder;
use holdfast_api::events::Event;
use holdfast_host::Shared;
use holdfast_host::events::log::LogQuery;
use holdfast_host::rpc::host_requests;
use holdfast_why::RecorderHistory;
use tokio::task::spawn_blocking;

host_requests! {
    GetEvents { query: LogQuery } -> Option<Vec<Event>>;
    /// Requests all events that have a clue for `holdfast why`.
    GetClues {} -> Option<Vec<Event>>;
    GetRecorded { around_ms: u64 } -> Option<RecorderHistory>;
}

pub async fn events(shared: &Shared, query: LogQuery) -> Option<Vec<Event>> {
    let log = shared.events.log().clone();
    spawn_blocking(move || log.tail(query)).await.ok()?.ok()
}

pub async fn clues(shared: &Shared) -> Option<Vec<Event>> {
    let events = events(shared, LogQuery::default()).await?;
    Some(events.into_iter().filter(|event| event.clue.is_some()).collect())
}

pub async fn recorded(shared: &Shared, around_ms: u64) -> Option<RecorderHistory> {
    recorder::read(shared, move |ring| {
        holdfast_recorder::history(holdfast_recorder::records(ring), around_ms)
    })
    .await
}
