//! Checks an image file. The file is opened once, so its name can never lead to another file later.
//!
//! Holdfast reads a VMDK itself, through its folder, because it may consist of many files.

use super::folder::{Entry, Folder};
use super::local_folder::LocalFolder;
use super::qemu_img::{self, Medium, PROGRAM, RAW};
use super::vmdk::{Disk, Files, Named, Reach};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Checkpoint, ImageKind};
use holdfast_host::Shared;
use holdfast_host::callers::Caller;
use holdfast_host::rejection::rejected;
use holdfast_host::system::path_job::{HeldFile, refused};
use holdfast_import::disk::{Descriptor, DiskError, REFUSED_VHDX, SparseHeader, check_raw_length, names};
use holdfast_vm::ForeignFile;
use serde::Deserialize;
use std::sync::Arc;

/// Supported formats of source files.
const FORMATS: [&str; 5] = [RAW, "qcow2", VMDK, "vhdx", VHD];
const VMDK: &str = "vmdk";
const VHD: &str = "vpc";

/// The output of `qemu-img info`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Info {
    virtual_size: u64,
    format: String,
    backing_filename: Option<String>,
    #[serde(default)]
    format_specific: Specific,
}

#[derive(Debug, Default, Deserialize)]
struct Specific {
    #[serde(default)]
    data: Parts,
}

/// Additional files that hold parts of a disk image.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Parts {
    data_file: Option<String>,
}

/// The result of examining a file or a URL.
#[derive(Clone, Default)]
pub struct SourceInfo {
    /// The virtual size in bytes.
    pub size: u64,
    /// The name of the format in `qemu-img`.
    pub format: String,
    pub kind: ImageKind,
}

const _: () = assert!(ImageKind::HEAD_BYTES <= ForeignFile::HEAD_BYTES);

/// An open disk image that can be used as a source.
pub struct ImageFile {
    info: SourceInfo,
    pub reader: Reader,
}

/// The code that reads an image.
pub enum Reader {
    Qemu {
        file: HeldFile,
        medium: Medium,
    },
    /// `file` is the one that a request has named, if it is the whole disk.
    Own {
        file: Option<HeldFile>,
        disk: Arc<Disk>,
    },
}

impl ImageFile {
    /// Checks a disk that the description of a VM names. It must be a VMDK, unless the `format` is raw. Its tables
    /// are checked only by [`Self::read_bytes`].
    pub async fn in_folder(
        folder: Arc<dyn Folder>,
        name: &str,
        format: Option<&str>,
        reach: Reach,
    ) -> Result<Self, ApiError> {
        let files = Files::list(folder).await?;
        if format != Some(RAW) {
            return Ok(Self::of_disk(Disk::open(files, name, Named::ByVm, reach).await?, VMDK, None));
        }
        let file = files.find(name, "the VM")?;
        let head = files.read(file, 0..file.length.min(ForeignFile::HEAD_BYTES as u64)).await?;
        holdfast_cluster::check_hard_disk(name, ImageKind::detect(RAW, &head)).map_err(rejected)?;
        check_raw_length(&head, file.length).map_err(|error| refused(name, error))?;
        files.check_no_snapshot_names(name)?;
        Ok(Self::of_disk(Disk::open(files, name, Named::AsRaw, Reach::All).await?, RAW, None))
    }

    fn of_disk(disk: Arc<Disk>, format: &str, file: Option<HeldFile>) -> Self {
        let info = SourceInfo { size: disk.size, format: format.into(), kind: ImageKind::Disk };
        Self { info, reader: Reader::Own { file: file.filter(|_| disk.files.len() == 1), disk } }
    }

