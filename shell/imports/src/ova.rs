//! Reads the members of an OVA in place. An OVA is a tar archive (DSP0243, section 5.3).

use super::{has_extension, invalid};
use futures::future::BoxFuture;
use holdfast_api::ApiError;
use holdfast_image_files::folder::{Entry, Folder};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tar::{EntryType, Header, PaxExtensions};

const BLOCK_BYTES: u64 = 512;
const MAX_HEADERS: usize = 4096;
/// Maximum size of a long name or of a member's pax records.
const MAX_EXTENSION_BYTES: u64 = 16 << 10;

/// An archive as a folder.
pub(super) struct Ova {
    folder: Arc<dyn Folder>,
    archive: Entry,
    /// The place of each file, by the last part of its name.
    members: BTreeMap<String, Range<u64>>,
}

impl Ova {
    pub(super) async fn open(folder: Arc<dyn Folder>, archive: Entry) -> Result<Self, ApiError> {
        let mut ova = Self { folder, archive, members: BTreeMap::new() };
        let mut at = 0;
        let mut next_name = None;
        let mut next_size = None;
        for _ in 0..MAX_HEADERS {
            // Without its end mark, an archive may have lost its manifest. A lost disk is noticed anyway.
            if at >= ova.archive.length && ova.members.keys().any(|name| has_extension(name, &["mf"])) {
                return Ok(ova);
            }

            let Some((header, size)) = ova.header(at).await? else { return Ok(ova) };
            let place = ova.place(at + BLOCK_BYTES, next_size.take().unwrap_or(size))?;
            at = place.end.next_multiple_of(BLOCK_BYTES);
            let name = next_name.take().unwrap_or_else(|| text(&header.path_bytes()));
            let is_short = place.end - place.start <= MAX_EXTENSION_BYTES;

            match header.entry_type() {
                EntryType::Regular => ova.add(&name, place)?,
                EntryType::Directory | EntryType::XGlobalHeader => {}
                EntryType::GNULongName if is_short => next_name = Some(text(&ova.bytes(place).await?)),
                EntryType::XHeader if is_short => {
                    let records = pax_records(&ova.bytes(place).await?);
                    (next_name, next_size) = records.ok_or_else(|| ova.unsupported(&name))?;
                }
                _ => return Err(ova.unsupported(&name)),
            }
        }
        Err(ova.damaged(&format!("has more than {MAX_HEADERS} members")))
    }

    /// Returns a header and the size that it states, or `None` for the end mark.
    async fn header(&self, at: u64) -> Result<Option<(Header, u64)>, ApiError> {
        let block = self.bytes(self.place(at, BLOCK_BYTES)?).await?;
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let mut header = Header::from_byte_slice(&block).clone();
        let stated = header.cksum().ok();
        header.set_cksum();
        match header.entry_size() {
            Ok(size) if stated == header.cksum().ok() => Ok(Some((header, size))),
            _ if at == 0 => {
                Err(self.damaged("is not a tar archive").hint("if it is compressed, unpack it first"))
            }
            _ => Err(self.damaged(&format!("has a damaged header at byte {at}"))),
        }
    }

    fn add(&mut self, path: &str, place: Range<u64>) -> Result<(), ApiError> {
        let name = path.rsplit('/').next().unwrap_or(path);
        match self.members.insert(name.into(), place) {
            Some(_) => Err(self.damaged(&format!("contains {name:?} twice"))),
            None => Ok(()),
        }
    }

    fn place(&self, start: u64, size: u64) -> Result<Range<u64>, ApiError> {
        let end = start.saturating_add(size);
        let length = self.archive.length.min(i64::MAX as u64);
        match end <= length {
            true => Ok(start..end),
            false => Err(self.damaged(&format!("is truncated to {length} of at least {end} bytes"))),
        }
    }

    async fn bytes(&self, place: Range<u64>) -> Result<Vec<u8>, ApiError> {
        self.folder.read(&self.archive.name, place.start, (place.end - place.start) as usize).await
    }

    fn damaged(&self, how: &str) -> ApiError {
        invalid(format!("{} {how}", self.archive.name)).hint("copy or export it again")
    }

    fn unsupported(&self, name: &str) -> ApiError {
        self.damaged(&format!("contains {name:?}, which is a link, a sparse file or another special member"))
            .hint("if you trust the archive, unpack it with tar and import its OVF file")
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches('\0').into()
}

/// Returns the name and the size of the next member, or `None` if its bytes are not simply its content.
fn pax_records(bytes: &[u8]) -> Option<(Option<String>, Option<u64>)> {
    let mut name = None;
    let mut size = None;
    for record in PaxExtensions::new(bytes) {
        let record = record.ok()?;
        match record.key().ok()? {
            "path" => name = Some(text(record.value_bytes())),
            "size" => size = Some(record.value().ok()?.parse().ok()?),
            key if key.starts_with("GNU.sparse") => return None,
            _ => {}
        }
    }
    Some((name, size))
}

impl Folder for Ova {
    fn list(&self) -> BoxFuture<'_, Result<Vec<Entry>, ApiError>> {
        Box::pin(async {
            // This fails if the archive has changed.
            self.folder.list().await?;
            let entry = |(name, place): (&String, &Range<u64>)| Entry {
                name: name.clone(),
                is_link: false,
                length: place.end - place.start,
                ..self.archive.clone()
            };
            Ok(self.members.iter().map(entry).collect())
        })
    }

    fn read<'a>(
        &'a self,
        name: &'a str,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>> {
        Box::pin(async move {
            let end = offset.saturating_add(length as u64);
            let member = self.members.get(name).filter(|member| end <= member.end - member.start);
            let member = member.ok_or_else(|| self.damaged(&format!("lacks {name:?}, or a part of it")))?;
            self.bytes(member.start + offset..member.start + end).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An archive that has zeros between these parts.
    struct Parts(BTreeMap<u64, Vec<u8>>);

    impl Folder for Parts {
        fn list(&self) -> BoxFuture<'_, Result<Vec<Entry>, ApiError>> {
            Box::pin(async { Ok(Vec::new()) })
        }

        fn read<'a>(
            &'a self,
            _: &'a str,
            at: u64,
            length: usize,
        ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>> {
            Box::pin(async move { Ok(self.0.get(&at).cloned().unwrap_or_else(|| vec![0; length])) })
        }
    }

    #[tokio::test]
    async fn members_over_8_gib_are_found_in_both_encodings() {
        const LARGE: u64 = 9 << 30;
        let header = |name: &str, kind, size| {
            let mut header = Header::new_gnu();
            header.set_path(name).unwrap();
            header.set_entry_type(kind);
            header.set_size(size);
            header.set_cksum();
            header.as_bytes().to_vec()
        };

        let parts = Arc::new(Parts(BTreeMap::from([
            (0, header("gnu", EntryType::Regular, LARGE)),
            (LARGE + 512, header("records", EntryType::XHeader, 19)),
            (LARGE + 1024, format!("19 size={LARGE}\n").into()),
            (LARGE + 1536, header("pax", EntryType::Regular, 0)),
        ])));
        let open = |length| {
            Ova::open(
                parts.clone(),
                Entry { name: "a".into(), is_folder: false, is_link: false, length, modified: 0 },
            )
        };
        let end = 2 * LARGE + 2048;

        let ova = open(end + 1024).await.unwrap();
        assert!(ova.read("gnu", LARGE - 1, 2).await.is_err());
        assert_eq!(Vec::from_iter(ova.members.into_values()), [512..LARGE + 512, LARGE + 2048..end]);
        assert!(open(end).await.is_err_and(|error| error.message.contains("truncated")));
    }
}
