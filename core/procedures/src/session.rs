//! Registers and ends initiator sessions.
//!
//! Before a new session may write, its initiator's stale sessions are fenced in the log of every segment of
//! the volume (replication.md R9, H13). As with all other I/O, the session waits without a timeout.
//!
//! Stale sessions are earlier sessions of the same nexus, and unused sessions under the initiator's other
//! ISIDs (docs/design/clients.md#abandoned-sessions).

use crate::fencing::Fences;
use crate::running::RETRY_DELAY;
use crate::{Context, Procedure, Reply};
use alloc::{collections::BTreeMap, vec::Vec};
use core::convert::Infallible;
use core::task::{Poll, ready};
use holdfast_cluster::{
    ClusterMap, Command, CommandResult, FenceTarget, Session, SessionCommand, SessionKey, SiblingSessions,
};
use holdfast_engine::{Input, Registration};
use holdfast_types::{ConnectionId, Duration, SessionId, Time};

/// Time after which a session counts as stale unless its host confirms that the initiator is alive. A hung
/// host is declared down much sooner.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for asking a host whether the initiator of a session is alive. The query is retried unless the
/// host is down.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum time for which a login waits for its registration. Without a quorum, an initiator must still log in.
const LOGIN_DELAY: Duration = Duration::from_secs(1);

/// The work that a registration leaves to its driver.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SessionAction {
    /// Lets the engine answer the login, although the session may not write yet.
    AnswerLogin(ConnectionId, Reply),
    /// Asks the engine whether the login was answered. The result is `None` for a closed session.
    IsLoggedIn(ConnectionId, Reply<Option<bool>>),
    /// Asks a session's host whether the initiator is alive. The result is `None` if that is not known yet.
    IsInitiatorAlive(FenceTarget, Reply<Option<bool>>),
}

/// Registers or renews a session. The outcome tells the engine that the session may write, or that its initiator
/// has moved elsewhere.
pub struct RegisterSession {
    connection: ConnectionId,
    registration: Registration,
    /// The time at which the login stops waiting for its registration. `None` once the engine was told to answer the
    /// login.
    answer_login_at: Option<Time>,
    /// The unfenced earlier sessions of the nexus.
    predecessors: Vec<FenceTarget>,
    /// The siblings that must be fenced and ended.
    stale: Vec<Sibling>,
    state: State,
}

enum State {
    Proposing {
        seen: u64,
    },
    /// The proposal was rejected, perhaps because of a session that this host had not seen.
    FindingRival {
        seen: u64,
    },
    ComparingWithRival {
        rival: Session,
        version: u64,
    },
    FindingSiblings,
    /// A sibling may be newer, so the initiator may have left this session.
    ProbingSelf(Probe, Vec<Sibling>),
    ProbingSiblings {
        siblings: Vec<Sibling>,
        until: Time,
    },
    Fencing(Fences),
    EndingSiblings,
    Confirming,
}

struct Sibling {
    /// The sibling's unfenced predecessors, and itself.
    targets: Vec<FenceTarget>,
    probe: Probe,
    end: EndFenced,
}

impl RegisterSession {
    pub fn new(now: Time, connection: ConnectionId, registration: Registration) -> Self {
        let state = State::Proposing { seen: registration.seen };
        let answer_login_at = Some(now + LOGIN_DELAY);
        Self { connection, registration, answer_login_at, predecessors: Vec::new(), stale: Vec::new(), state }
    }

