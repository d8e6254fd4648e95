//! Serves one backup to one client, whose connection is the worker's standard input (docs/design/backups.md#single-files).

mod export;
mod files;
mod guestfish;
mod holes;
mod mounts;

use bytes::Bytes;
use holdfast_backup::{Error, ErrorKind, Manifest, RandomAccess, Repository, Target};
use holdfast_types::{BlockError, StatusRange};
use holdfast_worker::{Protocol, Report, send, volume_error};
use parking_lot::Mutex;
use serde_json::Value;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Once;

/// Returns only if the backup cannot be opened. Otherwise the process ends with its client.
pub(super) fn run(target: &Target, backup: &str, protocol: Protocol) -> Result<Value, Error> {
    // Like a restore, reading a backup has no bandwidth limit.
    let mut target = target.clone();
    target.options.bytes_per_second = None;
    let repository = Repository::open(&target)?;
    let reader = repository.reader(backup, |_, _| {})?;
    let access = Mutex::new(RandomAccess::new(&reader));
    let disks = Disks {
        manifest: reader.manifest(),
        access,
        last_error: Mutex::default(),
        damage_report: Once::new(),
    };
    let client = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned().map_err(volume_error)?);
    send(&Report::Done(Ok(Value::Null))).map_err(volume_error)?;
    std::thread::scope(|scope| {
        let served = match protocol {
            Protocol::Nbd => export::serve(&disks, &client),
            Protocol::Files => files::serve(scope, &disks, &client),
        };
        // Exit without waiting for the other threads, which may hang on an unreachable network share.
        std::process::exit(served.is_err().into())
    })
}

/// The disks of the backup, for several threads.
struct Disks<'a> {
    manifest: &'a Manifest,
    access: Mutex<RandomAccess<'a>>,
    last_error: Mutex<Option<Error>>,
    damage_report: Once,
}

impl Disks<'_> {
    fn sizes(&self) -> impl Iterator<Item = u64> {
        self.manifest.disks.iter().map(|disk| disk.size)
    }

    fn read(&self, disk: usize, offset: u64, len: u64) -> Result<Vec<Bytes>, BlockError> {
        self.with_access(|access| access.read(disk, offset..offset + len)).map(|data| vec![data.into()])
    }

    /// Describes the start of a range. An NBD client asks again for the rest.
    fn status(&self, disk: usize, offset: u64, len: u64) -> Result<Vec<StatusRange>, BlockError> {
        let (is_hole, end) = self.with_access(|access| access.hole_at(disk, offset))?;
        Ok(vec![StatusRange { len: len.min(end - offset), allocated: !is_hole }])
    }

    fn last_error(&self) -> Option<Error> {
        self.last_error.lock().clone()
    }

    fn with_access<T>(
        &self,
        work: impl FnOnce(&mut RandomAccess<'_>) -> Result<T, Error>,
    ) -> Result<T, BlockError> {
        work(&mut self.access.lock()).map_err(|error| {
            if error.kind == ErrorKind::Damaged {
                // If the daemon is gone, the closed input ends this process.
                self.damage_report.call_once(|| _ = send(&Report::Done(Err(error.clone()))));
            }
            *self.last_error.lock() = Some(error);
            BlockError::Unreadable
        })
    }
}
