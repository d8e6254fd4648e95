//! The machine from which an import reads: this host, or an ESXi host. An upload is a file of this host.

use super::esxi::{DATASTORES, Esxi};
use super::ssh::Login;
use super::{LiveReport, has_extension, invalid};
use holdfast_api::ApiError;
use holdfast_api::imports::{ESXI_SCHEME, ImportVms};
use holdfast_host::Shared;
use holdfast_host::callers::Caller;
use holdfast_host::system::path_job::HeldFile;
use holdfast_image_files::folder::Folder;
use holdfast_image_files::local_folder::LocalFolder;
use holdfast_vms::images::uploads::Uploads;
use std::sync::Arc;

/// The folder that stands for an upload in paths. It is never opened.
const UPLOAD_FOLDER: &str = "/upload";

/// A request, with the means to read what it names.
#[derive(Clone)]
pub struct Source {
    pub shared: Arc<Shared>,
    pub caller: Caller,
    /// The request without its secrets.
    pub request: ImportVms,
    pub(super) esxi: Option<Arc<Esxi>>,
    /// The uploaded OVA. It stays readable after its upload has ended.
    upload: Option<Arc<HeldFile>>,
}

impl Source {
    /// Makes the checks that take no time: the form of the source, the caller's right to it, and a server's key.
    pub async fn new(
        shared: &Arc<Shared>,
        caller: &Caller,
        request: ImportVms,
        report: &LiveReport,
        uploads: &Uploads,
    ) -> Result<Self, ApiError> {
        let mut esxi = None;
        let mut upload = None;
        if let Some(id) = &request.upload {
            if request.source.contains('/')
                || !has_extension(&request.source, &["ova"])
                || request.xml.is_some()
            {
                let error = invalid("only an OVA can be uploaded");
                return Err(error.hint("give the name of its file, which ends with .ova").field("source"));
            }
            let path = uploads.file_for_import(id).await?;
            upload = Some(Arc::new(HeldFile::open(&path.to_string_lossy(), None).await?));
        } else if request.source.starts_with(ESXI_SCHEME) && request.xml.is_none() {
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
        Ok(Self { shared: shared.clone(), caller: caller.clone(), request, esxi, upload })
    }

    /// Returns the path that the request names.
    pub fn path(&self) -> String {
        match &self.esxi {
            Some(esxi) => format!("{DATASTORES}/{}", esxi.login.address.path),
            None if self.upload.is_some() => format!("{UPLOAD_FOLDER}/{}", self.request.source),
            None => self.request.source.clone(),
        }
    }

    /// Returns the source that names the whole ESXi host, or `None` for this host.
    pub(super) fn server(&self) -> Option<String> {
        let address = self.request.source.strip_prefix(ESXI_SCHEME)?;
        Some(format!("{ESXI_SCHEME}{}", address.split('/').next()?))
    }

    /// Returns the path without links, and true for a folder.
    pub async fn resolve(&self, path: &str) -> Result<(String, bool), ApiError> {
        match &self.esxi {
            Some(esxi) => esxi.resolve(path).await,
            None if self.upload.is_some() => Ok((self.path(), false)),
            None => self.shared.config.paths.resolve(&self.caller, path).await,
        }
    }

    pub async fn folder(&self, path: &str) -> Result<Arc<dyn Folder>, ApiError> {
        match (&self.esxi, &self.upload) {
            (Some(esxi), _) => Ok(esxi.folder(path)),
            (_, Some(file)) => Ok(Arc::new(LocalFolder::of_file(&self.request.source, file).await?)),
            _ => Ok(Arc::new(LocalFolder::open(&self.shared, &self.caller, path).await?)),
        }
    }
}

/// Splits an absolute path into its folder and its last part.
pub(super) fn split(path: &str) -> (&str, &str) {
    let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
    (if folder.is_empty() { "/" } else { folder }, name)
}
