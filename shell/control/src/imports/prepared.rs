//! Turns one VM of a source into a request for its creation, with checked disks.

use super::package::{Package, pieces};
use super::search::{self, Candidate};
use super::source::{Source, split};
use super::{MAX_NAMES, digest, invalid, refused};
use crate::images::folder::{Entry, Folder};
use crate::images::image_file::ImageFile;
use crate::vms::view;
use futures::TryStreamExt;
use holdfast_api::imports::{ImportVms, ImportedVm};
use holdfast_api::size::show;
use holdfast_api::tasks::Progress;
use holdfast_api::vms::{CreateDisk, CreateInterface, CreateVm};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, ImportOrigin, TaskId};
use holdfast_import::{
    Checksum, Choices, Description, Differences, DiskSource, Format, Network, PackagedFile, Plan,
};
use holdfast_types::BLOCK_BYTES;
use holdfast_types::text::name_some;
use holdfast_vm::{mac_text, uuid_text};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Limits for the sample from which a plan estimates the time.
const SAMPLE_BYTES: u64 = 128 << 20;
const SAMPLE_TIME: Duration = Duration::from_secs(1);
/// A descriptor may round the size of a disk by less than this.
const ROUNDING_BYTES: u64 = 1 << 20;

const _: () = assert!(holdfast_import::MAX_NAME_CHARS <= holdfast_cluster::MAX_NAME_CHARS);
const _: () = assert!(holdfast_import::MAX_NOTE_BYTES <= holdfast_cluster::MAX_NOTE_BYTES);

/// A VM as its descriptor has it now.
pub struct Described<'a> {
    source: &'a Source,
    candidate: &'a Candidate,
    package: Option<Package>,
    description: Description,
    task: TaskId,
    identity: u64,
}

/// The open disks of a VM.
struct Disks {
    /// Each disk with the name of its file, or `None` for an empty disk.
    images: Vec<Option<(String, ImageFile)>>,
    /// A digest of their files' lengths and times, and of the interfaces. It is `None` if a change would not show.
    content: Option<u64>,
}

/// A VM whose disks are open, and checked except for their checksums.
pub struct Prepared {
    pub request: CreateVm,
    pub origin: ImportOrigin,
    /// The disks, by their `source` in the request.
    pub images: BTreeMap<String, Arc<ImageFile>>,
    /// The package of the disks; `None` for libvirt.
    package: Option<Package>,
    checksums: Vec<(Entry, Checksum)>,
}

impl<'a> Described<'a> {
    pub async fn read(source: &'a Source, candidate: &'a Candidate, task: TaskId) -> Result<Self, ApiError> {
        let (path, position) = candidate.place.clone()?;
        let (package, vms) = search::read(source, &path).await?;
        let found = vms.into_iter().nth(position).filter(|vm| vm.name == candidate.row.original_name);
        let found = found.ok_or_else(|| invalid(format!("{path} has changed")).hint("repeat the import"))?;
        let description = found.description.map_err(refused)?;
        let package = package.filter(|_| description.format != Format::Libvirt);
        // libvirt's XML may be stored anywhere, so the paths of the disks stand for the VM's location.
        let paths = description.disks.iter().map(|disk| match &disk.source {
            DiskSource::Path { path, .. } => path,
            _ => &path,
        });
        let paths = std::collections::BTreeSet::from_iter(paths);
        let identity = digest(&(paths, position, &found.name, description.uuid));
        Ok(Self { source, candidate, package, description, task, identity })
    }

    /// Returns the name of the VM that an earlier import has made from this source VM. A request that gives a different
    /// name asks for a new VM.
    pub async fn imported_as(&self, map: &ClusterMap) -> Result<Option<String>, ApiError> {
        let Some((name, origin)) = self.earlier_import(map)? else { return Ok(None) };
        let what = match self.open_disks().await?.content {
            Some(content) if content == origin.content => return Ok(Some(name)),
            Some(_) => format!("its disks or interfaces have changed since it was imported as {name}"),
            None => format!("it was imported as {name}, and its block devices may have changed since"),
        };
        Err(ApiError::new(ErrorKind::Conflict, what).hint(
            "leave it out with `except`; or, if the earlier import was only a trial, delete that first",
        ))
    }

