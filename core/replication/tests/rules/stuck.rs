//! Tests stalled activations and handovers, with copies that are unresponsive although their hosts are up.
//! Messages and store operations take no simulated time; only explicit waits do.

use crate::script::{GATEWAY, copy, key, milliseconds as ms, read, write};
use crate::store::Store;
use holdfast_replication::*;
use holdfast_types::*;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An owner with real replicas. Unlike the scripted copies, these keep their seals and leases when the owner changes.
struct Rig {
    now: Time,
    info: SegmentInfo,
    owner: Owner,
    copies: BTreeMap<HostId, (Replica, Store)>,
    /// Hosts whose disk no longer completes any operation.
    hung: BTreeSet<HostId>,
    /// A host whose disk fails every operation.
    failed: Option<HostId>,
    /// True if all messages to remote copies are dropped.
    mute: bool,
    proposals: Vec<(u64, SegmentCommand)>,
    takeover_candidates: Vec<HostId>,
    replies: Vec<SegmentResult>,
    events: Vec<ReplicationEvent>,
}

impl Rig {
    /// Creates copies on hosts 1 to `count`, with the first epoch granted to host 1.
    fn new(count: u16, hung: &[u16]) -> Rig {
        let members: Vec<ReplicaRef> = (1..=count).map(copy).collect();
        let owner = HostId(1);
        let owner_incarnation = ProcessIncarnation(1);
        let granted = Grant { epoch: Epoch(1), owner, owner_incarnation, set: members.clone() };
        let active = ActiveConfig { set: members.clone(), ..ActiveConfig::default() };
        let info = SegmentInfo { key: key(), active, granted, members: members.clone(), min_copies: 1 };
        let new = |r: &ReplicaRef| {
            let store = Store::default();
            let replica = Replica::new(Time(1), key(), *r, store.state(), ReplicaConfig::default());
            (r.host, (replica, store))
        };
        let copies = members.iter().map(new).collect();
        let hung = hung.iter().map(|n| HostId(*n)).collect();
        Rig::with(Time(1), info, copies, hung)
    }

    /// Starts the owner that `info` grants, with the given copies. The disks of the `hung` hosts complete nothing.
    fn with(
        now: Time,
        info: SegmentInfo,
        copies: BTreeMap<HostId, (Replica, Store)>,
        hung: BTreeSet<HostId>,
    ) -> Rig {
        let links: BTreeSet<HostId> = copies.keys().copied().collect();
        let mut out = Vec::new();
        let mut owner = Owner::new(now, info.granted.owner, &info, &links, OwnerConfig::default());
        owner.begin(now, &mut out);

        let proposals = Vec::new();
        let passed_on = Vec::new();
        let replies = Vec::new();
        let events = Vec::new();
        let mut rig = Rig {
            now,
            info,
            owner,
            copies,
            hung,
            failed: None,
            mute: false,
            proposals,
            takeover_candidates: passed_on,
            replies,
            events,
        };

        rig.process_outputs(out);
        rig
    }

    /// Returns a rig whose owner has waited for its turn for a minute.
    fn queued(count: u16, hung: &[u16]) -> Rig {
        let mut rig = Rig::new(count, hung);
        rig.proposals.clear();
        rig.info.granted.epoch = Epoch(2);
        let links = rig.copies.keys().copied().collect();
        rig.owner = Owner::new(rig.now, HostId(1), &rig.info, &links, OwnerConfig::default());
        rig.advance(ms(60_000));
        rig
    }

    /// Applies the last proposed grant and returns a rig with the new owner.
    fn granted(mut self) -> Rig {
        let Some((_, SegmentCommand::Grant { expect, owner, owner_incarnation, set, .. })) =
            self.proposals.pop()
        else {
            panic!("no grant was proposed");
        };
        assert_eq!(expect, self.info.granted.epoch);
        self.info.granted = Grant { epoch: Epoch(expect.0 + 1), owner, owner_incarnation, set };
        Rig::with(self.now, self.info, self.copies, self.hung)
    }

