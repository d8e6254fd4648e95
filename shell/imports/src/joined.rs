//! Shows the chunks of an OVF package's files as whole files. Nothing is copied.

use super::{digest, invalid};
use futures::future::BoxFuture;
use holdfast_api::ApiError;
use holdfast_image_files::folder::{Entry, Folder};
use holdfast_import::Chunks;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// A folder that has a whole file beside each set of chunks.
pub(super) struct Joined {
    pub(super) inner: Arc<dyn Folder>,
    pub(super) files: BTreeMap<String, Chunks>,
}

impl Joined {
    /// Adds the whole files to the `entries` of the inner folder. A change of any chunk changes the time of its file.
    pub(super) fn with_whole_files(&self, mut entries: Vec<Entry>) -> Vec<Entry> {
        entries.retain(|entry| !self.files.contains_key(&entry.name));
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        for (name, chunks) in &self.files {
            let parts = Vec::from_iter(entries.iter().filter(|entry| chunks.number(&entry.name).is_some()));
            let modified = digest(&parts);
            let length = chunks.length();
            entries.push(Entry { name: name.clone(), is_folder: false, is_link: false, length, modified });
        }
        entries
    }
}

impl Folder for Joined {
    fn list(&self) -> BoxFuture<'_, Result<Vec<Entry>, ApiError>> {
        Box::pin(async { Ok(self.with_whole_files(self.inner.list().await?)) })
    }

    fn read<'a>(
        &'a self,
        name: &'a str,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>> {
        let Some(chunks) = self.files.get(name) else { return self.inner.read(name, offset, length) };
        Box::pin(async move {
            let parts = chunks.locate(offset..offset.saturating_add(length as u64)).ok_or_else(|| {
                invalid(format!("the chunks of {name} end too early")).hint("copy or export it again")
            })?;
            let mut bytes = Vec::with_capacity(length);
            for (chunk, part) in parts {
                bytes.extend(self.inner.read(&chunk, part.start, (part.end - part.start) as usize).await?);
            }
            Ok(bytes)
        })
    }

    fn data_ranges<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Vec<Range<u64>>>, ApiError>> {
        match self.files.contains_key(name) {
            true => Box::pin(async { Ok(None) }),
            false => self.inner.data_ranges(name),
        }
    }
}
