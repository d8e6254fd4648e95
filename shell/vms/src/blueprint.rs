//! The description of a VM from which a clone or a restored VM is built.
//!
//! Backups store it as JSON, and any later version must read it. Fields are never renamed. Only a field that
//! is added later gets a default, so that a description in another form is refused and not misread.

use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, DiskBus, DiskSettings, ImportOrigin, Interface, InterfaceSettings, Labels, NewDisk, NewVm,
    Readiness, StartOrder, Vm, VmSettings, VmSpec,
};
use holdfast_director::new_vm::{self, FirstBoot};
use holdfast_host::unix_seconds;
use holdfast_types::{Attachment, DiskRole, SnapshotId, VolumeId};
use holdfast_vm::{mac_text, uuid_text};
use serde::{Deserialize, Serialize};

/// Returns a random UUID (RFC 9562, version 4).
pub fn new_uuid() -> u128 {
    let mut random = [0; 16];
    holdfast_net::pin::random(&mut random);
    u128::from_be_bytes(random) & !(0xf << 76) & !(0x3 << 62) | 4 << 76 | 2 << 62
}

/// Returns a locally administered MAC address with the prefix `52`. All other five bytes are random, to make
/// collisions unlikely on a network with many guests.
pub fn new_mac() -> [u8; 6] {
    let mut mac = [0; 6];
    holdfast_net::pin::random(&mut mac);
    mac[0] = 0x52;
    mac
}

/// The hardware and settings of a VM.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Blueprint {
    /// The original's UUID.
    uuid: String,
    /// See [`Vm::history`]. If it is absent, the UUID takes its place.
    #[serde(default)]
    history: Option<String>,
    settings: VmSettings,
    /// An entry for each volume, in the order of the backup's disks.
    pub disks: Vec<Disk>,
    pub interfaces: Vec<Adapter>,
    /// The version of the virtual hardware, if the guest keeps it across starts.
    #[serde(default)]
    pub hardware: Option<String>,
    #[serde(default)]
    labels: Labels,
    /// The identity and the content of the original's [`ImportOrigin`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    imported_from: Option<(u64, u64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    start_order: Option<StoredOrder>,
    /// See [`Vm::has_narrow_reach`].
    #[serde(default)]
    has_narrow_reach: bool,
}

/// A [`StartOrder`], with the histories as texts.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct StoredOrder {
    after: Vec<String>,
    wait_seconds: u32,
    ready: Readiness,
    ready_delay_seconds: u32,
}

impl StoredOrder {
    fn of(order: &StartOrder) -> Option<Self> {
        let StartOrder { wait_seconds, ready, ready_delay_seconds, ref after } = *order;
        let after = after.iter().copied().map(uuid_text).collect();
        (*order != StartOrder::default()).then_some(Self { after, wait_seconds, ready, ready_delay_seconds })
    }
}

/// A disk of a blueprint.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Disk {
    pub role: DiskRole,
    pub slot: u8,
    #[serde(flatten)]
    pub settings: DiskSettings,
    /// See [`holdfast_cluster::VmDisk::outlives_vm`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outlives_vm: bool,
}

impl Disk {
    /// Describes a volume of `vm`, which has the place `attachment` in the guest.
    pub fn of(vm: &Vm, volume: VolumeId, attachment: Attachment) -> Self {
        let Attachment { role, slot, .. } = attachment;
        let outlives_vm = vm.spec.disks.iter().any(|disk| disk.volume == volume && disk.outlives_vm);
        Self { role, slot, settings: vm.disk_settings_at(volume, &attachment), outlives_vm }
    }

    /// Takes the settings of a later description of this disk, except those under which its data was written.
    pub fn take_settings_of(&mut self, later: &Disk) {
        let DiskSettings { bus, read_only, .. } = self.settings;
        self.settings = DiskSettings { bus, read_only, ..later.settings };
        self.outlives_vm = later.outlives_vm;
    }
}

/// A network interface.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Adapter {
    pub network: String,
    /// The original's address.
    mac: String,
    slot: u8,
    #[serde(flatten)]
    settings: InterfaceSettings,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    static_address: Option<String>,
}

/// The UUID, the MAC addresses, the labels and the cloud-init seed that a VM gets.
#[derive(Clone, Copy, PartialEq)]
pub enum Identity {
    Original,
    New,
}

