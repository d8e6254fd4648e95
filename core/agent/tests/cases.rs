//! Lists the action for every case, so that a change of one rule shows all its effects.

use holdfast_agent::{Case, Role};
use holdfast_cluster::DesiredState::{Running, ShutDown, Stopped};
use holdfast_vm::{ExitReason, Lifecycle, PauseReason};
use std::fmt::Write;

/// Prints a table for each role of a process. A row is a state of the process, and a cell is the agent's action.
#[test]
fn the_action_for_every_case_matches_the_snapshot() {
    let roles = [Role::Active, Role::Sending, Role::Incoming, Role::Outgoing, Role::Loading];
    let pauses = [
        PauseReason::Prelaunch,
        PauseReason::ByUs,
        PauseReason::IoError,
        PauseReason::Incoming,
        PauseReason::Outgoing,
        PauseReason::Asleep,
    ];
    let mut lives = vec![Lifecycle::Starting, Lifecycle::Running];
    lives.extend(pauses.map(Lifecycle::Paused));
    lives.extend([Lifecycle::Stopping(ExitReason::Stopped), Lifecycle::Ended(ExitReason::GuestPanicked)]);

    // Each column has the wanted state, whether the host is cut off, and whether the process is unresponsive.
    let columns = [
        (Running, false, false),
        (ShutDown, false, false),
        (Stopped, false, false),
        (Running, true, false),
        (Running, false, true),
    ];

    let line = |life: &str, cells: [String; 5]| {
        format!("  {life:<22}{}", cells.map(|cell| format!("{cell:<21}")).concat()).trim_end().to_owned()
    };

    let mut table = String::new();
    for role in roles.map(Some).into_iter().chain([None]) {
        let heading = ["to run", "to shut down", "to stop", "cut off", "unresponsive"].map(String::from);
        writeln!(
            table,
            "\n{}\n{}",
            role.map_or("Not assigned".into(), |role| format!("{role:?}")),
            line("", heading)
        )
        .expect("a string grows");

        for life in [None].into_iter().chain(lives.iter().map(Some)) {
            let cells = columns.map(|(wanted, is_cut_off, is_unresponsive)| {
                let action = Case { role, life, wanted, is_cut_off, is_unresponsive }.action();
                let text = action.map_or("-".into(), |action| format!("{action:?}"));

                // Keep only the action's first argument, so that the text fits its cell.
                text.split_once(',').map_or(text.clone(), |(start, _)| format!("{start})"))
            });
            writeln!(table, "{}", line(&life.map_or("missing".into(), |life| format!("{life:?}")), cells))
                .expect("a string grows");
        }
    }

    insta::assert_snapshot!(table);
}

#[test]
fn a_migration_target_that_hung_reports_why_it_was_stopped() {
    let life = Lifecycle::Ended(ExitReason::Hung);
    let role = Some(Role::Incoming);
    let wanted = Running;
    let case = Case { role, life: Some(&life), wanted, is_cut_off: false, is_unresponsive: true };
    assert!(format!("{:?}", case.action()).contains("QEMU did not answer"));
}
