//! Finds and reads chunks, even in a damaged repository. Source: restic's design document, "Pack Format".
//!
//! The index is only a hint, because every chunk is authenticated and compared with its hash. All copies are tried,
//! also those that pruning has marked. The headers of packs replace a damaged or lost index file. Nothing is written.

use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use aes256ctr_poly1305aes::Aes256CtrPoly1305Aes;
use aes256ctr_poly1305aes::aead::Aead;
use bytes::{Buf, Bytes};
use holdfast_backup_core::{Error, ErrorKind, Result};
use rustic_core::repofile::IndexBlob;
use rustic_core::{FileType, Id};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::cache::Fetched;
use crate::storage::file_name;
use crate::{Repository, layout};

/// Number of small files or pack headers that are fetched at the same time, to hide the latency of a server.
pub(crate) const PARALLEL_FILES: usize = 8;
/// Number of requests in flight for one call of [`Chunks::read`].
const PARALLEL_REQUESTS: usize = 4;
/// Largest gap between two chunks that is read to save a request.
const GAP_BYTES_MAX: u32 = 256 << 10;
/// Length beyond which a request takes no further chunk.
const REQUEST_BYTES_MAX: u32 = 5 << 20;
/// Limit for a chunk or a pack's header, so that a wrong length cannot exhaust the memory.
const PIECE_BYTES_MAX: u32 = 32 << 20;
const NONCE_BYTES: usize = 16;
/// First byte of an index or snapshot file that is compressed.
const COMPRESSED_FILE: u8 = 2;
/// Lowest type in a pack's header that means a compressed chunk.
const COMPRESSED_TYPE: u8 = 2;

#[derive(Deserialize)]
struct IndexFile {
    packs: Option<Vec<Pack>>,
    packs_to_delete: Option<Vec<Pack>>,
}

#[derive(Deserialize)]
struct Pack {
    id: Id,
    blobs: Vec<Blob>,
}

#[derive(Deserialize)]
struct Blob {
    id: Id,
    offset: u32,
    length: u32,
    uncompressed_length: Option<u32>,
}

/// The place of one copy of a chunk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The start of the chunk's ID. A collision only costs a request.
    key: u64,
    /// A position in [`Index::packs`].
    pack: u32,
    offset: u32,
    length: u32,
    /// Zero if the chunk is not compressed.
    plain_length: u32,
}

fn key(id: &Id) -> u64 {
    u64::from_str_radix(&id.to_hex()[..16], 16).unwrap_or_default()
}

#[derive(Default)]
struct Index {
    packs: Vec<Id>,
    /// Sorted, unless packs are being added.
    places: Vec<Place>,
    /// The packs that an index file offers to new backups.
    offered: BTreeSet<Id>,
    /// The packs that the last search did not find.
    gone: BTreeSet<Id>,
    /// The packs whose failure has caused a search. `None` stands for a chunk without a pack.
    searched_for: BTreeSet<Option<Id>>,
}

impl Index {
    fn add(&mut self, Pack { id, blobs }: Pack) {
        let pack = self.packs.len() as u32;
        self.packs.push(id);
        for Blob { id, offset, length, uncompressed_length } in blobs {
            let plain_length = uncompressed_length.unwrap_or(0);
            if length.max(plain_length) <= PIECE_BYTES_MAX && offset.checked_add(length).is_some() {
                self.places.push(Place { key: key(&id), pack, offset, length, plain_length });
            }
        }
    }

    /// Returns the copies of a chunk, each with its pack. Offered packs come first.
    fn copies(&self, id: &Id) -> Vec<(Id, Place)> {
        let key = key(id);
        let from = self.places[self.places.partition_point(|place| place.key < key)..].iter();
        let all =
            from.take_while(|place| place.key == key).map(|place| (self.packs[place.pack as usize], *place));
        let mut all: Vec<_> = all.filter(|(pack, _)| !self.gone.contains(pack)).collect();
        all.sort_by_key(|(pack, _)| !self.offered.contains(pack));
        all
    }
}

/// A read from a pack, with the chunks in it and their positions in the caller's list.
struct Request {
    pack: Id,
    start: u32,
    end: u32,
    chunks: Vec<(usize, Place)>,
}

