//! What a test leaves for whoever reads the whole run: figures, and wrong results.
//!
//! A figure (how long a request waited, what an idle daemon costs) is printed beside its goal and never fails a test, since a
//! busy machine misses any goal. `./x stalls` runs the tests that have figures one at a time, and judges them.
//!
//! A wrong result (data that is lost or stale, an error that an initiator saw) fails the test. It fails the whole run
//! as well, also when the test passes the next time: `./x test` runs a failed test again.

use std::fmt::{Debug, Display};
use std::io::Write;

/// The folder for both lists; without it they are only printed.
const RECORD_DIR_ENV: &str = "HOLDFAST_RECORD";

/// Prints a figure beside its goal: the most that it should be.
pub fn record_measurement<T: PartialOrd + Debug>(what: impl Display, measured: T, goal: T) {
    let verdict = if measured <= goal { "ok" } else { "over" };
    let line = format!("{verdict:<4}  {what}: {measured:.3?} (goal {goal:?})");
    println!("{line}");
    append("figures", &line);
}

/// Fails the test, and the run, for a wrong result.
pub fn fail_run(what: impl Display) -> ! {
    let test = std::thread::current().name().unwrap_or("a test").to_owned();
    append("wrong", &format!("{test}: {what}"));
    panic!("{what}");
}

/// What initiators of others say when they read other data than they wrote: fio, qemu-io, qemu-img.
const WRONG_DATA: [&str; 3] = ["verify: bad ", "Pattern verification failed", "Content mismatch"];

/// Keeps what such a program said, if it is that: the test fails by itself.
pub fn record_if_corrupt(said: &str) {
    if WRONG_DATA.iter().any(|words| said.contains(words)) {
        append("wrong", said);
    }
}

/// Appends a line to a list. One write each: tests in many processes share the file.
fn append(list: &str, line: &str) {
    let Some(folder) = std::env::var_os(RECORD_DIR_ENV) else { return };
    let path = std::path::Path::new(&folder).join(list);
    let line = format!("{}\n", line.replace('\n', " "));
    let file = std::fs::File::options().create(true).append(true).open(&path);
    let kept = file.and_then(|mut file| file.write_all(line.as_bytes()));
    kept.unwrap_or_else(|e| panic!("{}: {e}", path.display()));
}