    /// Returns true if the session may write.
    ///
    /// Registers the session, and fences the older ones. A rival is a session of the same nexus that has registered
    /// unseen. A sibling is another session of the same initiator, and is ended if a probe does not find it in use.
    fn register(&mut self, cx: &mut Context<'_, SessionAction>) -> Poll<bool> {
        let (key, me) = identify(&self.registration);
        loop {
            self.state = match &mut self.state {
                &mut State::Proposing { seen } => match ready!(cx.propose(self.command(seen))) {
                    Ok(CommandResult::Fence(targets)) => {
                        self.predecessors = targets;
                        State::FindingSiblings
                    }
                    _ => State::FindingRival { seen },
                },
                State::FindingRival { seen } => {
                    let map = ready!(cx.newest_map());
                    match map.sessions.get(&key) {
                        Some(rival) if self.registration.renews.is_none() && *seen < rival.registered => {
                            State::ComparingWithRival { rival: Session::clone(rival), version: map.version }
                        }
                        _ => return Poll::Ready(false),
                    }
                }
                State::ComparingWithRival { rival, version } => {
                    match ready!(cx.act(|reply| SessionAction::IsLoggedIn(self.connection, reply))) {
                        Some(is_answered) if rival.is_older_than_open_login(me.gateway, is_answered) => {
                            State::Proposing { seen: *version }
                        }
                        _ => return Poll::Ready(false),
                    }
                }
                State::FindingSiblings => {
                    // The fences need this map too. Writes in flight may target any segment that exists by now.
                    let map = ready!(cx.newest_map());
                    self.find_siblings(cx.now, &map)
                }
                State::ProbingSelf(probe, siblings) => match ready!(probe.is_in_use(cx)) {
                    true => State::ProbingSiblings {
                        siblings: core::mem::take(siblings),
                        until: cx.now + LIVENESS_TIMEOUT,
                    },
                    false => return Poll::Ready(false),
                },
                State::ProbingSiblings { siblings, until } => {
                    for mut sibling in core::mem::take(siblings) {
                        match sibling.probe.is_in_use(cx) {
                            // The sibling is in use, and stays.
                            Poll::Ready(true) => {}
                            Poll::Pending if !cx.has_passed(*until) => siblings.push(sibling),
                            // The sibling is not in use, or has not answered in time.
                            Poll::Ready(false) | Poll::Pending => self.stale.push(sibling),
                        }
                    }
                    if !siblings.is_empty() {
                        return Poll::Pending;
                    }

                    let mut targets = self.predecessors.clone();
                    targets.extend(self.stale.iter().flat_map(|sibling| &sibling.targets));
                    State::Fencing(Fences::of_volume(cx.map, key.volume, &targets))
                }
                State::Fencing(fences) => {
                    ready!(fences.advance(cx));
                    State::EndingSiblings
                }
                State::EndingSiblings => {
                    while let Some(sibling) = self.stale.last_mut() {
                        ready!(sibling.end.advance(cx));
                        self.stale.pop();
                    }
                    State::Confirming
                }
                State::Confirming if self.predecessors.is_empty() => return Poll::Ready(true),
                State::Confirming => return cx.propose(fenced(key, me)).map(|result| result.is_ok()),
            };
        }
    }

    fn command(&self, seen: u64) -> Command {
        let Registration { nexus, volume, gateway, session, renews, .. } = self.registration.clone();
        match renews {
            None => Command::Session(SessionCommand::Register { nexus, gateway, session, volume, seen }),
            Some(was) => Command::Session(SessionCommand::Renew { nexus, gateway, session, volume, was }),
        }
    }

    fn find_siblings(&self, now: Time, map: &ClusterMap) -> State {
        let (key, me) = identify(&self.registration);
        let found = match self.registration.renews {
            None => SiblingSessions::find(map, &key, self.registration.seen),
            // The first registration has handled the siblings, and the initiator has not logged in elsewhere since.
            Some(_) => SiblingSessions::default(),
        };
        let sibling = |(key, targets): (SessionKey, Vec<FenceTarget>)| {
            let session = *targets.last()?;
            Some(Sibling {
                targets,
                probe: Probe { session, ask_at: now },
                end: EndFenced::new(key, session),
            })
        };
        let siblings = found.open.into_iter().filter_map(sibling).collect();
        match found.is_overtaken {
            true => State::ProbingSelf(Probe { session: me, ask_at: now }, siblings),
            false => State::ProbingSiblings { siblings, until: now + LIVENESS_TIMEOUT },
        }
    }
}

impl Procedure for RegisterSession {
    type Action = SessionAction;
    type Outcome = Input;

    fn advance(&mut self, cx: &mut Context<'_, SessionAction>) -> Poll<Input> {
        let connection = self.connection;
        self.answer_login_at.take_if(|at| {
            cx.has_passed(*at) && cx.act(|reply| SessionAction::AnswerLogin(connection, reply)).is_ready()
        });
        self.register(cx).map(|may_write| match may_write {
            true => Input::SessionRegistered { connection, registration: self.registration.clone() },
            false => Input::SessionMoved(connection),
        })
    }
}

