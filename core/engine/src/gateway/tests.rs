//! Tests the gateway against a scripted owner.

use super::*;
use alloc::vec;
use bytes::Bytes;
use holdfast_cluster::{ClusterMap, VolumeWriter};
use holdfast_scsi::Access;
use holdfast_types::{BlockReply, SegmentIncarnation};

const VOLUME: VolumeId = VolumeId(1);
const SESSION: SessionId = SessionId(1);

fn key(index: u32) -> SegmentKey {
    SegmentKey { segment: SegmentId { volume: VOLUME, index }, incarnation: SegmentIncarnation(0) }
}

fn route(host: u16, epoch: u64) -> Route {
    Route { owner: HostId(host), epoch: Epoch(epoch) }
}

fn started() -> Gateway {
    let mut gateway = Gateway::new(HostId(1));
    let mut out = Vec::new();
    gateway.renew(ProcessIncarnation(7));
    gateway.link(Time(0), HostId(2), true, &mut out);
    gateway.link(Time(0), HostId(3), true, &mut out);
    assert!(out.is_empty());
    gateway
}

fn origin(session: SessionId, tag: u64) -> Origin {
    Origin { session, tag, generation: Generation::NONE }
}

fn submit(gateway: &mut Gateway, tag: u64, request: BlockRequest) -> Vec<GatewayOutput> {
    let mut out = Vec::new();
    let find = |s: SegmentId| Some(key(s.index));
    gateway.submit(Time(0), origin(SESSION, tag), (VOLUME, Some(1 << 31)), request, find, &mut out);
    out
}

fn write(gateway: &mut Gateway, tag: u64) -> Vec<GatewayOutput> {
    submit(gateway, tag, BlockRequest::Write { offset: 0, data: vec![Bytes::from_static(&[1; 512])] })
}

fn sent(actions: &[GatewayOutput]) -> Vec<(u16, u64, u64)> {
    let one = |a: &GatewayOutput| match a {
        GatewayOutput::Send { to, request } => Some((to.0, request.id.seq, request.low)),
        _ => None,
    };
    actions.iter().filter_map(one).collect()
}

fn answer(gateway: &mut Gateway, seq: u64, result: SegmentResult) -> Vec<GatewayOutput> {
    let id = RequestId { gateway: gateway.id, seq };
    let mut out = Vec::new();
    let reply = SegmentReply { id, segment: key(0), epoch: Epoch(1), result };
    gateway.reply(Time(0), reply, &mut out);
    out
}

#[test]
fn a_request_waits_until_its_segment_has_an_owner() {
    let mut gateway = started();
    assert!(write(&mut gateway, 9).is_empty());
    let mut out = Vec::new();
    gateway.route(Time(1), key(0), route(2, 1), &mut out);
    assert_eq!(sent(&out), [(2, 1, 1)]);
    let out = answer(&mut gateway, 1, SegmentResult::Ok(BlockReply::Done));
    assert!(matches!(out[..], [GatewayOutput::Complete { tag: 9, result: Ok(BlockReply::Done), .. }]));
}

#[test]
fn only_segments_with_unanswered_requests_are_busy() {
    let mut gateway = started();
    (0..100).for_each(|index| gateway.route(Time(0), key(index), route(2, 1), &mut Vec::new()));
    write(&mut gateway, 1);
    assert_eq!(gateway.busy.len(), 1);
    answer(&mut gateway, 1, SegmentResult::Ok(BlockReply::Done));
    assert!(gateway.busy.is_empty());
    write(&mut gateway, 2);
    gateway.session_closed(Time(0), SESSION, &mut Vec::new());
    assert!(gateway.busy.is_empty());
}

