//! Reads one extent of a VMware disk.

use super::{CHUNK, Files, Survey, overlap, within};
use crate::folder::Entry;
use flate2::{Decompress, FlushDecompress, Status};
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_host::system::path_job::refused;
use holdfast_import::disk::{
    Directory, DiskError, Piece, SECTOR, SparseHeader, Stored, compressed_data, compressed_length, need,
};
use std::ops::Range;

const ENTRIES_PER_READ: u64 = 32 << 10;
/// A directory is read in parts of this size, because it may be much larger in its file than in memory.
const DIRECTORY_PART_BYTES: u64 = 4 << 20;
/// Memory for the directories and extents of one disk. It holds ESXi's 32 snapshots of 2 TiB each, however full they are.
/// With 62 TiB, each snapshot takes 1 MiB, and 4 bytes for every 16 MiB in which it has a change.
pub(super) const MAX_CHAIN_BYTES: u64 = 160 << 20;
pub(super) const TOO_LARGE: DiskError =
    DiskError::Unsupported("part of a disk with too many extents or tables");
const TABLES_IN_FLIGHT: usize = 16;
/// Number of reads in flight for one chunk.
const READS_IN_FLIGHT: usize = 4;
/// Pieces that are at most this far apart in their file are fetched by one read.
const GAP_BYTES: u64 = 16 << 10;

/// A consecutive part of a base disk or of a snapshot.
pub(super) struct Extent {
    /// The place in the disk.
    pub(super) range: Range<u64>,
    pub(super) content: Content,
}

/// The source of an extent's data.
pub(super) enum Content {
    Zeros,
    Flat {
        file: Entry,
        offset: u64,
    },
    Sparse(Sparse),
    /// A file that a running VM may have locked, and whose content is not needed yet.
    Unopened(Entry),
}

/// An open sparse file.
pub(super) struct Sparse {
    pub(super) file: Entry,
    pub(super) header: SparseHeader,
    pub(super) directory: Directory,
}

/// A range of a file, and the pieces in it with their own ranges of the file.
type Batch = (Range<u64>, Vec<(Range<u64>, Piece)>);

impl Extent {
    pub(super) fn file(&self) -> Option<&Entry> {
        match &self.content {
            Content::Zeros => None,
            Content::Flat { file, .. } | Content::Sparse(Sparse { file, .. }) | Content::Unopened(file) => {
                Some(file)
            }
        }
    }

    /// Checks that the file has all its data, and adds to `survey` where the data belongs.
    pub(super) async fn survey(&self, files: &Files, survey: &mut Survey) -> Result<(), ApiError> {
        let start = self.range.start;
        let size = self.range.end - self.range.start;
        let is_sparse = matches!(self.content, Content::Sparse(_));
        let mut bytes = 0;

        // Notes a range, which is given relative to the start of this extent.
        let mut note = |part: Range<u64>, has_data: bool| {
            let part = overlap(&part, &(0..size));
            let place = start + part.start..start + part.end;
            if part.is_empty() {
                return;
            }
            survey.changed.add(place.clone());
            if has_data {
                survey.stored.add(place.clone());
                bytes += part.end - part.start;
            }
            if has_data && is_sparse {
                survey.listed.add(place);
            }
        };

        match &self.content {
            Content::Zeros => note(0..size, false),
            // The place of the data is unknown, but it is no more than the file.
            Content::Unopened(file) => note(0..file.length, true),
            Content::Flat { file, offset } => {
                note(0..size, false);
                match files.folder.data_ranges(&file.name).await? {
                    None => note(0..size, true),
                    Some(ranges) => ranges.iter().for_each(|it| {
                        note(it.start.saturating_sub(*offset)..it.end.saturating_sub(*offset), true)
                    }),
                }
                // A running VM's lock on ESXi shows only when the file is read.
                files.read(file, (offset + size).saturating_sub(SECTOR)..offset + size).await?;
            }
            Content::Sparse(sparse) => {
                let listed = sparse.survey(files, size, note).await?;
                sparse.check_redundant_tables(files, size, listed).await?;
            }
        }

        survey.read_bytes += bytes.min(self.file().map_or(0, |file| file.length));
        Ok(())
    }

