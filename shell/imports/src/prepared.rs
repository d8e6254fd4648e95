//! Turns one VM of a source into a request for its creation, with checked disks.

use super::earlier_run::Continuation;
use super::package::{Package, SOURCE_IN_USE, pieces};
use super::search::{self, Candidate};
use super::source::{Source, split};
use super::{MAX_NAMES, digest, invalid, refused};
use futures::TryStreamExt;
use holdfast_api::imports::{ImportVms, ImportedVm};
use holdfast_api::size::show;
use holdfast_api::tasks::Progress;
use holdfast_api::vms::{CreateDisk, CreateInterface, CreateVm};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, ImportOrigin, ImportRun, TaskId, Vm};
use holdfast_host::system::path_job;
use holdfast_image_files::folder::{Entry, Folder, Referrer, SOURCE_UNREADABLE};
use holdfast_image_files::image_file::ImageFile;
use holdfast_image_files::vmdk::Reach;
use holdfast_import::{
    Checksum, Choices, Description, Differences, DiskSource, Format, Network, Plan, grown_disk,
};
use holdfast_types::BLOCK_BYTES;
use holdfast_types::text::name_some;
use holdfast_vm::{mac_text, uuid_text};
use holdfast_vms::imported::Imported;
use holdfast_vms::view;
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
const _: () = assert!(holdfast_import::MAX_DISKS == holdfast_cluster::MAX_VM_DISKS);
const _: () = assert!(holdfast_import::MAX_INTERFACES == holdfast_cluster::MAX_VM_INTERFACES);

/// A VM as its descriptor has it now.
pub struct Described<'a> {
    source: &'a Source,
    candidate: &'a Candidate,
    package: Option<Package>,
    description: Description,
    task: TaskId,
    identity: u64,
    /// The identity as version 0.1 has recorded it.
    named_identity: u64,
}

/// A disk with the name of its file.
type OpenDisk = (String, ImageFile);

