//! Finds the VMs of a source, and selects those that a request names.
//!
//! A file or a folder that cannot be read gets a row of its own, because it may hide a VM.

use super::esxi::DATASTORES;
use super::package::{DESCRIPTORS, Package, has_format};
use super::source::{Source, split};
use super::{MAX_NAMES, has_extension, invalid, refused};
use holdfast_api::imports::{ImportVms, ImportedVm, SourceDevice};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_consensus::blocking;
use holdfast_import::{
    Description, Device, DeviceOwner, DiskSource, Format, Found, devices_to_leave_out, printable,
    proposed_name,
};
use holdfast_types::text::name_some;
use holdfast_vm::{mac_text, uuid_text};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const MAX_VMS: usize = 1000;
const MAX_FOLDERS: usize = 5000;
/// Visible folders in which file servers keep old and deleted files.
const OLD_FILES: [&str; 6] =
    ["lost+found", "#snapshot", "#recycle", "~snapshot", "@Recently-Snapshot", "@Recycle"];

/// A VM of a source. Its files are read again when it is imported, which may be hours after the search.
pub struct Candidate {
    /// The first form of its row in the report.
    pub row: ImportedVm,
    /// The path of its descriptor and its position in there, or the reason why these cannot be read.
    pub(super) place: Result<(String, usize), ApiError>,
    /// The name that the request gives it.
    pub(super) given_name: Option<String>,
    /// The disks and interfaces, or `None` if the description is refused.
    devices: Option<Vec<Device>>,
    /// The labels of the devices that the request leaves out.
    pub(super) without: Vec<String>,
    /// Phrases for the UUID and the MAC addresses that it will keep.
    identifiers: BTreeSet<String>,
    /// The refusal if another selected VM has its name or one of its identifiers.
    pub(super) ambiguity: Option<ApiError>,
}

/// A key, and the path without links to which it leads.
type Located = (String, Result<String, ApiError>);

/// Returns the selected VMs, sorted by the paths of their descriptors.
///
/// A descriptor is a file that describes VMs, and a key identifies a VM within the source. A descriptor that cannot be
/// read becomes a candidate with an error.
pub async fn search(source: &Source) -> Result<Vec<Candidate>, ApiError> {
    let request = &source.request;
    let mut all = Vec::new();

    // The request may name only networks that some VM uses. An unreadable VM might use any, and so clears this list.
    let mut unknown_networks = Vec::from_iter(request.networks.keys());
    let mut has_interfaces = false;

    for (key, path) in descriptors(source).await? {
        let opened = async { Ok::<_, ApiError>((path.clone()?, read(source, &path?).await?)) };
        let (path, (package, vms)) = match opened.await {
            Ok(opened) => opened,
            Err(error) => {
                unknown_networks.clear();
                all.push(Candidate::new(request, &key, "", Err(error)));
                continue;
            }
        };

        for (position, vm) in vms.iter().enumerate() {
            let key = if vms.len() > 1 { format!("{key}#{}", position + 1) } else { key.clone() };
            let mut candidate = Candidate::new(request, &key, &vm.name, Ok((path.clone(), position)));
            let description = vm.description.as_ref().ok();
            unknown_networks.retain(|name| {
                description.is_some_and(|vm| !vm.interfaces.iter().any(|it| it.is_named(name)))
            });
            if let Some(vm) = description {
                candidate.devices = Some(vm.devices());
                has_interfaces |= !vm.interfaces.is_empty();
                candidate.row.read_bytes = package.as_ref().map_or(0, |package| likely_bytes(package, vm));
                if !request.new_identity {
                    candidate.identifiers = identifiers(vm);
                }
            }
            all.push(candidate);
        }
        check_count(all.len(), MAX_VMS, "virtual machines")?;
    }

    if has_interfaces && let Some(name) = unknown_networks.first() {
        return Err(invalid(format!("no virtual machine of the source uses the network {name:?}"))
            .hint("a dry run without `networks` shows their networks")
            .field("networks"));
    }
    select(request, all).map(with_ambiguities)
}

/// Adds up the files that may belong to a VM's disks, without opening one.
fn likely_bytes(package: &Package, vm: &Description) -> u64 {
    let files = package.entries.iter().filter(|entry| {
        vm.disks.iter().any(|disk| match &disk.source {
            DiskSource::Vmdk(_) => has_extension(&entry.name, &["vmdk"]),
            DiskSource::Packaged(file) => file.name.as_str() == entry.name,
            DiskSource::Blank { .. } | DiskSource::Path { .. } => false,
        })
    });
    files.map(|file| file.length).fold(0, u64::saturating_add)
}

