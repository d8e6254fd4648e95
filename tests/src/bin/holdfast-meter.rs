//! Runs a test for `tests/attempt.sh`, and records the processor time of the test and of all that it starts.
//!
//! The kernel adds a process's time to that of the parent which waits for it. Guests outlive their daemons, so this
//! program adopts all orphans (`PR_SET_CHILD_SUBREAPER` in prctl(2)).

use holdfast_tests::record::record_cost;
use nix::sys::prctl::set_child_subreaper;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::sys::wait::{WaitStatus, wait};
use nix::unistd::Pid;
use std::io;
use std::process::{Command, ExitCode};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Time for the exit of the processes that a test has killed at its end. Those that live on are not counted.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(1);

fn main() -> io::Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, name, program, arguments @ ..] = &arguments[..] else {
        eprintln!("usage: holdfast-meter NAME PROGRAM [ARGUMENT...]");
        return Ok(ExitCode::from(2));
    };

    set_child_subreaper(true)?;
    let began = Instant::now();
    let test = Command::new(program).args(arguments).spawn()?.id();
    let status = wait_for_test(Pid::from_raw(test.cast_signed()))?;
    let elapsed = began.elapsed();
    wait_for_orphans();

    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let microseconds = (usage.user_time() + usage.system_time()).num_microseconds();
    record_cost(name, Duration::from_micros(microseconds.cast_unsigned()), elapsed);
    Ok(ExitCode::from(status))
}

/// Collects children until the test has ended. Returns its exit status as a shell would.
fn wait_for_test(test: Pid) -> io::Result<u8> {
    loop {
        match wait()? {
            WaitStatus::Exited(child, code) if child == test => return Ok(code as u8),
            WaitStatus::Signaled(child, signal, _) if child == test => {
                eprintln!("the test was ended by {signal}");
                return Ok(128 + signal as u8);
            }
            _ => {}
        }
    }
}

fn wait_for_orphans() {
    let (done, all_ended) = mpsc::channel();
    std::thread::spawn(move || {
        while wait().is_ok() {}
        done.send(())
    });
    let _ = all_ended.recv_timeout(ORPHAN_TIMEOUT);
}
