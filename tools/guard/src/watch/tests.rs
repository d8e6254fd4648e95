//! Tests of the watching guard that depend on the order of its steps. They need root's rights for the sensors.

use super::*;
use holdfast_guard_core::GuardRequest;
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

#[test]
fn a_caller_that_started_after_the_last_reading_of_events_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("socket");
    let state = State::new(folder.path().join("state"));
    state.create().unwrap();
    let mut watch = Watch::start(Host::open(folder.path(), Some(state.clone())).unwrap(), state, &socket);
    if !rustix::process::geteuid().is_root() {
        return eprintln!("skipped: only root can open the sensors");
    }
    watch.read_events();

    // Its answer shows that the kernel has written all records of the caller's start.
    let mut caller = Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    writeln!(caller.stdin.as_ref().unwrap()).unwrap();
    io::Read::read_exact(caller.stdout.as_mut().unwrap(), &mut [0]).unwrap();

    let request = serde_json::to_string(&GuardRequest::Author { pid: caller.id() }).unwrap();
    let ask = |watch: &Watch| -> Option<Author> {
        watch.published.confirm();
        let mut stream = UnixStream::connect(&socket).unwrap();
        writeln!(stream, "{request}").unwrap();
        serde_json::from_reader(stream).expect("[timeout] the guard answers")
    };
    assert_eq!(ask(&watch), None);
    watch.tick(clock());
    let author = ask(&watch).expect("the tick has looked the caller up");
    caller.wait().unwrap();
    assert!(author.to_string().starts_with("cat < "), "{author}");
}
