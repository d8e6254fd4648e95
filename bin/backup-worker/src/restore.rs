//! Writes the disks of a backup to volumes, and reports the points from which another worker can continue.

use holdfast_backup::{DiskWriter, Error, PART_BYTES, Piece, Reader, Repository, ranges};
use holdfast_cluster::{RestorePoint, RestoreState};
use holdfast_worker::{Nbd, Report, RestoredDisk, overwrite, report_progress, send, volume_error};
use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Time between two reports of the restore's position. Each report changes the cluster map.
const POINT_INTERVAL: Duration = Duration::from_secs(10);

/// Copies disks of a backup into volumes, and returns the final progress.
///
/// The restore resumes at `state.point`, and reports its progress so that a later attempt can resume too. A piece is a
/// range of a disk with its data.
pub(super) fn run(
    repository: &Repository,
    backup: &str,
    disks: &[RestoredDisk],
    state: &RestoreState,
) -> Result<RestorePoint, Error> {
    let reader = repository.reader(backup, report_progress)?;
    let sizes = disks.iter().map(|disk| Ok(reader.disk(disk.position)?.size));
    let sizes: Vec<u64> = sizes.collect::<Result<_, Error>>()?;

    let mut point = state.point.clone();
    let mut next_report = Instant::now();
    // If the daemon is gone, the closed input ends this process.
    let report = |point: &RestorePoint| _ = send(&Report::Restored(point.clone()));

    while let Some(RestoredDisk { position, export, has_content }) = disks.get(point.disk) {
        let disk = reader.disk(*position)?;
        let mut volume = Nbd::connect(export).map_err(volume_error)?;

        let read = reader.read_disk(*position, point.offset, |piece| {
            if !state.accept_loss {
                check_whole(&piece, &disk.name)?;
            }

            // Collect the ranges that the repository has lost, and those that the backup lacked from the start.
            let end = piece.range.end;
            let mut lost = piece.lost.clone();
            lost.extend(
                ranges::within(&disk.missing, piece.range.clone())
                    .flat_map(|it| ranges::gaps(&piece.lost, it)),
            );
            lost.sort_by_key(|range| range.start);

            write(&mut volume, piece, *has_content).map_err(volume_error)?;
            // An acknowledged write is durable.
            point.offset = end;
            lost.into_iter().for_each(|range| point.lose(range));

            if Instant::now() >= next_report {
                report(&point);
                next_report = Instant::now() + POINT_INTERVAL;
            }
            report_progress(sizes[..point.disk].iter().sum::<u64>() + end, sizes.iter().sum());
            Ok(())
        });
        read.inspect_err(|_| report(&point))?;

        // The volume may have grown since the backup.
        clear(disk.size..volume.size, &mut volume).map_err(volume_error)?;
        point.disk += 1;
        point.offset = 0;
    }
    Ok(point)
}

/// Reads the disks at these positions, and fails if a part of them is damaged.
pub(super) fn check_readable(reader: &Reader<'_>, positions: &[usize]) -> Result<(), Error> {
    let disks: Vec<_> = positions.iter().map(|position| reader.disk(*position)).collect::<Result<_, _>>()?;
    let total = disks.iter().map(|disk| disk.size).sum();

    let mut done = 0;
    for (position, disk) in positions.iter().zip(disks) {
        reader.read_disk(*position, 0, |piece| {
            report_progress(done + piece.range.end, total);
            check_whole(&piece, &disk.name)
        })?;
        done += disk.size;
    }
    Ok(())
}

fn check_whole(piece: &Piece, disk: &str) -> Result<(), Error> {
    let advise =
        |error: Error| Error { message: format!("{error}; --accept-loss restores the rest"), ..error };
    piece.check_whole(disk).map_err(advise)
}

/// A volume that reads as zeros until it is written.
struct NewVolume<'a>(&'a mut Nbd);

impl DiskWriter for NewVolume<'_> {
    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write(offset, data)
    }
}

fn write(volume: &mut Nbd, piece: Piece, has_content: bool) -> io::Result<()> {
    if !has_content {
        return piece.write_to(&mut NewVolume(volume));
    }
    match piece.data {
        Some(data) => overwrite(volume, piece.range.start, data),
        None => clear(piece.range, volume),
    }
}

fn clear(range: Range<u64>, volume: &mut Nbd) -> io::Result<()> {
    // Check the whole range for data first, which takes fewer requests than checking each part.
    if range.is_empty() || !volume.has_data(range.start, range.end - range.start)? {
        return Ok(());
    }

    for offset in range.clone().step_by(PART_BYTES as usize) {
        let length = PART_BYTES.min(range.end - offset);
        if volume.has_data(offset, length)? {
            overwrite(volume, offset, vec![0; length as usize])?;
        }
    }
    Ok(())
}