    fn earlier_import(&self, map: &ClusterMap) -> Result<Option<(String, ImportOrigin)>, ApiError> {
        let given = self.candidate.given_name.as_ref();
        let earlier = map
            .real_vms()
            .filter(|vm| given.is_none_or(|name| *name == vm.name))
            .filter_map(|vm| Some((vm, vm.imported_from.filter(|origin| origin.identity == self.identity)?)));
        let Some((vm, origin)) = earlier.max_by_key(|(vm, _)| vm.id) else { return Ok(None) };
        let Some(creation) = vm.creation_task else { return Ok(Some((vm.name.clone(), origin))) };
        let TaskId(task) = origin.task.unwrap_or(creation);
        Err(ApiError::new(ErrorKind::Conflict, format!("task {task} is creating it as {}", vm.name))
            .hint(format!("`holdfast task wait {task}` follows that task")))
    }

    /// Plans the VM and opens its disks. `row` gets all that is known, even if the VM is then refused.
    ///
    /// `row` is the VM's entry in the report of the import.
    pub async fn prepare(self, map: &ClusterMap, row: &mut ImportedVm) -> Result<Prepared, ApiError> {
        row.source_networks = self.description.interfaces.iter().map(|it| it.network.clone()).collect();
        let plan = self.plan(map, row)?;
        let mut request = creation(&self.source.request, &plan);
        let mut images = BTreeMap::new();
        row.vm = Some(request.clone());
        if let Some(error) = &self.candidate.ambiguity {
            return Err(error.clone());
        }

        // Give each disk its source file and its real size, which must agree with the descriptor.
        let disks = self.open_disks().await?;
        for (opened, disk) in disks.images.into_iter().zip(&mut request.disks) {
            let Some((name, image)) = opened else { continue };
            let size = image.info().size.next_multiple_of(BLOCK_BYTES as u64);
            if let Some(stated) = disk.size.filter(|stated| stated.abs_diff(size) >= ROUNDING_BYTES) {
                let what = format!(
                    "the disk in {name} has {}, but the descriptor states {}",
                    show(size),
                    show(stated)
                );
                return Err(invalid(what).hint(format!("export it again; if this is the right disk, correct its capacity in the OVF file to {size} bytes")));
            }

            disk.source = Some(name.clone());
            disk.size = disk.size.max(Some(size));
            images.insert(name, Arc::new(image));
        }

        // A VMX file may leave disk files in its folder unused, and an OVF package may state checksums.
        if self.description.format == Format::Vmx
            && let Some(package) = &self.package
        {
            let others = package.other_disks(&files_of(&images));
            if !others.is_empty() {
                let others = name_some(&others, MAX_NAMES);
                row.left_out
                    .insert(0, format!("disk files in its folder that its VMX file does not use: {others}"));
            }
        }

        let mut checksums = Vec::new();
        if self.description.format == Format::Ovf
            && let Some(package) = &self.package
        {
            checksums = package.checksums(files_of(&images)).await?;
        }

        let origin = ImportOrigin {
            task: Some(self.task),
            identity: self.identity,
            content: disks.content.unwrap_or_default(),
        };
        let prepared = Prepared { request, origin, images, package: self.package, checksums };
        let copied = prepared.images.values().map(|image| image.info().read_bytes);
        row.read_bytes = copied.fold(prepared.checksum_bytes(), u64::saturating_add);
        row.vm = Some(prepared.request.clone());
        Ok(prepared)
    }