#[test]
fn a_new_grant_resends_unanswered_requests_with_the_same_id() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    assert_eq!(sent(&write(&mut gateway, 1)), [(2, 1, 1)]);
    assert_eq!(sent(&write(&mut gateway, 2)), [(2, 2, 1)]);
    answer(&mut gateway, 1, SegmentResult::Ok(BlockReply::Done));
    let mut out = Vec::new();
    gateway.route(Time(1), key(0), route(3, 2), &mut out);
    assert_eq!(sent(&out), [(3, 2, 2)]);
}

#[test]
fn requests_are_resent_when_a_lost_link_returns() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 1);
    let mut out = Vec::new();
    gateway.link(Time(1), HostId(2), false, &mut out);
    assert!(out.is_empty());
    gateway.link(Time(2), HostId(2), true, &mut out);
    assert_eq!(sent(&out), [(2, 1, 1)]);
}

#[test]
fn requests_are_resent_when_the_owner_reconnects() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 1);
    let mut out = Vec::new();
    gateway.peer_up(Time(1), HostId(3), &mut out);
    assert!(out.is_empty());
    gateway.peer_up(Time(1), HostId(2), &mut out);
    assert_eq!(sent(&out), [(2, 1, 1)]);
    // While the owner is unreachable, the resend waits for the link.
    gateway.link(Time(2), HostId(2), false, &mut Vec::new());
    out.clear();
    let later = Time(3) + RECONNECT_PAUSE;
    gateway.peer_up(later, HostId(2), &mut out);
    assert!(out.is_empty());
    gateway.link(later, HostId(2), true, &mut out);
    assert_eq!(sent(&out), [(2, 1, 1)]);
    // The reconnections of the owner's other shards together cause only one more resend.
    out.clear();
    (0..7).for_each(|_| gateway.peer_up(later, HostId(2), &mut out));
    assert_eq!(gateway.next_timer(), Some(later + RECONNECT_PAUSE));
    gateway.timer(later + RECONNECT_PAUSE, &mut out);
    assert_eq!(sent(&out), [(2, 1, 1)]);
}

#[test]
fn a_not_owner_reply_is_retried_after_a_delay() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 1);
    assert!(answer(&mut gateway, 1, SegmentResult::NotOwner).is_empty());
    let at = gateway.next_timer().unwrap();
    let mut out = Vec::new();
    gateway.timer(at, &mut out);
    assert_eq!(sent(&out), [(2, 1, 1)]);
}

#[test]
fn a_fenced_gateway_continues_under_its_new_id() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 1);
    assert!(matches!(answer(&mut gateway, 1, SegmentResult::Fenced)[..], [GatewayOutput::Renew]));
    let mut out = Vec::new();
    gateway.renew(ProcessIncarnation(8));
    gateway.send_all(Time(1), &mut out);
    let [GatewayOutput::Send { request, .. }] = &out[..] else { panic!("{out:?}") };
    assert_eq!(request.id.gateway.incarnation, ProcessIncarnation(8));
}

/// A new incarnation must not write until the previous incarnation's writes are answered. Its first write
/// makes the owner forget the previous incarnation and ignore its retries.
#[test]
fn writes_of_a_new_incarnation_wait_for_those_of_the_previous_one() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 1);
    let earlier = RequestId { gateway: gateway.id, seq: 1 };
    gateway.renew(ProcessIncarnation(8));
    assert!(write(&mut gateway, 2).is_empty());
    assert_eq!(
        submit(&mut gateway, 3, BlockRequest::Read { offset: 0, len: 512 }).len(),
        1,
        "a read goes on"
    );
    let result = SegmentResult::Ok(BlockReply::Done);
    let mut out = Vec::new();
    gateway.reply(Time(1), SegmentReply { id: earlier, segment: key(0), epoch: Epoch(1), result }, &mut out);
    assert_eq!(sent(&out), [(2, 1, 1)]);
}