    /// Reads the extent's data from its byte `start` into `data`. Returns the ranges of the extent that it has filled. The
    /// others come from the parent.
    pub(super) async fn read(
        &self,
        files: &Files,
        start: u64,
        data: &mut [u8],
    ) -> Result<Vec<Range<u64>>, ApiError> {
        let range = start..start + data.len() as u64;
        match &self.content {
            Content::Zeros => data.fill(0),
            Content::Flat { file, offset } => {
                data.copy_from_slice(&files.read(file, offset + range.start..offset + range.end).await?)
            }
            Content::Sparse(sparse) => return sparse.read(files, range, data).await,
            Content::Unopened(file) => return Err(refused(&file.name, DiskError::InUse)),
        }
        Ok(Vec::from([range]))
    }
}

impl Sparse {
    /// Reads the directory to which `header` points.
    pub(super) async fn open(files: &Files, file: &Entry, header: SparseHeader) -> Result<Self, ApiError> {
        let refuse = |error| refused(&file.name, error);
        let place = header.directory();
        need(place.end, file.length).map_err(refuse)?;

        let mut directory = Directory::default();
        for at in place.clone().step_by(DIRECTORY_PART_BYTES as usize) {
            let entries = files.read(file, at..place.end.min(at + DIRECTORY_PART_BYTES)).await?;
            header.add_to_directory(&mut directory, &entries).map_err(refuse)?;
            if directory.memory_bytes() > MAX_CHAIN_BYTES {
                return Err(refuse(TOO_LARGE));
            }
        }

        directory.shrink();
        header.check_directory(&directory, file.length).map_err(refuse)?;
        Ok(Self { file: file.clone(), header, directory })
    }

    /// Fails if the second copy of the tables lists more than `listed` bytes. A zeroed table looks like an empty one.
    async fn check_redundant_tables(&self, files: &Files, size: u64, listed: u64) -> Result<(), ApiError> {
        let Some(header) = self.header.redundant() else { return Ok(()) };
        let second =
            async { Self::open(files, &self.file, header).await?.survey(files, size, |_, _| {}).await };
        match second.await {
            Ok(bytes) if bytes > listed => Err(self.refused(DiskError::Damaged("grain table"))),
            // Damage to the second copy does not affect the disk.
            Err(error) if error.kind != ErrorKind::Invalid => Err(error),
            _ => Ok(()),
        }
    }

    fn refused(&self, error: DiskError) -> ApiError {
        refused(&self.file.name, error)
    }

    /// Returns the used entries of the directory for `range`, each with its part of the range. Tables that
    /// follow each other in the file count as one.
    fn tables(&self, range: Range<u64>) -> impl Iterator<Item = (u32, Range<u64>)> {
        let span = self.header.table_span();
        let tables = (range.start / span..range.end.div_ceil(span)).filter_map(move |index| {
            let table = self.directory.get(index)?;
            let part = overlap(&range, &(index * span..(index + 1) * span));
            (!part.is_empty()).then_some((table, part))
        });
        let mut tables = tables.peekable();
        std::iter::from_fn(move || {
            let (first, mut all) = tables.next()?;
            while all.end - all.start < ENTRIES_PER_READ * self.header.grain_bytes()
                && let Some((_, part)) = tables.next_if(|(next, part)| {
                    part.start == all.end && self.header.is_next_table(first, &all, *next)
                })
            {
                all.end = part.end;
            }
            Some((first, all))
        })
    }

    async fn pieces(&self, files: &Files, table: u32, range: Range<u64>) -> Result<Vec<Piece>, ApiError> {
        match self.header.entries(table, &range).map_err(|error| self.refused(error))? {
            None => Ok(vec![Piece { range, stored: Stored::Zeros }]),
            Some(place) => {
                let entries = files.read(&self.file, place).await?;
                self.header.pieces(range.start, &entries).map_err(|error| self.refused(error))
            }
        }
    }

