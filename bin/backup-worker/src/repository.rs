//! Connects a backup repository to the volumes of the cluster.

use holdfast_backup::{DiskReader, Error, NewBackup, NewDisk, Reading, Repository, Target, ranges};
use holdfast_worker::{
    Ended, ExpectedDisk, Nbd, Operation, Source, SourceDisk, report_progress, volume_error,
};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Longest pause after a read.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Environment variable with which tests shorten the distance between checkpoints, in bytes.
const CHECKPOINT_BYTES: &str = "HOLDFAST_BACKUP_CHECKPOINT_BYTES";

/// A reader that pauses after each read for as long as the read took. It thus leaves busy disks more time for clients.
struct PacedReader {
    nbd: Mutex<Nbd>,
    /// Ascending byte ranges that read as zeros. Over NBD, each empty GiB would take many requests.
    empty: Vec<Range<u64>>,
}

impl PacedReader {
    fn connect(export: &str, empty: Vec<Range<u64>>) -> Result<Arc<PacedReader>, Error> {
        let nbd = Nbd::connect(export).map_err(volume_error)?;
        Ok(Arc::new(PacedReader { nbd: Mutex::new(nbd), empty }))
    }

    fn lock(&self) -> MutexGuard<'_, Nbd> {
        self.nbd.lock()
    }
}

impl DiskReader for PacedReader {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut nbd = self.lock();
        let began = Instant::now();
        nbd.read(offset, buffer)?;
        std::thread::sleep(began.elapsed().min(MAX_PAUSE));
        Ok(())
    }

    fn has_data(&self, offset: u64, len: u64) -> io::Result<bool> {
        if ranges::gaps(&self.empty, offset..offset + len).is_empty() {
            return Ok(false);
        }
        self.lock().has_data(offset, len)
    }
}

pub(super) fn run(
    target: &Target,
    operation: Operation,
    bad_packs: &BTreeSet<String>,
) -> Result<Value, Error> {
    let target = &super::locking::target_for(target, &operation);
    let mut repository = match operation {
        Operation::Connect { is_new: true } => Repository::create(target)?,
        _ => Repository::open(target)?,
    };
    if let Some(bytes) = std::env::var(CHECKPOINT_BYTES).ok().and_then(|text| text.parse().ok()) {
        repository.settings.checkpoint_bytes = bytes;
    }
    repository.bad_packs.extend(bad_packs);
    let result = super::locking::run(&repository, operation, execute);
    let bypassed = repository.bypassed_damage().map(|damage| damage.message.clone());
    let is_shared = repository.is_damage_shared();
    Ok(json!(Ended {
        result,
        bypassed,
        is_shared,
        bad_packs: &repository.bad_packs.ids() - bad_packs,
        unlocked: repository.unlocked.clone()
    }))
}

/// Executes an operation, and returns its result as JSON. An operation without a result returns `null`.
fn execute(repository: &Repository, operation: Operation) -> Result<Value, Error> {
    match operation {
        Operation::Connect { .. } => {
            let (backups, _withheld) = repository.list_readable()?;
            return Ok(json!((&repository.id, backups)));
        }
        Operation::Open => return Ok(json!(repository.id)),
        Operation::AddPassword(target) => return Ok(json!(repository.add_password(&target)?)),
        Operation::Measure => return Ok(json!(repository.measure()?)),
        Operation::ListReadable => return Ok(json!(repository.list_readable()?)),
        Operation::Manifest { backup } => return Ok(json!(repository.manifest(&backup)?)),
        Operation::DataRanges { backup, checked } => {
            let reader = repository.reader(&backup, report_progress)?;
            super::restore::check_readable(&reader, &checked)?;
            let all = (0..reader.manifest().disks.len()).map(|disk| reader.data_ranges(disk));
            return Ok(json!(all.collect::<Result<Vec<_>, _>>()?));
        }
        Operation::Store(source) => {
            return Ok(json!(repository.backup(new_backup(*source)?, report_progress)?));
        }
        Operation::Restore { backup, disks, state } => {
            return Ok(json!(super::restore::run(repository, &backup, &disks, &state)?));
        }
        Operation::Verify { backup, expected } => {
            let connect = |disk: ExpectedDisk| {
                Ok(PacedReader::connect(&disk.export, disk.empty)? as Arc<dyn DiskReader>)
            };
            let expected = expected.map(|disks| disks.into_iter().map(connect).collect::<Result<_, Error>>());
            repository.verify(&backup, expected.transpose()?, report_progress)?;
        }
        Operation::StoreSite(site) => repository.store_site(&site)?,
        Operation::Inventory { before, avoided } => {
            return Ok(json!(repository.inventory(before, &avoided)?));
        }
        Operation::Forget { backups } => repository.forget(&backups)?,
        Operation::Prune { is_now } => {
            let used_bytes = super::locking::prune(repository, is_now)?;
            return Ok(json!((used_bytes, repository.remaining_uploads().map(|error| error.message))));
        }
        Operation::Check { reading, is_damaged } => {
            if is_damaged {
                repository.drop_copies(Reading::Everything)?;
            }
            return Ok(json!(repository.check(reading, report_progress)?));
        }
    }
    Ok(Value::Null)
}

fn new_backup(source: Source) -> Result<NewBackup, Error> {
    let disk = |SourceDisk { name, export, changed, missing, empty }| {
        let reader = PacedReader::connect(&export, empty)?;
        let size = reader.lock().size;
        Ok(NewDisk { name, size, reader, changed, missing })
    };
    let Source { name, owner, source, created, sequence, description, parent, disks } = source;
    let disks = disks.into_iter().map(disk).collect::<Result<_, Error>>()?;
    Ok(NewBackup { name, owner, source, created, sequence, description, parent, disks })
}
