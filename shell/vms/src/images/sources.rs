//! Passes the sources of an import from its API request to its task (docs/design/security.md#host-files).
//!
//! Any member can put a task with any path or URL into the map. A task therefore opens nothing that the map names. It
//! only takes a source that a request to this daemon has checked and offered.

use holdfast_api::ApiError;
use holdfast_cluster::ImportOrigin;
use holdfast_host::Shared;
use holdfast_host::callers::Caller;
use holdfast_host::system::curl::without_secrets;
use holdfast_host::system::path_job::HeldFile;
use holdfast_image_files::fetch;
use holdfast_image_files::image_file::ImageFile;
pub use holdfast_image_files::image_file::SourceInfo;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Time for which an offer outlives its request. The proposal may succeed after the client has left.
pub const OFFER_GRACE: Duration = Duration::from_secs(120);

/// Returns the key under which the source of a new VM's disk is offered. The name of its volume would not do, because
/// the map changes a name that is taken.
pub fn disk_key(uuid: u128, origin: Option<ImportOrigin>, slot: usize) -> String {
    format!("{uuid}/{}/{slot}", origin.and_then(|origin| origin.task).map_or(0, |task| task.0))
}

/// A checked source.
pub enum Source {
    File(Arc<ImageFile>),
    Url {
        url: String,
        /// True if the server may be one that only this host reaches.
        may_be_local: bool,
    },
}

struct Offer {
    request: u128,
    /// The volume to fill: the name of an image's volume, or a [`disk_key`].
    volume: String,
    /// The path or URL, as the map has it.
    name: String,
    source: Source,
}

/// The sources that wait for their tasks.
#[derive(Clone, Default)]
pub struct Offers(Arc<Mutex<Vec<Offer>>>);

impl Offers {
    /// Removes and returns the newest offer of the path or URL `name` for a volume.
    pub fn take(&self, volume: &str, name: &str) -> Result<Source, String> {
        let newest = self.lock().extract_if(.., |offer| offer.volume == volume && offer.name == name).last();
        newest.map(|offer| offer.source).ok_or_else(|| {
            format!("no recent request to this host has named {}; repeat the command", without_secrets(name))
        })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Offer>> {
        self.0.lock()
    }
}

/// The sources of one API request. Keep this value until the task is proposed.
pub struct RequestSources<'a> {
    shared: &'a Shared,
    offers: &'a Offers,
    caller: &'a Caller,
    id: u128,
    /// The files that an import has opened and checked, by their names.
    pub opened: Option<&'a BTreeMap<String, Arc<ImageFile>>>,
    /// The files, each with its volume as in [`Offer`].
    files: Vec<(String, Arc<ImageFile>)>,
}

impl<'a> RequestSources<'a> {
    pub fn new(shared: &'a Shared, offers: &'a Offers, caller: &'a Caller) -> Self {
        Self { shared, offers, caller, id: holdfast_host::random_u128(), opened: None, files: Vec::new() }
    }

    /// Opens and checks the file for a volume. A dry run permits a file that
    /// a guest still uses.
    pub async fn add_file(
        &mut self,
        volume: &str,
        path: &str,
        format: Option<&str>,
    ) -> Result<SourceInfo, ApiError> {
        if let Some(image) = self.opened.and_then(|opened| opened.get(path)) {
            return Ok(self.add_image(volume, path, image.clone()));
        }
        let file = self.shared.config.paths.open(self.caller, path).await?;
        let image = ImageFile::probe(self.shared, path, file, format, Some(self.caller)).await?;
        Ok(self.add_image(volume, path, Arc::new(image)))
    }

    /// Checks the complete file of an upload like any other file. Messages and the map call it `name`.
    pub async fn add_upload(
        &mut self,
        volume: &str,
        name: &str,
        path: &Path,
    ) -> Result<SourceInfo, ApiError> {
        let file = HeldFile::open(&path.to_string_lossy(), None).await?;
        let image = ImageFile::probe(self.shared, name, file, None, None).await?;
        Ok(self.add_image(volume, name, Arc::new(image)))
    }

    /// Offers a checked image for a volume. The map calls it `path`.
    fn add_image(&mut self, volume: &str, path: &str, image: Arc<ImageFile>) -> SourceInfo {
        self.offer(volume, path, Source::File(image.clone()));
        self.files.push((volume.into(), image.clone()));
        image.info()
    }

    /// Checks the URL for a volume.
    pub async fn add_url(&self, volume: &str, url: &str) -> Result<SourceInfo, ApiError> {
        let found = fetch::probe_url(url, self.caller.is_at_socket).await?;
        self.offer(volume, url, Source::Url { url: url.into(), may_be_local: self.caller.is_at_socket });
        Ok(found)
    }

    pub fn file(&self, volume: &str) -> Option<&ImageFile> {
        self.files.iter().find(|(its, _)| its == volume).map(|(_, file)| &**file)
    }

    fn offer(&self, volume: &str, name: &str, source: Source) {
        if !self.caller.dry_run {
            let offer = Offer { request: self.id, volume: volume.into(), name: name.into(), source };
            self.offers.lock().push(offer);
        }
    }
}

impl Drop for RequestSources<'_> {
    fn drop(&mut self) {
        let offers = self.offers.clone();
        let id = self.id;
        // The runtime is gone while the daemon exits.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                tokio::time::sleep(OFFER_GRACE).await;
                offers.lock().retain(|offer| offer.request != id);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_gets_only_the_source_that_a_request_has_offered_for_its_volume() {
        let offers = Offers::default();
        let url = "http://localhost/disk";
        let source = Source::Url { url: url.into(), may_be_local: true };
        offers.lock().push(Offer { request: 1, volume: "web".into(), name: url.into(), source });
        assert!(offers.take("web", "/etc/shadow").is_err());
        assert!(offers.take("other", url).is_err());
        assert!(offers.take("web", url).is_ok());
        assert!(offers.take("web", url).is_err());
    }
}