    /// Gives `row` the hardware and the advice even while a name or a network is still to be chosen.
    ///
    /// Maps the source's description of the VM to Holdfast's settings, with the choices of the request. `row` is the VM's
    /// entry in the report of the import.
    fn plan(&self, map: &ClusterMap, row: &mut ImportedVm) -> Result<Plan, ApiError> {
        let request = &self.source.request;
        let mut choices = Choices {
            name: Some(self.candidate.row.name.clone()).filter(|name| !name.is_empty()),
            networks: request.networks.clone(),
            networks_in_order: request.interface_networks.clone(),
            settings: request.settings.clone(),
            bus: request.disk_bus,
            model: request.interface_model,
            new_identity: request.new_identity,
        };

        let networks = view::networks(map).map(|network| Network {
            name: network.name,
            bridge: network.bridge,
            vlan: network.vlan,
            trunk: network.trunk,
        });
        let plan = holdfast_import::plan(&self.description, &choices, &Vec::from_iter(networks));

        // The draft uses placeholders for the name and the networks, in case the real plan is refused.
        choices.name.get_or_insert_default();
        choices.networks_in_order = vec![String::new(); self.description.interfaces.len()];
        if let Ok(draft) = plan.clone().or_else(|_| holdfast_import::plan(&self.description, &choices, &[])) {
            row.vm = Some(CreateVm { interfaces: None, ..creation(request, &draft) });
            Differences {
                left_out: row.left_out,
                changed: row.changed,
                preparations: row.preparations,
                filtered: row.filtered,
                boot_disk: row.boot_disk,
            } = draft.differences;
        }
        plan.map_err(refused)
    }

    /// Fails for a VM that is in use.
    async fn open_disks(&self) -> Result<Disks, ApiError> {
        if let Some(package) = &self.package {
            package.folder.list().await?;
        }
        let mut images = Vec::new();
        let mut stamps = Vec::new();
        for disk in &self.description.disks {
            let opened = self.open(&disk.source).await?;
            stamps.push(match &opened {
                Some((_, image)) => image.stamps().await?,
                None => Some(Vec::new()),
            });
            images.push(opened);
        }
        // The descriptor's own time does not count, because operators disconnect the original's adapters.
        let macs = Vec::from_iter(self.description.interfaces.iter().map(|it| it.mac));
        Ok(Disks { images, content: stamps.iter().all(Option::is_some).then(|| digest(&(&stamps, macs))) })
    }

    /// Returns a disk with the name of its file, or `None` for an empty disk.
    async fn open(&self, disk: &DiskSource) -> Result<Option<(String, ImageFile)>, ApiError> {
        let Source { shared, caller, .. } = self.source;
        let package = || self.package.as_ref().ok_or_else(|| invalid("the disks have no folder"));
        let (name, format) = match disk {
            DiskSource::Blank { .. } => return Ok(None),
            DiskSource::Path { path, format } => {
                let file = shared.config.paths.open(caller, path).await?;
                let image = ImageFile::probe(shared, path, file, format.as_deref(), Some(caller)).await?;
                return Ok(Some((path.clone(), image)));
            }
            DiskSource::Vmdk(name) => (name.as_str(), Some("vmdk")),
            DiskSource::Packaged(file) => {
                check_packaged(package()?, file)?;
                (file.name.as_str(), file.format)
            }
        };
        let folder = package()?.folder.clone();
        Ok(Some((name.into(), ImageFile::in_folder(folder, name, format).await?)))
    }
}

fn files_of(images: &BTreeMap<String, Arc<ImageFile>>) -> Vec<String> {
    images.values().flat_map(|image| image.files()).collect()
}

fn check_packaged(package: &Package, file: &PackagedFile) -> Result<(), ApiError> {
    let name = &file.name;
    if file.is_gzip || file.chunk_size.is_some() {
        return Err(invalid(format!("{name} is compressed with gzip or split into chunks"))
            .hint("export or convert it with ovftool, without compression and chunks"));
    }
    let length = package.entry(name.as_str())?.length;
    // A VMDK shows by itself whether it is complete.
    match file.size.or(file.capacity).filter(|stated| file.format == Some("raw") && length < *stated) {
        Some(stated) => Err(invalid(format!("{name} is truncated to {length} of {stated} bytes"))
            .hint("copy or export it again")),
        None => Ok(()),
    }
}