fn identifiers(vm: &Description) -> BTreeSet<String> {
    let macs = vm.interfaces.iter().filter_map(|it| it.mac).filter(|mac| *mac != [0; 6]);
    let uuid = vm.uuid.map(|uuid| format!("the UUID {}", uuid_text(uuid)));
    macs.map(mac_phrase).chain(uuid).collect()
}

fn mac_phrase(mac: [u8; 6]) -> String {
    format!("the MAC address {}", mac_text(mac))
}

/// Refuses all VMs that share a name or an identifier. One of them may be a stale copy, and only the operator knows which.
fn with_ambiguities(mut all: Vec<Candidate>) -> Vec<Candidate> {
    let mut claims = BTreeMap::<_, Vec<usize>>::new();
    for (position, vm) in all.iter().enumerate() {
        let name = (!vm.row.name.is_empty()).then(|| ("name", format!("the name {}", vm.row.name)));
        for claim in vm.identifiers.iter().map(|it| ("new_identity", it.clone())).chain(name) {
            claims.entry(claim).or_default().push(position);
        }
    }
    for ((field, claim), rivals) in claims.into_iter().filter(|(_, rivals)| rivals.len() > 1) {
        let keys = Vec::from_iter(rivals.iter().map(|at| all[*at].row.key.clone()));
        let what = format!("several virtual machines would get {claim}: {}", name_some(&keys, MAX_NAMES));
        let error = ApiError::new(ErrorKind::Conflict, what).field(field).hint(format!(
            "choose by these paths with `only` or `except`; if you need another one too, import it by itself with `{field}`"
        ));
        for at in rivals {
            all[at].ambiguity = Some(error.clone());
        }
    }
    all
}

/// Returns the VMs of a descriptor, and its package unless the request itself has the text.
pub(super) async fn read(source: &Source, path: &str) -> Result<(Option<Package>, Vec<Found>), ApiError> {
    let Some(xml) = source.request.xml.clone() else {
        return Package::open(source, path).await.map(|(package, vms)| (Some(package), vms));
    };
    let vms = blocking(move || holdfast_import::parse(xml.as_bytes(), "")).await.map_err(refused)?;
    match has_format(&vms, Format::Ovf) || has_format(&vms, Format::Vmx) {
        true => Err(invalid("an OVF or VMX file needs its folder").hint("name its path on the host")),
        false => Ok((None, vms)),
    }
}

/// Returns the files in the source that describe VMs, each with its key, which is its path relative to the source. A
/// subfolder that cannot be listed is returned with its error.
async fn descriptors(source: &Source) -> Result<Vec<Located>, ApiError> {
    let (root, is_folder) = match source.request.xml {
        Some(_) => (source.path(), false),
        None => source.resolve(&source.path()).await?,
    };
    if !is_folder {
        let (_, file_name) = split(&root);
        return Ok(vec![(file_name.to_owned(), Ok(root))]);
    }

    // This queue has the folders that are still to be listed, each with the prefix for its keys.
    let mut unlisted = VecDeque::from([(String::new(), root)]);
    if let Some(esxi) = source.esxi.as_ref().filter(|esxi| esxi.login.address.path.is_empty()) {
        let names = esxi.datastores().await?;
        unlisted = names.iter().map(|name| (format!("{name}/"), format!("{DATASTORES}/{name}"))).collect();
    }

    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    while let Some((prefix, path)) = unlisted.pop_front() {
        let listed = async {
            // Links can lead to a folder more than once. List it only the first time.
            let (real, _) = source.resolve(&path).await?;
            let is_new = seen.insert(real.clone());
            let entries = if is_new { source.folder(&real).await?.list().await? } else { Vec::new() };
            Ok::<_, ApiError>((real, entries))
        };
        let is_subfolder = !prefix.is_empty();
        let (real, entries) = match listed.await {
            Err(error) if is_subfolder => {
                found.push((prefix, Err(error)));
                continue;
            }
            listed => listed?,
        };

        // Hidden folders hold the metadata of VMFS, and a file server's snapshots of all VMs.
        for entry in
            entries.iter().filter(|it| !it.name.starts_with('.') && !OLD_FILES.contains(&it.name.as_str()))
        {
            let key = format!("{prefix}{}", entry.name);
            let path = format!("{}/{}", real.trim_end_matches('/'), entry.name);
            if entry.is_folder {
                unlisted.push_back((format!("{key}/"), path));
            } else if has_extension(&entry.name, &DESCRIPTORS) {
                found.push((key, Ok(path)));
            }
        }

        check_count(found.len(), MAX_VMS, "virtual machines")?;
        check_count(seen.len() + unlisted.len(), MAX_FOLDERS, "folders")?;
    }

    found.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(found)
}

