//! Finds runs of NUL bytes in text files and infers their cause from position and size.
//!
//! All runs are found in one pass with bounded memory. A cause is only given if the bytes support it. A file
//! system block reads as zero if it was allocated but never written (delayed allocation, then a reset). Zeros
//! written by a program are unlikely to be block-aligned.

/// Maximum number of runs recorded per file. Further runs only add to the byte total.
const MAX_RUNS: usize = 64;
/// The smallest block that a Linux file system allocates.
const BLOCK: u64 = 512;
/// The usual block and page size.
const PAGE: u64 = 4096;

/// A run of consecutive NUL bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NulRun {
    /// Offset of the first NUL.
    pub offset: u64,
    /// Number of NULs.
    pub len: u64,
}

/// All NUL runs of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NulMap {
    /// The first `MAX_RUNS` runs, in file order.
    pub runs: Vec<NulRun>,
    /// Total number of NUL bytes, including runs that were not recorded.
    pub total: u64,
    /// File size in bytes.
    pub file_len: u64,
}

/// The probable cause of a NUL run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NulCause {
    /// The whole file is zero. The size reached the disk, but the data did not.
    WholeFile,
    /// Zeros from a block boundary to the end of the file. The tail was not flushed before the host was
    /// reset.
    UnflushedTail,
    /// Zeros from inside a block to the end of the file. An append persisted the new size but not the data.
    TornAppend,
    /// Zeros between two block boundaries, left by a rewrite that did not reach the disk.
    BlockHole,
    /// Zeros that are not block-aligned. A program wrote them, or two writers raced.
    Overwrite,
}

impl NulCause {
    /// Returns a one-sentence explanation for the report.
    pub fn explain(self) -> &'static str {
        match self {
            NulCause::WholeFile => {
                "the whole file is zero: its size reached the disk, its data never did (written without fsync before a reset)"
            }
            NulCause::UnflushedTail => {
                "zero from a block's edge to the end: the last blocks were not flushed before a reset"
            }
            NulCause::TornAppend => {
                "zero from inside a block to the end: an append was torn by a reset, the new size was kept and the data was not"
            }
            NulCause::BlockHole => {
                "zero from one block's edge to another: a rewrite that did not reach the disk"
            }
            NulCause::Overwrite => "no lost flush leaves this; a program wrote it, or two writers met",
        }
    }
}

impl NulMap {
    /// Scans the piece of the file at offset `base`. Pieces must arrive in order. Gaps between pieces are
    /// assumed to contain no NUL.
    pub fn feed(&mut self, base: u64, piece: &[u8]) {
        let mut at = 0;
        while let Some(found) = memchr::memchr(0, &piece[at..]) {
            let start = at + found;
            let len = piece[start..].iter().take_while(|b| **b == 0).count();
            self.add(base + start as u64, len as u64);
            at = start + len;
        }
        self.file_len = base + piece.len() as u64;
    }

    fn add(&mut self, offset: u64, len: u64) {
        self.total += len;
        if let Some(last) = self.runs.last_mut()
            && last.offset + last.len == offset
        {
            last.len += len;
        } else if self.runs.len() < MAX_RUNS {
            self.runs.push(NulRun { offset, len });
        }
    }

    /// Returns the probable cause of one of this file's runs.
    pub fn cause(&self, run: NulRun) -> NulCause {
        let end = run.offset + run.len;
        let to_the_end = end >= self.file_len;
        if run.offset == 0 && to_the_end {
            return NulCause::WholeFile;
        }
        if to_the_end {
            return if run.offset.is_multiple_of(BLOCK) {
                NulCause::UnflushedTail
            } else {
                NulCause::TornAppend
            };
        }
        if run.offset.is_multiple_of(BLOCK) && end.is_multiple_of(BLOCK) {
            NulCause::BlockHole
        } else {
            NulCause::Overwrite
        }
    }

    /// Describes the length, offset and alignment of a run for the report.
    pub fn describe(run: NulRun) -> String {
        let aligned = if run.offset.is_multiple_of(PAGE) {
            " (on a 4 KiB edge)"
        } else if run.offset.is_multiple_of(BLOCK) {
            " (on a 512-byte edge)"
        } else {
            ""
        };
        format!("{} NUL bytes at offset {}{aligned}", run.len, run.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pieces: &[&[u8]]) -> NulMap {
        let mut map = NulMap::default();
        pieces.iter().for_each(|p| map.feed(map.file_len, p));
        map
    }

    #[test]
    fn a_run_over_two_pieces_is_one_run() {
        let map = map(&[b"ab\0\0", b"\0cd"]);
        assert_eq!(map.runs, [NulRun { offset: 2, len: 3 }]);
        assert_eq!((map.total, map.file_len), (3, 7));
    }

    #[test]
    fn the_size_and_place_of_a_run_say_how_it_came_about() {
        let text = vec![b'x'; 4096];
        let zero = vec![0u8; 4096];
        let cases: [(&[&[u8]], NulCause); 5] = [
            (&[&zero], NulCause::WholeFile),
            (&[&text, &zero], NulCause::UnflushedTail),
            (&[&text[..700], &zero[..99]], NulCause::TornAppend),
            (&[&text, &zero, &text], NulCause::BlockHole),
            (&[&text[..700], &zero[..99], &text], NulCause::Overwrite),
        ];
        for (pieces, expected) in cases {
            let map = map(pieces);
            assert_eq!(map.cause(map.runs[0]), expected);
        }
    }

    #[test]
    fn a_file_of_alternating_nuls_keeps_a_bounded_number_of_runs() {
        let map = map(&[&b"a\0".repeat(10_000)]);
        assert_eq!(map.runs.len(), MAX_RUNS);
        assert_eq!(map.total, 10_000);
    }
}
