//! Checks an image file. The file is opened once, so its name can never lead to another file later.

use super::qemu_img::{self, Medium, PROGRAM, RAW};
use crate::Shared;
use crate::system::path_job::HeldFile;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::ImageKind;
use holdfast_consensus::blocking;
use holdfast_vm::ForeignFile;
use serde::Deserialize;

/// Supported formats of source files.
const FORMATS: [&str; 5] = ["raw", "qcow2", "vmdk", "vhdx", "vpc"];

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
    #[serde(default)]
    extents: Vec<Extent>,
}

#[derive(Debug, Deserialize)]
struct Extent {
    filename: String,
}

impl Info {
    /// Returns another file that the image refers to. An untrusted image could use this reference to read any
    /// file on this host.
    fn other_file(self) -> Option<String> {
        let Parts { data_file, extents } = self.format_specific.data;
        // The image itself is a connection, which QEMU names by its options.
        let extents =
            extents.into_iter().map(|extent| extent.filename).filter(|name| !name.starts_with("json:"));
        self.backing_filename.into_iter().chain(data_file).chain(extents).next()
    }
}

/// An entry in the output of `qemu-img map`.
#[derive(Deserialize)]
struct Mapping {
    length: u64,
    data: bool,
    /// The position in the file. Compressed data has none.
    offset: Option<u64>,
}

/// The result of examining a file or a URL.
#[derive(Default)]
pub struct SourceInfo {
    /// The virtual size in bytes.
    pub size: u64,
    /// The name of the format in `qemu-img`.
    pub format: String,
    pub kind: ImageKind,
}

const _: () = assert!(ImageKind::HEAD_BYTES <= ForeignFile::HEAD_BYTES);

/// An open disk image that can be used as a source.
pub(super) struct ImageFile {
    file: HeldFile,
    medium: Medium,
    format: String,
    virtual_size: u64,
    kind: ImageKind,
}

impl ImageFile {
    /// Checks `file`, which messages call `path`.
    ///
    /// A stated `format` is never questioned, because a raw disk may hold anything. `may_be_in_use` permits a file
    /// that a running guest has locked.
    pub(super) async fn probe(
        shared: &Shared,
        path: &str,
        file: HeldFile,
        format: Option<&str>,
        may_be_in_use: bool,
    ) -> Result<Self, ApiError> {
        let invalid = |what: String| ApiError::new(ErrorKind::Invalid, what);
        match format {
            Some(format) => check_format(path, format)?,
            None => check_not_foreign(path, &file.opened.head)?,
        }
        let medium = Medium::file(path, &file.opened.path, file.opened.is_device, may_be_in_use);
        let info = qemu_img::query(shared, "info", &medium, format).await;
        let info = info.map_err(|why| {
            invalid(why).hint("the file may be damaged or truncated, or a guest still uses it")
        })?;
        let info: Info = serde_json::from_slice(&info).map_err(|e| {
            ApiError::new(ErrorKind::Internal, format!("cannot parse the output of {PROGRAM}: {e}"))
        })?;
        check_format(path, &info.format)?;
        let kind = match format {
            Some(_) => ImageKind::Disk,
            None => ImageKind::detect(&info.format, &file.opened.head),
        };
        let image = Self { kind, file, medium, format: info.format.clone(), virtual_size: info.virtual_size };
        match info.other_file() {
            Some(other) => Err(invalid(format!("{path} depends on another file: {other}")).hint(format!(
                "convert it to a single file first: {PROGRAM} convert -O qcow2 {path} whole.qcow2"
            ))),
            None if image.virtual_size == 0 => Err(invalid(format!("{path} is empty"))),
            None if image.format == RAW => Ok(image),
            None => image.check_complete(shared).await.map(|()| image).map_err(|why| {
                invalid(format!("{path} cannot be read completely: {why}"))
                    .hint("copy or download the file again")
            }),
        }
    }

    pub(super) fn medium(&self) -> &Medium {
        &self.medium
    }

    pub(super) fn format(&self) -> &str {
        &self.format
    }

    pub(super) fn info(&self) -> SourceInfo {
        SourceInfo { size: self.virtual_size, format: self.format.clone(), kind: self.kind }
    }

    pub(super) fn file(&self) -> &HeldFile {
        &self.file
    }

    /// Fails if the image refers to data beyond the end of its file. `qemu-img` would copy zeros in its place.
    async fn check_complete(&self, shared: &Shared) -> Result<(), String> {
        let map = qemu_img::query(shared, "map", &self.medium, Some(&self.format)).await?;
        let mappings: Vec<Mapping> =
            blocking(move || serde_json::from_slice(&map)).await.map_err(|e| e.to_string())?;
        let ends =
            mappings.iter().filter(|m| m.data).filter_map(|m| Some(m.offset?.saturating_add(m.length)));
        let needed = ends.max().unwrap_or(0);
        let length = self.file.opened.length;
        if length < needed {
            return Err(format!("it is truncated to {length} of at least {needed} bytes"));
        }
        Ok(())
    }
}

fn check_format(path: &str, format: &str) -> Result<(), ApiError> {
    if FORMATS.contains(&format) {
        return Ok(());
    }
    let what = format!("{path} has the format {format}; supported formats are {}", FORMATS.join(", "));
    Err(ApiError::new(ErrorKind::Invalid, what))
}

/// Fails if the first bytes of `source` are those of an archive, or of one of VMware's descriptions.
pub(super) fn check_not_foreign(source: &str, head: &[u8]) -> Result<(), ApiError> {
    let Some(foreign) = ForeignFile::detect(head) else { return Ok(()) };
    Err(ApiError::new(ErrorKind::Invalid, format!("{source} is {foreign}")).hint(foreign.hint()))
}