impl Blueprint {
    /// Describes a VM with the disks of one of its snapshots. Returns `None` if a part of the snapshot is gone.
    pub fn of(map: &ClusterMap, vm: &Vm, parts: &[SnapshotId]) -> Option<Blueprint> {
        let disk = |part: &SnapshotId| Some(Disk::of(vm, part.volume, map.snapshot(*part)?.attachment?));
        let mut blueprint =
            Self { disks: parts.iter().map(disk).collect::<Option<_>>()?, ..Self::without_disks(vm) };
        // The disks need the firmware under which they were written.
        let Attachment { uefi, secure_boot, tpm, .. } = map.snapshot(*parts.first()?)?.attachment?;
        blueprint.settings = VmSettings { uefi, secure_boot, tpm, ..blueprint.settings };
        Some(blueprint)
    }

    /// Returns the settings and the identity of a VM from which it can be created again. The list of disks stays empty.
    pub fn without_disks(vm: &Vm) -> Blueprint {
        // These patterns have no `..`, so that the author of a new field must choose whether backups keep it.
        let Vm {
            uuid,
            history,
            spec,
            labels,
            start_order,
            imported_from,
            has_narrow_reach,
            // Methods below read these.
            first_serial_numbers: _,
            hardware: _,
            upgrades_hardware: _,
            pending_config: _,
            // The description of a backup or of a site has these.
            name: _,
            wanted: _,
            // A new VM gets its own.
            id: _,
            generation_id: _,
            image: _,
            created: _,
            creation_task: _,
            unfinished_import: _,
            is_temporary: _,
            is_rehearsal: _,
            tagged: _,
            is_renamed: _,
            home: _,
            first_host: _,
            first_start: _,
            uefi_source: _,
            seed_changes: _,
            prepared: _,
            // These record the VM's processes, and the changes that are under way.
            run: _,
            restart: _,
            ended: _,
            cpu: _,
            stall: _,
            is_stopping: _,
            is_boot_recorded: _,
            deletion: _,
            downtime: _,
            expiring_restart: _,
            disk_deletions: _,
            is_restarting: _,
            start_progress: _,
            resumes_in_place: _,
            migration: _,
            migration_failed: _,
            failed_migrations: _,
            detached: _,
            ejecting: _,
            booted_disk: _,
            insertions: _,
            restored_disks: _,
        } = vm;
        let VmSpec { interfaces, settings: _, disks: _, uefi_variables: _ } = &**spec;

        let adapter = |interface: &Interface| {
            let Interface {
                mac,
                network,
                slot,
                static_address,
                // The method `settings` reads these.
                model: _,
                port: _,
                // These are changes that are under way.
                pending_model: _,
                detaching: _,
            } = interface;
            Adapter {
                network: network.clone(),
                mac: mac_text(*mac),
                slot: *slot,
                settings: interface.settings(),
                static_address: static_address.clone(),
            }
        };
        Blueprint {
            uuid: uuid_text(*uuid),
            history: Some(uuid_text(*history)),
            settings: vm.settings_at_start().clone(),
            disks: Vec::new(),
            interfaces: interfaces.iter().filter(|it| !it.detaching).map(|it| adapter(it)).collect(),
            hardware: vm.kept_hardware().map(String::from),
            start_order: StoredOrder::of(start_order),
            labels: Labels::clone(labels),
            imported_from: imported_from.map(|origin| (origin.identity, origin.content)),
            has_narrow_reach: *has_narrow_reach,
        }
    }

    /// Takes the identity, the interfaces and the settings of a later blueprint, except those that the disks need.
    pub fn take_settings_of(&mut self, later: &Blueprint) {
        let VmSettings { uefi, secure_boot, tpm, windows, physical_block_size, .. } = self.settings;
        self.settings =
            VmSettings { uefi, secure_boot, tpm, windows, physical_block_size, ..later.settings.clone() };
        self.uuid.clone_from(&later.uuid);
        self.history.clone_from(&later.history);
        self.imported_from = later.imported_from;
        self.has_narrow_reach = later.has_narrow_reach;
        self.interfaces.clone_from(&later.interfaces);
        self.labels.clone_from(&later.labels);
        self.start_order.clone_from(&later.start_order);
    }

    /// Returns true if `other` has the same settings among those that [`Self::take_settings_of`] keeps.
    pub fn has_firmware_of(&self, other: &Blueprint) -> bool {
        let mut merged = self.clone();
        merged.take_settings_of(other);
        merged.settings == other.settings
    }

    /// Returns true if `other` describes a predecessor in the start order.
    pub fn starts_after(&self, other: &Blueprint) -> bool {
        self.start_order
            .as_ref()
            .zip(other.history.as_ref())
            .is_some_and(|(order, it)| order.after.contains(it))
    }