    fn call(&mut self, call: impl FnOnce(&mut Owner, Time, &mut Vec<OwnerOutput>)) {
        let mut out = Vec::new();
        call(&mut self.owner, self.now, &mut out);
        self.owner.pump(self.now, &mut out);
        self.process_outputs(out);
    }

    fn process_outputs(&mut self, out: Vec<OwnerOutput>) {
        let now = self.now;
        let me = self.info.granted.owner;
        let mut work: VecDeque<OwnerOutput> = out.into();

        while let Some(order) = work.pop_front() {
            let mut more = Vec::new();
            match order {
                OwnerOutput::Send { to, message } => {
                    for answer in self.deliver(me, to, message) {
                        self.owner.receive(now, to, answer, &mut more);
                    }
                }
                OwnerOutput::Store { number, .. } if self.failed == Some(me) => {
                    let failed = StoreOutcome::Refused(StoreRefusal::Failed);
                    self.owner.stored(now, number, failed, &mut more);
                }
                OwnerOutput::Store { number, order } if !self.hung.contains(&me) => {
                    let (_, store) = self.copies.get_mut(&me).expect("the owner has a copy");
                    if let Some(outcome) = store.order(order, &mut Vec::new()) {
                        self.owner.stored(now, number, outcome, &mut more);
                    }
                }
                OwnerOutput::Propose { number, command } => self.proposals.push((number, command)),
                OwnerOutput::Event(event) => self.events.push(event),
                OwnerOutput::RequestTakeover { hosts } => self.takeover_candidates = hosts,
                OwnerOutput::Reply { reply, .. } => self.replies.push(reply.result),
                _ => {}
            }

            self.owner.pump(now, &mut more);
            work.extend(more);
        }
    }

    /// Delivers a message to a copy and returns its replies.
    fn deliver(&mut self, from: HostId, to: HostId, message: Envelope) -> Vec<Envelope> {
        let now = self.now;
        let hung = self.hung.contains(&to);
        let failed = self.failed == Some(to);
        if self.mute && to != from {
            return Vec::new();
        }

        let (replica, store) = self.copies.get_mut(&to).expect("only members are spoken to");
        let mut out = Vec::new();
        let mut answers = Vec::new();
        replica.receive(now, from, message, &mut out);

        while !out.is_empty() {
            for order in std::mem::take(&mut out) {
                match order {
                    ReplicaOutput::Send { message, .. } => answers.push(message),
                    ReplicaOutput::Store { number, .. } if failed => {
                        replica.stored(now, number, StoreOutcome::Refused(StoreRefusal::Failed), &mut out);
                    }
                    ReplicaOutput::Store { number, order } if !hung => {
                        if let Some(outcome) = store.order(order, &mut Vec::new()) {
                            replica.stored(now, number, outcome, &mut out);
                        }
                    }
                    ReplicaOutput::Store { .. } | ReplicaOutput::Event(_) => {}
                }
            }
        }

        answers
    }

    fn advance(&mut self, span: Duration) {
        let end = self.now + span;
        while let Some(at) = self.owner.next_timer().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.call(|owner, now, out| owner.timer(now, out));
        }
        self.now = end;
    }

    /// Accepts the last activation proposal on behalf of the control plane.
    fn activate(&mut self) {
        let (number, command) = self.proposals.pop().expect("an activation was proposed");
        let SegmentCommand::Activated { epoch, tail, .. } = command else { panic!("{command:?}") };
        self.info.active = ActiveConfig { epoch, set: self.info.granted.set.clone(), tail };
        self.call(|owner, now, out| owner.control(now, number, SegmentCommandResult::Done, out));
    }

    fn read(&mut self, seq: u64) {
        self.call(|owner, now, out| owner.request(now, GATEWAY.host, read(seq), out));
    }

    fn write(&mut self, seq: u64) {
        self.call(|owner, now, out| owner.request(now, GATEWAY.host, write(seq, 7), out));
    }

    fn sets(&self) -> Vec<(HostId, Vec<u16>)> {
        let of = |c: &SegmentCommand| match c {
            SegmentCommand::Grant { owner, set, .. } => {
                Some((*owner, set.iter().map(|r| r.host.0).collect()))
            }
            SegmentCommand::Activated { .. } => None,
        };
        self.proposals.iter().filter_map(|(_, c)| of(c)).collect()
    }
}