#[test]
fn a_superseded_session_ends_without_a_reply_and_the_gateway_continues() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 1);
    let out = answer(&mut gateway, 1, SegmentResult::Failed(BlockError::Fenced));
    assert!(matches!(out[..], [GatewayOutput::Moved(SESSION)]), "{out:?}");
    gateway.session_closed(Time(1), SESSION, &mut Vec::new());
    let mut out = Vec::new();
    let request = BlockRequest::Write { offset: 0, data: vec![Bytes::from_static(&[1; 512])] };
    let other = SessionId(2);
    let find = |s: SegmentId| Some(key(s.index));
    gateway.submit(Time(1), origin(other, 1), (VOLUME, Some(1 << 31)), request, find, &mut out);
    assert_eq!(sent(&out), [(2, 2, 2)], "under the same run, and nothing of the old session");
}

#[test]
fn a_fenced_gateway_sends_nothing_and_requests_a_new_incarnation_once() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    let mut out = Vec::new();
    gateway.end_incarnation(&mut out);
    gateway.end_incarnation(&mut out);
    assert!(matches!(out[..], [GatewayOutput::Renew]), "{out:?}");
    assert!(write(&mut gateway, 1).is_empty());
}

#[test]
fn a_flush_is_answered_after_the_writes_before_it() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 1);
    assert!(submit(&mut gateway, 2, BlockRequest::Flush).is_empty());
    let out = answer(&mut gateway, 1, SegmentResult::Ok(BlockReply::Done));
    let tags: Vec<u64> = out
        .iter()
        .map(|a| match a {
            GatewayOutput::Complete { tag, .. } => *tag,
            _ => {
                panic!("nothing to send")
            }
        })
        .collect();
    assert_eq!(tags, [1, 2]);
}

#[test]
fn the_range_of_pending_sequence_numbers_is_bounded() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    let sent_now: usize = (0..WRITE_SEQ_WINDOW + 50).map(|tag| write(&mut gateway, tag).len()).sum();
    assert_eq!(sent_now as u64, WRITE_SEQ_WINDOW);
    let out = answer(&mut gateway, 1, SegmentResult::Ok(BlockReply::Done));
    assert_eq!(sent(&out).len(), 1);
}

#[test]
fn a_closed_session_leaves_nothing_behind() {
    let mut gateway = started();
    write(&mut gateway, 1);
    gateway.session_closed(Time(0), SESSION, &mut Vec::new());
    assert_eq!(gateway.in_flight(), 0);
    let mut out = Vec::new();
    gateway.route(Time(1), key(0), route(2, 1), &mut out);
    assert!(out.is_empty());
}

#[test]
fn a_deleted_volume_answers_gone() {
    let mut gateway = started();
    write(&mut gateway, 1);
    let mut out = Vec::new();
    gateway.segment_removed(Time(0), key(0), BlockError::Gone, &mut out);
    assert!(matches!(out[..], [GatewayOutput::Complete { tag: 1, result: Err(BlockError::Gone), .. }]));
}

#[test]
fn a_held_session_waits_and_lets_others_pass() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    gateway.hold(SESSION);
    assert!(write(&mut gateway, 1).is_empty());
    let mut out = Vec::new();
    let request = BlockRequest::Read { offset: 0, len: 512 };
    gateway.submit(
        Time(0),
        origin(SessionId(2), 1),
        (VOLUME, Some(1 << 31)),
        request,
        |s| Some(key(s.index)),
        &mut out,
    );
    assert_eq!(sent(&out), [(2, READ_SEQ_BASE + 1, 1)]);
    out.clear();
    gateway.release(Time(1), SESSION, &mut out);
    assert_eq!(sent(&out), [(2, 1, 1)]);
}

#[test]
fn reads_pass_any_number_of_writes_that_wait() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    (0..WRITE_SEQ_WINDOW + 50).for_each(|tag| drop(write(&mut gateway, tag)));
    let read = |gateway: &mut Gateway, tag| submit(gateway, tag, BlockRequest::Read { offset: 0, len: 512 });
    for n in 1..2 * WRITE_SEQ_WINDOW {
        assert_eq!(sent(&read(&mut gateway, 1000 + n)), [(2, READ_SEQ_BASE + n, 1)]);
        let out = answer(&mut gateway, READ_SEQ_BASE + n, SegmentResult::Ok(BlockReply::Data(Vec::new())));
        assert_eq!(out.len(), 1, "{out:?}");
    }
}

