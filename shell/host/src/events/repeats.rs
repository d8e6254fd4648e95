//! Folds repeated events into one event with a count.
//!
//! A repair that cannot finish is retried several times a second. Logging each attempt would soon push all other
//! evidence out of the event log.

use holdfast_events::Entry;
use holdfast_replication::ReplicationEvent;
use holdfast_types::{DiskId, SegmentId};
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Time for which the repeats of an event are counted before they are logged.
const COUNT_FOR: Duration = Duration::from_secs(600);
/// Maximum number of topics per segment. Further topics share one count, so that a disk with many bad blocks
/// cannot flood the log.
const MAX_TOPICS: usize = 32;
/// Number of the leader's decisions about grants that are logged before the counting starts. They look alike,
/// but may concern different segments.
const LOGGED_GRANTS: u64 = 20;
/// Number of events about the balancer's moves that are logged before the counting starts. It can work for days.
const LOGGED_MOVES: u64 = 200;
/// Time after the end of a move in which its last events arrive.
const MOVE_ENDS_WITHIN: Duration = Duration::from_secs(30);
/// Number of a token's login links, and of its logins, that are logged before the counting starts.
const LOGGED_LOGINS: u64 = 5;
/// Number of a caller's failed changes that are logged before the counting starts. A script may retry without end.
const LOGGED_FAILURES: u64 = 200;
/// Maximum number of addresses whose refusals are counted separately. A stranger may have any number of addresses.
const MAX_REFUSED_ADDRESSES: usize = 8;
/// Maximum number of callers whose refusals are counted separately.
const MAX_REFUSED_CALLERS: usize = 32;
/// Time for which the events of the API's callers are counted. It is long, because an attacker can go on for weeks.
const COUNT_CALLERS_FOR: Duration = Duration::from_secs(3600);

/// A name that is equal for events of a segment that repeat each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    /// The leader's grants while no host has come or gone.
    Grants,
    /// The ordinary steps of the balancer's moves, of all segments.
    Moves,
    /// A token's login links or logins.
    Login {
        token: String,
        kind: &'static str,
    },
    /// The failed changes of an account.
    Failures(String),
    /// The refused requests of an account. `None` stands for all beyond `MAX_REFUSED_CALLERS`.
    RefusedCaller(Option<String>),
    /// The refused requests of strangers at an address. `None` stands for all beyond `MAX_REFUSED_ADDRESSES`.
    RefusedAddress(Option<IpAddr>),
    /// The uses of a spent or revoked join token, by its ID. Only a token that the cluster has issued gets a topic.
    JoinToken(String),
    Resync(DiskId),
    ResyncDiffers(DiskId),
    Superseded,
    /// An event that repeats with all its details. The text is only a key.
    Identical(String),
    /// All topics beyond `MAX_TOPICS`.
    Other,
}

impl Topic {
    /// Returns the topic of an event that every retry emits again, or `None` for other events.
    pub(crate) fn of(event: &ReplicationEvent) -> Option<Topic> {
        use ReplicationEvent as E;
        Some(match event {
            E::ResyncStarted { replica, .. } => Topic::Resync(replica.disk),
            E::ResyncDiffers { replica, .. } => Topic::ResyncDiffers(replica.disk),
            E::Superseded { .. } => Topic::Superseded,
            E::OwnCopyTooOld { .. }
            | E::CopiesOutdated { .. }
            | E::OwnCopyIncomplete
            | E::ResyncConflicts { .. }
            | E::BadBlock { .. }
            | E::Unreadable { .. }
            | E::StoreRefused { .. } => Topic::Identical(event.to_string()),
            _ => return None,
        })
    }

    /// Returns the number of events that are logged before the counting starts.
    fn logged_at_once(&self) -> u64 {
        match self {
            Topic::Grants => LOGGED_GRANTS,
            Topic::Moves => LOGGED_MOVES,
            Topic::Login { .. } => LOGGED_LOGINS,
            Topic::Failures(_) => LOGGED_FAILURES,
            _ => 1,
        }
    }