/// Joins neighbouring chunks into requests.
fn requests(mut wanted: Vec<(usize, (Id, Place))>) -> Vec<Request> {
    wanted.sort_by_key(|(_, (pack, place))| (*pack, place.offset));
    let mut all: Vec<Request> = Vec::new();
    for (position, (pack, place)) in wanted {
        let start = place.offset;
        let end = place.offset + place.length;
        match all.last_mut().filter(|last| last.pack == pack) {
            Some(last)
                if start.saturating_sub(last.end) <= GAP_BYTES_MAX
                    && end - last.start <= REQUEST_BYTES_MAX =>
            {
                last.end = last.end.max(end);
                last.chunks.push((position, place));
            }
            _ => all.push(Request { pack, start, end, chunks: vec![(position, place)] }),
        }
    }
    all
}

/// The chunks of a repository, for any number of threads.
pub(crate) struct Chunks<'a> {
    repository: &'a Repository,
    cipher: Aes256CtrPoly1305Aes,
    index: RwLock<Index>,
}

impl<'a> Chunks<'a> {
    pub(crate) fn without_index(repository: &'a Repository) -> Result<Self> {
        let master = repository.opened()?.key();
        let secret = <[u8; 64]>::try_from([master.encrypt, master.mac.k, master.mac.r].concat())
            .map_err(|_| Error::damaged("its key has a wrong length"))?;
        let cipher = Aes256CtrPoly1305Aes::new(secret.as_slice().into());
        Ok(Self { repository, cipher, index: RwLock::default() })
    }

    /// Returns true if a pack of `size` bytes has all these chunks, intact and at their places. The test needs one
    /// request.
    pub(crate) fn are_in_pack(&self, pack: &Id, size: u32, blobs: &[IndexBlob]) -> Result<bool> {
        let places = || blobs.iter().map(|blob| blob.location);
        let Some(start) = places().map(|at| at.offset).min() else { return Ok(true) };
        let end = places().map(|at| at.offset.saturating_add(at.length)).fold(start, u32::max);
        if end > size || end == start {
            return Ok(false);
        }
        let stored = self.fetch(pack, start, end - start)?;
        Ok(blobs.iter().all(|IndexBlob { id, location: at, .. }| {
            let plain_length = at.uncompressed_length.map_or(0, u32::from);
            let place = Place { key: key(id), pack: 0, offset: at.offset, length: at.length, plain_length };
            let rest = stored.get((at.offset - start) as usize..).filter(|_| plain_length <= PIECE_BYTES_MAX);
            let data = rest.and_then(|rest| self.decode(id, place, rest));
            data.is_some_and(|data| plain_length == 0 || data.len() == plain_length as usize)
        }))
    }

    /// Loads the index files that can be read. `progress` receives the finished and the total bytes.
    pub(crate) fn load(repository: &'a Repository, progress: &dyn Fn(u64, u64)) -> Result<Self> {
        let chunks = Self::without_index(repository)?;
        let mut index = Index::default();
        let files = chunks.unless_away(repository.list_files(FileType::Index))?.unwrap_or_default();
        let total = files.iter().map(|(_, size)| u64::from(*size)).sum();
        let mut done = 0;
        let fetch = |(id, size)| Ok((chunks.index_file((id, size))?, size));
        in_order(files, PARALLEL_FILES, fetch, |(file, size)| {
            if let Some(IndexFile { packs, packs_to_delete }) = file {
                index.offered.extend(packs.iter().flatten().map(|pack| pack.id));
                // If no index file lists a pack, pruning marks that pack without listing its chunks.
                let all = packs.into_iter().chain(packs_to_delete).flatten();
                all.filter(|pack| !pack.blobs.is_empty()).for_each(|pack| index.add(pack));
            }
            done += u64::from(size);
            progress(done, total);
            Ok(())
        })?;
        index.places.sort_unstable();
        Ok(Self { index: RwLock::new(index), ..chunks })
    }

