//! A descriptor with the files beside it, in a folder or in an OVA.

use super::gzip::Unpacked;
use super::joined::Joined;
use super::ova::Ova;
use super::source::{Source, split};
use super::spread::{Locks, Spread};
use super::{has_extension, invalid, refused};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_consensus::blocking;
use holdfast_image_files::folder::{Entry, Folder, MAX_READ_BYTES};
use holdfast_import::{
    Algorithm, Checksum, Chunks, DiskSource, FileName, Format, Found, MAX_DESCRIPTOR_BYTES, Manifest,
    PackagedFile,
};
use parking_lot::Mutex;
use ring::digest;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

/// The extensions of the files that describe VMware's VMs.
pub(super) const DESCRIPTORS: [&str; 4] = ["ova", "ovf", "vmx", "vmtx"];

/// The code of the error for a VM that runs or is suspended.
pub(super) const SOURCE_IN_USE: &str = "source-in-use";

const _: () = assert!(MAX_DESCRIPTOR_BYTES <= MAX_READ_BYTES);

/// The files of one or more VMs.
pub(super) struct Package {
    /// The files. Listing them fails if the VM is in use, or if its descriptor has changed.
    pub(super) folder: Arc<dyn Folder>,
    /// The same files, also while the VM runs.
    pub(super) live_folder: Arc<dyn Folder>,
    pub(super) entries: Vec<Entry>,
    descriptor: String,
    /// The files that are split, by their names. `folder` and `entries` have them as whole files too.
    chunks: BTreeMap<String, Chunks>,
    /// The compressed files that have been unpacked, because several drives may use one.
    unpacked: Mutex<BTreeMap<String, Arc<Unpacked>>>,
}

impl Package {
    fn new(folder: Arc<dyn Folder>, entries: Vec<Entry>, descriptor: String) -> Self {
        Self {
            live_folder: folder.clone(),
            folder,
            entries,
            descriptor,
            chunks: BTreeMap::new(),
            unpacked: Mutex::default(),
        }
    }

    /// Opens the descriptor or the archive at `path`, which has no links, and returns its VMs too.
    pub(super) async fn open(source: &Source, path: &str) -> Result<(Self, Vec<Found>), ApiError> {
        let (place, name) = split(path);
        let inner = source.folder(place).await?;
        let mut package = Self::new(inner.clone(), inner.list().await?, name.into());
        let file = package.entry(name)?.clone();
        if has_extension(name, &["ova", "tar"]) {
            let watched = Arc::new(Watched { inner, file: file.clone(), may_run: false });
            let package = Self::of_archive(Ova::open(watched, file).await?).await?;
            let vms = package.parse("", false).await?;
            return Ok((package.with_joined_chunks(&vms), vms));
        }
        let is_named_as_vmware =
            has_extension(name, &DESCRIPTORS) || has_extension(&source.path(), &DESCRIPTORS);
        let vms = package.parse(place, source.esxi.is_none() && !is_named_as_vmware).await?;
        package.folder = Arc::new(Watched { inner, file, may_run: has_format(&vms, Format::Vmx) });
        if has_format(&vms, Format::Vmx) {
            package.folder = Arc::new(Spread::new(source, package.folder, place, Locks::Refuse));
            package.live_folder = Arc::new(Spread::new(source, package.live_folder, place, Locks::Ignore));
        }
        Ok((package.with_joined_chunks(&vms), vms))
    }

    /// Adds a whole file for each complete set of chunks. [`Self::folder_with`] refuses the other sets.
    fn with_joined_chunks(mut self, vms: &[Found]) -> Self {
        for disk in vms.iter().flat_map(|vm| &vm.description).flat_map(|vm| &vm.disks) {
            if let DiskSource::Packaged(file) = &disk.source
                && let Ok(Some(chunks)) = self.find_chunks(file)
            {
                self.chunks.insert(file.name.as_str().into(), chunks);
            }
        }
        if !self.chunks.is_empty() {
            let joined = Joined { inner: self.folder, files: self.chunks.clone() };
            self.entries = joined.with_whole_files(self.entries);
            self.folder = Arc::new(joined);
        }
        self
    }

    fn find_chunks(&self, file: &PackagedFile) -> Result<Option<Chunks>, ApiError> {
        let files = self.entries.iter().filter(|entry| !entry.is_folder);
        Chunks::find(file, files.map(|entry| (&*entry.name, entry.length))).map_err(refused)
    }

