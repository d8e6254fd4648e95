//! Tests of the rules, driven by CDBs and parameter lists as initiators send them.

use super::*;
use crate::tests::{begin_as, describe};
use crate::{Attentions, Lun, Step};
use alloc::{format, vec, vec::Vec};
use holdfast_types::{BlockError, BlockReply, ReservationChange, ReservationRequest};

const REGISTER: u8 = 0;
const RESERVE: u8 = 1;
const RELEASE: u8 = 2;
const CLEAR: u8 = 3;
const PREEMPT: u8 = 4;
const ABORT: u8 = 5;
const IGNORE: u8 = 6;
const CONFLICT: &str = "ReservationConflict";

/// A service action, a type, the reservation key, and the service action reservation key.
type Out = (u8, u8, u64, u64);

#[derive(Default)]
struct Unit {
    state: Reservations,
    outcome: Outcome,
}

impl Unit {
    /// Registers the ports `a` and `A` with key 1, `b` with 2 and `c` with 3. `a` reserves, unless `kind` is zero.
    fn reserved(kind: u8) -> Unit {
        let mut unit = Unit::default();
        for (nexus, key) in [("a", 1), ("A", 1), ("b", 2), ("c", 3)] {
            assert_eq!(unit.out(nexus, (REGISTER, 0, 0, key)), "good");
        }
        assert!(kind == 0 || unit.out("a", (RESERVE, kind, 1, 0)) == "good");
        unit
    }

    fn send(&mut self, nexus: &str, cdb: &[u8], list: &[u8]) -> String {
        let mut step = begin_as(nexus, &self.state, cdb, Lun::Zero, &mut Attentions::default());
        if let Step::NeedData { task, .. } = step {
            step = task.data(vec![list.to_vec().into()]);
        }
        if let Step::Reservations { request, task } = step {
            let mut result = Ok(());
            if let ReservationRequest::Change(change) = request {
                result = self
                    .state
                    .apply(self.state.version() + 1, nexus, change)
                    .map(|outcome| self.outcome = outcome);
            }
            step = task
                .completed(result.map(|()| BlockReply::Done).map_err(BlockError::Reservation), &self.state);
        }
        describe(&step)
    }

    fn out(&mut self, nexus: &str, (action, kind, key, other): Out) -> String {
        self.send(
            nexus,
            &[0x5f, action, kind, 0, 0, 0, 0, 0, 24],
            &[key, other, 0].map(u64::to_be_bytes).concat(),
        )
    }

    /// Describes the keys (`*` marks a holder), the type, and the effects of the last change.
    fn summary(&self) -> String {
        let state = &self.state;
        let before = self.state.version() - 1;
        let key = |nexus: &String| {
            format!("{nexus}{}{}", state.key_of(nexus).0, if state.is_holder(nexus) { "*" } else { "" })
        };
        let mut words: Vec<String> = state.registrations.keys().map(key).collect();
        words.extend(state.kind().map(|kind| format!("type {}", kind as u8)));
        for nexus in ["A", "a", "b", "c"] {
            let mut attentions = Attentions::default();
            state.raise_since(nexus, before, &mut attentions);
            words.extend(attentions.take().map(|sense| format!("{nexus}:{:02}", sense.code.1)));
            words.extend(state.aborted_since(nexus, before).then(|| format!("{nexus}:abort")));
        }
        words.extend(self.outcome.needs_fence.then(|| "fence".into()));
        words.join(" ")
    }
}

