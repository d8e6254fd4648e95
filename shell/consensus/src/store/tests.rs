//! Tests for the database: openraft's storage test suite, and the handling of damaged files.

use super::*;
use crate::raft_types::{Entry, LogId, Proposal, SnapshotMeta, TypeConfig, Vote};
use crate::state_machine::StateMachine;
use holdfast_cluster::{Command, PoolCommand};
use openraft::storage::RaftLogStorage;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::vote::leader_id_adv::CommittedLeaderId;
use openraft::{EntryPayload, RaftLogReader, StorageError};
use std::path::Path;
use tempfile::TempDir;

const FILES: [&str; 2] = ["control.redb", "control.copy.redb"];

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (writer, loaded, _) = Writer::open(dir.path(), HostId(1)).expect("a new database opens");
        let (machine, _) = StateMachine::new(writer.clone(), None).expect("an empty machine");
        Ok((dir, LogStore::new(writer, loaded), machine))
    }
}

#[tokio::test]
async fn the_store_passes_the_librarys_own_suite() {
    Suite::test_all(Builder).await.expect("every test of the suite passes");
}

#[tokio::test]
async fn an_append_holds_many_small_entries_but_only_one_large_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (writer, mut loaded, _) = Writer::open(dir.path(), HostId(1)).expect("a new database opens");
    for (index, bytes) in (1..).zip([10, 10, 200_000, 200_000, 300_000]) {
        let payload =
            EntryPayload::Normal(Proposal(Command::Pool(PoolCommand::Create { name: "p".repeat(bytes) })));
        loaded.log.insert(index, Entry { log_id: log_id(index), payload });
    }
    let mut log = LogStore::new(writer, loaded);
    for (start, count) in [(1, 3), (4, 1), (5, 1)] {
        assert_eq!(log.limited_get_log_entries(start, 6).await.expect("it is in memory").len(), count);
    }
}

fn writer(dir: &TempDir, host: u16) -> Result<(Writer, Loaded, Option<DatabaseDamage>), StoreError> {
    // Retry until the thread of the previous writer has closed the database.
    for _ in 0..500 {
        match Writer::open(dir.path(), HostId(host)) {
            Err(StoreError::InUse { .. }) => std::thread::sleep(std::time::Duration::from_millis(10)),
            other => return other,
        }
    }
    panic!("the database stays in use");
}

/// Opens the database. Returns the stored vote and any repaired damage.
fn open(dir: &TempDir, host: u16) -> Result<(Option<Vote>, Option<DatabaseDamage>), StoreError> {
    writer(dir, host).map(|(_, loaded, mended)| (loaded.vote, mended))
}

fn put(dir: &TempDir, key: &str, value: &[u8]) {
    FILES.iter().for_each(|file| put_in(dir, file, key, value));
}

fn put_in(dir: &TempDir, file: &str, key: &str, value: &[u8]) {
    let path = dir.path().join(file);
    let database = loop {
        match database::open(&path) {
            Err(database::Failure::InUse) => std::thread::yield_now(),
            opened => break opened.map_err(|failure| failure.at(&path)).expect("it opens"),
        }
    };
    let committed = database.commit(&[database::Change::Put(key, value)], true);
    committed.map_err(|failure| failure.at(&path)).expect("it is committed");
}

#[test]
fn a_database_of_another_host_is_refused_by_name() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    open(&dir, 1).expect("a new database opens");
    open(&dir, 1).expect("it opens again");
    let error = open(&dir, 2).expect_err("another host");
    let found = HostId(1);
    let expected = HostId(2);
    assert!(
        matches!(&error, StoreError::OtherHost { found: f, expected: e, .. } if *f == found && *e == expected),
        "{error}"
    );
}

#[test]
fn a_database_in_use_is_refused_by_name() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (_held, ..) = Writer::open(dir.path(), HostId(1)).expect("a new database opens");
    let error = Writer::open(dir.path(), HostId(1)).err().expect("it is in use");
    assert!(matches!(error, StoreError::InUse { .. }), "{error}");
}

#[test]
fn another_layout_and_a_later_value_are_refused_with_their_version() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    open(&dir, 1).expect("a new database opens");
    put(&dir, "vote", &[77, 0, 0, 0, 0, 1]);
    let error = open(&dir, 1).expect_err("a later value");
    assert!(matches!(error, StoreError::UnknownVersion { found: 77, .. }), "{error}");
    for layout in [1, 9] {
        put(&dir, "identity", &[layout, 0, 0, 0, 1, 0]);
        let error = open(&dir, 1).expect_err("another layout");
        assert!(
            matches!(error, StoreError::UnknownVersion { found, .. } if found == u32::from(layout)),
            "{error}"
        );
    }
}