    /// Returns a folder in which the disk's `file` is whole and not compressed. `scratch` takes an unpacked copy.
    pub(super) async fn folder_with(
        &self,
        file: &PackagedFile,
        scratch: PathBuf,
    ) -> Result<Arc<dyn Folder>, ApiError> {
        let name = file.name.as_str();
        self.find_chunks(file)?;
        let entry = self.entry(name)?;
        if !file.is_gzip {
            check_complete(file, entry.length, file.size.or(file.capacity))?;
            return Ok(self.folder.clone());
        }

        let earlier = self.unpacked.lock().get(name).cloned();
        let unpacked = match earlier {
            Some(unpacked) => unpacked,
            None => {
                Arc::new(Unpacked::new(self.folder.clone(), entry.clone(), file.capacity, scratch).await?)
            }
        };
        self.unpacked.lock().insert(name.into(), unpacked.clone());
        // The stated size of the file is that before it is unpacked.
        check_complete(file, unpacked.length(), file.capacity)?;
        Ok(unpacked)
    }

    async fn of_archive(ova: Ova) -> Result<Self, ApiError> {
        let entries = ova.list().await?;
        let descriptor = match &named(&entries, "ovf")[..] {
            [only] => (*only).to_owned(),
            all => {
                return Err(invalid(format!("the archive has {} OVF files, and an OVA has one", all.len()))
                    .hint("unpack it with tar, and import the folder"));
            }
        };
        Ok(Self::new(Arc::new(ova), entries, descriptor))
    }

    async fn parse(&self, place: &str, may_be_libvirt: bool) -> Result<Vec<Found>, ApiError> {
        let bytes = self.text(&self.descriptor).await?;
        let place = place.to_owned();
        let vms = blocking(move || holdfast_import::parse(&bytes, &place)).await.map_err(refused)?;
        if has_format(&vms, Format::Libvirt) && !may_be_libvirt {
            return Err(invalid(format!(
                "{} is libvirt's XML, which can name any file of this host",
                self.descriptor
            ))
            .hint("if you trust it, import it as a local file whose name ends with .xml"));
        }
        Ok(vms)
    }

    pub(super) fn entry(&self, name: &str) -> Result<&Entry, ApiError> {
        self.entries.iter().find(|entry| entry.name == name && !entry.is_folder).ok_or_else(|| {
            invalid(format!("{name} is missing, or is not a regular file"))
                .hint("put all files of the virtual machine into one folder, without links")
        })
    }

    async fn text(&self, name: &str) -> Result<Vec<u8>, ApiError> {
        match self.entry(name)?.length as usize {
            length if length <= MAX_DESCRIPTOR_BYTES => self.folder.read(name, 0, length).await,
            _ => Err(invalid(format!("{name} is too large for the description of a virtual machine"))
                .hint("name an OVA, OVF, VMX or XML file; `holdfast image add` takes a single disk")),
        }
    }

    /// Returns the VMDKs that may hold data and are not among the `used` files. Descriptors come before their extents.
    pub(super) fn other_disks(&self, used: &[String]) -> Vec<String> {
        let mut others = named(&self.entries, "vmdk");
        others.retain(|name| !name.ends_with("-ctk.vmdk") && !used.iter().any(|it| it == name));
        others.sort_by_key(|name| (name.len(), *name));
        others.into_iter().map(holdfast_import::printable).collect()
    }

    /// Returns the checksums of the descriptor and of the files of `disks`, if there is a manifest.
    pub(super) async fn checksums(&self, disks: Vec<String>) -> Result<Vec<(Entry, Checksum)>, ApiError> {
        let stem = |name: &str| name.rsplit_once('.').map(|(stem, _)| stem.to_owned());
        let manifests = named(&self.entries, "mf");
        let is_alone = named(&self.entries, "ovf").len() == 1;
        let own = manifests.iter().find(|name| stem(name) == stem(&self.descriptor));
        let Some(name) = own.or(manifests.first().filter(|_| is_alone)) else { return Ok(Vec::new()) };
        let manifest = Manifest::parse(&self.text(name).await?).map_err(refused)?;

        // A manifest has the checksums of a split file's chunks, or of the whole file, or both.
        let stored_files = |file: String| {
            let is_listed = FileName::new(&file).is_ok_and(|it| manifest.get(&it).is_some());
            let Some(chunks) = self.chunks.get(&file).filter(|_| !is_listed) else { return vec![file] };
            self.entries.iter().map(|it| &it.name).filter(|it| chunks.number(it).is_some()).cloned().collect()
        };
        let disks = Vec::from_iter(disks.into_iter().flat_map(stored_files));

        let mut all = Vec::new();
        for file in &[vec![self.descriptor.clone()], disks].concat() {
            match manifest.get(&FileName::new(file).map_err(refused)?) {
                Some(checksum) => all.push((self.entry(file)?.clone(), checksum.clone())),
                None if *file == self.descriptor => {}
                None => {
                    return Err(invalid(format!("the manifest {name} has no checksum for {file}"))
                        .hint("export it again, or remove the manifest to import the files unverified"));
                }
            }
        }
        Ok(all)
    }