    /// Notes each range that the file has, and whether it has data or zeros. Returns the number of bytes that do not come from the parent.
    async fn survey(
        &self,
        files: &Files,
        size: u64,
        mut note: impl FnMut(Range<u64>, bool),
    ) -> Result<u64, ApiError> {
        let mut listed = 0;
        let tables = self.tables(0..size).map(|(table, range)| self.pieces(files, table, range));
        let mut tables = stream::iter(tables).buffer_unordered(TABLES_IN_FLIGHT);
        let mut end = 0;
        while let Some(pieces) = tables.try_next().await? {
            for Piece { range, stored } in pieces {
                listed += range.end - range.start;
                end = end.max(match stored {
                    Stored::Zeros => 0,
                    Stored::Plain(at) => at + (range.end - range.start),
                    Stored::Compressed(at) => at,
                });
                note(range, !matches!(stored, Stored::Zeros));
            }
        }

        if self.header.is_compressed && end > 0 {
            end += compressed_length(
                &files.read(&self.file, end..(end + SECTOR).min(self.file.length).max(end)).await?,
            );
        }
        need(end, self.file.length).map_err(|error| self.refused(error))?;
        Ok(listed)
    }

    /// Reads `range` of the extent into `data`, which has the same length. Returns the parts that do not come from the
    /// parent. `range` and each piece's range are relative to the start of the extent, and `data` begins at
    /// `range.start`. A place is a range of the file, and is relative to the start of the file. A piece consists of whole
    /// grains, which are the file's units of storage, so it may reach beyond `range`.
    async fn read(
        &self,
        files: &Files,
        range: Range<u64>,
        data: &mut [u8],
    ) -> Result<Vec<Range<u64>>, ApiError> {
        let mut filled = Vec::new();
        let mut wanted = Vec::new();
        for (table, part) in self.tables(range.clone()) {
            for piece in self.pieces(files, table, part).await? {
                filled.push(overlap(&piece.range, &range));
                match piece.stored {
                    Stored::Zeros => data[within(&overlap(&piece.range, &range), range.start)].fill(0),
                    Stored::Plain(at) => wanted.push((at..at + (piece.range.end - piece.range.start), piece)),
                    Stored::Compressed(at) => {
                        let end = (at + self.header.max_compressed_bytes()).min(self.file.length);
                        wanted.push((at..end.max(at), piece));
                    }
                }
            }
        }

        // Read neighbouring places together, several batches at a time.
        let reads = batches(wanted).into_iter().map(|(place, pieces)| async move {
            files.read(&self.file, place.clone()).await.map(|bytes| (place.start, bytes, pieces))
        });
        let mut reads = stream::iter(reads).buffer_unordered(READS_IN_FLIGHT);

        while let Some((start, bytes, pieces)) = reads.try_next().await? {
            for (place, piece) in pieces {
                let mut content = &bytes[within(&place, start)];
                let part = overlap(&piece.range, &range);
                let grain;
                if self.header.is_compressed {
                    let damaged = || self.refused(DiskError::Damaged("compressed data"));
                    grain = self.inflate(content, &piece.range).ok_or_else(damaged)?;
                    content = &grain;
                }
                data[within(&part, range.start)].copy_from_slice(&content[within(&part, piece.range.start)]);
            }
        }
        Ok(filled)
    }

    /// Returns the grain for `range` if it is complete and its checksum is right.
    fn inflate(&self, stored: &[u8], range: &Range<u64>) -> Option<Vec<u8>> {
        let mut grain = vec![0; self.header.grain_bytes() as usize];
        let mut zlib = Decompress::new(true);
        let status = zlib
            .decompress(compressed_data(stored, range.start)?, &mut grain, FlushDecompress::Finish)
            .ok()?;
        (status == Status::StreamEnd && zlib.total_out() >= range.end - range.start).then_some(grain)
    }
}

/// Groups the pieces that are close to each other in their file.
fn batches(mut pieces: Vec<(Range<u64>, Piece)>) -> Vec<Batch> {
    pieces.sort_by_key(|(place, _)| place.start);
    let mut batches: Vec<Batch> = Vec::new();
    for (place, piece) in pieces {
        match batches.last_mut() {
            Some((all, members)) if place.start <= (all.end + GAP_BYTES).min(all.start + CHUNK) => {
                all.end = all.end.max(place.end);
                members.push((place, piece));
            }
            _ => batches.push((place.clone(), vec![(place, piece)])),
        }
    }
    batches
}