    /// Checks `file`, which messages call `path`.
    ///
    /// A stated `format` is never questioned, because a raw disk may hold anything. `caller` has named the path on this
    /// host. It is `None` for an upload or a download, which may not refer to other files.
    ///
    /// Holdfast reads VMware's VMDK format itself, and leaves all other formats to `qemu-img`.
    pub async fn probe(
        shared: &Shared,
        path: &str,
        file: HeldFile,
        format: Option<&str>,
        caller: Option<&Caller>,
    ) -> Result<Self, ApiError> {
        format.map_or(Ok(()), |format| check_format(path, format))?;
        let opened = &file.opened;
        let medium = Medium::file(path, &opened.path, opened.is_device);

        // An allowed folder may itself be a link, so only the socket can use the resolved path.
        let place =
            if caller.is_some_and(|caller| caller.is_at_socket) { opened.resolved.as_str() } else { path };
        let (folder, name) = place.split_at(place.rfind('/').map_or(0, |slash| slash + 1));

        let is_called_vmdk = names::is_vmdk(name) || format == Some(VMDK);
        let is_detected_as_vmdk = format.is_none() && SparseHeader::has_magic(&opened.head);
        if !is_called_vmdk && !is_detected_as_vmdk {
            return Self::probe_with_qemu(shared, path, file, medium, format).await;
        }

        // Allow the neighbouring files only if the name or the stated format says VMDK. The content alone is not enough,
        // because a guest may have written it.
        let folder = match caller.filter(|_| is_called_vmdk && !opened.is_device) {
            Some(caller) => LocalFolder::open(shared, caller, folder).await?,
            None => LocalFolder::of_file(name, &file).await?,
        };
        let files = Files::list(Arc::new(folder)).await?;

        // A `.lck` entry is the lock of a running VM.
        if files.get(&format!("{name}.lck")).is_some() {
            return Err(refused(path, DiskError::InUse));
        }

        // A file that is named like a VMDK, but has another stated format, goes to `qemu-img` after all.
        if format.is_some_and(|format| format != VMDK) {
            files.check_no_snapshot_names(name)?;
            return Self::probe_with_qemu(shared, path, file, medium, format).await;
        }

        // So does a flat file, which holds a VMDK's raw data, if its content does not look like another format.
        let is_flat_file = names::is_flat(name) && opened.length >= Descriptor::MAX_BYTES;
        if format.is_none() && is_flat_file {
            files.check_neighbours(name, None).await?;
            // The first query reports a lock, so a failure of the second comes from the content.
            query_info(shared, &medium, Some(RAW)).await?;
            if !query_info(shared, &medium, None).await.is_ok_and(|info| info.format == RAW) {
                return Err(refused(path, DiskError::Ambiguous));
            }
            return Self::probe_with_qemu(shared, path, file, medium, None).await;
        }

        if ForeignFile::detect(&opened.head) != Some(ForeignFile::VmdkDescriptor) {
            check_not_foreign(path, &opened.head)?;
        }
        let disk = Disk::open(files, name, Named::Alone, Reach::All).await?;
        disk.steps(&Checkpoint::default()).await?;
        Ok(Self::of_disk(disk, VMDK, Some(file)))
    }

    /// Asks `qemu-img` for the format and the size of `file`, and refuses an image that is not complete in itself.
    /// `stated` is the format that the user has given, if any.
    async fn probe_with_qemu(
        shared: &Shared,
        path: &str,
        file: HeldFile,
        medium: Medium,
        stated: Option<&str>,
    ) -> Result<Self, ApiError> {
        let invalid = |what: String| ApiError::new(ErrorKind::Invalid, what);
        if stated.is_none() {
            check_not_foreign(path, &file.opened.head)?;
        }

        // QEMU's messages do not tell a checkpoint of Hyper-V, or an open log, from damage.
        let info = query_info(shared, &medium, stated).await;
        if info.is_err() && file.opened.head.starts_with(b"vhdxfile") {
            file.check_length(path, REFUSED_VHDX).await?;
        }
        let Info { virtual_size: size, format, backing_filename, format_specific } = info?;
        check_format(path, &format)?;

        // An untrusted image could use such a reference to read any file on this host.
        if let Some(other) = backing_filename.or(format_specific.data.data_file) {
            return Err(invalid(format!("{path} depends on another file: {other}")).hint(format!(
                "convert it to a single file first: {PROGRAM} convert -O qcow2 {path} whole.qcow2"
            )));
        } else if size == 0 {
            return Err(invalid(format!("{path} is empty")).hint("copy the file again"));
        } else if format == VMDK {
            return Err(refused(path, DiskError::Part));
        }

        // A fixed VHD is a raw disk with a footer, so only its name tells that the footer is lost.
        let is_fixed_vhd = stated.is_none() && format == RAW && path.to_ascii_lowercase().ends_with(".vhd");
        file.check_length(path, if is_fixed_vhd { VHD } else { &format }).await?;
        let kind = ImageKind::detect(&format, &file.opened.head);
        let info = SourceInfo { size, format, kind };
        Ok(Self { info, reader: Reader::Qemu { file, medium } })
    }