/// A VM whose disks are open, and checked except for their checksums. If it has obstacles, it is only a draft.
pub struct Prepared {
    pub request: CreateVm,
    pub origin: ImportOrigin,
    pub run: Option<ImportRun>,
    /// The reason why the VM's files may still change, if it runs or is suspended.
    pub in_use: Option<ApiError>,
    /// See [`Differences::about_models`].
    pub about_models: Vec<String>,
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
        let mut description = found.description.map_err(refused)?;
        let package = package.filter(|_| description.format != Format::Libvirt);
        // libvirt's XML may be stored anywhere, so the paths of the disks stand for the VM's location.
        let paths = description.disks.iter().map(|disk| match &disk.source {
            DiskSource::Path { path, .. } => path,
            _ => &path,
        });
        let paths = std::collections::BTreeSet::from_iter(paths);
        let named_identity = digest(&(&paths, position, &found.name, description.uuid));
        // A VM on a datastore stays the same if it is renamed.
        let is_on_datastore = description.format == Format::Vmx;
        let identity = if is_on_datastore { digest(&(&paths, description.uuid)) } else { named_identity };
        description.leave_out(&candidate.without);
        Ok(Self { source, candidate, package, description, task, identity, named_identity })
    }

    /// Returns the name of the VM that an earlier import has made from this source VM. A request that gives a different
    /// name asks for a new VM.
    pub async fn imported_as(&self, map: &ClusterMap) -> Result<Option<String>, ApiError> {
        let Some((vm, origin)) = self.earlier_import(map) else { return Ok(None) };
        let name = vm.name.clone();
        if vm.paused_import().is_some() {
            return Ok(None);
        }
        if let Some(creation) = vm.creation_task {
            let TaskId(task) = origin.task.unwrap_or(creation);
            return Err(ApiError::new(ErrorKind::Conflict, format!("task {task} is creating it as {name}"))
                .hint(format!("`holdfast task wait {task}` follows that task")));
        }

        if map.rollback_of(vm).is_some() {
            let what = format!(
                "it was imported as {name}, whose disks are being changed, or were left half changed"
            );
            return Err(ApiError::new(ErrorKind::Conflict, what)
                .hint(format!("`holdfast vm show {name}` tells more")));
        }
        if let Some(error) = self.sign_of_use().await? {
            let hint = format!(
                "it was imported as {name} already, and has the same addresses; leave it out with `except`, and run only one of them"
            );
            return Err(error.hint(hint));
        }
        let mut disks = Vec::new();
        for disk in &self.description.disks {
            disks.push(self.open(&disk.source, Reach::All).await?);
        }
        let what = match self.content(&disks).await? {
            Some(content) if content == origin.content => return Ok(Some(name)),
            // Each upload is a new file.
            Some(_) if self.source.request.upload.is_some() => {
                format!("it was imported as {name} from an earlier upload")
            }
            Some(_) => format!("its disks or interfaces have changed since it was imported as {name}"),
            None => format!("it was imported as {name}, and its block devices may have changed since"),
        };
        Err(ApiError::new(ErrorKind::Conflict, what).hint(
            "leave it out with `except`; or, if the earlier import was only a trial, delete that first",
        ))
    }

    fn earlier_import<'m>(&self, map: &'m ClusterMap) -> Option<(&'m Vm, ImportOrigin)> {
        let given = self.candidate.given_name.as_ref();
        let is_same = |origin: &ImportOrigin| [self.identity, self.named_identity].contains(&origin.identity);
        let named = map.real_vms().filter(|vm| given.is_none_or(|name| *name == vm.name));
        let earlier = named.filter_map(|vm| Some((&**vm, vm.imported_from.filter(is_same)?)));
        earlier.max_by_key(|(vm, _)| vm.id)
    }

    /// Plans the VM and opens its disks. `row` is the VM's entry in the report. It gets all that is known, and every
    /// obstacle that the source has. Of a VM that runs, only a warm run opens more than the descriptors.
    pub async fn prepare(self, map: &ClusterMap, row: &mut ImportedVm) -> Result<Prepared, ApiError> {
        let is_warm = self.source.request.warm;
        let earlier = self.earlier_import(map).map(|(vm, _)| vm);
        if let Some(vm) = earlier {
            row.name.clone_from(&vm.name);
        }

        row.source_networks = self.description.interfaces.iter().map(|it| it.network.clone()).collect();
        let plan = self.plan(map, row);
        let mut request = creation(&self.source.request, &plan);
        row.obstacles.extend(self.candidate.ambiguity.clone());

        // New volumes are placed like those of the earlier run.
        if let Some(first) = earlier.and_then(|vm| map.volumes.get(&vm.spec.own_volumes().next()?)) {
            request.pool.get_or_insert_with(|| first.pool.clone());
            request.copies.get_or_insert(first.copies);
        }

        let in_use = self.sign_of_use().await?;
        // A warm run reads only what a snapshot has frozen, and a VM that runs has its own obstacle.
        if !is_warm && in_use.is_none() {
            self.check_power_off(row);
        }

        let reach = self.reach(in_use.is_some())?;
        let mut continuation = Continuation::new(map, earlier, is_warm);
        let disks = self.check_disks(&plan, &mut request, reach, &mut continuation, row).await;

        row.obstacles.extend(continuation.check_placement(&self.source.request).err());
        row.is_continued = continuation.keeps_data();
        if is_warm {
            check_snapshots(&disks, row);
        }

        // A draft may lack interfaces, so those that it has would not line up with `source_networks`.
        let interfaces = request.interfaces.clone().filter(|all| all.len() == row.source_networks.len());
        row.vm = Some(CreateVm { interfaces, ..request.clone() });

        // A draft gets empty disks in place of those with an obstacle, so that the cluster's checks can go on.
        if request.disks.is_empty() {
            request.disks.push(CreateDisk::default());
        }
        request.disks.iter_mut().for_each(|disk| _ = disk.size.get_or_insert(ROUNDING_BYTES));

        let content = self.content(&disks).await?.unwrap_or_default();
        let images = disks.into_iter().flatten().map(|(name, image)| (name, Arc::new(image))).collect();
        let checksums =
            if row.obstacles.is_empty() { self.check_folder(&images, row).await? } else { Vec::new() };

        let origin = ImportOrigin { task: Some(self.task), identity: self.identity, content };
        let run = continuation.into_run();
        let about_models = plan.differences.about_models;
        let prepared =
            Prepared { request, origin, run, in_use, about_models, images, package: self.package, checksums };
        row.read_bytes = row.read_bytes.saturating_add(prepared.checksum_bytes());
        Ok(prepared)
    }

    /// Adds an obstacle to `row` if the files may be the copy of a running VM, or a warning if the request accepts that.
    fn check_power_off(&self, row: &mut ImportedVm) {
        if !self.description.is_unclean {
            return;
        }
        if self.source.request.accept_unclean {
            row.warnings.push(
                "VMware has recorded no power-off. Check the guest's file systems and databases.".into(),
            );
            return;
        }

        let what =
            "VMware has recorded no power-off, so its disks are damaged if they were copied while it ran";
        let hint = "shut the original down, and import it or a new copy of it; if it has crashed, or these files are \
                    from a snapshot of the datastore, `accept_unclean` imports them as they are";
        let error = ApiError::new(ErrorKind::Refused, what).hint(hint);
        row.obstacles.push(error.code("source-unclean").field("accept_unclean"));
    }

    /// Returns the part of each disk that this run may open.
    fn reach(&self, is_in_use: bool) -> Result<Reach, ApiError> {
        match (self.source.request.warm, is_in_use) {
            (true, _) if self.description.format != Format::Vmx => {
                let error = invalid("only a VM on a datastore can be copied while it runs");
                Err(error.hint("name its VMX file, or omit `warm`").field("warm"))
            }
            (true, _) => Ok(Reach::BelowTop),
            (false, true) => Ok(Reach::Descriptors),
            (false, false) => Ok(Reach::All),
        }
    }

    /// Returns the disks that have no obstacle, and gives them their source files and real sizes in `request`. They take
    /// the volumes of an earlier run that are still valid. `row` gets the obstacles, and the bytes that remain to be read.
    async fn check_disks(
        &self,
        plan: &Plan,
        request: &mut CreateVm,
        reach: Reach,
        continuation: &mut Continuation<'_>,
        row: &mut ImportedVm,
    ) -> Vec<Option<OpenDisk>> {
        let mut disks = Vec::new();
        row.read_bytes = 0;
        for (slot, (planned, disk)) in (0..).zip(plan.disks.iter().zip(&mut request.disks)) {
            let check = async {
                let Some((name, image)) = self.open(&planned.source, reach).await? else { return Ok(None) };
                let size = volume_size(&name, &image, disk.size)?;
                let read_bytes = image.read_bytes(&continuation.find(size, &image.layers())).await?;

                continuation.keep(slot, size, &image.layers());
                disk.source = Some(name.clone());
                disk.size = Some(size);
                row.read_bytes = row.read_bytes.saturating_add(read_bytes);
                row.changed.extend(other_folders(&planned.label, &image));
                row.changed.extend(grown_disk(&planned.label, image.info().size, size));
                Ok(Some((name, image)))
            };
            match check.await {
                Ok(opened) => disks.push(opened),
                Err(error) => row.obstacles.push(with_disk_hint(error, plan, &planned.label, reach)),
            }
        }

        // The volume of a disk that could not be checked may well be of use.
        if disks.len() == plan.disks.len() {
            row.warnings.extend(continuation.warnings());
        }
        disks
    }

    /// Notes the disk files that a VMX file leaves unused in its folder. Returns the checksums that an OVF package states.
    async fn check_folder(
        &self,
        images: &BTreeMap<String, Arc<ImageFile>>,
        row: &mut ImportedVm,
    ) -> Result<Vec<(Entry, Checksum)>, ApiError> {
        let Some(package) = &self.package else { return Ok(Vec::new()) };
        if self.description.format == Format::Ovf {
            return package.checksums(files_of(images)).await;
        }

        let others = package.other_disks(&files_of(images));
        if !others.is_empty() {
            let others = name_some(&others, MAX_NAMES);
            row.left_out
                .insert(0, format!("disk files in its folder that the imported VM does not use: {others}"));
        }
        Ok(Vec::new())
    }

    /// Gives `row` the hardware and the advice even while a name or a network is still to be chosen.
    ///
    /// Maps the source's description of the VM to Holdfast's settings, with the choices of the request. `row` is the VM's
    /// entry in the report of the import.
    fn plan(&self, map: &ClusterMap, row: &mut ImportedVm) -> Plan {
        let request = &self.source.request;
        let choices = Choices {
            name: Some(row.name.clone()).filter(|name| !name.is_empty()),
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

        row.vm = Some(CreateVm { interfaces: None, ..creation(request, &plan) });
        Differences {
            left_out: row.left_out,
            changed: row.changed,
            preparations: row.preparations,
            filtered: row.filtered,
            boot_disk: row.boot_disk,
            about_models: _,
        } = plan.differences.clone();
        row.obstacles.extend(plan.refusals.iter().cloned().map(refused));
        plan
    }

    /// Returns the error that says why the VM counts as running or suspended, if it does.
    async fn sign_of_use(&self) -> Result<Option<ApiError>, ApiError> {
        // libvirt shows a domain with a saved state as shut off, and nothing locks its disks.
        if let Some(path) = self.description.saved_state_path()
            && path_job::resolve(&path, None).await.is_ok()
        {
            let what = format!("the virtual machine is suspended: libvirt keeps its memory in {path}");
            let error = ApiError::new(ErrorKind::Conflict, what).code(SOURCE_IN_USE);
            return Ok(Some(error.hint("resume it with `virsh start`, and shut the guest down")));
        }

        let Some(package) = &self.package else { return Ok(None) };
        match package.folder.list().await {
            Err(error) if &*error.code == SOURCE_IN_USE => Ok(Some(error)),
            listed => listed.map(|_| None),
        }
    }

    /// Returns a digest of the lengths and times of the disks' files, and of the interfaces. Returns `None` if a change
    /// would not show.
    async fn content(&self, disks: &[Option<OpenDisk>]) -> Result<Option<u64>, ApiError> {
        let mut stamps = Vec::new();
        for disk in disks {
            stamps.push(match disk {
                Some((_, image)) => image.stamps().await?,
                None => Some(Vec::new()),
            });
        }
        // The descriptor's own time does not count, because operators disconnect the original's adapters.
        let macs = Vec::from_iter(self.description.interfaces.iter().map(|it| it.mac));
        Ok(stamps.iter().all(Option::is_some).then(|| digest(&(&stamps, macs))))
    }

    /// Returns `None` for an empty disk.
    async fn open(&self, disk: &DiskSource, reach: Reach) -> Result<Option<OpenDisk>, ApiError> {
        let Source { shared, caller, .. } = self.source;
        let package = || self.package.as_ref().ok_or_else(|| invalid("the disks have no folder"));
        let (folder, name, format) = match disk {
            DiskSource::Blank { .. } => return Ok(None),
            DiskSource::Path { path, format } => {
                let file = shared.config.paths.open(caller, path).await?;
                let image = ImageFile::probe(shared, path, file, format.as_deref(), Some(caller)).await?;
                return Ok(Some((path.clone(), image)));
            }
            DiskSource::Vmdk(path) => {
                let folder = if reach == Reach::All { &package()?.folder } else { &package()?.live_folder };
                (folder.clone(), folder.follow(path.as_str(), Referrer::Drive).await?, Some("vmdk"))
            }
            DiskSource::Packaged(file) => (
                package()?.folder_with(file, shared.dir.vms()).await?,
                file.name.as_str().into(),
                file.format,
            ),
        };
        let image = ImageFile::in_folder(folder, &name, format, reach).await?;
        Ok(Some((name, image)))
    }
}

