//! API handlers that merge the events of all hosts into one list.

use crate::history::GetEvents;
use futures::stream::{self, BoxStream, StreamExt};
use holdfast_api::events::{EVENTS, Event, EventCursor, EventQuery, Events, FOLLOW_EVENTS};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_host::events::log::LogQuery;
use holdfast_host::request::{Context, Routes};
use holdfast_host::rpc::peers::Answers;
use holdfast_host::{unix_seconds, view};
use holdfast_types::HostId;
use std::time::Duration;
use tokio::time::timeout;

/// Default number of events to read from each host.
const DEFAULT_EVENTS_PER_HOST: usize = 1000;
/// Timeout for a host's reply. The events of a slower host are omitted.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which other hosts are polled for new events.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&EVENTS, |ask| events(ask.host, ask.query))
        .stream(&FOLLOW_EVENTS, |ask| follow_events(ask.host, ask.query))
}

/// Returns the events after the cursor `read_to`. For hosts that are not in the cursor, skips events
/// before `since_ms`.
///
/// The cursor holds the last event that was read from each host. A follower is a client that streams events.
/// `since_ms` is [`Follower::since_ms`], and is 0 for other clients.
async fn events_after(cx: &Context, read_to: &EventCursor, query: &EventQuery, since_ms: u64) -> Events {
    let map = view::observed_map(&cx.shared);
    let hosts = map.hosts.keys().copied().filter(|host| query.host.is_none_or(|only| host.0 == only));
    let last = Some(query.last.unwrap_or(DEFAULT_EVENTS_PER_HOST));
    let wanted = LogQuery { about: query.about.clone(), ..LogQuery::visible_to(&cx.caller().rights, &map) };

    // A follower reads all later events, so that its cursor advances and no host searches its files again.
    let is_follower = since_ms != 0;
    let asked = if is_follower { LogQuery::default() } else { wanted.clone() };
    let request = |host: HostId| GetEvents {
        query: LogQuery { since: read_to.0.get(&host.0).copied(), last, ..asked.clone() },
    };
    let Answers { answered, silent } =
        cx.shared.peers.ask_hosts(&map, hosts.collect(), REPLY_TIMEOUT, request, |it| it).await;
    let silent = silent.iter().map(|host| host.0).collect();

    // The cursor advances over all received events, including those that are filtered out below.
    let mut items: Vec<Event> = answered.into_values().flatten().collect();
    let mut next = read_to.clone();
    items.iter().for_each(|event| next.advance(event));

    items.retain(|event| {
        let is_host_in_cursor = read_to.0.contains_key(&event.host);
        event.time_ms >= query.since_ms.unwrap_or(0) && (is_host_in_cursor || event.time_ms >= since_ms)
    });
    items.retain(|event| wanted.selects(event));

    // Keep only the newest `query.last` events.
    items.sort_by_key(|event| (event.time_ms, event.host, event.seq));
    let surplus = items.len().saturating_sub(query.last.unwrap_or(usize::MAX));
    items.drain(..surplus);
    Events { items, next: next.to_string(), unreachable_hosts: silent }
}

/// Returns events from all responding hosts, oldest first.
async fn events(cx: Context, query: EventQuery) -> Result<Events, ApiError> {
    Ok(events_after(&cx, &read_to(&query)?, &query, 0).await)
}

/// Streams past events and then new events, until the stream is dropped.
async fn follow_events(cx: Context, query: EventQuery) -> Result<BoxStream<'static, Event>, ApiError> {
    let mut follower = Follower { host: cx.clone(), read_to: read_to(&query)?, query, since_ms: 0 };
    // Until the cursor has caught up, a poll may search the files of all hosts. That takes up to two polls, which
    // must happen within the caller's turn.
    let mut past = follower.poll().await;
    past.extend(follower.poll().await);
    Ok(stream::iter(past).chain(stream::unfold(follower, Follower::next).flatten()).boxed())
}

/// Checks the query, and returns its cursor.
fn read_to(query: &EventQuery) -> Result<EventCursor, ApiError> {
    if let Some(object) = query.about.as_ref().filter(|object| !object.contains(':')) {
        let error = ApiError::new(ErrorKind::Invalid, format!("the object {object:?} has no type"));
        return Err(error.hint("write it as vm:web, volume:data or host:3").field("about"));
    }
    let text = query.after.as_deref().unwrap_or_default();
    EventCursor::parse(text).ok_or_else(|| {
        let what = format!("invalid event cursor {text:?}");
        ApiError::new(ErrorKind::Invalid, what)
            .hint("use the `next` value of an earlier response, such as 1.512,2.40")
            .field("after")
    })
}

/// The cursor and query of a client that follows the event stream.
struct Follower {
    host: Context,
    read_to: EventCursor,
    query: EventQuery,
    /// The time from which the follower wants the events of a host that is not in its cursor yet, in Unix milliseconds.
    /// It is zero before the first poll, and then stays, because a host may answer only much later.
    since_ms: u64,
}

impl Follower {
    async fn poll(&mut self) -> Vec<Event> {
        let began = self.query.since_ms.unwrap_or_else(|| unix_seconds().as_millis());
        let events = events_after(&self.host, &self.read_to, &self.query, self.since_ms).await;
        if self.since_ms == 0 {
            self.since_ms = began.max(1);
        }

        // The limits of the query apply only to the first response.
        self.query.last = None;
        self.query.since_ms = None;
        self.read_to = EventCursor::parse(&events.next).unwrap_or_default();
        events.items
    }

    async fn next(mut self) -> Option<(stream::Iter<std::vec::IntoIter<Event>>, Self)> {
        let mut news = self.host.shared.events.log().subscribe();
        loop {
            // Wait for the next poll, or until this host logs an event. The result can be ignored,
            // because the event log's channel stays open as long as the host runs.
            let _ = timeout(POLL_INTERVAL, news.changed()).await;
            news.borrow_and_update();
            let events = self.poll().await;
            if !events.is_empty() {
                return Some((stream::iter(events), self));
            }
        }
    }
}