    /// Returns true if the blueprint was made from this machine.
    pub fn is_of(&self, vm: &Vm) -> bool {
        *self.history.as_ref().unwrap_or(&self.uuid) == uuid_text(vm.history)
    }

    /// Returns true if the original cannot return while `vm` exists.
    pub fn clashes_with(&self, vm: &Vm) -> bool {
        self.is_of(vm) || self.uuid == uuid_text(vm.uuid)
    }

    /// Returns the bus of the backup's disk at this position.
    pub fn bus(&self, position: u16) -> Option<DiskBus> {
        self.disks.get(usize::from(position)).map(|disk| disk.settings.bus)
    }

    /// Returns the name and the option of each firmware setting in which `vm` differs, with its value in the backup.
    pub fn other_firmware_than(&self, vm: &Vm) -> Vec<(&'static str, &'static str, bool)> {
        let firmware = |it: &VmSettings| {
            [
                ("UEFI", "uefi", it.uefi),
                ("Secure Boot", "secure-boot", it.secure_boot),
                ("TPM", "tpm", it.tpm),
            ]
        };
        let now = firmware(vm.settings_at_start());
        firmware(&self.settings).into_iter().filter(|then| !now.contains(then)).collect()
    }

    /// Returns the names of the images in the CD-ROM drives.
    pub fn cdroms(&self) -> &[String] {
        &self.settings.cdroms
    }

    /// Returns the CD-ROMs that the original had and `vm` lacks.
    pub fn cdroms_missing_from(&self, vm: &VmSpec) -> Vec<String> {
        self.settings.cdroms.iter().filter(|image| !vm.settings.cdroms.contains(image)).cloned().collect()
    }

    /// Returns a stopped VM. `sources` has the size, pool, copies and content for each of the blueprint's disks.
    ///
    /// Also returns, for each volume of the new VM, the position of the disk whose content it needs.
    pub fn new_vm(
        &self,
        map: &ClusterMap,
        name: &str,
        sources: &[NewDisk],
        identity: Identity,
    ) -> Result<(NewVm, Vec<Option<u16>>), ApiError> {
        let first_boot = (identity == Identity::New).then(|| FirstBoot::of_copy(None, None));
        self.build(map, name, sources, first_boot.as_ref())
    }

    /// Returns a stopped VM with a new identity. It gets a seed if the original has one, or if `given` needs one. See
    /// [`FirstBoot::of_copy`] for `unapplied`.
    pub fn new_clone(
        mut self,
        map: &ClusterMap,
        name: &str,
        mut sources: Vec<NewDisk>,
        given: Option<FirstBoot>,
        unapplied: Option<FirstBoot>,
    ) -> Result<NewVm, ApiError> {
        if given.is_some() && self.disks.iter().all(|disk| disk.role != DiskRole::Seed) {
            let is_free =
                |slot: &u8| self.disks.iter().all(|disk| disk.role == DiskRole::Uefi || disk.slot != *slot);
            let slot = (0..u8::MAX).find(is_free).unwrap_or(u8::MAX);
            self.disks.push(Disk { role: DiskRole::Seed, slot, ..Disk::default() });
            sources.extend(sources.first().cloned());
        }
        Ok(self.build(map, name, &sources, Some(&FirstBoot::of_copy(given, unapplied)))?.0)
    }