#[test]
fn a_failure_counts_only_when_no_later_owner_was_asked_since() {
    let mut gateway = started();
    let no_space = || SegmentResult::Failed(BlockError::NoSpace);
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 1);
    gateway.route(Time(1), key(0), route(3, 2), &mut Vec::new());
    assert!(answer(&mut gateway, 1, no_space()).is_empty());
    assert_eq!(answer(&mut gateway, 1, SegmentResult::Ok(BlockReply::Done)).len(), 1);
    // A failed request is not retried, and the next request gets the next sequence number.
    gateway.route(Time(2), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 2);
    let out = answer(&mut gateway, 2, no_space());
    assert!(
        matches!(out[..], [GatewayOutput::Complete { tag: 2, result: Err(BlockError::NoSpace), .. }]),
        "{out:?}"
    );
    assert_eq!(sent(&write(&mut gateway, 3)), [(2, 3, 3)]);
}

#[test]
fn an_abandoned_write_is_retried_until_its_outcome_is_known() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 1);
    assert!(submit(&mut gateway, 2, BlockRequest::Flush).is_empty());
    let mut out = Vec::new();
    gateway.abandon(Time(1), SESSION, 1, &mut out);
    assert!(matches!(out[..], [GatewayOutput::Complete { tag: 2, .. }]), "no flush waits for it: {out:?}");
    out.clear();
    gateway.peer_up(Time(1), HostId(2), &mut out);
    assert_eq!(
        sent(&out),
        [(2, 1, 1)],
        "its first copy may arrive late: under the same number it lands once"
    );
    assert!(answer(&mut gateway, 1, SegmentResult::NotOwner).is_empty());
    out.clear();
    gateway.route(Time(2), key(0), route(3, 2), &mut out);
    assert_eq!(sent(&out), [(3, 1, 1)]);
    let out = answer(&mut gateway, 1, SegmentResult::Ok(BlockReply::Done));
    assert!(matches!(out[..], [GatewayOutput::Complete { tag: 1, .. }]), "it has ended: {out:?}");
}

#[test]
fn an_abandoned_unsent_write_is_never_sent() {
    for routed in [false, true] {
        let mut gateway = started();
        if routed {
            gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
            gateway.link(Time(0), HostId(2), false, &mut Vec::new());
        }
        write(&mut gateway, 1);
        let mut out = Vec::new();
        gateway.abandon(Time(1), SESSION, 1, &mut out);
        gateway.route(Time(2), key(0), route(3, 2), &mut out);
        let [GatewayOutput::Send { to: HostId(3), request }] = &out[..] else { panic!("{out:?}") };
        assert_eq!(
            (request.id.seq, &request.op),
            (READ_SEQ_BASE + 1, &SegmentOp::Read { offset: 0, len: 512 })
        );
        let out = answer(&mut gateway, READ_SEQ_BASE + 1, SegmentResult::Ok(BlockReply::Data(Vec::new())));
        assert!(
            matches!(out[..], [GatewayOutput::Complete { tag: 1, .. }]),
            "the segment is served: {out:?}"
        );
    }
}

#[test]
fn an_abandoned_write_is_not_resent_under_the_next_incarnation() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 1);
    gateway.abandon(Time(1), SESSION, 1, &mut Vec::new());
    answer(&mut gateway, 1, SegmentResult::Fenced);
    gateway.renew(ProcessIncarnation(9));
    let mut out = Vec::new();
    gateway.send_all(Time(2), &mut out);
    let [GatewayOutput::Send { request, .. }] = &out[..] else { panic!("{out:?}") };
    assert!(request.op.is_read(), "{request:?}");
}