/// Returns the request for a planned VM. Its disks have no sources yet, and the sizes that the descriptor states.
fn creation(request: &ImportVms, plan: &Plan) -> CreateVm {
    let disks = plan.disks.iter().map(|disk| {
        let stated = match &disk.source {
            DiskSource::Blank { capacity } => Some(*capacity),
            DiskSource::Packaged(file) => file.capacity,
            DiskSource::Vmdk(_) | DiskSource::Path { .. } => None,
        };
        CreateDisk {
            size: stated.and_then(|size| size.checked_next_multiple_of(BLOCK_BYTES as u64)),
            read_only: disk.read_only,
            boot_order: disk.boot_order,
            bus: Some(disk.bus),
            ..CreateDisk::default()
        }
    });

    let interfaces = plan.interfaces.iter().map(|interface| CreateInterface {
        network: interface.network.clone(),
        mac: interface.mac.map(mac_text),
        model: Some(interface.model),
        down: interface.down,
    });

    CreateVm {
        name: plan.name.clone(),
        note: plan.note.clone(),
        uuid: plan.uuid.map(uuid_text),
        settings: plan.settings.clone(),
        disks: disks.collect(),
        interfaces: Some(interfaces.collect()),
        copies: request.copies,
        pool: request.pool.clone(),
        overcommit: request.overcommit,
        tags: request.tags.clone(),
        stopped: true,
        ..CreateVm::default()
    }
}

impl Prepared {
    /// Returns the number of bytes that [`Self::verify`] reads.
    pub fn checksum_bytes(&self) -> u64 {
        self.checksums.iter().map(|(file, _)| file.length).fold(0, u64::saturating_add)
    }

    /// Compares the files with their manifest.
    pub async fn verify(&self, tell: impl Fn(Progress)) -> Result<(), ApiError> {
        let Some(package) = &self.package else { return Ok(()) };
        let mut earlier = 0;
        let total_bytes = self.checksum_bytes();
        for (file, stated) in &self.checksums {
            package
                .verify(file, stated, |done| tell(Progress { done_bytes: earlier + done, total_bytes }))
                .await?;
            earlier += file.length;
        }
        Ok(())
    }

    /// Measures the bytes per second at which the largest file is read. Returns `None` for a block device.
    pub async fn read_rate(&self, source: &Source) -> Option<f64> {
        if let Some(package) = &self.package {
            let files = files_of(&self.images);
            let largest = files.iter().flat_map(|name| package.entry(name)).max_by_key(|file| file.length)?;
            return sample(&*package.folder, largest).await;
        }
        let (path, _) = self.images.iter().max_by_key(|(_, image)| image.info().read_bytes)?;
        let (path, _) = source.resolve(path).await.ok()?;
        let (place, name) = split(&path);
        let folder = source.folder(place).await.ok()?;
        let file = folder.list().await.ok()?.into_iter().find(|entry| entry.name == name)?;
        sample(&*folder, &file).await
    }
}

async fn sample(folder: &dyn Folder, file: &Entry) -> Option<f64> {
    // Holes would be read faster than data.
    let ranges = folder.data_ranges(&file.name).await.ok()?.unwrap_or_default();
    let range = ranges.into_iter().max_by_key(|range| range.end - range.start).unwrap_or(0..file.length);
    let range = range.start..range.end.min(range.start + SAMPLE_BYTES);
    let mut pieces = pieces(folder, &file.name, range);
    let start = Instant::now();
    let mut bytes = 0;
    while let Some(piece) = pieces.try_next().await.ok()? {
        bytes += piece.len();
        if start.elapsed() > SAMPLE_TIME {
            break;
        }
    }
    (bytes > 0).then(|| bytes as f64 / start.elapsed().as_secs_f64())
}