/// Each case begins with the initiators `a` and `A` registered with key 1, `b` with 2 and `c` with 3. A case lists the
/// type with which `a` has reserved (0 for none), the sender, its command (action, type, own key, other key), and the
/// expected summary.
///
/// In a summary, `b2*` means that `b` has key 2 and holds the reservation. `b:03`, `b:04` and `b:05` are the notices for
/// cleared, released and preempted. `fence` means that the change needs a fence.
#[test]
fn each_service_action_has_the_effects_that_the_standard_gives_it() {
    let cases: &[(u8, &str, Out, &str)] = &[
        // The holder changes its key.
        (1, "a", (REGISTER, 0, 1, 9), "A1 a9* b2 c3 type 1"),
        // A stranger registers with REGISTER AND IGNORE, which does not check its own key.
        (5, "d", (IGNORE, 0, 7, 4), "A1 a1* b2 c3 d4 type 5"),
        // The new key 0 unregisters, which does nothing for a stranger.
        (5, "d", (REGISTER, 0, 0, 0), "A1 a1* b2 c3 type 5"),
        // The holder unregisters, which releases. The others are notified only if the type gave them access.
        (1, "a", (REGISTER, 0, 1, 0), "A1 b2 c3"),
        (5, "a", (REGISTER, 0, 1, 0), "A1 b2 c3 A:04 b:04 c:04"),
        // A registrant unregisters and loses its access. Under types 7 and 8, all registrants are holders.
        (5, "b", (IGNORE, 0, 0, 0), "A1 a1* c3 type 5 fence"),
        (7, "a", (REGISTER, 0, 1, 0), "A1* b2* c3* type 7 fence"),
        // A new reservation needs a fence, but a repeated one changes nothing.
        (0, "b", (RESERVE, 5, 2, 0), "A1 a1 b2* c3 type 5 fence"),
        (8, "b", (RESERVE, 8, 2, 0), "A1* a1* b2* c3* type 8"),
        // Only a holder's release has an effect.
        (3, "a", (RELEASE, 3, 1, 0), "A1 a1 b2 c3"),
        (3, "A", (RELEASE, 0, 1, 0), "A1 a1* b2 c3 type 3"),
        (8, "b", (RELEASE, 8, 2, 0), "A1 a1 b2 c3 A:04 a:04 c:04"),
        // Clearing removes all registrations and the reservation.
        (3, "b", (CLEAR, 0, 2, 0), "A:03 a:03 c:03"),
        // Preempting a key that holds nothing only removes its registrations, even the sender's own.
        (0, "b", (PREEMPT, 0, 2, 1), "b2 c3 A:05 a:05"),
        (0, "b", (ABORT, 5, 2, 3), "A1 a1 b2 c:05 c:abort fence"),
        (5, "b", (PREEMPT, 1, 2, 3), "A1 a1* b2 type 5 c:05 fence"),
        (5, "b", (PREEMPT, 5, 2, 2), "A1 a1* c3 type 5 fence"),
        // Preempting the holder's key takes the reservation over, possibly with another type.
        (5, "b", (ABORT, 5, 2, 1), "b2* c3 type 5 A:05 A:abort a:05 a:abort fence"),
        (1, "a", (PREEMPT, 3, 1, 1), "a1* b2 c3 type 3 A:05 b:04 c:04 fence"),
        // If all registrants are holders, only the key 0 takes the reservation over.
        (7, "b", (PREEMPT, 1, 2, 1), "b2* c3* type 7 A:05 a:05 fence"),
        (7, "b", (PREEMPT, 1, 2, 0), "b2* type 1 A:05 a:05 c:05 fence"),
    ];

    for &(kind, nexus, out, expected) in cases {
        let mut unit = Unit::reserved(kind);
        assert_eq!(unit.out(nexus, out), "good", "{nexus} sends {out:?} under type {kind}");
        assert_eq!(unit.summary(), expected, "{nexus} sends {out:?} under type {kind}");

        // The four registrations have raised the generation to 4. RESERVE and RELEASE do not raise it.
        let (action, ..) = out;
        assert_eq!(unit.state.generation(), if matches!(action, RESERVE | RELEASE) { 4 } else { 5 });
    }
}

#[test]
fn a_refused_command_changes_nothing() {
    let cases: &[(&str, Out, &str)] = &[
        ("a", (REGISTER, 0, 0, 9), CONFLICT),
        ("d", (REGISTER, 0, 1, 9), CONFLICT),
        ("d", (CLEAR, 0, 0, 0), CONFLICT),
        ("b", (ABORT, 5, 3, 1), CONFLICT),
        ("b", (ABORT, 5, 2, 9), CONFLICT),
        ("A", (RESERVE, 5, 1, 0), CONFLICT),
        ("a", (RESERVE, 6, 1, 0), CONFLICT),
        ("a", (RESERVE, 0x15, 1, 0), "IllegalRequest 24/00 at CDB byte 2"),
        ("b", (ABORT, 2, 2, 1), "IllegalRequest 24/00 at CDB byte 2"),
        ("b", (PREEMPT, 5, 2, 0), "IllegalRequest 26/00 at list byte 8"),
        ("a", (RELEASE, 1, 1, 0), "IllegalRequest 26/04"),
        ("a", (7, 5, 1, 2), "IllegalRequest 24/00 at CDB byte 1 bit 4"),
    ];

    let mut unit = Unit::reserved(5);
    for &(nexus, out, expected) in cases {
        assert_eq!(unit.out(nexus, out), expected, "{nexus} sends {out:?}");
    }

    let mut register = |length, list: &[u8]| unit.send("d", &[0x5f, IGNORE, 0, 0, 0, 0, 0, 0, length], list);
    for (length, sent) in [(23, 23), (24, 23), (25, 24)] {
        assert_eq!(register(length, &vec![1; sent]), "IllegalRequest 1a/00");
    }
    assert_eq!(register(60, &[8; 24]), "IllegalRequest 26/00 at list byte 20");

    assert_eq!(unit.state, Unit::reserved(5).state);
}