    pub fn format(&self) -> &str {
        &self.info.format
    }

    pub fn info(&self) -> SourceInfo {
        self.info.clone()
    }

    /// Returns the digests of the layers by which a copy can continue. Only a disk that Holdfast reads itself has any.
    pub fn layers(&self) -> Vec<u64> {
        match &self.reader {
            Reader::Qemu { .. } => Vec::new(),
            Reader::Own { disk, .. } => disk.digests(),
        }
    }

    /// Returns the number of bytes that a copy reads after `copied`. Fails if the tables of that part are damaged.
    pub async fn read_bytes(&self, copied: &Checkpoint) -> Result<u64, ApiError> {
        Ok(match &self.reader {
            Reader::Qemu { file, .. } => file.opened.length,
            Reader::Own { disk, .. } => disk.steps(copied).await?.iter().map(|step| step.read_bytes).sum(),
        })
    }

    /// Returns the names of all files of a disk in a folder.
    pub fn files(&self) -> Vec<String> {
        match &self.reader {
            Reader::Qemu { .. } => Vec::new(),
            Reader::Own { disk, .. } => disk.files.iter().map(|file| file.name.clone()).collect(),
        }
    }

    /// Returns the lengths and times of the image's files, or `None` for a block device, whose writes leave no trace.
    pub async fn stamps(&self) -> Result<Option<Vec<Entry>>, ApiError> {
        Ok(match &self.reader {
            _ if self.only_file().is_some_and(|file| file.opened.is_device) => None,
            Reader::Qemu { file, .. } => {
                Some(LocalFolder::of_file(&file.opened.resolved, file).await?.list().await?)
            }
            Reader::Own { disk, .. } => Some(disk.files.clone()),
        })
    }

    /// Returns the file that holds the whole image, if there is one.
    pub fn only_file(&self) -> Option<&HeldFile> {
        match &self.reader {
            Reader::Qemu { file, .. } => Some(file),
            Reader::Own { file, .. } => file.as_ref(),
        }
    }
}

async fn query_info(shared: &Shared, medium: &Medium, format: Option<&str>) -> Result<Info, ApiError> {
    let info = qemu_img::query(shared, "info", medium, format).await.map_err(|why| {
        ApiError::new(ErrorKind::Invalid, why)
            .hint("the file may be damaged or truncated, or a guest still uses it")
    })?;
    serde_json::from_slice(&info)
        .map_err(|e| ApiError::new(ErrorKind::Internal, format!("cannot parse the output of {PROGRAM}: {e}")))
}

fn check_format(path: &str, format: &str) -> Result<(), ApiError> {
    if FORMATS.contains(&format) {
        return Ok(());
    }
    let what = format!("{path} has the format {format}; supported formats are {}", FORMATS.join(", "));
    Err(ApiError::new(ErrorKind::Invalid, what).hint(format!("convert it with `{PROGRAM} convert -O qcow2`")))
}

/// Fails if the first bytes of `source` are those of an archive, or of one of VMware's descriptions.
pub fn check_not_foreign(source: &str, head: &[u8]) -> Result<(), ApiError> {
    let Some(foreign) = ForeignFile::detect(head) else { return Ok(()) };
    Err(ApiError::new(ErrorKind::Invalid, format!("{source} is {foreign}")).hint(foreign.hint()))
}