#[test]
fn a_flipped_bit_in_a_value_is_reported_as_damage() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    open(&dir, 1).expect("a new database opens");
    let mut vote = crate::codec::encode(&Vote::new(3, 1)).expect("it can be written");
    put(&dir, "vote", &vote);
    open(&dir, 1).expect("a good value opens");
    *vote.last_mut().expect("not empty") ^= 4;
    put(&dir, "vote", &vote);
    let error = open(&dir, 1).expect_err("a flipped bit");
    assert!(matches!(error, StoreError::Corrupt { .. }), "{error}");
}

#[test]
fn a_garbage_or_truncated_file_is_reported_as_damage() {
    for (what, bytes) in [("garbage", vec![0xa5; 8192]), ("short", b"redb".to_vec())] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(dir.path().join("control.redb"), bytes).expect("written");
        let error = open(&dir, 1).expect_err(what);
        assert!(matches!(error, StoreError::Corrupt { .. }), "{what}: {error:?}");
    }
}

/// Creates a database that contains one vote.
fn voted() -> TempDir {
    let dir = tempfile::tempdir().expect("a temporary directory");
    vote(&dir, 3);
    dir
}

fn vote(dir: &TempDir, term: u64) {
    let (writer, ..) = writer(dir, 1).expect("the database opens");
    let vote = crate::codec::encode(&Vote::new(term, 1)).expect("it can be written");
    futures::executor::block_on(writer.put_vote(vote)).expect("it is written");
    drop(writer);
    // Wait for the writer thread to close the files. It closes the main file last.
    while matches!(database::open(&dir.path().join(FILES[0])), Err(database::Failure::InUse)) {
        std::thread::yield_now();
    }
}

fn cut(path: &Path) {
    let length = std::fs::metadata(path).expect("it is there").len();
    std::fs::OpenOptions::new().write(true).open(path).and_then(|f| f.set_len(length / 3)).expect("cut");
}

#[test]
fn a_damaged_or_missing_file_is_repaired_from_its_mirror() {
    type Damaging = fn(&Path);
    let damages: [(&str, Damaging); 5] = [
        ("cut", cut),
        ("zeros", |path| {
            let length = std::fs::metadata(path).expect("it is there").len();
            std::fs::write(path, vec![0; length as usize]).expect("wiped");
        }),
        ("garbage", |path| std::fs::write(path, [0xa5; 8192]).expect("written")),
        ("empty", |path| std::fs::write(path, "").expect("written")),
        ("gone", |path| std::fs::remove_file(path).expect("removed")),
    ];

    for (what, damage) in damages {
        for file in FILES {
            let dir = voted();
            damage(&dir.path().join(file));

            let (vote, mended) = open(&dir, 1).unwrap_or_else(|e| panic!("{file}, {what}: {e}"));
            assert_eq!(vote, Some(Vote::new(3, 1)), "{file}, {what}");
            match mended {
                Some(DatabaseDamage { kept, .. }) => {
                    assert_eq!(kept, dir.path().join(format!("{file}.damaged-1")), "{what}");
                    assert!(kept.exists(), "what was damaged is evidence");
                }
                None => assert!(["empty", "gone"].contains(&what), "{file}, {what}"),
            }

            // The repaired file must be usable without the other file.
            let other = FILES.iter().find(|f| **f != file).expect("two files");
            std::fs::remove_file(dir.path().join(other)).expect("removed");
            assert_eq!(open(&dir, 1).expect("it opens"), (Some(Vote::new(3, 1)), None), "{file}, {what}");
        }
    }
}

fn log_id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId { term: 1, node_id: 1 }, index)
}

fn snapshot(last: u64) -> Vec<u8> {
    let meta = SnapshotMeta { last_log_id: Some(log_id(last)), ..SnapshotMeta::default() };
    crate::codec::encode(&StoredSnapshot { meta, data: Vec::new() }).expect("it can be written")
}

fn encoded(index: u64) -> Vec<u8> {
    crate::codec::encode(&log_id(index)).expect("it can be written")
}

