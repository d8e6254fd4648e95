use super::*;

/// Returns true if the history is linearizable. A step is a request (`w3`, `r`, or `c3>4` to write 4 if the
/// cell is 3) or the outcome of the nth request. Outcomes are `0` (completed), `1=3` (read 3), `1=yes` or
/// `1=no` (comparison), and `1!` (superseded).
fn explained(steps: &[&str]) -> bool {
    let mut history = History::default();
    let mut tickets = Vec::new();
    for step in steps {
        if *step == "r" {
            tickets.push(history.sent(0, 0, Action::Read(None), false));
        } else if let Some(value) = step.strip_prefix('w') {
            tickets.push(history.sent(0, 0, Action::Write(value.parse().expect("a number")), false));
        } else if let Some((expect, write)) = step.strip_prefix('c').and_then(|s| s.split_once('>')) {
            let number = |text: &str| text.parse().expect("a number");
            let expect = number(expect);
            let write = number(write);
            let action = Action::CompareAndWrite { expect, write, done: None };
            tickets.push(history.sent(0, 0, action, false));
        } else if let Some(which) = step.strip_suffix('!') {
            history.superseded(tickets[which.parse::<usize>().expect("a number")]);
        } else if let Some((which, answer @ ("yes" | "no"))) = step.split_once('=') {
            history.compared(tickets[which.parse::<usize>().expect("a number")], answer == "yes");
        } else {
            let (which, read) = step.split_once('=').unwrap_or((step, "0"));
            let which: usize = which.parse().expect("a number");
            history.answered(tickets[which], Some(read.parse().expect("a number")));
        }
    }

    history.check().is_ok()
}

#[test]
fn a_read_returns_what_was_written_last() {
    assert!(explained(&["w1", "0", "r", "1=1"]));
    assert!(explained(&["r", "0=0"]));
    assert!(!explained(&["w1", "0", "r", "1=0"]));
    assert!(!explained(&["w1", "0", "w2", "1", "r", "2=1"]));
    assert!(!explained(&["r", "0=7"]));
}

#[test]
fn a_write_in_flight_may_be_seen_or_not() {
    assert!(explained(&["w1", "r", "1=0", "r", "2=1", "0"]));
    assert!(explained(&["w1", "r", "1=1", "0"]));
    assert!(!explained(&["w1", "r", "1=1", "r", "2=0", "0"]));
}

#[test]
fn an_unanswered_write_may_happen_late_but_never_comes_and_goes() {
    assert!(explained(&["w1", "r", "1=0", "w2", "2", "r", "3=2", "r", "4=1"]));
    assert!(!explained(&["w1", "w2", "1", "r", "2=1", "r", "3=2"]));
    assert!(!explained(&["w1", "w2", "1", "r", "2=1", "r", "3=0"]));
}

#[test]
fn two_concurrent_zeroings_count_as_two_writes() {
    assert!(explained(&["w1", "0", "w0", "w0", "r", "3=0", "w2", "4", "r", "5=0"]));
    assert!(!explained(&["w1", "0", "w0", "r", "2=0", "w2", "3", "r", "4=0"]));
}

#[test]
fn a_comparison_sees_what_a_read_would_see_and_writes_at_that_moment() {
    assert!(explained(&["w1", "0", "c1>2", "1=yes", "r", "2=2"]));
    assert!(explained(&["w1", "0", "c3>2", "1=no", "r", "2=1"]));
    assert!(!explained(&["w1", "0", "c1>2", "1=no"]));
    assert!(!explained(&["w1", "0", "c3>2", "1=yes"]));
    assert!(!explained(&["w1", "0", "c3>2", "1=no", "r", "2=2"]));
    assert!(!explained(&["w1", "0", "c1>2", "1=yes", "c1>3", "2=yes"]), "only one of two can win");
    assert!(explained(&["w1", "0", "c1>2", "c1>3", "2=yes", "1=no", "r", "3=3"]));
}

