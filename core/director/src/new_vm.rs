//! Builds the record of a new VM, whether it is created, cloned, restored or rehearsed, and checks that some host
//! is large enough for it. The caller supplies everything that is random or comes from a file.

use crate::HostIndex;
use crate::fit::NoRoom;
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use holdfast_cluster::{
    ClusterMap, DEFAULT_COPIES, DEFAULT_POOL, DiskBus, DiskContent, Format, Interface, NewDisk, NewVm, Vm,
    needed_mib, usable_mib,
};
use holdfast_types::{DiskRole, Growing, HostId};
use holdfast_vm::{Seed, SeedAddress, SeedError, SeedInterface, SeedUser, UserDataKind, uuid_text};

/// Number of expected hosts that are planned for a new VM. VMs that are created from the same map use them in turn.
const TURNS: usize = 16;

/// The user-data of a copy whose users exist already. The original's scripts must not run again.
const KEEP_USERS: &str = "#cloud-config\nusers: []\n";

/// The configuration that cloud-init gives a new guest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FirstBoot {
    pub user: Option<SeedUser>,
    pub user_data: Option<String>,
    /// The address of the first interface. The others use DHCP.
    pub address: SeedAddress,
    pub name_servers: Vec<core::net::IpAddr>,
    /// True if the disks come from another VM, whose machine ID the guest must replace.
    pub is_copy: bool,
}

impl FirstBoot {
    /// Returns the configuration of a clone, or of a VM from a template.
    ///
    /// `unapplied` is the original's configuration, if no guest has run with it. The copy takes its login, unless `given`
    /// has one. It never takes the address.
    pub fn of_copy(given: Option<Self>, unapplied: Option<Self>) -> Self {
        let given = Self { is_copy: true, ..given.unwrap_or_default() };
        if given.user.is_some() || given.user_data.is_some() {
            return given;
        }
        match unapplied {
            Some(Self { user, user_data, .. }) => Self { user, user_data, ..given },
            None => Self { user_data: Some(KEEP_USERS.into()), ..given },
        }
    }

    /// Returns this configuration as the successor of `old`. Without a login, a copy still gets no default user.
    pub(crate) fn replacing(self, old: &Self) -> Self {
        match (self.has_login(), old.has_login()) {
            (false, false) => Self { user_data: self.user_data.or(old.user_data.clone()), ..self },
            (false, true) if old.is_copy => Self::of_copy(Some(self), None),
            _ => self,
        }
    }

    fn has_login(&self) -> bool {
        self.user.is_some() || self.custom_user_data().is_some()
    }

    /// Returns the user-data that an operator has given.
    pub fn custom_user_data(&self) -> Option<&str> {
        self.user_data.as_deref().filter(|text| *text != KEEP_USERS)
    }

    /// Returns the value for [`Interface::static_address`].
    pub fn static_address(&self) -> Option<String> {
        self.address.text()
    }

    /// Returns the seed for a VM. Its instance ID is the VM's UUID.
    pub(crate) fn seed(&self, name: &str, uuid: u128, interfaces: &[Growing<Interface>]) -> Seed {
        let Self { user, user_data, address, name_servers, is_copy } = self.clone();
        let dhcp = |mac| SeedInterface { mac, address: SeedAddress::Dhcp, nameservers: Vec::new() };
        let mut network = Vec::from_iter(interfaces.iter().map(|interface| dhcp(interface.mac)));
        if let Some(first) = network.first_mut() {
            first.address = address;
            first.nameservers = name_servers;
        }
        // Without a configuration, cloud-init uses DHCP on the first interface. A copy needs its own DHCP identity.
        if !is_copy && matches!(&network[..], [only] if *only == dhcp(only.mac)) {
            network.clear();
        }

        // systemd too takes the UUID, in a guest that has no machine ID yet.
        let machine_id = is_copy.then_some(uuid);
        Seed { instance_id: uuid_text(uuid), hostname: name.into(), user, user_data, network, machine_id }
    }
}

impl From<Seed> for FirstBoot {
    fn from(Seed { user, user_data, network, machine_id, .. }: Seed) -> Self {
        let (address, name_servers) =
            network.into_iter().next().map(|first| (first.address, first.nameservers)).unwrap_or_default();
        Self { user, user_data, address, name_servers, is_copy: machine_id.is_some() }
    }
}

/// Returns the bus for a seed that is on `bus` so far. A seed on SATA is a CD-ROM, which only an answer file needs.
pub(crate) fn seed_bus(seed: &Seed, bus: DiskBus) -> DiskBus {
    match (seed.kind(), bus) {
        (UserDataKind::AnswerFile, _) => DiskBus::Sata,
        (_, DiskBus::Sata) => DiskBus::Virtio,
        (_, other) => other,
    }
}

/// Returns the name that a VM's volume should get. `earlier` is the number of ordinary disks before it.
pub fn volume_name(vm: &str, role: DiskRole, earlier: usize) -> String {
    match role {
        DiskRole::Disk if earlier == 0 => vm.into(),
        DiskRole::Disk => format!("{vm}-{}", earlier + 1),
        DiskRole::Seed => format!("{vm}-seed"),
        DiskRole::Uefi => format!("{vm}-uefi"),
    }
}

