//! The parts of a new VM that come from an import.

use holdfast_cluster::{ImportOrigin, ImportRun};
use holdfast_image_files::image_file::ImageFile;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The parts of a new VM that an import has prepared.
#[derive(Clone, Copy)]
pub struct Imported<'a> {
    pub origin: ImportOrigin,
    pub run: Option<&'a ImportRun>,
    /// The open disks, by their `source` in the request.
    pub images: &'a BTreeMap<String, Arc<ImageFile>>,
}