    /// Reads a file and compares its checksum. `tell` receives the number of bytes so far.
    pub(super) async fn verify(
        &self,
        file: &Entry,
        stated: &Checksum,
        tell: impl Fn(u64),
    ) -> Result<(), ApiError> {
        let mut context = digest::Context::new(match stated.algorithm {
            Algorithm::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            Algorithm::Sha256 => &digest::SHA256,
            Algorithm::Sha512 => &digest::SHA512,
        });

        let mut pieces = pieces(&*self.folder, &file.name, 0..file.length);
        let mut done = 0;
        while let Some(piece) = pieces.try_next().await? {
            done += piece.len() as u64;
            context = blocking(move || {
                context.update(&piece);
                context
            })
            .await;
            tell(done);
        }

        let found = String::from_iter(context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")));
        if found == stated.hex {
            return Ok(());
        }
        Err(invalid(format!("{} does not have the checksum that its manifest states", file.name)).hint(
            "copy or export it again; if you have edited the descriptor, remove its line from the manifest",
        ))
    }
}

/// Fails if a raw file is shorter than `stated`. A VMDK shows by itself whether it is complete.
fn check_complete(file: &PackagedFile, length: u64, stated: Option<u64>) -> Result<(), ApiError> {
    match stated.filter(|stated| file.format == Some("raw") && length < *stated) {
        Some(stated) => Err(invalid(format!("{} is truncated to {length} of {stated} bytes", file.name))
            .hint("copy or export it again")),
        None => Ok(()),
    }
}

/// Reads a range of a file in order.
pub(super) fn pieces<'a>(
    folder: &'a dyn Folder,
    name: &'a str,
    range: Range<u64>,
) -> stream::BoxStream<'a, Result<Vec<u8>, ApiError>> {
    const PIECE_BYTES: usize = 2 << 20;
    let end = range.end;
    let read = move |at: u64| folder.read(name, at, PIECE_BYTES.min((end - at) as usize));
    stream::iter(range.step_by(PIECE_BYTES)).map(read).buffered(2).boxed()
}

pub(super) fn has_format(vms: &[Found], format: Format) -> bool {
    vms.iter().any(|vm| vm.description.as_ref().is_ok_and(|it| it.format == format))
}

/// Returns the names that have this extension, without the hidden companion files that macOS adds.
fn named<'a>(entries: &'a [Entry], extension: &str) -> Vec<&'a str> {
    let names = entries.iter().map(|entry| entry.name.as_str());
    names.filter(|name| !name.starts_with('.') && has_extension(name, &[extension])).collect()
}

/// A folder that can be listed only while `file` is unchanged and no VM uses the folder. Each copy ends with a listing.
struct Watched {
    inner: Arc<dyn Folder>,
    file: Entry,
    /// False for an export, which may lie beside a running VM.
    may_run: bool,
}

fn check_no_sign_of_use(name: &str) -> Result<(), ApiError> {
    // The message names no single file, so that a report of many running VMs can give it once.
    let (state, files, next) = if name.starts_with(".lck-") || has_extension(name, &["lck", "vswp"]) {
        ("running", "*.lck, .lck-* or *.vswp", "shut it down, or first copy most of its data with `warm`")
    } else if has_extension(name, &["vmss"]) {
        ("suspended", "*.vmss", "resume it and shut it down")
    } else {
        return Ok(());
    };
    Err(ApiError::new(
        ErrorKind::Conflict,
        format!("the virtual machine is {state}: its folder has a file named {files}"),
    )
    .hint(format!(
        "{next}; if it is certainly off on all hosts, that file is a leftover, which you can remove"
    ))
    .code(SOURCE_IN_USE))
}

impl Folder for Watched {
    fn list(&self) -> BoxFuture<'_, Result<Vec<Entry>, ApiError>> {
        Box::pin(async {
            let entries = self.inner.list().await?;
            entries
                .iter()
                .filter(|_| self.may_run)
                .try_for_each(|entry| check_no_sign_of_use(&entry.name))?;
            if entries.contains(&self.file) {
                return Ok(entries);
            }
            Err(ApiError::new(
                ErrorKind::Conflict,
                format!("{} has changed during the import", self.file.name),
            )
            .hint("make sure that nothing uses or writes the source, and import it again"))
        })
    }

    fn read<'a>(
        &'a self,
        name: &'a str,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>> {
        self.inner.read(name, offset, length)
    }

    fn data_ranges<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Vec<Range<u64>>>, ApiError>> {
        self.inner.data_ranges(name)
    }
}