#[test]
fn with_two_copies_activation_drops_a_hung_disk_within_a_second() {
    let mut rig = Rig::new(2, &[2]);
    rig.advance(ms(700));
    assert!(rig.proposals.is_empty(), "a slow disk gets its time");
    rig.advance(ms(200));
    assert_eq!(rig.sets(), [(HostId(1), vec![1])]);
    let mut rig = rig.granted();
    rig.activate();
    rig.read(1);
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
}

#[test]
fn an_owner_with_a_hung_disk_hands_over_to_a_responsive_host() {
    let mut rig = Rig::new(3, &[1]);
    rig.advance(ms(900));
    assert_eq!(rig.takeover_candidates, [HostId(2), HostId(3)]);
    rig.call(|owner, now, out| owner.propose_takeover(now, HostId(2), ProcessIncarnation(1), out));
    assert_eq!(rig.sets(), [(HostId(2), vec![1, 2, 3])]);
    let mut rig = rig.granted();
    rig.activate();
    rig.read(1);
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
}

#[test]
fn an_owner_with_an_incomplete_copy_is_replaced_and_its_copy_dropped() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();

    // Host 1 restarts, and its store reports the copy as incomplete.
    let (_, mut store) = rig.copies.remove(&HostId(1)).expect("it is there");
    store.order(StoreOrder::Reset { base: store.state().last, sealed: Epoch(1) }, &mut Vec::new());
    let replica = Replica::new(rig.now, key(), copy(1), store.state(), ReplicaConfig::default());
    rig.copies.insert(HostId(1), (replica, store));

    let owner = HostId(1);
    let owner_incarnation = ProcessIncarnation(2);
    rig.info.granted = Grant { epoch: Epoch(2), owner, owner_incarnation, set: rig.info.granted.set.clone() };
    let mut rig = Rig::with(rig.now, rig.info, rig.copies, rig.hung);
    rig.advance(ms(2000));

    assert!(rig.proposals.is_empty(), "it must not serve: {:?}", rig.proposals);
    assert!(rig.events.contains(&ReplicationEvent::OwnCopyIncomplete));
    assert_eq!(rig.takeover_candidates, [HostId(2), HostId(3)]);

    rig.call(|owner, now, out| owner.propose_takeover(now, HostId(2), ProcessIncarnation(1), out));
    let mut rig = rig.granted();
    rig.advance(ms(1500));
    rig.activate();
    rig.read(1);
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);

    rig.advance(ms(100));
    assert_eq!(rig.sets(), [(HostId(2), vec![2, 3])]);
}

#[test]
fn an_owner_with_a_failed_disk_hands_over_without_failing_a_read() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();
    rig.read(1);
    rig.failed = Some(HostId(1));
    rig.read(2);
    assert_eq!(rig.replies.len(), 1, "{:?}", rig.replies);
    rig.advance(ms(1000));
    assert_eq!((rig.replies.len(), &rig.takeover_candidates[..]), (1, &[HostId(2), HostId(3)][..]));
    rig.call(|owner, now, out| owner.propose_takeover(now, HostId(2), ProcessIncarnation(1), out));
    let failed = rig.failed;
    let mut rig = rig.granted();
    rig.failed = failed;
    rig.advance(ms(1500));
    rig.activate();
    rig.read(2);
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
}