fn check_count(count: usize, most: usize, what: &str) -> Result<(), ApiError> {
    match count <= most {
        true => Ok(()),
        false => {
            Err(invalid(format!("the source has more than {most} {what}")).hint("name a folder inside it"))
        }
    }
}

impl Candidate {
    fn new(request: &ImportVms, key: &str, original: &str, place: Result<(String, usize), ApiError>) -> Self {
        let key = printable(key);
        let given_name = request.names.get(&key).or(request.names.get(original)).cloned();
        let stem = split(&key).1.rsplit_once('.').map_or("", |(stem, _)| stem);
        let name =
            given_name.clone().or_else(|| proposed_name(if original.is_empty() { stem } else { original }));
        let row = ImportedVm {
            name: name.unwrap_or_default(),
            original_name: original.into(),
            key,
            ..ImportedVm::default()
        };
        Self {
            row,
            place,
            given_name,
            devices: None,
            without: Vec::new(),
            identifiers: BTreeSet::new(),
            ambiguity: None,
        }
    }

    fn is_selected(&self, request: &ImportVms) -> bool {
        (request.only.is_empty() || self.is_one_of(&request.only)) && !self.is_one_of(&request.except)
    }

    /// Notes the labels of the devices to leave out, and lists all devices in the row.
    fn leave_out(&mut self, labels: Vec<String>) {
        for Device { label, detail, mac } in self.devices.iter().flatten().cloned() {
            let is_left_out = labels.contains(&label);
            if let Some(mac) = mac.filter(|_| is_left_out) {
                self.identifiers.remove(&mac_phrase(mac));
            }
            self.row.devices.push(SourceDevice { name: label, detail, is_left_out });
        }
        self.without = labels;
    }

    fn is_one_of(&self, names: &[String]) -> bool {
        [&self.row.key, &self.row.original_name, &self.row.name].iter().any(|name| names.contains(name))
    }
}

/// Returns the VMs that the request's `only` and `except` select, and applies its `name`. Fails if the request names a VM
/// that the source lacks.
fn select(request: &ImportVms, mut all: Vec<Candidate>) -> Result<Vec<Candidate>, ApiError> {
    if all.is_empty() {
        return Err(invalid(format!("{} has no OVA, OVF or VMX file", request.source))
            .hint("check that the share is mounted; name libvirt's XML files one by one")
            .field("source"));
    }

    let unknown = |name: &&String| !all.iter().any(|vm| vm.is_one_of(std::slice::from_ref(*name)));
    let is_unused =
        |name: &&String| all.iter().all(|vm| ![&vm.row.key, &vm.row.original_name].contains(name));
    for (field, name) in [
        ("only", request.only.iter().find(unknown)),
        ("except", request.except.iter().find(unknown)),
        ("names", request.names.keys().find(is_unused)),
    ] {
        let Some(name) = name else { continue };
        let keys = Vec::from_iter(all.iter().map(|vm| format!("{} ({})", vm.row.name, vm.row.key)));
        return Err(invalid(format!("the source has no virtual machine {name:?}"))
            .hint(format!("it has {}", name_some(&keys, MAX_NAMES)))
            .field(field));
    }

    if all.iter().any(|vm| vm.is_selected(request)) {
        assign_without(request, &mut all)?;
    }
    all.retain(|vm| vm.is_selected(request));

    match (&request.name, &mut all[..]) {
        (_, []) => {
            return Err(invalid("`except` leaves no virtual machine")
                .hint("name fewer with `except`")
                .field("except"));
        }
        (Some(name), [only]) => {
            only.row.name = name.clone();
            only.given_name = Some(name.clone());
        }
        (Some(_), several) => {
            let what = format!("{} virtual machines cannot get one name", several.len());
            return Err(invalid(what).hint("select one with `only`, or use `names`").field("name"));
        }
        (None, _) => {}
    }
    Ok(all)
}

/// Gives each VM the devices that the request's `without` names.
fn assign_without(request: &ImportVms, all: &mut [Candidate]) -> Result<(), ApiError> {
    let owners = Vec::from_iter(all.iter().map(|vm| {
        let is_selected = vm.is_selected(request);
        let mut names = vec![&*vm.row.key, &vm.row.original_name, &vm.row.name];
        names.extend(request.name.as_deref().filter(|_| is_selected));
        DeviceOwner { names, is_selected, devices: vm.devices.as_deref() }
    }));
    let labels = devices_to_leave_out(&request.without, &owners).map_err(refused)?;
    all.iter_mut().zip(labels).for_each(|(vm, labels)| vm.leave_out(labels));
    Ok(())
}
