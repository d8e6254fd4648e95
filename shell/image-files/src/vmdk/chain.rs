//! Follows a descriptor to its extents and parents. It reads only files that the folder lists.
//!
//! The folder decides where a path leads. The name of a file in another directory is a path too.

use super::Layer;
use super::extent::{Content, Extent, MAX_CHAIN_BYTES, Sparse, TOO_LARGE};
use crate::folder::{Entry, Folder, MAX_READ_BYTES, Referrer};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_host::system::path_job::{DISK_REFUSED, refused};
use holdfast_import::disk::{Descriptor, DiskError, ExtentKind, SECTOR, SparseHeader, names, need};
use holdfast_vm::ForeignFile;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Memory that an extent is taken to need apart from its directory.
const EXTENT_COST_BYTES: u64 = 1 << 10;
/// A flat file may be this much longer than its disk. More means that the descriptor is older than the file.
const FLAT_PADDING_BYTES: u64 = 1 << 20;

/// The origin of a file's name, which tells how far the choice of the file can be trusted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Named {
    /// The description of a VM names a VMDK.
    ByVm,
    /// The description of a VM names a raw file.
    AsRaw,
    /// A person has picked the file.
    Alone,
}

/// The part of a disk that is opened. A running VM writes its newest layer, and ESXi may lock the others too.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    All,
    /// All layers but the newest, for a warm run.
    BelowTop,
    /// No data, so the disk can be checked but not copied.
    Descriptors,
}

/// A folder with its entries at one moment.
pub struct Files {
    pub(super) folder: Arc<dyn Folder>,
    entries: BTreeMap<String, Entry>,
}

/// The files and the memory that a chain has used so far.
#[derive(Default)]
struct Used {
    files: BTreeMap<String, Entry>,
    bytes: u64,
    /// The entries of the directories that were reached only after the first listing.
    reached: BTreeMap<String, Entry>,
}

impl Used {
    /// Notes a file, and fails if it is not new.
    fn add_once(&mut self, file: &Entry) -> Result<(), ApiError> {
        let earlier = self.files.insert(file.name.clone(), file.clone());
        earlier.map_or(Ok(()), |_| Err(refused(&file.name, DiskError::Cycle)))
    }

    fn spend(&mut self, bytes: u64, file: &Entry) -> Result<(), ApiError> {
        self.bytes += bytes;
        match self.bytes <= MAX_CHAIN_BYTES {
            true => Ok(()),
            false => Err(refused(&file.name, TOO_LARGE)),
        }
    }
}

impl Files {
    pub(crate) async fn list(folder: Arc<dyn Folder>) -> Result<Self, ApiError> {
        let entries = folder.list().await?.into_iter().map(|entry| (entry.name.clone(), entry)).collect();
        Ok(Self { folder, entries })
    }

