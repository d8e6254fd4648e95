//! Tests of the event log.

use super::*;
use std::fs;

fn event(what: &str) -> Entry {
    Entry { actor: "operator".into(), kind: "test", message: what.into(), ..Entry::default() }
}

fn messages(log: &EventLog, query: LogQuery) -> Vec<String> {
    log.tail(query).unwrap().into_iter().map(|e| e.message).collect()
}

fn only_file(folder: &Path) -> PathBuf {
    let mut files: Vec<PathBuf> = fs::read_dir(folder).unwrap().map(|e| e.unwrap().path()).collect();
    assert_eq!(files.len(), 1);
    files.remove(0)
}

#[test]
fn events_and_their_numbers_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let log = EventLog::open(folder.path(), 3).unwrap();
    assert_eq!(log.append(event("one")), 1);
    assert_eq!(log.append(event("two")), 2);
    drop(log);
    let log = EventLog::open(folder.path(), 3).unwrap();
    assert_eq!(log.append(event("three")), 3);
    assert_eq!(messages(&log, LogQuery::default()), ["one", "two", "three"]);
    assert_eq!(messages(&log, LogQuery { since: Some(2), ..LogQuery::default() }), ["three"]);
    assert_eq!(messages(&log, LogQuery { last: Some(1), ..LogQuery::default() }), ["three"]);
}

#[test]
fn a_torn_last_line_is_cut_and_the_log_continues() {
    let folder = tempfile::tempdir().unwrap();
    let log = EventLog::open(folder.path(), 1).unwrap();
    log.append(event("one"));
    log.append(event("two"));
    drop(log);
    let path = only_file(folder.path());
    let content = fs::read(&path).unwrap();
    fs::write(&path, &content[..content.len() - 5]).unwrap();
    let log = EventLog::open(folder.path(), 1).unwrap();
    assert_eq!(log.damaged_lines(), 0);
    log.append(event("three"));
    drop(log);
    let log = EventLog::open(folder.path(), 1).unwrap();
    assert_eq!(messages(&log, LogQuery::default()), ["one", "three"]);
    assert_eq!(log.damaged_lines(), 0);
}

#[test]
fn a_line_with_a_flipped_bit_is_counted_and_never_shown() {
    let folder = tempfile::tempdir().unwrap();
    let log = EventLog::open(folder.path(), 1).unwrap();
    for what in ["one", "two", "three"] {
        log.append(event(what));
    }
    drop(log);
    let path = only_file(folder.path());
    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, text.replace("\"two\"", "\"twp\"")).unwrap();
    let log = EventLog::open(folder.path(), 1).unwrap();
    assert_eq!(messages(&log, LogQuery::default()), ["one", "three"]);
    assert_eq!(log.damaged_lines(), 1);
}

/// Flushes with retries, because a busy disk may exceed the flush timeout meant for daemon shutdown.
fn flush(log: &EventLog) {
    assert!((0..100).any(|_| log.flush()), "the log is not written");
}

#[test]
fn the_log_is_bounded_and_numbers_continue() {
    let folder = tempfile::tempdir().unwrap();
    let log = EventLog::open(folder.path(), 1).unwrap();
    let long = "x".repeat(3 * MAX_TEXT);
    let per_file = MAX_FILE_BYTES / MAX_TEXT as u64;
    let total = per_file * (KEPT_FILES as u64 + 3);
    for n in 0..total {
        log.append(event(&long));
        if n % 1000 == 0 {
            flush(&log);
        }
    }
    flush(&log);
    let size: u64 = fs::read_dir(folder.path()).unwrap().map(|e| e.unwrap().metadata().unwrap().len()).sum();
    assert!(fs::read_dir(folder.path()).unwrap().count() <= KEPT_FILES);
    assert!(size <= KEPT_FILES as u64 * (MAX_FILE_BYTES + 2 * MAX_TEXT as u64), "{size} bytes");
    drop(log);
    let log = EventLog::open(folder.path(), 1).unwrap();
    assert_eq!(log.append(event("next")), total + 1);
    let all = log.tail(LogQuery { since: Some(0), ..LogQuery::default() }).unwrap();
    assert!(all.len() > RECENT, "older events are read from the files");
    assert!(all.windows(2).all(|w| w[0].seq + 1 == w[1].seq));
}

#[test]
fn an_unreadable_file_is_skipped_and_its_numbers_are_not_reused() {
    let folder = tempfile::tempdir().unwrap();
    let log = EventLog::open(folder.path(), 1).unwrap();
    let lost = ["one", "two"].map(|what| log.append(event(what)));
    drop(log);
    // Reading a directory fails, as reading a bad sector does.
    let path = only_file(folder.path());
    fs::remove_file(&path).and_then(|()| fs::create_dir(&path)).unwrap();
    let log = EventLog::open(folder.path(), 1).unwrap();
    let next = log.append(event("three"));
    assert!(next > lost[1]);
    drop(log);
    let log = EventLog::open(folder.path(), 1).unwrap();
    assert_eq!((log.append(event("four")), log.damaged_lines()), (next + 1, 1));
    assert_eq!(messages(&log, LogQuery::default()), ["three", "four"]);
}

#[test]
fn the_history_of_a_vm_names_its_hosts_and_outlasts_a_flood_of_sessions() {
    use holdfast_events::{Clue, ConnectionEvent, Hosts, VmEvent};
    use holdfast_types::HostId;

    let folder = tempfile::tempdir().unwrap();
    let log = EventLog::open(folder.path(), 3).unwrap();
    let name_of = |host| Some(format!("kvm{host}"));
    let record = |event: holdfast_events::Event| log.append(event.describe(&Hosts::new(HostId(3), &name_of)));

    record(VmEvent::Paused.of("web"));
    record(VmEvent::Paused.of("db"));
    flush(&log);
    for session in 0..RECENT as u64 {
        let volume = Some("web".into());
        record(ConnectionEvent::Login { protocol: "NBD", session, initiator: None, volume }.into());
    }
    record(VmEvent::Started { host: HostId(1), failed_host: Some(HostId(3)) }.of("web"));

    let query = LogQuery { last: Some(12), about: Some("vm:web".into()), ..LogQuery::default() };
    assert_eq!(
        messages(&log, query.clone()),
        ["virtual machine web is paused on kvm3", "virtual machine web starts on kvm1"]
    );
    let stored = log.tail(query).unwrap().remove(0).clue.unwrap();
    assert_eq!(
        serde_json::from_value(stored).ok(),
        Some(Clue::Vm { name: "web".into(), event: VmEvent::Paused })
    );
}
