//! Reads the datastores of an ESXi host.

use super::LiveReport;
use super::line::Line;
use super::ssh::Login;
use futures::future::BoxFuture;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_image_files::folder::{Entry, Folder};
use rustix::fs::FileType;
use std::sync::Arc;

pub(super) const DATASTORES: &str = holdfast_import::DATASTORES;

/// An ESXi host.
pub(super) struct Esxi {
    pub(super) login: Arc<Login>,
    line: Line,
}

impl Esxi {
    pub(super) fn new(login: Login, report: LiveReport) -> Result<Arc<Self>, ApiError> {
        let login = Arc::new(login);
        let line = Line::new(login.address.host.clone(), login.clone(), report)
            .map_err(|error| ApiError::new(ErrorKind::Internal, format!("cannot start a thread: {error}")))?;
        Ok(Arc::new(Self { login, line }))
    }

    pub(super) fn folder(self: &Arc<Self>, path: &str) -> Arc<dyn Folder> {
        Arc::new(RemoteFolder { host: self.clone(), path: path.into() })
    }

    /// Returns the path without links, and true for a folder.
    pub(super) async fn resolve(self: &Arc<Self>, path: &str) -> Result<(String, bool), ApiError> {
        self.line.resolve(path).await
    }

    /// Lists the datastores by their names, which are links, and then again by their UUIDs.
    pub(super) async fn datastores(self: &Arc<Self>) -> Result<Vec<String>, ApiError> {
        let mut all = self.line.list(DATASTORES).await?;
        all.retain(|(entry, kind)| entry.is_folder || *kind == FileType::Symlink);
        all.sort_by_key(|(entry, _)| (entry.is_folder, entry.name.clone()));
        Ok(all.into_iter().map(|(entry, _)| entry.name).collect())
    }
}

struct RemoteFolder {
    host: Arc<Esxi>,
    path: String,
}

impl Folder for RemoteFolder {
    fn list(&self) -> BoxFuture<'_, Result<Vec<Entry>, ApiError>> {
        Box::pin(async {
            let mut all = self.host.line.list(&self.path).await?;
            // A link may lead out of the folder.
            all.retain(|(entry, kind)| entry.is_folder || *kind == FileType::RegularFile);
            Ok(all.into_iter().map(|(entry, _)| entry).collect())
        })
    }

    fn read<'a>(
        &'a self,
        name: &'a str,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>> {
        let path = format!("{}/{name}", self.path);
        Box::pin(self.host.line.read(path, offset, length))
    }
}