fn generations(actions: &[GatewayOutput]) -> Vec<u64> {
    let one = |a: &GatewayOutput| match a {
        GatewayOutput::Send { request, .. } => Some(request.generation.0),
        _ => None,
    };
    actions.iter().filter_map(one).collect()
}

fn admit(gateway: &mut Gateway, generation: Option<u64>) -> Vec<GatewayOutput> {
    let mut out = Vec::new();
    gateway.admit(Time(1), SESSION, generation.map(Generation), &mut out);
    out
}

#[test]
fn a_process_is_served_only_while_it_holds_its_vms_disks() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    assert!(admit(&mut gateway, None).is_empty());
    assert!(write(&mut gateway, 1).is_empty(), "control does not name it yet");
    assert_eq!(generations(&admit(&mut gateway, Some(5))), [5]);
    assert_eq!(generations(&write(&mut gateway, 2)), [5]);
    admit(&mut gateway, None);
    assert!(write(&mut gateway, 3).is_empty(), "another process has them");
    // The owner rejects the VM process's two writes in flight. The gateway must keep them pending instead of
    // failing them.
    assert!(answer(&mut gateway, 1, SegmentResult::Superseded { by: Generation(8) }).is_empty());
    assert!(answer(&mut gateway, 2, SegmentResult::Superseded { by: Generation(8) }).is_empty());
    assert_eq!(gateway.in_flight(), 3, "no request has failed");
    // The process gets its disks back under a new generation, as after a failed migration. All three pending
    // writes must be sent with that generation.
    assert_eq!(generations(&admit(&mut gateway, Some(9))), [9, 9, 9]);
    assert!(admit(&mut gateway, Some(9)).is_empty(), "that is no news");
}

#[test]
fn a_migration_target_can_read_and_its_writes_wait() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    admit(&mut gateway, None);
    let read = BlockRequest::Read { offset: 0, len: 512 };
    assert!(submit(&mut gateway, 1, read).is_empty(), "this host does not know of the move yet");
    assert_eq!(generations(&admit(&mut gateway, Some(0))), [0], "as a bystander reads");
    assert!(write(&mut gateway, 2).is_empty());
    assert!(admit(&mut gateway, Some(0)).is_empty());
    assert_eq!(generations(&admit(&mut gateway, Some(7))), [7, 7], "the read was not answered yet");
}

#[test]
fn a_refusal_that_comes_after_the_disks_were_given_back_is_ignored() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    admit(&mut gateway, Some(5));
    write(&mut gateway, 1);
    assert_eq!(generations(&admit(&mut gateway, Some(9))), [9], "asked again");
    assert!(answer(&mut gateway, 1, SegmentResult::Superseded { by: Generation(8) }).is_empty());
    let done = answer(&mut gateway, 1, SegmentResult::Ok(BlockReply::Done));
    assert!(matches!(done[..], [GatewayOutput::Complete { tag: 1, result: Ok(_), .. }]));
}

/// Lets generation 8 supersede a client's write and read, and reviews them with a map of the given version. Returns the
/// generations of the resent requests, and the errors of the failed ones.
fn review(version: u64, writer: VolumeWriter, denied: &[Access]) -> (Vec<u64>, Vec<BlockError>) {
    let mut gateway = started();
    let mut out = Vec::new();
    gateway.route(Time(0), key(0), route(2, 1), &mut out);
    write(&mut gateway, 1);
    submit(&mut gateway, 2, BlockRequest::Read { offset: 0, len: 512 });
    for seq in [1, READ_SEQ_BASE + 1] {
        let actions = answer(&mut gateway, seq, SegmentResult::Superseded { by: Generation(8) });
        assert!(matches!(actions[..], [GatewayOutput::Review]));
    }
    let map = ClusterMap { version, writers: [(VOLUME, writer.into())].into(), ..ClusterMap::default() };
    let check = |_, _, access| if denied.contains(&access) { Err(CONFLICT) } else { Ok(()) };
    gateway.review_superseded(Time(1), &map, check, &mut out);
    let error = |action: &GatewayOutput| match action {
        GatewayOutput::Complete { result: Err(error), .. } => Some(*error),
        _ => None,
    };
    (generations(&out), out.iter().filter_map(error).collect())
}