#[test]
fn a_log_purged_beyond_the_snapshot_is_reported_as_damage() {
    let dir = voted();
    put(&dir, "snapshot", &snapshot(5));
    put(&dir, "purged", &encoded(5));
    open(&dir, 1).expect("nothing is missing");
    put(&dir, "purged", &encoded(9));
    let error = open(&dir, 1).expect_err("6 to 9 are nowhere");
    let said = "the log was purged up to 9, and the snapshot goes only up to 5";
    assert!(matches!(&error, StoreError::Corrupt { what, .. } if what == said), "{error}");
}

/// After a crash at any point, the snapshot must cover all purged log entries.
#[test]
fn the_log_is_purged_on_the_disk_with_the_snapshot_that_replaces_it_and_not_before() {
    let dir = voted();
    let found = |dir: &TempDir| {
        let (_writer, loaded, mended) = writer(dir, 1).expect("it opens");
        assert_eq!(mended, None);
        let last = loaded.snapshot.and_then(|s| s.meta.last_log_id);
        (loaded.log.into_keys().collect::<Vec<_>>(), loaded.purged, last)
    };

    let (thread, loaded, _) = writer(&dir, 1).expect("it opens");
    let mut log = LogStore::new(thread.clone(), loaded);
    let entries = (0..4).map(|n| Entry { log_id: log_id(n), payload: openraft::EntryPayload::Blank });
    let rows = entries.map(|e| (e.log_id.index, crate::codec::encode(&e).expect("it can be written")));
    futures::executor::block_on(async {
        thread.append(rows.collect()).await.expect("written");
        log.purge(log_id(9)).await.expect("openraft goes on");
    });
    drop((log, thread));
    assert_eq!(found(&dir), (vec![0, 1, 2, 3], None, None), "a crash before the snapshot was written");

    let (thread, ..) = writer(&dir, 1).expect("it opens");
    futures::executor::block_on(async {
        thread.put_snapshot(Some(log_id(9)), snapshot(9), true).await.expect("written");
        // An older snapshot that was being built concurrently must be ignored.
        thread.put_snapshot(Some(log_id(3)), snapshot(3), false).await.expect("it is not needed");
    });
    drop(thread);
    assert_eq!(found(&dir), (vec![], Some(log_id(9)), Some(log_id(9))));
}

#[test]
fn a_database_panic_counts_as_a_failed_write_and_is_retried() {
    // The write must succeed in the end, whether redb panics for one file (`times` is 1), for both files (2),
    // or also during the retry (3).
    for times in 1..=3 {
        let dir = voted();
        let (thread, ..) = writer(&dir, 1).expect("it opens");
        let vote = crate::codec::encode(&Vote::new(4, 1)).expect("it can be written");
        futures::executor::block_on(async {
            thread.panic(times).await.expect("it is written in the end");
            thread.put_vote(vote).await.expect("the thread goes on");
        });
        drop(thread);
        assert_eq!(open(&dir, 1).expect("it opens"), (Some(Vote::new(4, 1)), None), "{times}");
    }
}

#[test]
fn the_newer_of_two_intact_files_is_used() {
    for file in FILES {
        let dir = voted();
        let path = dir.path().join(file);
        let older = dir.path().join("older");
        std::fs::copy(&path, &older).expect("a copy");
        vote(&dir, 4);
        std::fs::copy(&older, &path).expect("put back");
        assert_eq!(open(&dir, 1).expect("it opens"), (Some(Vote::new(4, 1)), None), "{file}");
    }
}

#[test]
fn opening_fails_if_both_files_are_damaged() {
    let dir = voted();
    FILES.iter().for_each(|file| cut(&dir.path().join(file)));
    let error = open(&dir, 1).expect_err("cut");
    assert!(matches!(error, StoreError::Corrupt { .. }), "{error:?}");
    put_both_aside(dir.path()).expect("they can be renamed");
    assert_eq!(open(&dir, 1).expect("a new one"), (None, None));
}

#[test]
fn a_copy_skips_a_bad_sector_but_not_a_failed_disk() {
    let read = |bad: std::ops::Range<u64>| {
        rewrite::read_pieces(1 << 20, |piece, offset| match bad.contains(&offset) {
            true => Err(std::io::Error::from_raw_os_error(5)),
            false => {
                piece.fill(1);
                Ok(())
            }
        })
    };
    let content = read(8192..12_288).expect("one bad sector");
    assert_eq!(content.iter().filter(|byte| **byte == 0).count(), 4096);
    assert!(read(0..1 << 20).is_err());
}