/// `a` holds the reservation, `A` is only registered, and `d` is a stranger. `WRITES` and `READS` hold the opcodes that
/// the standard treats as writes and as reads.
#[test]
fn each_type_refuses_exactly_the_commands_of_the_standards_tables() {
    const WRITES: &[u8] =
        &[0x0a, 0x15, 0x1b, 0x2a, 0x2e, 0x35, 0x41, 0x42, 0x55, 0x89, 0x8a, 0x8e, 0x91, 0x93, 0xaa, 0xae];
    const READS: &[u8] =
        &[0x08, 0x1a, 0x28, 0x2f, 0x34, 0x37, 0x5a, 0x88, 0x8f, 0x90, 0x9e, 0xa8, 0xaf, 0xb7];

    let none = &[][..];
    let all = &[WRITES, READS].concat()[..];

    // Each type lists the opcodes refused to a registrant and to a stranger. Types 1, 5 and 7 are Write Exclusive, and the
    // others Exclusive Access. From type 5 on, registrants have access.
    let types = [
        (1, WRITES, WRITES),
        (3, all, all),
        (5, none, WRITES),
        (6, none, all),
        (7, none, WRITES),
        (8, none, all),
    ];

    for (kind, registrant, stranger) in types {
        let mut unit = Unit::reserved(kind);
        for (nexus, refused) in [("a", none), ("A", registrant), ("d", stranger)] {
            for opcode in 0..=u8::MAX {
                // The second byte selects GET LBA STATUS, and is invalid for the reservation commands.
                let conflicts = unit.send(nexus, &[opcode, 0x12], &[]) == CONFLICT;
                assert_eq!(conflicts, refused.contains(&opcode), "{opcode:#x} of {nexus} under type {kind}");
            }
        }

        // A stranger may start the unit (0x1b), but may not prevent the removal of its medium (0x1e).
        assert_eq!(unit.send("d", &[0x1b, 0, 0, 0, 1], &[]), "good");
        assert_eq!(unit.send("d", &[0x1e, 0, 0, 0, 1], &[]), CONFLICT);
    }
}

#[test]
fn reserve_6_and_persistent_reservations_exclude_each_other() {
    use ReservationChange::{ForceClear, NexusLoss, Release6, Reset};
    for (kind, nexus, expected) in
        [(0, "a", CONFLICT), (1, "a", "good"), (1, "b", CONFLICT), (5, "b", "good")]
    {
        let mut unit = Unit::reserved(kind);
        assert_eq!([0x16, 0x17].map(|opcode| unit.send(nexus, &[opcode], &[])), [expected; 2]);

        unit.state.apply(10, "a", Reset { cold: true }).unwrap();
        unit.state.apply(11, "a", NexusLoss).unwrap();
        assert_eq!(unit.state.reservation, Unit::reserved(kind).state.reservation);
    }

    let ends = [("a", Release6), ("a", NexusLoss), ("b", Reset { cold: false }), ("", ForceClear)];
    for (nexus, end) in ends {
        let mut unit = Unit::default();
        assert_eq!(unit.send("a", &[0x16], &[]), "good");
        assert!(unit.outcome.needs_fence);

        unit.state.apply(10, "b", NexusLoss).unwrap();
        assert_eq!(
            [0x17, 0x16, 0].map(|opcode| unit.send("b", &[opcode], &[])),
            ["good", CONFLICT, CONFLICT]
        );
        assert_eq!([unit.out("a", (IGNORE, 0, 0, 1)), unit.send("a", &[0x5e], &[])], [CONFLICT; 2]);

        unit.state.apply(20, nexus, end).unwrap();
        assert!(unit.state.is_empty(), "{end:?}");
    }
}

#[test]
fn the_reports_have_the_standards_layout() {
    let mut unit = Unit::default();
    let nexus = "a,i,0x000000000001";
    let with_both_flags = [0, 0xab, 5 << 24].map(u64::to_be_bytes).concat();
    unit.send(nexus, &[0x5f, REGISTER, 0, 0, 0, 0, 0, 0, 24], &with_both_flags);
    unit.out(nexus, (RESERVE, 6, 0xab, 0));

    let name = "612c692c3078 303030303030303030303031 0000";
    for (action, allocation, expected) in [
        (0, 255, "00000001 00000008 00000000000000ab"),
        (0, 8, "00000001 00000008"),
        (1, 255, "00000001 00000010 00000000000000ab 00000000 0006 0000"),
        (2, 255, "0008 15b1 ea01 0000"),
        (
            3,
            255,
            &format!(
                "00000001 00000030 00000000000000ab 00000000 0306 00000000 0001 00000018 45000014 {name}"
            ),
        ),
    ] {
        let report = unit.send("b", &[0x5e, action, 0, 0, 0, 0, 0, 0, allocation], &[]);
        assert_eq!(report.replace(' ', ""), format!("good,{expected}").replace(' ', ""));
    }
}

#[test]
fn the_state_is_bounded_and_never_forgets_an_abort() {
    let mut unit = Unit::reserved(5);
    let before = unit.state.version();
    unit.out("a", (ABORT, 5, 1, 2));
    assert_eq!(unit.outcome.removed, [("b".into(), ReservationKey(2))]);
    assert!(!unit.state.aborted_since("c", before));
    for number in 3..MAX_REGISTRATIONS {
        assert_eq!(unit.out(&format!("{number}"), (REGISTER, 0, 0, 7)), "good");
    }
    assert_eq!(unit.out("d", (REGISTER, 0, 0, 7)), "IllegalRequest 55/04");
    unit.state.apply(1000, "", ReservationChange::ForceClear).unwrap();
    assert!(!format!("{:?}", unit.state).contains("\"b\""), "the oldest notice has made room");
    assert!(unit.state.aborted_since("b", before) && !unit.state.aborted_since("b", before + 1));
}