#[test]
fn an_owner_with_a_silent_disk_hands_over_and_releases_its_leases() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();
    rig.read(1);
    rig.hung.insert(HostId(1));
    rig.read(2);
    rig.advance(ms(1500));
    assert!(rig.takeover_candidates.is_empty() && rig.replies.len() == 1, "nobody knows yet");
    rig.call(|owner, _, _| owner.disk_silent(true));
    rig.advance(ms(0));
    assert_eq!(rig.takeover_candidates, [HostId(2), HostId(3)]);
    rig.call(|owner, now, out| owner.propose_takeover(now, HostId(2), ProcessIncarnation(1), out));
    let mut rig = rig.granted();
    rig.activate();
    rig.read(2);
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
}

#[test]
fn an_owner_whose_disk_answers_again_in_time_keeps_the_segment() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();
    rig.call(|owner, _, _| owner.disk_silent(true));
    rig.call(|owner, _, _| owner.disk_silent(false));
    rig.advance(ms(5000));
    assert!(rig.takeover_candidates.is_empty());
}

#[test]
fn with_two_copies_the_other_host_takes_over_from_a_hung_disk() {
    let mut rig = Rig::new(2, &[]);
    rig.activate();
    rig.write(1);
    rig.hung.insert(HostId(1));
    rig.write(2);
    assert_eq!(rig.replies.len(), 1, "both copies have it before it is acknowledged");
    rig.advance(ms(800));
    rig.call(|owner, _, _| owner.disk_silent(true));
    rig.advance(ms(0));
    assert_eq!(rig.takeover_candidates, [HostId(2)]);
    rig.call(|owner, now, out| owner.propose_takeover(now, HostId(2), ProcessIncarnation(1), out));
    let mut rig = rig.granted();
    rig.advance(ms(900));
    assert_eq!(rig.sets(), [(HostId(2), vec![2])]);
    let mut rig = rig.granted();
    rig.activate();
    rig.write(2);
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
}

#[test]
fn an_owner_on_a_silent_disk_stays_where_the_others_could_not_seal_without_it() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();
    rig.write(1);
    rig.hung.extend([HostId(1), HostId(3)]);
    rig.call(|owner, now, out| owner.link(now, HostId(3), false, out));
    rig.write(2);
    rig.call(|owner, _, _| owner.disk_silent(true));
    rig.advance(Duration::from_secs(9));
    assert_eq!((rig.takeover_candidates.len(), rig.replies.len()), (0, 1));
}

#[test]
fn activation_never_drops_two_hung_copies_of_three() {
    let mut rig = Rig::new(3, &[2, 3]);
    rig.advance(Duration::from_secs(10));
    assert!(rig.proposals.is_empty() && rig.takeover_candidates.is_empty(), "{:?}", rig.proposals);
}

/// A new owner must activate without a copy that needs trimmed records, because a resync is only possible in
/// an active epoch. Here, host 3 falls behind on a hung disk, and the owner dies before it can drop that
/// copy. Host 2 has all the data and takes over.
#[test]
fn activation_does_not_wait_for_a_copy_that_is_too_far_behind() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();
    rig.hung = BTreeSet::from([HostId(3)]);
    (1..=3).for_each(|seq| rig.write(seq));
    rig.advance(ms(500));
    assert_eq!(rig.replies.len(), 3, "two of three have it");

    // The owner, host 1, is down. Host 2 has trimmed the records that host 3 needs.
    let mut copies = BTreeMap::new();
    for (host, (_, mut store)) in rig.copies {
        if host == HostId(2) {
            store.trim();
        }
        let replica = Replica::new(rig.now, key(), copy(host.0), store.state(), ReplicaConfig::default());
        copies.insert(host, (replica, store));
    }

    // Grant epoch 2 to host 2. It must propose a set that holds only its own copy.
    let owner = HostId(2);
    let owner_incarnation = ProcessIncarnation(1);
    rig.info.granted = Grant { epoch: Epoch(2), owner, owner_incarnation, set: rig.info.granted.set.clone() };
    let mut rig = Rig::with(rig.now, rig.info, copies, BTreeSet::from([HostId(1)]));
    rig.advance(ms(900));
    assert_eq!(rig.sets(), [(HostId(2), vec![2])]);

    let leaves = |e: &ReplicationEvent| match e {
        ReplicationEvent::Dropping { replica, why, .. } => Some((replica.host.0, *why)),
        _ => None,
    };
    let left: Vec<_> = rig.events.iter().filter_map(leaves).collect();
    assert_eq!(left, [(1, DropReason::Stuck), (3, DropReason::TooFarBehind)]);

    // Once that set is granted, the owner activates and serves a read.
    let mut rig = rig.granted();
    rig.advance(ms(1500));
    rig.activate();
    rig.read(9);
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
}