    /// Returns the topic under which a new topic is counted beside `known`. It is a shared one if there are too many.
    fn among(self, known: &BTreeMap<Topic, Counted>, segment: Option<SegmentId>) -> Topic {
        let alike = || known.keys().filter(|other| discriminant(*other) == discriminant(&self)).count();
        match self {
            _ if known.contains_key(&self) => self,
            Topic::RefusedAddress(_) if alike() >= MAX_REFUSED_ADDRESSES => Topic::RefusedAddress(None),
            Topic::RefusedCaller(_) if alike() >= MAX_REFUSED_CALLERS => Topic::RefusedCaller(None),
            _ if segment.is_some() && known.len() >= MAX_TOPICS => Topic::Other,
            // The other topics of the whole cluster are bounded by the number of tokens and people.
            _ => self,
        }
    }
}

struct Counted {
    since: Instant,
    /// Number of repeats that may still be logged.
    allowance: u64,
    /// Number of repeats that were not logged.
    count: u64,
    last: Option<Entry>,
}

impl Counted {
    /// Returns the last repeat with the count added to it, or `None` if there was no repeat.
    fn take_summary(&mut self, now: Instant) -> Option<Entry> {
        let mut event = self.last.take()?;
        let count = std::mem::take(&mut self.count);
        let seconds = (now - self.since).as_secs();
        self.since = now;
        event.message += &format!(" (the last of {count} similar events in {seconds} s)");
        event.subjects.insert("count".into(), count.to_string());
        Some(event)
    }
}

pub(crate) struct Repeats {
    /// Time for which repeats are counted.
    period: Duration,
    /// The recently logged topics, by segment. `None` stands for the whole cluster.
    topics: BTreeMap<Option<SegmentId>, BTreeMap<Topic, Counted>>,
    /// The time of the last event during each segment's move.
    moves: BTreeMap<SegmentId, Instant>,
}

impl Default for Repeats {
    fn default() -> Self {
        Self { period: COUNT_FOR, topics: BTreeMap::new(), moves: BTreeMap::new() }
    }
}

impl Repeats {
    /// Returns the counts for the events that the API's callers cause.
    pub(crate) fn of_callers() -> Self {
        Self { period: COUNT_CALLERS_FOR, ..Self::default() }
    }

    /// Returns true if the event belongs to [`Topic::Moves`]. `is_moving` is true while the map shows the segment's move.
    pub(crate) fn is_step_of_move(
        &mut self,
        now: Instant,
        segment: SegmentId,
        is_moving: bool,
        event: &ReplicationEvent,
    ) -> bool {
        use ReplicationEvent as E;
        self.moves.extend(is_moving.then_some((segment, now)));
        self.moves.contains_key(&segment)
            && matches!(
                event,
                E::ResyncStarted { .. }
                    | E::ResyncFinished { .. }
                    | E::Adding { .. }
                    | E::Superseded { .. }
                    | E::Activated { .. }
            )
    }

    /// Returns the event if it should be logged now. Otherwise counts it.
    pub(crate) fn admit(
        &mut self,
        now: Instant,
        segment: Option<SegmentId>,
        topic: Topic,
        event: Entry,
    ) -> Option<Entry> {
        let topics = self.topics.entry(segment).or_default();
        let topic = topic.among(topics, segment);
        let Some(counted) = topics.get_mut(&topic) else {
            let allowance = topic.logged_at_once() - 1;
            topics.insert(topic, Counted { since: now, allowance, count: 0, last: None });
            return Some(event);
        };
        if counted.allowance > 0 {
            counted.allowance -= 1;
            return Some(event);
        }
        counted.count += 1;
        counted.last = Some(event);
        None
    }

    /// Ends the counting for a segment that has made progress, or for the whole cluster. Returns the summaries to log.
    pub(crate) fn end(&mut self, now: Instant, segment: Option<SegmentId>) -> Vec<Entry> {
        let topics = self.topics.remove(&segment).unwrap_or_default();
        topics.into_values().filter_map(|mut counted| counted.take_summary(now)).collect()
    }