#[test]
fn an_unanswered_comparison_may_have_written_which_makes_another_one_fail() {
    assert!(explained(&["w1", "0", "c1>2", "c1>3", "2=no", "w4", "3", "r", "4=4"]));
    assert!(explained(&["w1", "0", "c1>2", "c1>3", "2=yes", "r", "3=3"]));
    assert!(!explained(&["w1", "0", "c1>2", "c1>3", "2=yes", "r", "3=2"]));
}

#[test]
fn unobserved_writes_are_interchangeable() {
    let many: Vec<String> = (10..34).map(|n| format!("w{n}")).collect();
    let mut steps: Vec<&str> = vec!["w1", "0"];
    steps.extend(many.iter().map(String::as_str));
    // Any of the 24 unanswered writes can explain this failed comparison. The checker must accept it without
    // trying all 2^24 subsets. Without those writes the cell must contain 1, so the same failure is invalid.
    steps.extend(["c1>2", "25=no"]);
    assert!(explained(&steps));
    assert!(!explained(&["w1", "0", "c1>2", "1=no"]));
    // The failed comparison shows that `w2` has replaced the value 1. A later read may return 1 only if there
    // is a second `w1`.
    assert!(!explained(&["w1", "0", "w2", "c1>3", "2=no", "r", "3=1"]));
    assert!(explained(&["w1", "0", "w2", "c1>3", "w1", "2=no", "r", "4=1"]));
}

#[test]
fn hundreds_of_unanswered_writes_explain_each_miscompare_and_no_stale_read() {
    let mut steps = vec!["w9"; 200];
    steps.extend(["w1", "200", "c1>2", "201=no", "w3", "202", "c3>4", "203=no"]);
    assert!(explained(&steps));
    steps.extend(["r", "204=1"]);
    assert!(!explained(&steps));
}

#[test]
fn the_checker_reports_when_it_gives_up() {
    let mut history = History::default();
    let write = |value| Action::Write(value);
    // Start 26 concurrent writes and read their values back. The checker cannot merge writes whose values
    // were read, so it has too many orders to try and must give up.
    let writes: Vec<Ticket> = (1..=26).map(|value| history.sent(0, 0, write(value), false)).collect();
    history.answered(writes[0], None);
    for (n, ticket) in writes.into_iter().enumerate().skip(1) {
        let read = history.sent(1, 0, Action::Read(None), false);
        history.answered(read, Some(n as u64 + 1));
        history.answered(ticket, None);
    }
    let violation = history.check().expect_err("there are too many");
    assert!(
        violation.gave_up && violation.around.iter().any(|line| line.contains("not checked")),
        "{violation:?}"
    );
}

#[test]
fn a_write_of_a_superseded_session_takes_effect_before_that_or_never() {
    assert!(explained(&["w1", "0!", "r", "1=0"]));
    assert!(explained(&["w1", "0!", "r", "1=1"]));
    assert!(explained(&["w1", "w2", "1", "0!", "r", "2=1"]));
    assert!(!explained(&["w1", "0!", "w2", "1", "r", "2=1"]));
    assert!(explained(&["w1", "r", "1=0", "0!", "r", "2=1"]));
    // If one of two identical writes is superseded, the other may still take effect.
    assert!(explained(&["w1", "w1", "r", "2=0", "0!", "r", "3=1"]));
    assert!(explained(&["w1", "w1", "r", "2=0", "1!", "r", "3=1"]));
    assert!(!explained(&["w1", "w1", "1!", "0!", "r", "2=0", "r", "3=1"]));
}

#[test]
fn a_write_that_is_answered_after_it_was_superseded_had_happened_by_then() {
    assert!(explained(&["w1", "0!", "r", "1=1", "0"]));
    assert!(!explained(&["w1", "0!", "r", "1=0", "0"]), "what was acknowledged is seen");
    assert!(!explained(&["w1", "0!", "w2", "1", "0", "r", "2=1"]), "nor does it come back");
}