#[test]
fn one_silent_copy_of_three_causes_no_delay() {
    let mut rig = Rig::new(3, &[3]);
    assert_eq!(rig.now, Time(1));
    rig.activate();
    rig.read(1);
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
}

#[test]
fn after_a_hand_over_the_next_owner_does_not_wait_for_leases() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();
    rig.read(1);
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
    rig.call(|o, now, out| {
        o.propose_owner(now, HostId(2), ProcessIncarnation(1), GrantReason::Handover, out)
    });
    // Further reads wait, because the leases were released.
    rig.read(2);
    assert_eq!(rig.replies.len(), 1);
    let mut rig = rig.granted();
    rig.activate();
    rig.read(2);
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
}

#[test]
fn a_takeover_without_a_hand_over_waits_for_the_leases() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();
    rig.read(1);
    let owner = HostId(2);
    let owner_incarnation = ProcessIncarnation(1);
    rig.info.granted = Grant { epoch: Epoch(2), owner, owner_incarnation, set: rig.info.granted.set.clone() };
    let mut rig = Rig::with(rig.now, rig.info, rig.copies, rig.hung);
    rig.advance(ms(900));
    assert!(rig.proposals.is_empty(), "the old owner may still read");
    rig.advance(ms(200));
    rig.activate();
}

#[test]
fn a_hand_over_that_control_does_not_answer_lets_reads_continue() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();
    rig.call(|o, now, out| {
        o.propose_owner(now, HostId(2), ProcessIncarnation(1), GrantReason::FollowIo, out)
    });
    rig.read(1);
    assert!(rig.replies.is_empty());
    rig.advance(ms(250));
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
}

#[test]
fn a_hand_over_that_control_refuses_lets_reads_continue_at_once() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();
    rig.call(|o, now, out| {
        o.propose_owner(now, HostId(2), ProcessIncarnation(1), GrantReason::Handover, out)
    });
    rig.read(1);
    let (number, _) = rig.proposals.pop().expect("a grant was proposed");
    rig.call(|owner, now, out| owner.control(now, number, SegmentCommandResult::Refused, out));
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
}

#[test]
fn a_restarted_copy_grants_no_lease_but_reads_continue() {
    let mut rig = Rig::new(2, &[]);
    rig.activate();
    // Host 2 restarts and has forgotten its leases, so it grants none for a second. A read must still
    // succeed, because the refusal confirms that no newer owner exists.
    let (_, store) = rig.copies.remove(&HostId(2)).expect("it is there");
    let replica = Replica::new(rig.now, key(), copy(2), store.state(), ReplicaConfig::default());
    rig.copies.insert(HostId(2), (replica, store));
    rig.read(1);
    assert!(matches!(rig.replies[..], [SegmentResult::Ok(_)]), "{:?}", rig.replies);
    // Without a lease, each read needs a new confirmation from host 2. The next read must therefore wait
    // while messages to that host are dropped.
    rig.mute = true;
    rig.advance(ms(100));
    rig.read(2);
    rig.advance(ms(100));
    assert_eq!(rig.replies.len(), 1, "an answer from before a read proves nothing for it");
    rig.mute = false;
    rig.advance(ms(100));
    assert_eq!(rig.replies.len(), 2);
}