/// Polls a session's host until it says whether the initiator is alive, or goes down.
struct Probe {
    session: FenceTarget,
    ask_at: Time,
}

impl Probe {
    fn is_in_use(&mut self, cx: &mut Context<'_, SessionAction>) -> Poll<bool> {
        while cx.map.is_responsive(self.session.gateway.host) {
            ready!(cx.wait_until(self.ask_at));
            if !cx.has_passed(self.ask_at + QUERY_TIMEOUT)
                && let Some(is_alive) =
                    ready!(cx.act(|reply| SessionAction::IsInitiatorAlive(self.session, reply)))
            {
                return Poll::Ready(is_alive);
            }
            self.ask_at = cx.now + RETRY_DELAY;
        }
        Poll::Ready(false)
    }
}

/// Returns true if a session has died with an earlier daemon of its host. That host must not look up the session's
/// ID, because a new daemon reuses the IDs.
pub fn is_of_earlier_daemon(map: &ClusterMap, session: FenceTarget) -> bool {
    map.hosts.get(&session.gateway.host).is_none_or(|host| session.gateway.incarnation < host.incarnation)
}

/// Reports that a session has ended with no I/O in flight.
pub struct EndSession(Command);

impl EndSession {
    pub fn new(registration: &Registration) -> Self {
        let (key, session) = identify(registration);
        Self(ended(key, session))
    }
}

impl Procedure for EndSession {
    type Action = Infallible;
    type Outcome = ();

    fn advance(&mut self, cx: &mut Context<'_, Infallible>) -> Poll<()> {
        cx.propose(self.0.clone()).map(drop)
    }
}

/// Ends a fully fenced session in the map, unless its volume was deleted or a later login has replaced it.
pub(crate) struct EndFenced {
    key: SessionKey,
    session: FenceTarget,
    is_confirmed: bool,
}

impl EndFenced {
    pub(crate) fn new(key: SessionKey, session: FenceTarget) -> Self {
        Self { key, session, is_confirmed: false }
    }

    pub(crate) fn advance<A: Clone + PartialEq>(&mut self, cx: &mut Context<'_, A>) -> Poll<()> {
        if !self.is_confirmed && ready!(cx.propose(fenced(self.key.clone(), self.session))).is_err() {
            return Poll::Ready(());
        }
        self.is_confirmed = true;
        cx.propose(ended(self.key.clone(), self.session)).map(drop)
    }
}

/// The running procedures of a host's sessions, at most one per nexus and volume. Without this limit, an initiator
/// that keeps reconnecting during a loss of quorum would pile them up. `H` is the driver's handle of a procedure.
pub struct SessionProcedures<H>(BTreeMap<SessionKey, (SessionId, H)>);

impl<H> Default for SessionProcedures<H> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<H> SessionProcedures<H> {
    /// Returns true if a newer session of the nexus has a procedure. [`EndSession`] must not replace that one.
    pub fn is_superseded(&self, registration: &Registration) -> bool {
        self.0.get(&identify(registration).0).is_some_and(|(latest, _)| *latest != registration.session)
    }

    /// Records a session's procedure. Returns the earlier procedure of the nexus, which the driver must drop.
    pub fn replace(
        &mut self,
        registration: &Registration,
        handle: H,
        is_running: impl Fn(&H) -> bool,
    ) -> Option<H> {
        self.0.retain(|_, (_, handle)| is_running(handle));
        self.0.insert(identify(registration).0, (registration.session, handle)).map(|(_, earlier)| earlier)
    }
}

fn identify(registration: &Registration) -> (SessionKey, FenceTarget) {
    let Registration { nexus, volume, gateway, session, .. } = registration.clone();
    (SessionKey { nexus, volume }, FenceTarget { gateway, session })
}

fn fenced(
    SessionKey { nexus, volume }: SessionKey,
    FenceTarget { gateway, session }: FenceTarget,
) -> Command {
    Command::Session(SessionCommand::Fenced { nexus, gateway, session, volume })
}

fn ended(SessionKey { nexus, volume }: SessionKey, FenceTarget { gateway, session }: FenceTarget) -> Command {
    Command::Session(SessionCommand::End { nexus, gateway, session, volume })
}