/// Returns the size of the volume for the disk in the file `name`. It must agree with the size that a descriptor has `stated`.
fn volume_size(name: &str, image: &ImageFile, stated: Option<u64>) -> Result<u64, ApiError> {
    let size = image.info().size.next_multiple_of(BLOCK_BYTES as u64);
    let Some(stated) = stated else { return Ok(size) };
    if stated.abs_diff(size) < ROUNDING_BYTES {
        return Ok(size.max(stated));
    }
    let what = format!("the disk in {name} has {}, but the descriptor states {}", show(size), show(stated));
    Err(invalid(what).hint(format!(
        "export it again; if this is the right disk, correct its capacity in the OVF file to {size} bytes"
    )))
}

/// Returns a sentence for the report if the disk with this `label` has files outside the folder of its VM.
fn other_folders(label: &str, image: &ImageFile) -> Option<String> {
    let files = image.files();
    let elsewhere = files.iter().filter(|name| name.contains('/'));
    let folders = std::collections::BTreeSet::from_iter(elsewhere.map(|name| split(name).0));
    let text = format!("The disk {label} gets a copy of its files in {}.", name_some(&folders, MAX_NAMES));
    (!folders.is_empty()).then(|| holdfast_import::printable(&text))
}

/// Adds the ways out that an import has to the refusal of the disk with this `label`.
fn with_disk_hint(error: ApiError, plan: &Plan, label: &str, reach: Reach) -> ApiError {
    if reach == Reach::BelowTop && &*error.code == SOURCE_UNREADABLE {
        return error.hint(
            "ESXi locks this disk while its VM runs, or the user may not read it; move the VM to an NFS datastore, mount \
             that on this host, and name the mount; or shut the VM down, and omit `warm`",
        );
    }
    match error.hint.clone().filter(|_| error.kind == ErrorKind::Invalid && plan.disks.len() > 1) {
        Some(hint) => error.hint(plan.or_without(&hint, label)),
        None => error,
    }
}