    /// Returns the content of each chunk, or `None` if no copy is intact. Fails only if the storage is unavailable.
    ///
    /// A chunk is a unit of stored data, and a pack is a file with many chunks. Several packs may have a copy of the same
    /// chunk. A position is an index into `ids`.
    pub(crate) fn read(&self, ids: &[Id]) -> Result<Vec<Option<Vec<u8>>>> {
        let first_copy = |(position, id)| Some((position, *self.copies(id).first()?));
        let mut found = vec![None; ids.len()];

        // Download one range of a pack, and decode the wanted chunks in it.
        let fetch = |Request { pack, start, end, chunks }| {
            let is_elsewhere = |(position, _): &(usize, Place)| {
                self.copies(&ids[*position]).iter().any(|(other, _)| *other != pack)
            };

            // A failed download is tolerated if another pack has a copy of each of its chunks.
            let data = match self.fetch(&pack, start, end - start) {
                Err(_) if chunks.iter().all(is_elsewhere) => Bytes::new(),
                result => result?,
            };

            let decode = |(position, place): (usize, Place)| {
                let stored = data.get((place.offset - start) as usize..)?;
                Some((position, self.decode(&ids[position], place, stored)?))
            };
            Ok(chunks.into_iter().filter_map(decode).collect::<Vec<_>>())
        };

        // Fetch the first copy of each chunk.
        in_order(
            requests(ids.iter().enumerate().filter_map(first_copy).collect()),
            PARALLEL_REQUESTS,
            fetch,
            |chunks| {
                for (position, data) in chunks {
                    found[position] = Some(data);
                }
                Ok(())
            },
        )?;

        // Try the other copies of the chunks that are still missing.
        for (id, data) in ids.iter().zip(&mut found).filter(|(_, data)| data.is_none()) {
            *data = self.rescue(id)?;
        }
        Ok(found)
    }

    fn copies(&self, id: &Id) -> Vec<(Id, Place)> {
        self.index.read().copies(id)
    }

    /// Tries each copy of a chunk with a separate request, because one bad sector fails a whole joined request.
    fn rescue(&self, id: &Id) -> Result<Option<Vec<u8>>> {
        let failed = self.copies(id).first().map(|(pack, _)| *pack);
        self.search(failed)?;
        let mut refusal = Ok(());
        for (pack, place) in self.copies(id) {
            let fetched = self.fetch(&pack, place.offset, place.length);
            let Ok(stored) = fetched.map_err(|error| refusal = Err(error)) else { continue };
            if let Some(data) = self.decode(id, place, &stored) {
                return Ok(Some(data));
            }
            if self.index.read().offered.contains(&pack) && !self.repository.bad_packs.contains(&pack) {
                self.repository.bad_packs.insert(pack);
                self.note(format!("the file {} is wrong", file_name(FileType::Pack, &pack)));
            }
        }
        // A withheld copy may be intact.
        refusal?;
        self.note(format!("chunk {id} has no intact copy"));
        Ok(None)
    }

    /// Adds the packs that the index lacks. Each failed pack causes one search, as pruning may have replaced it.
    fn search(&self, failed: Option<Id>) -> Result<()> {
        let mut index = self.index.write();
        if index.searched_for.contains(&failed) {
            return Ok(());
        }
        let mut listed: BTreeMap<Id, u32> =
            self.repository.storage.files.list(FileType::Pack)?.into_iter().collect();
        // The server of an unmounted share lists nothing, which must not count as a loss.
        self.check_present()?;
        index.gone = index.packs.iter().filter(|pack| !listed.contains_key(pack)).copied().collect();
        index.packs.iter().for_each(|pack| _ = listed.remove(pack));
        let fetch = |(id, size)| Ok(Pack { id, blobs: self.header(&id, size)?.unwrap_or_default() });
        let searched = in_order(listed, PARALLEL_FILES, fetch, |pack| {
            index.add(pack);
            Ok(())
        });
        index.places.sort_unstable();
        searched.map(|()| _ = index.searched_for.insert(failed))
    }

    fn index_file(&self, file: (Id, u32)) -> Result<Option<IndexFile>> {
        let fetched = self.unless_away(self.repository.read_listed(FileType::Index, file))?;
        let Some(Fetched::Content(stored)) = fetched else { return Ok(None) };
        // Only the check reports a wrong index file. An append-only target keeps such a file, and must not count as
        // damaged for ever.
        Ok(self.decode_file(&stored))
    }

    /// Returns the content of an index or snapshot file, or `None` if the file is wrong.
    pub(crate) fn decode_file<T: DeserializeOwned>(&self, stored: &[u8]) -> Option<T> {
        let plain = self.decrypt(stored)?;
        match plain.split_first()? {
            (&COMPRESSED_FILE, rest) => serde_json::from_slice(&zstd::decode_all(rest).ok()?).ok(),
            _ => serde_json::from_slice(&plain).ok(),
        }
    }