#[test]
fn a_drop_is_reported_once_even_if_its_proposal_is_retried() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();
    let said = |rig: &Rig| {
        let leaves = |e: &&ReplicationEvent| matches!(e, ReplicationEvent::Dropping { .. });
        rig.events.iter().filter(leaves).count()
    };
    for times in 1..=2 {
        rig.call(|owner, now, out| owner.link(now, HostId(3), false, out));
        let mut asked = 0;
        while asked < 20 {
            rig.advance(ms(100));
            for (number, _) in std::mem::take(&mut rig.proposals) {
                asked += 1;
                rig.call(|o, now, out| o.control(now, number, SegmentCommandResult::Unknown, out));
            }
        }
        assert_eq!(said(&rig), times);
        // The copy returns before the drop is recorded. Its next outage is reported as a new event.
        rig.call(|owner, now, out| owner.link(now, HostId(3), true, out));
        rig.advance(ms(500));
        assert_eq!(said(&rig), times);
    }
}

#[test]
fn the_wait_for_a_turn_does_not_count_against_a_slow_disk() {
    let mut rig = Rig::queued(2, &[2]);
    rig.call(|owner, now, out| owner.begin(now, out));
    rig.advance(ms(700));
    assert_eq!(rig.sets(), []);

    rig.advance(ms(200));
    assert_eq!(rig.sets(), [(HostId(1), vec![1])]);
}

#[test]
fn a_sessions_fence_or_a_check_skips_the_queue_but_a_gateways_fence_does_not() {
    let mut rig = Rig::queued(3, &[]);
    rig.call(|owner, now, out| owner.fence(now, GATEWAY, None, out));
    assert_eq!(rig.owner.queued_work(), Some(QueuedWork::Activation));
    rig.call(|owner, now, out| owner.fence(now, GATEWAY, Some(SessionId(1)), out));
    assert!(rig.owner.uses_turn());

    let mut rig = Rig::queued(3, &[]);
    rig.owner.start_check(rig.now, ms(0), &mut Vec::new());
    assert!(rig.owner.uses_turn());
}

#[test]
fn an_idle_owner_drops_a_copy_only_in_its_turn() {
    let mut rig = Rig::new(3, &[]);
    rig.activate();
    rig.owner.set_turn(false);

    rig.call(|owner, now, out| owner.link(now, HostId(3), false, out));
    rig.advance(ms(60_000));
    assert_eq!(rig.sets(), []);
    assert_eq!(rig.owner.queued_work(), Some(QueuedWork::Grant { copies: 3 }));
    assert_eq!(rig.owner.next_timer(), None);

    rig.owner.set_turn(true);
    rig.call(|owner, now, out| owner.begin(now, out));
    assert_eq!(rig.sets(), [(HostId(1), vec![1, 2])]);
    assert!(rig.owner.uses_turn());

    let (number, _) = rig.proposals.pop().expect("the drop was proposed");
    rig.call(|owner, now, out| owner.control(now, number, SegmentCommandResult::Refused, out));
    assert!(!rig.owner.uses_turn());
}

#[test]
fn a_drop_for_which_a_write_a_read_or_a_fence_waits_needs_no_turn() {
    let clients: [fn(&mut Rig); 3] = [
        |rig| rig.write(1),
        |rig| rig.read(1),
        |rig| rig.call(|owner, now, out| owner.fence(now, GATEWAY, Some(SessionId(1)), out)),
    ];
    for (index, client) in clients.into_iter().enumerate() {
        let mut rig = Rig::new(2, &[]);
        rig.activate();
        rig.owner.set_turn(false);
        rig.advance(ms(5000));

        rig.mute = true;
        rig.call(|owner, now, out| owner.link(now, HostId(2), false, out));
        client(&mut rig);
        rig.advance(ms(2000));

        assert_eq!(rig.sets(), [(HostId(1), vec![1])], "client {index}");
    }
}
