//! Records measurements and correctness violations for the summary of a test run.
//!
//! A measurement (request latency, idle CPU usage) is printed next to its goal. It never fails a test,
//! because a busy host can miss any goal. `./x test stalls` runs the measuring tests one at a time and enforces
//! the goals.
//!
//! A violation (lost or stale data, an error seen by an initiator) fails the run like any assertion. It is
//! also listed at the end of the run, and prevents a retry even if the test has timed out as well.

use std::fmt::{Debug, Display};
use std::io::Write;
use std::time::Duration;

/// Environment variable that names the directory in which measurements and correctness violations are
/// recorded. If it is unset, they are only printed.
const RECORD_DIR_ENV: &str = "HOLDFAST_RECORD";

/// Prints and records a measurement. `goal` is the highest acceptable value.
pub fn record_measurement<T: PartialOrd + Debug>(what: impl Display, measured: T, goal: T) {
    let verdict = if measured <= goal { "ok" } else { "over" };
    let line = format!("{verdict:<4}  {what}: {measured:.3?} (goal {goal:?})");
    println!("{line}");
    append("figures", &line);
}

/// Reports a correctness violation, which fails the test and the whole run.
#[track_caller]
pub fn fail_run(what: impl Display) -> ! {
    record_violation(&what);
    panic!("{what}");
}

/// Records a correctness violation without panicking, for destructors and worker threads.
pub(crate) fn record_violation(what: impl Display) {
    let test = std::thread::current().name().unwrap_or("a test").to_owned();
    // `tests/attempt.sh` looks for this line.
    eprintln!("\nwrong result: {what}");
    append("wrong", &format!("{test}: {what}"));
}

/// Records that this host cannot run a part of a test. `./x test` lists it at its end, with `how` to run it.
pub fn record_skipped(what: &str, how: &str) {
    println!("skipped: {what}: {how}");
    append("skipped", &format!("{what}: {how}"));
}

/// Records the processor time and the duration of one attempt of a test.
pub fn record_cost(test: &str, processor: Duration, elapsed: Duration) {
    append("costs", &format!("{:8.2} {:8.2}  {test}", processor.as_secs_f64(), elapsed.as_secs_f64()));
}

/// Messages that fio, qemu-io and qemu-img print when data verification fails.
const WRONG_DATA: [&str; 3] = ["verify: bad ", "Pattern verification failed", "Content mismatch"];

/// Records a violation if a program's output reports corrupt data. The caller is responsible for failing the
/// test.
pub fn record_if_corrupt(said: &str) {
    if WRONG_DATA.iter().any(|words| said.contains(words)) {
        record_violation(said);
    }
}

/// Appends a line to the file named `list` in `$HOLDFAST_RECORD`, if that variable is set. Uses a single
/// write, because many test processes share the file.
fn append(list: &str, line: &str) {
    let Some(folder) = std::env::var_os(RECORD_DIR_ENV) else { return };
    let path = std::path::Path::new(&folder).join(list);
    let line = format!("{}\n", line.replace('\n', " "));
    let file = std::fs::File::options().create(true).append(true).open(&path);
    let kept = file.and_then(|mut file| file.write_all(line.as_bytes()));
    kept.unwrap_or_else(|e| panic!("{}: {e}", path.display()));
}