    /// Returns the summaries that are due, and forgets the topics that did not repeat.
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<Entry> {
        let mut due = Vec::new();
        self.moves.retain(|_, seen| now - *seen < MOVE_ENDS_WITHIN);
        self.topics.retain(|_, topics| {
            topics.retain(|_, counted| {
                now - counted.since < self.period || counted.take_summary(now).map(|e| due.push(e)).is_some()
            });
            !topics.is_empty()
        });
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{BlockIndex, VolumeId};

    const SEGMENT: SegmentId = SegmentId { volume: VolumeId(1), index: 0 };

    fn unreadable(repeats: &mut Repeats, now: Instant, block: u32) -> Option<Entry> {
        let event = ReplicationEvent::Unreadable { block: BlockIndex(block) };
        let new = Entry { message: event.to_string(), ..Entry::default() };
        repeats.admit(now, Some(SEGMENT), Topic::of(&event).expect("it repeats"), new)
    }

    #[test]
    fn an_event_that_repeats_ten_times_a_second_is_logged_every_ten_minutes_with_its_count() {
        let mut repeats = Repeats::default();
        let start = Instant::now();
        let mut logged = Vec::new();
        for tick in 0..=12_000 {
            let now = start + Duration::from_millis(100) * tick;
            logged.extend(unreadable(&mut repeats, now, 7));
            logged.extend(repeats.take_due(now));
        }
        let summary = "no copy of block 7 is readable (the last of 6000 similar events in 600 s)";
        let messages: Vec<&str> = logged.iter().map(|e| e.message.as_str()).collect();
        assert_eq!(messages, ["no copy of block 7 is readable", summary, summary]);
        assert!(repeats.take_due(start + COUNT_FOR * 3).is_empty());
        assert!(repeats.topics.is_empty(), "a topic that stopped repeating is forgotten");
    }

    #[test]
    fn the_steps_of_a_move_are_counted_until_shortly_after_it_but_its_faults_are_not() {
        let mut repeats = Repeats::default();
        let now = Instant::now();
        let step = ReplicationEvent::Adding { replica: Default::default() };
        let is_step =
            [false, true, false].map(|is_moving| repeats.is_step_of_move(now, SEGMENT, is_moving, &step));
        assert_eq!(is_step, [false, true, true]);
        assert!(!repeats.is_step_of_move(now, SEGMENT, true, &ReplicationEvent::OwnCopyIncomplete));
        let logged = (0..5000).filter_map(|_| repeats.admit(now, None, Topic::Moves, Entry::default()));
        assert_eq!(logged.count() as u64, LOGGED_MOVES);
        repeats.take_due(now + MOVE_ENDS_WITHIN);
        assert!(!repeats.is_step_of_move(now + MOVE_ENDS_WITHIN, SEGMENT, false, &step));
    }

    #[test]
    fn a_day_of_refusals_from_ever_new_addresses_is_counted_in_few_events_and_hides_no_caller() {
        let mut repeats = Repeats::of_callers();
        let start = Instant::now();
        let mut logged = Vec::new();
        let seconds = 86_400;
        for second in 0..seconds {
            let now = start + Duration::from_secs(second.into());
            let topic = Topic::RefusedAddress(Some(std::net::Ipv4Addr::from_bits(second).into()));
            logged.extend(repeats.admit(now, None, topic, Entry::default()));
            logged.extend(repeats.take_due(now));
            assert!(repeats.topics[&None].len() <= MAX_REFUSED_ADDRESSES + 1);
        }

        let now = start + Duration::from_secs(seconds.into());
        assert!(
            repeats.admit(now, None, Topic::RefusedCaller(Some("bob".into())), Entry::default()).is_some()
        );
        logged.extend(repeats.end(now, None));
        assert!(logged.len() <= 25 * (MAX_REFUSED_ADDRESSES + 1), "{}", logged.len());
        let count = |event: &Entry| event.subjects.get("count").map_or(1, |count| count.parse().unwrap());
        assert_eq!(logged.iter().map(count).sum::<u32>(), seconds);
    }

    #[test]
    fn many_bad_blocks_share_a_count_and_progress_ends_the_counting() {
        let mut repeats = Repeats::default();
        let now = Instant::now();
        let logged = (0..1000).filter_map(|block| unreadable(&mut repeats, now, block)).count();
        assert_eq!(logged, MAX_TOPICS + 1);
        let summaries = repeats.end(now, Some(SEGMENT));
        assert!(matches!(&summaries[..], [e] if e.subjects["count"] == (1000 - logged).to_string()));
        assert!(unreadable(&mut repeats, now, 0).is_some());
    }
}