const CONFLICT: BlockError = BlockError::Reservation(holdfast_types::ReservationError::Conflict);

#[test]
fn a_clients_superseded_requests_are_judged_by_the_map_that_has_the_generation() {
    let old = VolumeWriter::default();
    assert_eq!(review(7, old, &[]), (vec![], vec![]), "the map is too old");
    assert_eq!(review(8, old, &[]), (vec![8], vec![]), "only the write waits for a pending snapshot");
    let new = VolumeWriter { generation: Generation(8), ..old };
    assert_eq!(review(8, new, &[]), (vec![8, 8], vec![]));
    assert_eq!(review(8, new, &[Access::Write]), (vec![8], vec![CONFLICT]));
    assert_eq!(review(8, new, &[Access::Write, Access::Read]), (vec![], vec![CONFLICT; 2]));
    let stopped_vm = VolumeWriter { since: Generation(8), ..new };
    assert_eq!(review(8, stopped_vm, &[]), (vec![8], vec![BlockError::InUse]));
    let running_vm = VolumeWriter { process: Some(holdfast_types::ProcessId(8)), ..stopped_vm };
    assert_eq!(review(8, running_vm, &[]), (vec![0], vec![BlockError::InUse]));
}

#[test]
fn traffic_is_counted_when_a_request_succeeds() {
    let mut gateway = started();
    gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
    write(&mut gateway, 1);
    submit(&mut gateway, 2, BlockRequest::Read { offset: 0, len: 4096 });
    assert_eq!(gateway.traffic().count(), 0, "nothing was answered yet");
    let reply = |seq, result| {
        let id =
            RequestId { gateway: GatewayId { host: HostId(1), incarnation: ProcessIncarnation(7) }, seq };
        SegmentReply { id, segment: key(0), epoch: Epoch(1), result }
    };
    let ms = |ms: u64| Duration::from_millis(ms);
    gateway.reply(Time(0) + ms(3), reply(1, SegmentResult::Ok(BlockReply::Done)), &mut Vec::new());
    let failed = SegmentResult::Failed(BlockError::Gone);
    gateway.reply(Time(0) + ms(4), reply(READ_SEQ_BASE + 1, failed), &mut Vec::new());
    let writes = traffic::Traffic { requests: 1, bytes: 512, time: ms(3) };
    let counted = VolumeTraffic { writes, ..VolumeTraffic::default() };
    assert_eq!(gateway.traffic().collect::<Vec<_>>(), [(VOLUME, counted)]);
}

#[test]
fn only_a_deep_and_wholly_answered_burst_is_followed_by_a_notice() {
    // Each case lists the number of writes, the first write that is answered, and the expected notices.
    for (writes, first_answered, notices) in
        [(4, 1, vec![]), (64, 2, vec![]), (64, 1, vec![(2, READ_SEQ_BASE + 1, 65)])]
    {
        let mut gateway = started();
        gateway.route(Time(0), key(0), route(2, 1), &mut Vec::new());
        for tag in 1..=writes {
            write(&mut gateway, tag);
        }
        for seq in first_answered..=writes {
            answer(&mut gateway, seq, SegmentResult::Ok(BlockReply::Done));
        }

        let mut out = Vec::new();
        while let Some(at) = gateway.next_timer().filter(|at| *at < Time(0) + RESEND_AFTER) {
            gateway.timer(at, &mut out);
        }
        assert_eq!(sent(&out), notices, "{writes} writes");
        assert_eq!(gateway.retire_at, None);
    }
}