    /// Returns the chunks that a pack lists at its end.
    fn header(&self, pack: &Id, size: u32) -> Result<Option<Vec<Blob>>> {
        let Some(end) = size.checked_sub(4) else { return Ok(None) };
        let length = self.fetch(pack, end, 4)?.try_get_u32_le().unwrap_or(0);
        if !(1..=end.min(PIECE_BYTES_MAX)).contains(&length) {
            return Ok(None);
        }
        Ok(self.decrypt(&self.fetch(pack, end - length, length)?).and_then(|plain| parse_header(&plain)))
    }

    /// Reads a range of a pack. Returns no bytes if the pack is damaged.
    fn fetch(&self, pack: &Id, offset: u32, length: u32) -> Result<Bytes> {
        match self.repository.storage.read(FileType::Pack, pack, Some((offset, length))) {
            Err(error) if error.kind == ErrorKind::Damaged => Ok(Bytes::new()),
            result => result,
        }
    }

    fn decode(&self, id: &Id, place: Place, stored: &[u8]) -> Option<Vec<u8>> {
        let mut data = self.decrypt(stored.get(..place.length as usize)?)?;
        if place.plain_length > 0 {
            data = zstd::bulk::decompress(&data, place.plain_length as usize).ok()?;
        }
        (layout::hash(&data) == *id).then_some(data)
    }

    fn decrypt(&self, stored: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = stored.split_at_checked(NONCE_BYTES)?;
        self.cipher.decrypt(nonce.into(), rest).ok()
    }

    /// Turns an error into `None` if the repository is still there.
    fn unless_away<T>(&self, result: Result<T>) -> Result<Option<T>> {
        result.map(Some).or_else(|_| self.check_present().map(|()| None))
    }

    fn check_present(&self) -> Result<()> {
        let storage = &self.repository.storage;
        if storage.files.list(FileType::Key)?.is_empty() {
            let message =
                format!("the repository at {} has vanished; mount it if it is a share", storage.location);
            return Err(Error::new(ErrorKind::Storage, message));
        }
        Ok(())
    }

    fn note(&self, damage: String) {
        self.repository.bypass::<()>(Err(Error::damaged(damage)));
    }
}

fn parse_header(mut rest: &[u8]) -> Option<Vec<Blob>> {
    let mut blobs = Vec::new();
    let mut offset = 0_u32;
    while let Ok(kind) = rest.try_get_u8() {
        let length = rest.try_get_u32_le().ok()?;
        let mut id = [0; 32];
        let uncompressed_length =
            (kind >= COMPRESSED_TYPE).then(|| rest.try_get_u32_le()).transpose().ok()?;
        rest.try_copy_to_slice(&mut id).ok()?;
        blobs.push(Blob { id: Id::new(id), offset, length, uncompressed_length });
        offset = offset.checked_add(length)?;
    }
    Some(blobs)
}

/// Fetches items on threads, and consumes the results in order. At most `width` results exist at a time.
pub(crate) fn in_order<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    width: usize,
    fetch: impl Fn(I) -> Result<T> + Sync,
    mut consume: impl FnMut(T) -> Result<()>,
) -> Result<()> {
    let mut items = items.into_iter().fuse();
    let fetch = &fetch;
    if items.size_hint().1 == Some(1) {
        return items.try_for_each(|item| consume(fetch(item)?));
    }
    std::thread::scope(|scope| {
        let mut running = VecDeque::new();
        loop {
            let room = width - running.len();
            running.extend(items.by_ref().take(room).map(|item| scope.spawn(move || fetch(item))));
            let Some(oldest) = running.pop_front() else { return Ok(()) };
            consume(oldest.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)?;
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_neighbours_in_one_pack_share_a_request() {
        let at = |pack, offset| {
            (Id::new([pack; 32]), Place { key: 0, pack: 0, offset, length: 100, plain_length: 0 })
        };
        let wanted = [at(1, 300), at(2, 100), at(1, 0), at(1, 0), at(1, 1_000_000)];
        let all = requests(wanted.into_iter().enumerate().collect());
        let all: Vec<_> = all.iter().map(|request| (request.start, request.chunks.len())).collect();
        assert_eq!(all, [(0, 3), (1_000_000, 1), (100, 1)]);
    }
}