/// Returns the pool and the copies of a new disk. What the request leaves open follows a `related` disk.
///
/// In the default pool the copies follow the size of the cluster, which may have changed.
pub fn pool_and_copies(
    map: &ClusterMap,
    pool: Option<String>,
    copies: Option<u8>,
    related: Option<(String, u8)>,
) -> (String, u8) {
    match related {
        Some((its_pool, its_copies))
            if its_pool != DEFAULT_POOL && pool.as_ref().is_none_or(|pool| *pool == its_pool) =>
        {
            // A backup from a larger cluster may have more copies than a pair or two rooms can hold.
            let most =
                if map.has_two_sides() { map.default_copies() } else { map.fitting_copies(its_copies) };
            (its_pool, copies.unwrap_or(its_copies.min(most)))
        }
        _ => (pool.unwrap_or_else(|| DEFAULT_POOL.into()), copies.unwrap_or_else(|| map.default_copies())),
    }
}

/// Returns a warning if a new VM has fewer copies than usual, because too few hosts remain in the failure domains.
pub fn reduced_copies_warning(map: &ClusterMap, name: &str) -> Option<String> {
    let first = map.vm_named(name)?.spec.own_volumes().next()?;
    let copies = map.volumes.get(&first)?.copies;
    let is_reduced = copies < DEFAULT_COPIES && copies == map.fitting_copies(DEFAULT_COPIES);
    (is_reduced && !map.has_two_sides()).then(|| {
        format!(
            "The disks of {name} get {copies} copies, because too few hosts remain for {DEFAULT_COPIES}. After you \
             have added a host, run `holdfast vm set {name} --copies {DEFAULT_COPIES}`."
        )
    })
}

/// Completes `new` with its volumes: names them, orders them, chooses their host, and writes `first_boot` to the seed disk.
///
/// Each of `disks` may have a rank in the boot order. The result also has, for each volume, its position in `disks`.
/// The position is `None` for a seed whose content was replaced.
///
/// The seed is the small disk from which a guest reads its configuration at the first boot.
pub fn build(
    map: &ClusterMap,
    mut new: NewVm,
    disks: Vec<(NewDisk, Option<u32>)>,
    first_boot: Option<&FirstBoot>,
) -> Result<(NewVm, Vec<Option<u16>>), SeedError> {
    let mut all = Vec::new();
    let mut earlier_disks = 0;
    for (position, (mut disk, rank)) in (0..).zip(disks) {
        disk.name = volume_name(&new.name, disk.role, earlier_disks);
        earlier_disks += usize::from(disk.role == DiskRole::Disk);

        let given = first_boot.filter(|_| disk.role == DiskRole::Seed);
        let seed = given.map(|given| given.seed(&new.name, new.uuid, &new.spec.interfaces));
        if let Some(seed) = &seed {
            disk.size = seed.image()?.len() as u64;
            disk.read_only = true;
            disk.bus = seed_bus(seed, disk.bus);
            disk.content = Some(DiskContent::Seed(seed.to_json()));
        }
        all.push((disk, rank, seed.is_none().then_some(position)));
    }

    // Within each role, the disks with a rank come first.
    all.sort_by_key(|(disk, rank, _)| (disk.role, rank.is_none(), *rank));
    let positions = all.iter().map(|(.., position)| *position).collect();
    new.disks = all.into_iter().map(|(disk, ..)| disk.into()).collect();

    if let Some(address) = first_boot.and_then(FirstBoot::static_address)
        && let Some(first) = new.spec.make_mut().interfaces.first_mut()
    {
        first.make_mut().static_address = Some(address);
    }

    if map.format < Format::V0_3 {
        new.serial_numbers.clear();
    }

    new.hosts = expected_hosts(map, &new);
    Ok((new, positions))
}

/// Returns [`NewVm::hosts`]: the hosts on which the scheduler would start several such VMs in a row. It later prefers
/// the host with the most copies, so the VM follows its volumes there.
pub fn expected_hosts(map: &ClusterMap, new: &NewVm) -> Vec<HostId> {
    let mut index = HostIndex::new(map);
    // VMs that are imported or restored together all get their volumes before the first one starts.
    for vm in map.real_vms().filter(|vm| vm.run.is_none() && vm.ended.is_none()) {
        if let Some(host) = vm.first_host {
            index.assign(host, map.memory_at_start(vm));
        }
    }
    let disks = new.disks.first().into_iter().flat_map(|disk| map.disks_to_balance(&disk.pool));
    let with_disks: BTreeSet<HostId> = disks.map(|disk| disk.host).collect();
    map.hosts.keys().filter(|host| !with_disks.contains(host)).for_each(|host| index.exclude(*host));
    let vm = Vm { spec: new.spec.clone(), ..Vm::default() };
    let next =
        |_| index.place(&vm, new.created).ok().inspect(|host| index.assign(*host, map.memory_at_start(&vm)));
    let mut hosts: Vec<HostId> = (0..TURNS).map_while(next).collect();
    let first = map.last_vm as usize % hosts.len().max(1);
    hosts.rotate_right(first);
    hosts
}

/// Checks that some host can run a VM with `wanted` bytes of memory. Otherwise the VM would stay pending forever.
pub fn check_memory(map: &ClusterMap, wanted: u64) -> Result<(), NoRoom> {
    let hosts = || map.all_capabilities().map(|(_, host)| host);
    let largest = hosts().map(|host| usable_mib(host) << 20).max().ok_or(NoRoom::NoReport)?;
    if let Some(first) = hosts().next().filter(|_| hosts().all(|host| !host.lacks.is_empty())) {
        return Err(NoRoom::NoHypervisor(first.lacks.clone()));
    }
    let needed = needed_mib(u32::try_from(wanted >> 20).unwrap_or(u32::MAX)) << 20;
    if needed > largest { Err(NoRoom::Memory { wanted, largest }) } else { Ok(()) }
}
