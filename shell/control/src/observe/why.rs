//! Reads this host's events and flight recorder data for `holdfast why`.

use crate::Shared;
use crate::events::log::LogQuery;
use crate::observe::recorder;
use holdfast_api::events::Event;
use holdfast_why::RecorderHistory;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

/// A request for a host's recorded history.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum HistoryRequest {
    /// Requests all events that have a clue.
    Events,
    /// Requests the flight recorder data around the given time.
    Recorded { around_ms: u64 },
}

/// The reply to a `HistoryRequest`. `None` means that the data cannot be read.
#[derive(Debug, Serialize, Deserialize)]
pub enum HistoryReply {
    Events(Option<Vec<Event>>),
    Recorded(Option<RecorderHistory>),
}

/// Serves a `HistoryRequest` from this host's records.
pub(crate) async fn read_history(shared: &Shared, asked: HistoryRequest) -> HistoryReply {
    match asked {
        HistoryRequest::Events => HistoryReply::Events(events(shared).await),
        HistoryRequest::Recorded { around_ms } => HistoryReply::Recorded(recorded(shared, around_ms).await),
    }
}

async fn events(shared: &Shared) -> Option<Vec<Event>> {
    let log = shared.events.log().clone();
    let events = spawn_blocking(move || log.tail(LogQuery::default())).await.ok()?.ok()?;
    Some(events.into_iter().filter(|event| event.clue.is_some()).collect())
}

async fn recorded(shared: &Shared, around_ms: u64) -> Option<RecorderHistory> {
    recorder::read(shared, move |ring| {
        holdfast_recorder::history(holdfast_recorder::records(ring), around_ms)
    })
    .await
}
