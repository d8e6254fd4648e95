//! Finds the parts of a file that an OVF package has split into chunks (DSP0243, 7.1).

use crate::{PackagedFile, Refusal};
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::ops::Range;

/// Number of digits at the end of a chunk's name.
const DIGITS: usize = 9;

/// The chunks of a file. They are numbered without a gap, and all but the last have the same length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunks {
    name: String,
    chunk_bytes: u64,
    length: u64,
}

impl Chunks {
    /// Checks the chunks of `file` among the names and lengths of its folder. Returns `None` if the file is whole.
    pub fn find<'a>(
        file: &PackagedFile,
        folder: impl IntoIterator<Item = (&'a str, u64)>,
    ) -> Result<Option<Self>, Refusal> {
        let Some(chunk_bytes) = file.chunk_size.filter(|bytes| *bytes > 0) else { return Ok(None) };
        let mut chunks = Self { name: file.name.as_str().into(), chunk_bytes, length: 0 };
        let mut lengths = BTreeMap::new();
        let mut has_whole = false;
        for (name, length) in folder {
            has_whole |= name == chunks.name;
            lengths.extend(chunks.number(name).map(|number| (number, length)));
        }
        // The operator may have joined the chunks already.
        if lengths.is_empty() && has_whole {
            return Ok(None);
        }

        let refusal =
            |what: String| Refusal::new(what, "copy all chunks of the file again, or export it again");
        let count = lengths.len().max(1) as u64;
        for number in 0..count {
            let name = chunks.name_of(number);
            let length =
                *lengths.get(&number).ok_or_else(|| refusal(format!("the chunk {name} is missing")))?;
            let fits = length == chunk_bytes || (length < chunk_bytes && number + 1 == count);
            chunks.length = chunks.length.checked_add(length).filter(|_| fits).ok_or_else(|| {
                refusal(format!(
                    "the chunk {name} has {length} bytes, but the descriptor states {chunk_bytes}"
                ))
            })?;
        }

        match file.size.filter(|stated| chunks.length < *stated) {
            Some(stated) => Err(refusal(format!(
                "the chunks of {} have only {} of {stated} bytes",
                chunks.name, chunks.length
            ))),
            None => Ok(Some(chunks)),
        }
    }

    /// Returns the length of the whole file.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the number of the chunk with this name, or `None` for any other file.
    pub fn number(&self, name: &str) -> Option<u64> {
        let digits = name.strip_prefix(&self.name)?.strip_prefix('.')?;
        let is_number = digits.len() == DIGITS && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse().ok().filter(|_| is_number)
    }

    /// Returns the chunks that hold a range of the whole file, each with its own range. Returns `None` for a range
    /// beyond the end.
    pub fn locate(&self, range: Range<u64>) -> Option<Vec<(String, Range<u64>)>> {
        if range.end > self.length {
            return None;
        }
        let mut parts = Vec::new();
        let mut at = range.start;
        while at < range.end {
            let start = at % self.chunk_bytes;
            let bytes = (self.chunk_bytes - start).min(range.end - at);
            parts.push((self.name_of(at / self.chunk_bytes), start..start + bytes));
            at += bytes;
        }
        Some(parts)
    }

    fn name_of(&self, number: u64) -> String {
        format!("{}.{number:0DIGITS$}", self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FileName;

    fn find(size: Option<u64>, lengths: &[(u64, u64)]) -> Result<Option<Chunks>, Refusal> {
        let name = FileName::new("a").unwrap();
        let file =
            PackagedFile { name, size, capacity: None, format: None, is_gzip: false, chunk_size: Some(10) };
        let chunks =
            Vec::from_iter(lengths.iter().map(|(number, length)| (format!("a.{number:09}"), *length)));
        let others = [("a.+00000003", 1), ("a.3", 1), ("ab.000000003", 1)];
        Chunks::find(&file, chunks.iter().map(|(name, length)| (&**name, *length)).chain(others))
    }

    #[test]
    fn a_range_is_found_across_chunks() {
        let chunks = find(Some(23), &[(0, 10), (1, 10), (2, 3)]).unwrap().unwrap();
        let part = |number, range| (format!("a.00000000{number}"), range);
        assert_eq!(chunks.locate(9..23).unwrap(), [part(0, 9..10), part(1, 0..10), part(2, 0..3)]);
        assert_eq!(chunks.locate(10..20).unwrap(), [part(1, 0..10)]);
        assert_eq!(chunks.locate(22..24), None);
    }

    #[test]
    fn a_missing_or_cut_chunk_is_refused() {
        for (size, lengths, why) in [
            (None, &[][..], "a.000000000 is missing"),
            (None, &[(0, 10), (2, 3)], "a.000000001 is missing"),
            (None, &[(0, 9), (1, 3)], "a.000000000 has 9 bytes"),
            (None, &[(0, 10), (1, 11)], "a.000000001 has 11 bytes"),
            (Some(23), &[(0, 10), (1, 10)], "only 20 of 23"),
        ] {
            let what = find(size, lengths).unwrap_err().what;
            assert!(what.contains(why), "{what}");
        }
    }
}
