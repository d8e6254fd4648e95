//! Counts the work for a large disk with little data.

use holdfast_backup_core::ranges::within;
use tempfile::TempDir;

use super::*;
use crate::layout::{GROUP_BYTES, GROUP_PARTS};

const GROUPS: u64 = 1024;

/// A disk that has ones in these whole parts, and zeros elsewhere.
struct Sparse(Vec<Range<u64>>);

impl DiskReader for Sparse {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let has_data = self.has_data(offset, buf.len() as u64)?;
        buf.fill(u8::from(has_data));
        Ok(())
    }

    fn has_data(&self, offset: u64, len: u64) -> io::Result<bool> {
        Ok(within(&self.0, offset..offset + len).next().is_some())
    }
}

fn new_repository(folder: &TempDir) -> Repository {
    let target = Target {
        location: folder.path().to_str().unwrap().into(),
        password: "correct horse".into(),
        credentials: Default::default(),
        repository: None,
        options: Default::default(),
        cache: None,
    };
    Repository::create(&target).unwrap()
}

fn first_part_of(group: u64) -> Range<u64> {
    group * GROUP_BYTES..group * GROUP_BYTES + PART_BYTES
}

/// Returns a request for a disk that has data in the first part of each of these groups.
fn request(sequence: u64, groups: &[u64]) -> NewBackup {
    let disk = NewDisk {
        name: "vda".into(),
        size: GROUPS * GROUP_BYTES,
        reader: Arc::new(Sparse(groups.iter().copied().map(first_part_of).collect())),
        changed: None,
        missing: Vec::new(),
    };
    NewBackup {
        name: "web".into(),
        owner: "cluster".into(),
        source: format!("snapshot {sequence}"),
        created: sequence,
        sequence,
        description: String::new(),
        parent: None,
        disks: vec![disk],
    }
}

#[test]
fn an_empty_group_costs_a_backup_one_entry() {
    let folder = TempDir::new().unwrap();
    let repository = new_repository(&folder);
    let (first, _) = repository.backup(request(1, &[7]), |_, _| {}).unwrap();

    let mut incremental = request(2, &[7, 900]);
    incremental.parent = Some(first.id.clone());
    incremental.disks[0].changed = Some(vec![first_part_of(900)]);
    let (second, cost) = repository.backup(incremental, |_, _| {}).unwrap();
    assert_eq!(cost.read_bytes, PART_BYTES);

    // The groups with data are listed, and so is one empty group. The top folder has two files.
    for (backup, listed) in [(first, 2), (second, 3)] {
        let (_, snapshot) = repository.find(&backup.id).unwrap();
        let entries = snapshot.summary.unwrap().total_files_processed;
        assert_eq!(entries, listed * GROUP_PARTS + (GROUPS - listed) + 2);
    }
}

#[test]
fn a_reader_fetches_one_folder_for_a_run_of_equal_groups() {
    let folder = TempDir::new().unwrap();
    let repository = new_repository(&folder);
    let (backup, _) = repository.backup(request(1, &[7, 8]), |_, _| {}).unwrap();
    let reader = repository.reader(&backup.id, |_, _| {}).unwrap();

    let runs = crate::reader::equal_groups(&reader.groups(0).unwrap(), backup.size, 0);
    assert_eq!(runs, [0..7, 7..9, 9..GROUPS]);
    assert_eq!(reader.data_ranges(0).unwrap(), [first_part_of(7), first_part_of(8)]);

    // A restore may continue in the middle of a hole.
    let mut next = GROUP_BYTES + PART_BYTES;
    let read = reader.read_disk(0, next + 1, |piece| {
        assert_eq!(piece.range.start, next);
        assert_eq!(piece.data.is_some(), [7, 8].map(first_part_of).contains(&piece.range));
        next = piece.range.end;
        Ok(())
    });
    read.unwrap();
    assert_eq!(next, backup.size);
}