/// Reports the disks of which a warm run can copy nothing. They are an obstacle if the VM has no others.
fn check_snapshots(disks: &[Option<OpenDisk>], row: &mut ImportedVm) {
    let (bare, layered): (Vec<_>, Vec<_>) =
        disks.iter().flatten().partition(|(_, image)| image.layers().len() < 2);
    if layered.is_empty() && !bare.is_empty() {
        let error =
            ApiError::new(ErrorKind::Refused, "it has no snapshot, so all of its data may still change");
        row.obstacles.push(
            error.hint("take a snapshot in vSphere, and repeat the command; or omit `warm` when it is off"),
        );
        return;
    }
    row.warnings.extend(bare.iter().map(|(name, image)| {
        format!(
            "The disk {} has no snapshot, perhaps because it is independent. The last run reads up to {} of it.",
            holdfast_import::printable(name),
            show(image.info().size)
        )
    }));
}

fn files_of(images: &BTreeMap<String, Arc<ImageFile>>) -> Vec<String> {
    images.values().flat_map(|image| image.files()).collect()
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
    pub fn imported(&self) -> Imported<'_> {
        Imported { origin: self.origin, run: self.run.as_ref(), images: &self.images }
    }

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
            package.verify(file, stated, |done| tell(Progress::new(earlier + done, total_bytes))).await?;
            earlier += file.length;
        }
        Ok(())
    }

    /// Measures the bytes per second at which the largest file is read, with at most `limit` bytes. Returns `None` for a
    /// block device.
    pub async fn read_rate(&self, source: &Source, limit: u64) -> Option<f64> {
        if let Some(package) = &self.package {
            let mut files = Vec::new();
            for image in self.images.values() {
                files.extend(image.stamps().await.ok()??);
            }
            let largest = files.iter().max_by_key(|file| file.length)?;
            return sample(&*package.folder, largest, limit).await;
        }
        let (path, _) = self.images.iter().max_by_key(|(_, image)| image.info().size)?;
        let (path, _) = source.resolve(path).await.ok()?;
        let (place, name) = split(&path);
        let folder = source.folder(place).await.ok()?;
        let file = folder.list().await.ok()?.into_iter().find(|entry| entry.name == name)?;
        sample(&*folder, &file, limit).await
    }
}

async fn sample(folder: &dyn Folder, file: &Entry, limit: u64) -> Option<f64> {
    // Holes would be read faster than data.
    let ranges = folder.data_ranges(&file.name).await.ok()?.unwrap_or_default();
    let range = ranges.into_iter().max_by_key(|range| range.end - range.start).unwrap_or(0..file.length);
    let range = range.start..range.end.min(range.start + SAMPLE_BYTES.min(limit));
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