    /// Builds the VM. With a `first_boot`, it gets a new identity.
    fn build(
        &self,
        map: &ClusterMap,
        name: &str,
        sources: &[NewDisk],
        first_boot: Option<&FirstBoot>,
    ) -> Result<(NewVm, Vec<Option<u16>>), ApiError> {
        let is_new = first_boot.is_some();

        // Parses a hexadecimal ID or address of the original. Returns `None` if the VM gets a new identity.
        let kept =
            |text: &str| u128::from_str_radix(&text.replace(['-', ':'], ""), 16).ok().filter(|_| !is_new);

        let interface = |adapter: &Adapter| {
            let mac = kept(&adapter.mac)
                .and_then(|mac| mac.to_be_bytes().last_chunk().copied())
                .unwrap_or_else(new_mac);
            let network = adapter.network.clone();
            let slot = adapter.slot;
            let settings = adapter.settings.clone().fitting(&network);
            let static_address = adapter.static_address.clone().filter(|_| !is_new);
            Interface { mac, network, slot, static_address, ..Interface::default() }
                .with_settings(settings)
                .into()
        };

        let mut settings = self.settings.clone();
        settings.cdroms.retain(|image| map.images.contains_key(image));
        let spec = VmSpec {
            settings: settings.into(),
            interfaces: self.interfaces.iter().map(interface).collect(),
            ..VmSpec::default()
        };

        let origin = self.imported_from.filter(|_| !is_new);
        let start_order = self.start_order.as_ref().map(|stored| {
            let StoredOrder { wait_seconds, ready, ready_delay_seconds, .. } = *stored;
            let after = stored.after.iter().filter_map(|history| kept(history)).collect();
            StartOrder { after, wait_seconds, ready, ready_delay_seconds }
        });

        // A copy is a new VM. Before format 56, every VM gets the wide reach anyway.
        let had_wide_reach = !self.has_narrow_reach && spec.uses_user_network();
        let keeps_wide_reach = had_wide_reach && !is_new && map.format >= holdfast_cluster::Format::V0_3;

        // A copy owns all its disks.
        let outlives =
            |disk: &&Disk| disk.outlives_vm && !is_new && map.format >= holdfast_cluster::Format::V0_3;
        let outliving_slots = self.disks.iter().filter(outlives).map(|disk| disk.slot).collect();

        let mut new = NewVm {
            keeps_wide_reach,
            outliving_slots,
            start_order: start_order.unwrap_or_default(),
            name: name.into(),
            uuid: kept(&self.uuid).unwrap_or_else(new_uuid),
            history: self.history.as_deref().and_then(kept),
            imported_from: origin.map(|(identity, content)| ImportOrigin { task: None, identity, content }),
            spec: spec.into(),
            // With the original's tags, a copy would join its backup policies, and start whenever the original does.
            labels: if is_new { Labels::default() } else { self.labels.clone() }.into(),
            created: unix_seconds(),
            ..NewVm::default()
        };

        let mut disks = Vec::new();
        for (&Disk { role, slot, settings, .. }, source) in self.disks.iter().zip(sources) {
            let slot = (role != DiskRole::Uefi).then_some(slot);
            disks.push((new.configure(NewDisk { role, slot, ..source.clone() }, settings), None));
        }
        new_vm::build(map, new, disks, first_boot)
            .map_err(|error| ApiError::new(ErrorKind::Invalid, error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::{USER_NETWORK, VmDisk};

    /// A blueprint as existing backups hold it. Never adapt this text to the code.
    const STORED: &str = r#"{"uuid":"","settings":{"cpus":2,"memory":314572800,"uefi":true,"windows":true,
        "boot":["disk"],"cdroms":[],"high_availability":false,"priority":7},
        "disks":[{"role":"disk","slot":1,"bus":"sata","read_only":false}],
        "interfaces":[{"network":"lan","mac":"52:00:00:00:00:01","slot":0,"model":"e1000e",
        "settings":{"is_down":true,"rate":null,"allowed":[]}}]}"#;

    #[test]
    fn a_restored_vm_and_a_clone_get_every_setting_of_their_devices() {
        let settings = DiskSettings::unusual();
        let interface = Interface { network: "lan".into(), ..Interface::default() };
        let spec = VmSpec {
            disks: vec![VmDisk::default().with_settings(settings).into()],
            interfaces: vec![interface.with_settings(InterfaceSettings::unusual()).into()],
            ..VmSpec::default()
        };
        let vm = Vm { spec: spec.into(), ..Vm::default() };
        let attachment = Attachment { bus: settings.bus.number(), read_only: true, ..Attachment::default() };
        let disks = vec![Disk::of(&vm, VolumeId::default(), attachment)];

        let stored = serde_json::to_string(&Blueprint { disks, ..Blueprint::without_disks(&vm) }).unwrap();
        let read: Blueprint = serde_json::from_str(&stored).unwrap();
        let map = ClusterMap { format: holdfast_cluster::Format::KNOWN, ..ClusterMap::default() };
        for identity in [Identity::Original, Identity::New] {
            let (new, _) = read.new_vm(&map, "a", &[NewDisk::default()], identity).unwrap();
            assert_eq!(new.settings_of(&new.disks[0], 0), settings);
            assert_eq!(new.spec.interfaces[0].settings(), InterfaceSettings::unusual());
        }
    }

    #[test]
    fn only_a_vm_with_the_original_identity_counts_as_imported() {
        let origin = ImportOrigin { task: Some(holdfast_cluster::TaskId(7)), identity: u64::MAX, content: 2 };
        let vm = Vm { imported_from: Some(origin), ..Vm::default() };
        let stored = serde_json::to_string(&Blueprint::without_disks(&vm)).unwrap();
        let read: Blueprint = serde_json::from_str(&stored).unwrap();
        let restore = |identity| read.new_vm(&ClusterMap::default(), "a", &[], identity).unwrap().0;
        assert_eq!(restore(Identity::Original).imported_from, Some(ImportOrigin { task: None, ..origin }));
        assert_eq!(restore(Identity::New).imported_from, None);
    }

    #[test]
    fn a_restored_vm_keeps_its_predecessors_and_a_copy_has_none() {
        let db = Vm { history: u128::MAX, ..Vm::default() };
        let order = StartOrder {
            after: [db.history].into(),
            wait_seconds: 7,
            ready: Readiness::Agent,
            ready_delay_seconds: 9,
        };
        let app = Vm { start_order: order.clone(), ..Vm::default() };
        let read: Blueprint =
            serde_json::from_value(serde_json::json!(Blueprint::without_disks(&app))).unwrap();
        assert!(read.starts_after(&Blueprint::without_disks(&db)) && !read.starts_after(&read));
        let restore =
            |identity| read.new_vm(&ClusterMap::default(), "a", &[], identity).unwrap().0.start_order;
        assert_eq!(restore(Identity::Original), order);
        assert_eq!(restore(Identity::New), StartOrder { after: [].into(), ..order });
    }

    #[test]
    fn a_restored_vm_keeps_its_wide_reach_and_a_copy_does_not_inherit_it() {
        use holdfast_cluster::Format;
        let keeps = |stored: &str, identity, format| {
            let read: Blueprint = serde_json::from_str(stored).unwrap();
            let map = ClusterMap { format, ..ClusterMap::default() };
            read.new_vm(&map, "a", &[], identity).unwrap().0.keeps_wide_reach
        };
        let earlier = STORED.replace("lan", USER_NETWORK);
        assert!(keeps(&earlier, Identity::Original, Format::V0_3));
        assert!(!keeps(&earlier, Identity::New, Format::V0_3));
        assert!(!keeps(&earlier, Identity::Original, Format::V0_2), "version 0.2 lacks the field");
        assert!(!keeps(STORED, Identity::Original, Format::V0_3), "this VM was on a bridge");

        let interfaces = vec![Interface { network: USER_NETWORK.into(), ..Interface::default() }.into()];
        let spec = VmSpec { interfaces, ..VmSpec::default() };
        for has_narrow_reach in [false, true] {
            let vm = Vm { spec: spec.clone().into(), has_narrow_reach, ..Vm::default() };
            let stored = serde_json::to_string(&Blueprint::without_disks(&vm)).unwrap();
            assert_eq!(keeps(&stored, Identity::Original, Format::V0_3), !has_narrow_reach);
        }
    }

    #[test]
    fn an_attached_volume_stays_one_in_a_restored_vm_and_a_copy_owns_it() {
        use holdfast_cluster::{Format, VmDisk};
        let attached = VmDisk { volume: VolumeId(7), slot: 1, outlives_vm: true, ..VmDisk::default() };
        let vm =
            Vm { spec: VmSpec { disks: vec![attached.into()], ..VmSpec::default() }.into(), ..Vm::default() };
        let disks = vm.attachments().map(|(volume, attachment)| Disk::of(&vm, volume, attachment)).collect();
        let stored = serde_json::json!(Blueprint { disks, ..Blueprint::without_disks(&vm) });
        let read: Blueprint = serde_json::from_value(stored).unwrap();
        let slots = |identity, format| {
            let map = ClusterMap { format, ..ClusterMap::default() };
            Vec::from_iter(read.new_vm(&map, "a", &[], identity).unwrap().0.outliving_slots)
        };
        assert_eq!(slots(Identity::Original, Format::V0_3), [1]);
        assert!(slots(Identity::New, Format::V0_3).is_empty());
        assert!(slots(Identity::Original, Format::V0_2).is_empty(), "version 0.2 lacks the field");
    }

    #[test]
    fn a_stored_description_is_read_and_another_form_is_refused() {
        let read: Blueprint = serde_json::from_str(STORED).unwrap();
        assert_eq!((read.settings.cpus, read.disks[0].settings.bus), (2, DiskBus::Sata));
        assert!(read.settings.freeze && !read.settings.secure_boot && !read.settings.tpm);
        assert!(read.interfaces[0].settings.port.is_down);
        for field in ["settings", "bus", "network", "model"] {
            assert!(serde_json::from_str::<Blueprint>(&STORED.replace(field, "other")).is_err(), "{field}");
        }
    }
}
