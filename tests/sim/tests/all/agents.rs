//! Seeded runs of the VM agents. `cargo run --bin holdfast-sim -- --agents --seed N --verbose` repeats one.

use crate::common::{assert_happened, seeds};
use holdfast_sim::agents::{Counts, run};

/// Each run checks by itself that no VM has two active guests, and panics otherwise. The assertions here only prove that
/// the runs have reached each interesting situation often enough.
#[test]
fn each_vm_has_one_guest_through_failures_and_migrations() {
    let run =
        |seed| run(seed, false).unwrap_or_else(|report| panic!("{}\n{report}", report.trace.join("\n")));
    let mut all: Vec<Counts> = seeds(0..600).map(run).collect();

    // A few seeds may miss the rarest cases, which only odd seeds can reach.
    let lacks_cases = |all: &[Counts]| {
        all.iter().all(|it| it.ordered_failovers == 0)
            || all.iter().all(|it| it.mending_moves == 0)
            || all.iter().all(|it| it.moves == it.mending_moves)
    };
    for seed in (601..700).step_by(2) {
        if lacks_cases(&all) {
            all.push(run(seed));
        }
    }

    let sum = |of: fn(&Counts) -> u64| all.iter().map(of).sum();
    assert_happened("a guest migrated", sum(|counts| counts.migrations), 1000);
    assert_happened("a migration fell back", sum(|counts| counts.rollbacks), 50);
    assert_happened("an isolated host paused a guest", sum(|counts| counts.pauses), 1000);
    assert_happened("a watchdog froze a guest", sum(|counts| counts.freezes), 500);
    assert_happened("a host that answered was marked as down", sum(|counts| counts.faulty_hosts), 200);
    assert_happened("a fault hit all hosts", sum(|counts| counts.shared_faults), 300);
    assert_happened("an operator changed the leases", sum(|counts| counts.lease_changes), 1000);
    assert_happened("a message was sent", sum(|counts| counts.messages), 1000);
    assert_happened("a stall was reported", sum(|counts| counts.stalls), 1000);
    assert_happened("a failover waited for a predecessor", sum(|counts| counts.ordered_failovers), 30);
    assert_happened(
        "a start after a power cut waited for a predecessor",
        sum(|counts| counts.ordered_cold_starts),
        100,
    );
    assert_happened("a wait reached its limit", sum(|counts| counts.early_starts), 100);
    assert_happened("a strict rule applied to a placement", sum(|counts| counts.strict_placements), 1000);
    assert_happened("a strict rule kept a VM off", sum(|counts| counts.kept_off), 100);
    assert_happened("a VM started against a preference", sum(|counts| counts.broken_preferences), 100);
    assert_happened("the mover mended a rule", sum(|counts| counts.mending_moves), 50);
    assert_happened(
        "the mover balanced or returned a VM",
        sum(|counts| counts.moves - counts.mending_moves),
        20,
    );
    assert_happened("the cluster returned from a shutdown", sum(|counts| counts.resumptions), 100);
}