    pub(super) async fn list_again(&self) -> Result<Self, ApiError> {
        Self::list(self.folder.clone()).await
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Entry> {
        self.entries.get(name)
    }

    /// Returns the file with this name, which `by` needs.
    pub(crate) fn find(&self, name: &str, by: &str) -> Result<&Entry, ApiError> {
        self.get(name).ok_or_else(|| refused(by, DiskError::Missing { name: name.into() }))
    }

    /// Returns the file to which a path in a descriptor leads.
    async fn follow(&self, path: &str, by: Referrer<'_>, used: &mut Used) -> Result<Entry, ApiError> {
        let name = self.folder.follow(path, by).await?;
        let is_elsewhere = !split(&name).0.is_empty();
        if is_elsewhere && self.get(&name).is_none() && !used.reached.contains_key(&name) {
            // An earlier entry stays, so that a change since then is noticed.
            for entry in self.folder.list().await?.into_iter().filter(|it| self.get(&it.name).is_none()) {
                used.reached.entry(entry.name.clone()).or_insert(entry);
            }
        }
        used.reached.get(&name).map_or_else(|| self.find(&name, by.file().unwrap_or("the VM")), Ok).cloned()
    }

    /// Returns exactly this range of a file.
    pub(crate) async fn read(&self, file: &Entry, range: Range<u64>) -> Result<Vec<u8>, ApiError> {
        need(range.end, file.length).map_err(|error| refused(&file.name, error))?;
        let mut bytes = Vec::new();
        for at in range.clone().step_by(MAX_READ_BYTES) {
            let length = MAX_READ_BYTES.min((range.end - at) as usize);
            let mut part = self.folder.read(&file.name, at, length).await?;
            if part.len() != length {
                return Err(refused(&file.name, DiskError::Changed));
            }
            bytes.append(&mut part);
        }
        Ok(bytes)
    }

    /// Returns the layers of a disk from the base upwards, and all their files.
    ///
    /// Each VMware snapshot adds a layer, whose descriptor names its parent. `name` is the top layer. Here, an extent is a
    /// part of a layer that one file holds. A CID is the ID of a layer's content.
    pub(super) async fn chain(
        &self,
        name: &str,
        named: Named,
        reach: Reach,
    ) -> Result<(Vec<Layer>, Vec<Entry>), ApiError> {
        let mut file = self.find(name, "the VM")?.clone();
        if named == Named::AsRaw {
            need(file.length.max(1).next_multiple_of(SECTOR), file.length).map_err(|e| refused(name, e))?;
            let content = Content::Flat { file: file.clone(), offset: 0 };
            return Ok((
                vec![Layer::new(0, vec![Extent { range: 0..file.length, content }])],
                vec![file.clone()],
            ));
        }

        let mut layers = Vec::new();
        let mut used = Used::default();
        let mut descriptor = self.descriptor(&file).await?;
        let cid = descriptor.cid;
        used.add_once(&file)?;

        loop {
            let is_opened = reach == Reach::All || (reach == Reach::BelowTop && !layers.is_empty());
            layers.push(Layer::new(
                descriptor.cid,
                self.layer(&file, &descriptor, is_opened, &mut used).await?,
            ));
            let Some(parent) = &descriptor.parent else { break };
            if layers.len() == holdfast_cluster::MAX_DISK_LAYERS {
                return Err(refused(name, DiskError::Unsupported("a disk with more than 255 snapshots")));
            }
            let parent = self.follow(&parent.file, Referrer::ParentOf(&file.name), &mut used).await?;
            used.add_once(&parent)?;
            let older = self.descriptor(&parent).await?;
            older.check_parent_of(&file.name, &descriptor).map_err(|error| refused(&parent.name, error))?;
            file = parent;
            descriptor = older;
        }

        self.check_neighbours(name, (named == Named::ByVm).then_some(cid)).await?;
        layers.reverse();
        Ok((layers, used.files.into_values().collect()))
    }

    /// Fails if `name` is a part of another disk, or has a snapshot.
    ///
    /// With a `cid`, a snapshot whose descriptor names other content is harmless. Backup programs leave those behind.
    ///
    /// It reads the descriptors among its neighbours, and looks for one that names `name` as its data file or as its
    /// parent. `cid` is the ID of the content of `name`.
    pub(crate) async fn check_neighbours(&self, name: &str, cid: Option<u32>) -> Result<(), ApiError> {
        let is_other = |it: &&Entry| it.name != name && !it.is_folder && names::is_vmdk(&it.name);
        let others: Vec<&Entry> = self.neighbours(name).filter(is_other).collect();

        let mut harmless = BTreeSet::new();
        for other in others {
            // ESXi locks the flat files and the deltas of running VMs, so these are not even read.
            let is_data = ["-delta.vmdk", "-sesparse.vmdk", "-ctk.vmdk", "-rdm.vmdk", "-rdmp.vmdk"]
                .iter()
                .any(|end| other.name.ends_with(end));
            if is_data || names::is_slice(&other.name, 's') {
                continue;
            }

            let descriptor = match self.descriptor(other).await {
                // Skip a file only if its content was refused. A file that cannot be read may be the descriptor of a
                // snapshot.
                Err(error) if &*error.code == DISK_REFUSED => continue,
                descriptor => descriptor?,
            };

            let (directory, _) = split(&other.name);
            let extents =
                Vec::from_iter(descriptor.extents.iter().map(|it| format!("{directory}{}", it.file)));
            if extents.iter().any(|extent| extent == name) {
                return Err(refused(name, DiskError::PartOf { descriptor: other.name.clone() }));
            }

            if let Some(parent) = descriptor.parent {
                let has_same_content = cid.is_none_or(|cid| cid == parent.cid);
                if has_same_content && self.may_lead_to(&parent.file, &other.name, name).await {
                    return Err(refused(name, DiskError::HasSnapshot { snapshot: other.name.clone() }));
                }
            }

            // This descriptor is no snapshot of that content, so its files are harmless even if they are named like
            // snapshots.
            if cid.is_some() && descriptor.is_complete {
                harmless.insert(other.name.clone());
                harmless.extend(extents);
            }
        }

        self.check_no_snapshot_names_but(name, &harmless)
    }

    /// Returns the entries among which VMware puts the snapshots of `name`: those beside it, and those in the VM's folder.
    fn neighbours(&self, name: &str) -> impl DoubleEndedIterator<Item = &Entry> {
        let directories = ["", split(name).0];
        self.entries.values().filter(move |entry| directories.contains(&split(&entry.name).0))
    }

    /// Returns false if the `parent` of the descriptor `child` is certainly another file than `name`.
    async fn may_lead_to(&self, parent: &str, child: &str, name: &str) -> bool {
        if parent.rsplit(['/', '\\']).next() != Some(split(name).1) {
            return false;
        }
        self.folder.follow(parent, Referrer::ParentOf(child)).await.ok().is_none_or(|found| found == name)
    }

    /// Fails if a file is named like a snapshot of `name`. Its descriptor may be lost.
    pub(crate) fn check_no_snapshot_names(&self, name: &str) -> Result<(), ApiError> {
        self.check_no_snapshot_names_but(name, &BTreeSet::new())
    }

    fn check_no_snapshot_names_but(&self, name: &str, harmless: &BTreeSet<String>) -> Result<(), ApiError> {
        if self.get(name).is_some_and(|file| file.is_link) {
            let what = format!("{name} is a link, so the snapshots of its disk cannot be found");
            return Err(ApiError::new(ErrorKind::Invalid, what).hint("name the file that the link leads to"));
        }
        let others = self.neighbours(name).map(|entry| &entry.name);
        let mut others = others.filter(|it| !harmless.contains(*it) && !it.ends_with("-ctk.vmdk"));
        let snapshot = others.rfind(|other| names::is_snapshot_of(split(other).1, split(name).1)).cloned();
        snapshot.map_or(Ok(()), |snapshot| Err(refused(name, DiskError::HasSnapshot { snapshot })))
    }

    /// Reads a descriptor, which is a file of its own or embedded in its only extent.
    async fn descriptor(&self, file: &Entry) -> Result<Descriptor, ApiError> {
        let refuse = |error| refused(&file.name, error);
        let is_large = file.length >= Descriptor::MAX_BYTES;
        if is_large && (names::is_flat(&file.name) || names::is_slice(&file.name, 'f')) {
            return Err(refuse(DiskError::Part));
        }

        // A large file cannot be a plain descriptor, so its first sector is enough. A file without a sparse header must be
        // the descriptor itself.
        let head = self.read(file, 0..if is_large { SECTOR } else { file.length }).await?;
        if !SparseHeader::has_magic(&head) {
            let parsed = match ForeignFile::detect(&head) {
                Some(ForeignFile::Archive("gzip")) => Err(DiskError::Gzip),
                Some(ForeignFile::SeSparse) => Err(DiskError::Part),
                _ if is_large => Err(DiskError::NotVmdk),
                _ => Descriptor::parse(&head),
            };
            return parsed.map_err(refuse);
        }

        // A sparse file's header says where its descriptor is. Without one, the file is only a part of a disk.
        let text = self.read(file, SparseHeader::parse(&head).map_err(refuse)?.descriptor).await?;
        let mut descriptor = match Descriptor::parse(&text) {
            Err(DiskError::NotVmdk) => return Err(refuse(DiskError::Part)),
            parsed => parsed.map_err(refuse)?,
        };

        match &mut descriptor.extents[..] {
            // The descriptor has the name under which the file was created, and the file may have been renamed since.
            [only] if only.kind == ExtentKind::Sparse => only.file = split(&file.name).1.into(),
            _ => return Err(refuse(DiskError::Damaged("list of extents"))),
        }
        Ok(Descriptor { is_complete: true, ..descriptor })
    }

    /// Opens the extents of the descriptor in the file `by`.
    ///
    /// Here, an extent is a consecutive part of a VMDK. It is all zeros, a plain range of a flat file, or a sparse file
    /// with tables. `used` collects the files, and limits the cost of a hostile descriptor.
    async fn layer(
        &self,
        by: &Entry,
        descriptor: &Descriptor,
        is_opened: bool,
        used: &mut Used,
    ) -> Result<Vec<Extent>, ApiError> {
        let cut = (!descriptor.is_complete).then_some(DiskError::EndMissing("disk database"));
        if let Some(error) = descriptor.refusal.clone().or(cut) {
            return Err(refused(&by.name, error));
        }

        let mut extents = Vec::new();
        let mut start = 0;
        let is_single = descriptor.extents.len() == 1;
        for extent in &descriptor.extents {
            used.spend(EXTENT_COST_BYTES, by)?;
            let content = match extent.kind {
                ExtentKind::Zero => Content::Zeros,
                ExtentKind::Flat { offset } => {
                    let file = self.follow(&extent.file, Referrer::ExtentOf(&by.name), used).await?;
                    // If one flat file holds the whole disk, it may exceed the stated size only by its padding.
                    let holds_whole_disk = is_single && offset == 0;
                    if holds_whole_disk && file.length > extent.bytes + FLAT_PADDING_BYTES {
                        let by = by.name.clone();
                        let expected = extent.bytes;
                        let found = file.length;
                        return Err(refused(&file.name, DiskError::Size { by, expected, found }));
                    }
                    used.files.insert(file.name.clone(), file.clone());
                    if is_opened {
                        Content::Flat { file, offset }
                    } else {
                        need(offset + extent.bytes, file.length)
                            .map_err(|error| refused(&file.name, error))?;
                        Content::Unopened(file)
                    }
                }
                ExtentKind::Sparse => {
                    let file = &self.follow(&extent.file, Referrer::ExtentOf(&by.name), used).await?;
                    // A file with an embedded descriptor has been counted already.
                    if file != by {
                        used.add_once(file)?;
                    }
                    match is_opened {
                        true => Content::Sparse(self.sparse(file, extent.bytes, &by.name, used).await?),
                        false => Content::Unopened(file.clone()),
                    }
                }
            };

            extents.push(Extent { range: start..start + extent.bytes, content });
            start += extent.bytes;
        }
        Ok(extents)
    }

    async fn sparse(&self, file: &Entry, bytes: u64, by: &str, used: &mut Used) -> Result<Sparse, ApiError> {
        let refuse = |error| refused(&file.name, error);
        let mut header =
            SparseHeader::parse(&self.read(file, 0..SECTOR.min(file.length)).await?).map_err(refuse)?;
        if header.needs_footer() {
            let tail =
                self.read(file, file.length.saturating_sub(SparseHeader::FOOTER_BYTES)..file.length).await?;
            header = SparseHeader::parse_footer(&tail).map_err(refuse)?;
        }
        header.check(file.length, bytes, by).map_err(refuse)?;
        if let Some(place) = header.journal_state() {
            SparseHeader::check_journal(&self.read(file, place).await?).map_err(refuse)?;
        }

        let sparse = Sparse::open(self, file, header).await?;
        used.spend(sparse.directory.memory_bytes(), file)?;
        Ok(sparse)
    }
}

/// Splits a name after its last slash. The first part is empty for a file in the folder itself.
fn split(name: &str) -> (&str, &str) {
    name.split_at(name.rfind('/').map_or(0, |slash| slash + 1))
}
