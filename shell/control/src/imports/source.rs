//! The machine from which an import reads: this host, or an ESXi host.

use super::esxi::{DATASTORES, Esxi};
use super::ssh::Login;
use super::{LiveReport, invalid};
use crate::Shared;
use crate::callers::Caller;
use crate::images::folder::Folder;
use crate::images::local_folder::LocalFolder;
use holdfast_api::ApiError;
use holdfast_api::imports::{ESXI_SCHEME, ImportVms};
use std::sync::Arc;

/// A request, with the means to read what it names.
#[derive(Clone)]
pub struct Source {
    pub(super) shared: Arc<Shared>,
    pub(super) caller: Caller,
    /// The request without its secrets.
    pub request: ImportVms,
    pub(super) esxi: Option<Arc<Esxi>>,
}

impl Source {
    /// Makes the checks that take no time: the form of the source, the caller's right to it, and a server's key.
    pub async fn new(
        shared: &Arc<Shared>,
        caller: &Caller,
        request: ImportVms,
        report: &LiveReport,
    ) -> Result<Self, ApiError> {
        let mut esxi = None;
        if request.source.starts_with(ESXI_SCHEME) && request.xml.is_none() {
            esxi = Some(Esxi::new(Login::new(caller, &request).await?, report.clone())?);
        } else if request.source.contains("://") {
            let error = invalid(format!("the source must be a path, or start with {ESXI_SCHEME}"));
            return Err(error.hint("download the file to a host first").field("source"));
        } else if request.xml.is_none() {
            shared
                .config
                .paths
                .resolve(caller, &request.source)
                .await
                .map_err(|error| error.field("source"))?;
        }
        let request = request.without_secrets();
        Ok(Self { shared: shared.clone(), caller: caller.clone(), request, esxi })
    }

    /// Returns the path that the request names.
    pub(super) fn path(&self) -> String {
        match &self.esxi {
            Some(esxi) => format!("{DATASTORES}/{}", esxi.login.address.path),
            None => self.request.source.clone(),
        }
    }

    /// Returns the source that names the whole ESXi host, or `None` for this host.
    pub(super) fn server(&self) -> Option<String> {
        let address = self.request.source.strip_prefix(ESXI_SCHEME)?;
        Some(format!("{ESXI_SCHEME}{}", address.split('/').next()?))
    }

    /// Returns the path without links, and true for a folder.
    pub(super) async fn resolve(&self, path: &str) -> Result<(String, bool), ApiError> {
        match &self.esxi {
            Some(esxi) => esxi.resolve(path).await,
            None => self.shared.config.paths.resolve(&self.caller, path).await,
        }
    }

    pub(super) async fn folder(&self, path: &str) -> Result<Arc<dyn Folder>, ApiError> {
        match &self.esxi {
            Some(esxi) => Ok(esxi.folder(path)),
            None => Ok(Arc::new(LocalFolder::open(&self.shared, &self.caller, path).await?)),
        }
    }
}

/// Splits an absolute path into its folder and its last part.
pub(super) fn split(path: &str) -> (&str, &str) {
    let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
    (if folder.is_empty() { "/" } else { folder }, name)
}
