//! Tests the verifying writer and the NBD client against QEMU's NBD server. They must report no false errors,
//! and must detect a lost or altered write. Also tests that only a timeout leads to a retry.

use holdfast_tests::cluster::VOLUME;
use holdfast_tests::initiator::Protocol;
use holdfast_tests::libiscsi::Session;
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{BLOCK, content};
use holdfast_tests::wait::{LIMIT, TIMEOUT_MARK, timed_out};
use holdfast_tests::writer::{Report, WORKERS, WritePlan, Writer};
use holdfast_tests::{fail_run, succeed, until};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

const SIZE: u64 = 64 << 20;

struct QemuNbd(Child);

impl QemuNbd {
    fn serve(file: &Path, address: &str) -> QemuNbd {
        let mut command = Command::new("qemu-nbd");
        command
            .args(["-f", "raw", "-x", VOLUME, "-b", address, "-p", "10809", "-t", "--shared=16"])
            .arg(file);
        let server = QemuNbd(command.spawn().expect("qemu-nbd runs (package qemu-utils)"));
        until("qemu-nbd listens", LIMIT, || Client::connect(address, VOLUME, LIMIT).is_ok());
        server
    }
}

impl Drop for QemuNbd {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn plan(address: &str) -> WritePlan {
    WritePlan {
        addresses: vec![address.to_owned()],
        reconnect: false,
        first: 0,
        stride: 1,
        blocks_per_write: 1,
        protocol: Protocol::Nbd,
        pause: Duration::ZERO,
    }
}

#[test]
fn the_writer_finds_nothing_wrong_with_a_good_server_and_notices_a_lost_write() {
    let address = "127.240.7.1";
    let file = tempfile::NamedTempFile::new().expect("a file");
    file.as_file().set_len(SIZE).expect("a size");
    let server = QemuNbd::serve(file.path(), address);

    let writer = Writer::start(plan(address));
    writer.wait_more(1000, LIMIT);
    let report = writer.stop();
    assert!(report.errors.is_empty() && report.answered() >= 1000, "{:?}", report.errors);
    assert_eq!(report.find_lost(address), None);
    assert!(report.longest_wait() > Duration::ZERO && report.rate_excluding_stall() > 0.0);

    // Simulate a lost write: revert a block to its first version after a later write was acknowledged.
    // `find_lost` must detect this.
    let mut client = Client::connect(address, VOLUME, LIMIT).expect("the export opens");
    assert_eq!(client.size(), SIZE);
    let version_of = |block: u64, client: &mut Client| {
        let bytes = client.read(block * BLOCK as u64, BLOCK).expect("a read");
        holdfast_tests::pattern::version_of(block, &bytes).expect("a whole block")
    };
    let rewritten = (0..4096).find(|b| version_of(*b, &mut client) > 1).expect("a block was written twice");
    drop(client);
    drop(server);

    file.as_file()
        .write_all_at(&content(rewritten, 1), rewritten * BLOCK as u64)
        .expect("the file can be written");
    let _server = QemuNbd::serve(file.path(), address);
    assert!(report.find_lost(address).is_some(), "a lost write went unnoticed");
}

#[test]
fn an_unknown_export_is_a_refusal_and_not_a_lost_connection() {
    let address = "127.240.7.2";
    let file = tempfile::NamedTempFile::new().expect("a file");
    file.as_file().set_len(SIZE).expect("a size");
    let _server = QemuNbd::serve(file.path(), address);
    let refused = Client::connect(address, "nothing", LIMIT).err().expect("it is refused");
    assert!(holdfast_tests::nbd::is_refusal(&refused), "{refused}");
}

#[test]
fn libiscsi_says_why_it_cannot_log_in() {
    let refused =
        Session::login("127.240.7.3:3260", "iqn.2026-11.io.holdfast:demo").err().expect("nobody listens");
    assert!(!refused.is_empty());
}

const ATTEMPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/attempt.sh");
/// The environment variable that makes the next test fail in the way that it names.
const FAILURE: &str = "HOLDFAST_TEST_FAILURE";

/// Ways to fail, each with whether it permits a repeat.
const FAILURES: [(&str, bool); 14] = [
    ("a wait", true),
    ("a silent server", true),
    ("a late control plane", true),
    ("a hang", true),
    ("an assertion", false),
    ("an assertion in a wait", false),
    ("a timeout that was expected", false),
    ("a failed command", false),
    ("a crash", false),
    ("a panic, then a timeout", false),
    ("a timeout, then a wrong result", false),
    ("an initiator's error, then a timeout", false),
    ("a wrong read after the stop", false),
    ("a refusal after the stop", false),
];

/// Makes the current test fail in the way that `how` names. This lets another test check which failures the harness counts
/// as mere timeouts.
fn fail(how: &str) {
    match how {
        "a wait" => until("nothing", Duration::ZERO, || false),
        "a silent server" => {
            let _silent = TcpListener::bind("127.240.7.4:10809").expect("the address is free");
            Client::connect("127.240.7.4", VOLUME, Duration::from_millis(1)).expect("the export opens");
        }
        "a late control plane" => {
            succeed("sh", &["-c", "printf 'the control plane did not answer in %s' time >&2; false"]);
        }
        // End the process group, as nextest does.
        "a hang" => _ = Command::new("sh").args(["-c", "kill -TERM 0"]).status(),
        "an assertion" => assert_eq!(content(0, 1)[..16], content(0, 2)[..16]),
        "an assertion in a wait" => until("nothing", LIMIT, || panic!("wrong")),
        "a timeout that was expected" => assert_eq!(Ok(()), Err(TIMEOUT_MARK)),
        "a failed command" => _ = succeed("false", &[]),
        "a crash" => _ = succeed("sh", &["-c", &format!("kill -KILL {}", std::process::id())]),
        "a panic, then a timeout" => {
            let _ = std::thread::spawn(|| panic!("wrong")).join();
            timed_out("the thread");
        }
        "a timeout, then a wrong result" => {
            let _ = std::thread::spawn(|| timed_out("the thread")).join();
            fail_run("wrong");
        }
        "an initiator's error, then a timeout" => {
            let _unchecked = stop_during_a_read(EIO);
            timed_out("something else");
        }
        "a wrong read after the stop" => _ = stop_during_a_read(0),
        "a refusal after the stop" => assert!(stop_during_a_read(EIO).errors.is_empty()),
        _ => unreachable!("{how}"),
    }
}

const EIO: u32 = 5;

/// Runs a writer against a server that holds back the first read of each connection until the writer stops.
/// The server then answers with the error `code`, or with wrong data if `code` is 0.
fn stop_during_a_read(code: u32) -> Report {
    let address = "127.240.7.5";
    let listener = TcpListener::bind((address, 10809)).expect("the address is free");
    let writer = Writer::start(plan(address));

    let hold_read = |mut stream: TcpStream| -> std::io::Result<_> {
        // Send the greeting and accept the export. Then skip the client's flags and its option.
        stream
            .write_all(b"NBDMAGICIHAVEOPT\0\x03\0\x03\xe8\x89\x04\x55\x65\xa9\0\0\0\x07\0\0\0\x01\0\0\0\0")?;
        stream.read_exact(&mut [0; 26 + VOLUME.len()])?;
        loop {
            let mut request = [0; 28];
            stream.read_exact(&mut request)?;
            let reply = |code: u32| [b"\x67\x44\x66\x98", &code.to_be_bytes()[..], &request[8..16]].concat();
            if request[7] == 0 {
                return Ok((stream, [reply(code), vec![0xee; BLOCK]].concat()));
            }
            stream.read_exact(&mut [0; BLOCK])?;
            stream.write_all(&reply(0))?;
        }
    };

    let held = listener.incoming().take(WORKERS as usize).map(|stream| hold_read(stream?));
    let mut held: Vec<_> = held.collect::<Result<_, _>>().expect("every worker reads");
    writer.begin_stop();
    held.iter_mut().for_each(|(stream, reply)| stream.write_all(reply).expect("the worker waits"));
    writer.stop()
}

#[test]
fn only_a_timeout_is_recorded_for_a_repeat() {
    if let Ok(how) = std::env::var(FAILURE) {
        return fail(&how);
    }
    let folder = tempfile::tempdir().expect("a folder");
    let timeouts = folder.path().join("timeouts");
    let is_recorded = |program: &str, how: &str| {
        let mut command = Command::new(ATTEMPT);
        command.arg(std::env::current_exe().expect("a process knows its file")).process_group(0);
        command.args(["--exact", &holdfast_tests::process::test_name(), "--nocapture"]);
        command.env("NEXTEST_BINARY_ID", program).env("HOLDFAST_TIMEOUTS", &timeouts);
        command.env("TMPDIR", folder.path()).env("RUST_BACKTRACE", "0");
        let output = command.env(FAILURE, how).env_remove("HOLDFAST_RECORD").output().expect("it runs");
        assert!(!output.status.success(), "{how}: it passed");
        std::fs::remove_file(&timeouts).is_ok()
    };

    for (how, is_repeated) in FAILURES {
        assert_eq!(is_recorded("holdfast-tests::vms", how), is_repeated, "{how}");
    }
    assert!(!is_recorded("holdfast-sim::all", "a wait"), "the simulator's time is its own");
    assert_eq!(std::fs::read_dir(folder.path()).expect("it is there").count(), 0, "a log was left");
}

/// The function `cargo` stands for nextest. The test hangs in the repeat that `$0` names.
#[test]
fn a_test_that_times_out_again_fails_the_run() {
    let script = r#"say() { :; }; . "$1/../tasks/repeats.sh"; runs=0; cargo() { [ $((++runs)) != "$0" ]; }
        repeat_timeouts <(seq "$2" | sed 's/^/program test/') "$3" && echo "passed $runs" || echo "failed $runs""#;
    let outcome = |hangs_in: &str, timeouts: &str, failures: &str| {
        succeed("bash", &["-c", script, hangs_in, env!("CARGO_MANIFEST_DIR"), timeouts, failures])
            .trim()
            .to_owned()
    };
    assert_eq!(outcome("0", "2", "2"), "passed 10");
    assert_eq!(outcome("5", "1", "1"), "failed 5");
    assert_eq!(outcome("0", "1", "2"), "failed 0", "another test has failed");
    assert_eq!(outcome("0", "9", "9"), "failed 0", "so many timeouts are no accident");
}

#[test]
fn the_cost_of_a_test_includes_its_orphans_and_its_failure_is_passed_on() {
    // The kernel kills the orphan after one second of processor time. `cat` waits for the orphan's end without being its
    // parent.
    let test = "(sh -c 'ulimit -t 1; while :; do :; done' &) | cat; exit 3";
    let record = tempfile::tempdir().expect("a folder");
    let mut meter = Command::new(env!("CARGO_BIN_EXE_holdfast-meter"));
    meter.args(["a name", "sh", "-c", test]).env("HOLDFAST_RECORD", record.path());
    assert_eq!(meter.status().expect("it runs").code(), Some(3));

    let line = std::fs::read_to_string(record.path().join("costs")).expect("the cost is recorded");
    let seconds: f64 = line.split_whitespace().next().and_then(|it| it.parse().ok()).expect("a number");
    assert!(seconds > 0.3 && line.ends_with(" a name\n"), "{line}");
}
