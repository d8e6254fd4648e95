//! `holdfast vm import`: imports a libvirt VM from the output of `virsh dumpxml`.
//!
//! The guest must get hardware that it has drivers for. Virtio devices stay virtio; other disks and
//! interfaces become SATA and e1000e. Hardware that cannot be imported is reported to the user.
//!
//! Source: <https://libvirt.org/formatdomain.html>

mod left_out;

use super::print_state;
use crate::failure::Failure;
use crate::{output, task, value};
use clap::Args;
use holdfast_api::networks::{NETWORKS, Network};
use holdfast_api::vms::{
    BootDevice, CREATE_VM, CreateDisk, CreateInterface, CreateVm, DiskBus, InterfaceModel, VM, Vm,
    VmSettingsPatch,
};
use holdfast_api::{ApiError, Client, ErrorKind};
use holdfast_vm::ForeignFile;
use roxmltree::{Document, Node};
use std::io::{self, Read};
use std::path::PathBuf;

const MIB: u64 = 1 << 20;
/// Limit for reading the file, which may be a disk that was named by mistake.
const MAX_XML_BYTES: u64 = 4 * MIB;

/// Arguments of `holdfast vm import`.
#[derive(Args)]
pub struct Import {
    /// File with the output of `virsh dumpxml`
    file: PathBuf,
    /// Name of the imported virtual machine [default: its libvirt name]
    #[arg(long, value_parser = value::name)]
    name: Option<String>,
    /// Network to attach; repeat for each interface, in order [default: the network that uses the bridge
    /// named in the XML file]
    #[arg(long, value_name = "NETWORK", value_parser = value::name)]
    network: Vec<String>,
    /// Number of copies of each disk, on separate hosts [default: $copies]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
    copies: Option<u8>,
    /// Pool for the disks [default: $pool]
    #[arg(long, value_parser = value::name)]
    pool: Option<String>,
    /// Proceed even if the cluster could then no longer restart all virtual machines after a host failure
    #[arg(long)]
    overcommit: bool,
    /// Import nothing; make the same checks, and list what to change in the guest and what would be left out
    #[arg(long)]
    dry_run: bool,
}

/// The differences between a VM under libvirt and under Holdfast.
#[derive(Debug, Default, serde::Serialize)]
struct Differences {
    /// Changes to make in the guest, so that it boots and has a network on its new hardware.
    preparations: Vec<String>,
    left_out: Vec<String>,
    /// The disk that boots, by its name in libvirt, if that is not the first disk.
    boot_disk: Option<String>,
}

/// The output of `--json`.
#[derive(serde::Serialize)]
struct Imported {
    #[serde(flatten)]
    vm: Vm,
    #[serde(flatten)]
    differences: Differences,
}

impl Differences {
    fn print(&self, heading: &str) -> Result<(), Failure> {
        self.boot_disk.iter().try_for_each(|disk| output::line(&format!("Its boot disk is {disk}.")))?;
        self.left_out.iter().try_for_each(|what| output::line(&format!("Not imported: {what}.")))?;
        if !self.preparations.is_empty() {
            output::line(heading)?;
        }
        self.preparations.iter().try_for_each(|what| output::line(&format!("  - {what}")))
    }
}

impl Import {
    pub(super) async fn run(self, client: Client, json: bool) -> Result<(), Failure> {
        let failed = |source| Failure::File { path: self.file.clone(), source };
        let mut bytes = Vec::new();
        std::fs::File::open(&self.file)
            .and_then(|file| file.take(MAX_XML_BYTES).read_to_end(&mut bytes))
            .map_err(failed)?;
        if let Some(foreign) = ForeignFile::detect(&bytes) {
            let what = format!("{} is {foreign}", self.file.display());
            return Err(ApiError::new(ErrorKind::Invalid, what).hint(foreign.hint()).into());
        }
        let text = String::from_utf8(bytes).map_err(|e| {
            failed(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("not the XML that `virsh dumpxml NAME` prints: {e}"),
            ))
        })?;
        let networks = client.all_pages(&NETWORKS, ()).await?;
        let found = read(&text, &networks, &self.network);
        let (found, differences) =
            found.map_err(|why| failed(io::Error::new(io::ErrorKind::InvalidData, why)))?;
        let name = self.name.clone().unwrap_or(found.name);
        let request = CreateVm {
            name,
            copies: self.copies,
            pool: self.pool,
            overcommit: self.overcommit,
            stopped: true,
            ..found
        };
        if self.dry_run {
            client.dry_run().send(&CREATE_VM, (), &request).await?;
            if json {
                return output::json(&differences);
            }
            differences.print("Before you shut the guest down:")?;
            return output::line("Nothing was imported.");
        }
        let making = client.send(&CREATE_VM, (), &request).await?;
        task::follow(&client, making.id, json).await?;
        let vm = client.ask(&VM, &request.name).await?;
        if json {
            return output::json(&Imported { vm, differences });
        }
        differences
            .print("If the guest was not prepared as follows, do that under libvirt and import it again:")?;
        print_state(&vm, json)
    }
}

/// Parses libvirt domain XML. Returns the creation request, and what will be different for the guest.
fn read(text: &str, networks: &[Network], given: &[String]) -> Result<(CreateVm, Differences), String> {
    let document =
        Document::parse(text).map_err(|e| format!("not the XML that `virsh dumpxml NAME` prints: {e}"))?;
    let domain = document.root_element();
    if !domain.has_tag_name("domain") {
        return Err("not a libvirt domain definition; `virsh dumpxml NAME` prints one".into());
    }
    let kind = domain.attribute("type").unwrap_or_default();
    if !["kvm", "qemu"].contains(&kind) {
        return Err(format!("a VM of type {kind:?} cannot run here, only kvm and qemu"));
    }
    let os = child(domain, "os");
    let architecture = os.and_then(|os| attribute(os, "type", "arch"));
    if let Some(other) = architecture.filter(|name| !["x86_64", "i686"].contains(name)) {
        return Err(format!("a guest for {other} cannot run here, only x86"));
    }
    let devices = child(domain, "devices").ok_or("it has no devices")?;
    let (disks, Differences { mut left_out, boot_disk, .. }) = disks(devices)?;
    let mut interfaces = Vec::new();
    for (position, interface) in children(devices, "interface").enumerate() {
        let network = given.get(position).cloned().map_or_else(|| network(interface, networks), Ok)?;
        let mac = child(interface, "mac").and_then(|mac| mac.attribute("address")).map(str::to_owned);
        let is_virtio =
            attribute(interface, "model", "type").is_some_and(|model| model.starts_with("virtio"));
        let down = attribute(interface, "link", "state") == Some("down");
        let model = if is_virtio { InterfaceModel::Virtio } else { InterfaceModel::E1000e };
        interfaces.push(CreateInterface { network, mac, model, down });
    }
    if given.len() > interfaces.len() {
        return Err(format!("it has no interface for --network {}", given[interfaces.len()]));
    }
    left_out.extend(left_out::list(domain));
    let loader = os.and_then(|os| child(os, "loader"));
    let uefi = os.and_then(|os| os.attribute("firmware")) == Some("efi")
        || loader.and_then(|loader| loader.attribute("type")) == Some("pflash")
        || loader.is_some_and(left_out::is_ovmf);
    if uefi {
        left_out.push("its UEFI variables, which include its boot entries".into());
    }
    let offset = attribute(domain, "clock", "offset");
    let windows = is_windows(domain);
    if let Some(offset) = offset.filter(|offset| *offset != if windows { "localtime" } else { "utc" }) {
        left_out.push(format!("its clock offset {offset}; Windows gets local time, and other guests UTC"));
    }
    let boot = os.map(boot).filter(|order| !order.is_empty()).unwrap_or_else(|| boot_by_device(devices));
    let settings = VmSettingsPatch {
        cpus: Some(cpus(domain)?),
        memory: Some(memory(domain).ok_or("it does not say how much memory it has")?),
        boot: Some(boot),
        uefi: Some(uefi),
        windows: Some(windows),
        cpu: matches!(attribute(domain, "cpu", "mode"), Some("host-passthrough" | "maximum"))
            .then(|| holdfast_api::vms::HOST_CPU.into()),
        // Some databases refuse a disk whose block size has changed.
        physical_block_size: Some(holdfast_api::vms::QEMU_BLOCK_SIZE),
        ..VmSettingsPatch::default()
    };
    let request = CreateVm {
        name: sanitise_name(child(domain, "name").and_then(|name| name.text()).unwrap_or_default()),
        uuid: child(domain, "uuid").and_then(|uuid| uuid.text()).map(|uuid| uuid.trim().to_owned()),
        settings,
        disks,
        interfaces: Some(interfaces),
        ..CreateVm::default()
    };
    let preparations = preparations(devices, &request);
    Ok((request, Differences { preparations, left_out, boot_disk }))
}

/// Returns true for Windows. Hyper-V settings or a clock in local time count only if the system is not named.
fn is_windows(domain: Node<'_, '_>) -> bool {
    let mut metadata = children(domain, "metadata").flat_map(|metadata| metadata.descendants());
    match metadata
        .find(|node| node.has_tag_name("os"))
        .and_then(|os| os.attribute("id"))
        .filter(|id| !id.ends_with("/unknown"))
    {
        Some(system) => system.contains("microsoft.com/win"),
        None => {
            child(domain, "features").is_some_and(|features| child(features, "hyperv").is_some())
                || attribute(domain, "clock", "offset") == Some("localtime")
        }
    }
}

/// Returns the number of CPUs that the guest has, which may be fewer than its maximum.
fn cpus(domain: Node<'_, '_>) -> Result<u16, String> {
    let Some(vcpu) = child(domain, "vcpu") else { return Ok(1) };
    let count = vcpu.attribute("current").or(vcpu.text()).unwrap_or_default().trim();
    count.parse().map_err(|_| format!("{count:?} in <vcpu> is not a number of CPUs"))
}

/// Returns the changes that the guest needs while it still runs on its old hardware.
fn preparations(devices: Node<'_, '_>, vm: &CreateVm) -> Vec<String> {
    let changes_bus = hard_disks(devices).any(|disk| {
        !matches!(child(disk, "target").and_then(|t| t.attribute("bus")), Some("virtio" | "sata"))
    });
    let has_serial = hard_disks(devices).any(|disk| child(disk, "serial").or(child(disk, "wwn")).is_some());
    let (has_network, linux) = (child(devices, "interface").is_some(), vm.settings.windows != Some(true));
    let all = [
        (
            has_network && linux,
            "Its interfaces get other names: match them by MAC address (netplan: `match: macaddress`, systemd: a .link file).",
        ),
        (
            has_network && !linux,
            "Its network adapters count as new: note their static addresses, and set them again afterwards.",
        ),
        (
            has_network,
            "Its frames are filtered: for VRRP, nested guests or a DHCP server, see --allow in `holdfast vm interface set --help`.",
        ),
        (
            changes_bus && linux,
            "Its disks become SATA: add the driver ahci to its initramfs (`dracut --force --no-hostonly`, or `MODULES=most`).",
        ),
        (
            changes_bus && !linux,
            "Its disks become SATA: make the driver storahci start at boot (`sc config storahci start= boot`).",
        ),
        (
            vm.settings.uefi == Some(true) && linux,
            "It needs a boot loader in EFI/BOOT: run `grub-install --removable` if that folder is missing.",
        ),
        (
            has_serial || changes_bus && linux,
            "Its disks get other serial numbers and paths: mount file systems by UUID, not by /dev/disk/by-id or device name.",
        ),
    ];
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, advice)| advice.to_owned()).collect()
}

fn is_hard_disk(drive: &Node<'_, '_>) -> bool {
    !matches!(drive.attribute("device"), Some("cdrom" | "floppy"))
}

fn hard_disks<'a, 'd>(devices: Node<'a, 'd>) -> impl Iterator<Item = Node<'a, 'd>> {
    children(devices, "disk").filter(is_hard_disk)
}

/// Returns the boot order that is noted at the devices, as virt-manager does it.
fn boot_by_device(devices: Node<'_, '_>) -> Vec<BootDevice> {
    let numbered = |device: Node<'_, '_>| {
        let kind = match (device.tag_name().name(), device.attribute("device")) {
            ("interface", _) => BootDevice::Network,
            ("disk", Some("cdrom")) => BootDevice::Cdrom,
            ("disk", _) if is_hard_disk(&device) => BootDevice::Disk,
            _ => return None,
        };
        Some((child(device, "boot")?.attribute("order")?.parse::<u32>().ok()?, kind))
    };
    let mut all: Vec<(u32, BootDevice)> = devices.children().filter_map(numbered).collect();
    all.sort_by_key(|(order, _)| *order);
    let mut order = Vec::new();
    for (_, kind) in all {
        if !order.contains(&kind) {
            order.push(kind);
        }
    }
    order
}

fn children<'a, 'd>(of: Node<'a, 'd>, name: &'a str) -> impl Iterator<Item = Node<'a, 'd>> {
    of.children().filter(move |node| node.has_tag_name(name))
}

fn child<'a, 'd>(of: Node<'a, 'd>, name: &'a str) -> Option<Node<'a, 'd>> {
    children(of, name).next()
}

/// Returns an attribute of a child element.
fn attribute<'a>(of: Node<'a, '_>, element: &'a str, name: &str) -> Option<&'a str> {
    child(of, element)?.attribute(name)
}

/// Converts a libvirt name to the characters allowed in VM names.
fn sanitise_name(name: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    name.trim().chars().map(plain).collect::<String>().trim_matches('-').to_owned()
}

/// Returns the memory size in bytes, rounded up to whole MiB. libvirt's default unit is KiB.
fn memory(domain: Node<'_, '_>) -> Option<u64> {
    let memory = child(domain, "memory")?;
    let unit = match memory.attribute("unit").unwrap_or("KiB") {
        "b" | "bytes" => 1,
        "KB" => 1000,
        "k" | "KiB" => 1 << 10,
        "MB" => 1_000_000,
        "M" | "MiB" => 1 << 20,
        "GB" => 1_000_000_000,
        "G" | "GiB" => 1 << 30,
        "TB" => 1_000_000_000_000,
        "T" | "TiB" => 1 << 40,
        _ => return None,
    };
    memory.text()?.trim().parse::<u64>().ok()?.checked_mul(unit)?.checked_next_multiple_of(MIB)
}

fn boot(os: Node<'_, '_>) -> Vec<BootDevice> {
    let device = |boot: Node<'_, '_>| match boot.attribute("dev")? {
        "hd" => Some(BootDevice::Disk),
        "cdrom" => Some(BootDevice::Cdrom),
        "network" => Some(BootDevice::Network),
        _ => None,
    };
    children(os, "boot").filter_map(device).collect()
}

/// Returns the disks to import, the boot disk, and descriptions of skipped drives such as CD-ROMs.
fn disks(devices: Node<'_, '_>) -> Result<(Vec<CreateDisk>, Differences), String> {
    let (mut disks, mut left_out, mut ranked) = (Vec::new(), Vec::new(), Vec::new());
    for disk in children(devices, "disk") {
        let target = child(disk, "target");
        let name = target.and_then(|target| target.attribute("dev")).unwrap_or("a disk");
        let source = child(disk, "source");
        if !is_hard_disk(&disk) {
            left_out.extend(
                source
                    .map(|_| format!("{name}, which is a {}", disk.attribute("device").unwrap_or_default())),
            );
            continue;
        }
        let path = source.and_then(|source| source.attribute("file").or_else(|| source.attribute("dev")));
        let path = path.ok_or_else(|| {
            format!(
                "{name} is neither a file nor a device of this host; copy it to a file and update the XML"
            )
        })?;
        let is_virtio = target.and_then(|target| target.attribute("bus")) == Some("virtio");
        let bus = if is_virtio { DiskBus::Virtio } else { DiskBus::Sata };
        for (element, why) in [
            ("encryption", "is encrypted by QEMU; decrypt it with `qemu-img convert`"),
            ("slices", "is only a part of its file; copy that part to a file"),
            ("shareable", "is shared with other VMs, which a copy would not be; decide on one owner"),
        ] {
            if disk.descendants().any(|node| node.has_tag_name(element)) {
                return Err(format!("{name} {why}, and update the XML"));
            }
        }
        if let Some(base) = child(disk, "backingStore").and_then(|store| attribute(store, "source", "file")) {
            return Err(format!("{name} depends on another file: {base}; join them with `virsh blockpull`"));
        }
        let rank =
            |text: &str| text.parse().map_err(|_| format!("{name} has the invalid boot order {text:?}"));
        let boot_order = attribute(disk, "boot", "order").map(rank).transpose()?;
        ranked.extend(boot_order.map(|order| (order, disks.len(), name)));
        disks.push(CreateDisk {
            size: None,
            source: Some(path.to_owned()),
            format: attribute(disk, "driver", "type").map(str::to_owned),
            read_only: child(disk, "readonly").is_some(),
            boot_order,
            bus,
        });
    }
    let boot_disk =
        ranked.into_iter().min().filter(|(_, place, _)| *place > 0).map(|(.., name)| name.to_owned());
    Ok((disks, Differences { left_out, boot_disk, ..Differences::default() }))
}

/// Returns the network that uses the same bridge as `interface`.
fn network(interface: Node<'_, '_>, networks: &[Network]) -> Result<String, String> {
    let source = |name| child(interface, "source").and_then(|source| source.attribute(name));
    match (source("bridge"), source("network")) {
        // Map libvirt's `default` network to Holdfast's built-in `user` network, because both are NAT behind
        // the host's address.
        (_, Some("default")) => Ok("user".into()),
        (None, None) => match interface.attribute("type") {
            None | Some("user") => Ok("user".into()),
            Some(kind) => Err(format!("an interface has the type {kind}; choose its network with --network")),
        },
        (Some(bridge), _) => {
            let (vlan, trunk) = vlans(interface)?;
            let option = vlan
                .map(|id| format!(" --vlan {id}"))
                .or(trunk.as_ref().map(|ids| format!(" --trunk {ids}")))
                .unwrap_or_default();
            let network = networks.iter().find(|n| n.bridge == bridge && n.vlan == vlan && n.trunk == trunk);
            network.map(|network| network.name.clone()).ok_or_else(|| {
                format!(
                    "no network uses bridge {bridge}{option}; run `holdfast network add NAME --bridge {bridge}{option}`, \
                     or choose a network with --network"
                )
            })
        }
        (None, Some(name)) => Err(format!(
            "the VM uses libvirt network {name}; choose one from `holdfast network ls` with --network"
        )),
    }
}

/// Returns an interface's single VLAN, or the VLANs of its trunk.
fn vlans(interface: Node<'_, '_>) -> Result<(Option<u16>, Option<String>), String> {
    let Some(vlan) = child(interface, "vlan") else { return Ok((None, None)) };
    if children(vlan, "tag").any(|tag| tag.has_attribute("nativeMode")) {
        return Err("a trunk cannot have a native VLAN here; choose a network with --network".into());
    }
    let ids: Vec<&str> = children(vlan, "tag").filter_map(|tag| tag.attribute("id")).collect();
    let set = ids.join(",").parse::<holdfast_settings::VlanSet>().map_err(|e| e.to_string())?;
    let is_trunk = ids.len() > 1 || vlan.attribute("trunk") == Some("yes");
    Ok(if is_trunk { (None, Some(set.to_string())) } else { (set.iter().next(), None) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shortened output of `virsh dumpxml` from libvirt 9.0.
    const WINDOWS: &str = "<domain type='kvm' id='3' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
  <name>ERP Server</name>
  <uuid>4dea22b3-1d52-d8f3-2516-782e98ab3fa0</uuid>
  <memory unit='KiB'>4194305</memory>
  <vcpu placement='static'>4</vcpu>
  <os firmware='efi'><type arch='x86_64' machine='pc-q35-7.2'>hvm</type><boot dev='cdrom'/><boot dev='hd'/></os>
  <devices>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2'/><source file='/srv/erp.qcow2'/><target dev='sda' bus='sata'/>
    </disk>
    <disk type='block' device='disk'>
      <driver name='qemu' type='raw'/><source dev='/dev/vg0/data'/><target dev='vdb' bus='virtio'/>
    </disk>
    <disk type='file' device='cdrom'><source file='/srv/windows.iso'/><target dev='sdb' bus='sata'/></disk>
    <disk type='file' device='cdrom'><target dev='sdc' bus='sata'/></disk>
    <interface type='bridge'>
      <mac address='52:54:00:12:34:56'/><source bridge='br0'/><model type='e1000e'/>
    </interface>
    <interface type='network'><mac address='52:54:00:12:34:57'/><source network='default'/><model type='virtio'/></interface>
    <tpm model='tpm-crb'/>
  </devices>
</domain>";

    fn lan() -> Vec<Network> {
        vec![Network { name: "lan".into(), bridge: "br0".into(), ..Network::default() }]
    }

    #[test]
    fn a_vm_keeps_the_hardware_that_its_guest_has_drivers_for() {
        let (vm, Differences { left_out, .. }) = read(WINDOWS, &lan(), &[]).expect("it is one");
        assert_eq!(
            (&*vm.name, vm.settings.cpus, vm.settings.memory, vm.settings.uefi),
            ("erp-server", Some(4), Some(4097 * MIB), Some(true))
        );
        assert_eq!(vm.uuid.as_deref(), Some("4dea22b3-1d52-d8f3-2516-782e98ab3fa0"));
        assert_eq!(vm.settings.boot.unwrap(), [BootDevice::Cdrom, BootDevice::Disk]);
        let disk = |source: &str, format: &str, bus| CreateDisk {
            source: Some(source.into()),
            format: Some(format.into()),
            bus,
            ..CreateDisk::default()
        };
        assert_eq!(
            vm.disks,
            [disk("/srv/erp.qcow2", "qcow2", DiskBus::Sata), disk("/dev/vg0/data", "raw", DiskBus::Virtio)]
        );
        let interface = |network: &str, last: &str, model| CreateInterface {
            network: network.into(),
            mac: Some(format!("52:54:00:12:34:{last}")),
            model,
            down: false,
        };
        let [e1000e, virtio] = [InterfaceModel::E1000e, InterfaceModel::Virtio];
        assert_eq!(vm.interfaces.unwrap(), [interface("lan", "56", e1000e), interface("user", "57", virtio)]);
        assert_eq!(left_out.len(), 3, "{left_out:?}");
        let (vm, _) = read(WINDOWS, &[], &["dmz".into()]).expect("its networks are named");
        assert_eq!(vm.interfaces.unwrap()[0].network, "dmz");
    }

    #[test]
    fn the_operator_learns_what_to_change_before_the_shutdown() {
        let advice = |text: &str| {
            let (vm, differences) = read(text, &lan(), &[]).expect("it is one");
            (vm, differences.preparations.join("\n"))
        };
        let scsi = WINDOWS.replace("dev='sda' bus='sata'", "dev='sda' bus='scsi'");
        let (vm, linux) = advice(&scsi);
        let expected = ["macaddress", "dracut", "grub-install --removable", "by UUID"];
        assert!(
            !vm.settings.windows.unwrap() && expected.iter().all(|words| linux.contains(words)),
            "{linux}"
        );
        assert!(!advice(WINDOWS).1.contains("SATA"));
        for mark in ["<clock offset='localtime'/>", "<features><hyperv/></features>"] {
            let (vm, windows) = advice(&scsi.replace("<devices>", &format!("{mark}<devices>")));
            assert!(
                vm.settings.windows.unwrap() && windows.contains("storahci") && !windows.contains("grub"),
                "{windows}"
            );
        }
        let by_device = WINDOWS
            .replace("<boot dev='cdrom'/><boot dev='hd'/>", "")
            .replace("bus='virtio'/>", "bus='virtio'/><boot order='2'/>")
            .replace("<model type='e1000e'/>", "<boot order='1'/>");
        assert_eq!(read(&by_device, &lan(), &[]).unwrap().1.boot_disk.as_deref(), Some("vdb"));
        assert_eq!(advice(&by_device).0.settings.boot.unwrap(), [BootDevice::Network, BootDevice::Disk]);
    }

    #[test]
    fn import_errors_suggest_a_workaround() {
        let on_ceph =
            WINDOWS.replace("<source file='/srv/erp.qcow2'/>", "<source protocol='rbd' name='a/b'/>");
        for (text, networks, why) in [
            (WINDOWS.to_owned(), vec![], "holdfast network add NAME --bridge br0"),
            (on_ceph, lan(), "sda is neither a file nor a device"),
            (WINDOWS.replace("type='kvm'", "type='lxc'"), lan(), "\"lxc\" cannot run here"),
            ("<network/>".into(), lan(), "virsh dumpxml"),
            ("nothing".into(), lan(), "virsh dumpxml"),
            (WINDOWS.replace("x86_64", "aarch64"), lan(), "aarch64 cannot run here"),
            (WINDOWS.replace(">4<", ">many<"), lan(), "not a number of CPUs"),
            (WINDOWS.replace("bus='virtio'/>", "bus='virtio'/><shareable/>"), lan(), "vdb is shared"),
            (WINDOWS.replace("<source bridge='br0'/>", ""), lan(), "choose its network"),
            (WINDOWS.replace("KiB", "parsec"), lan(), "how much memory"),
        ] {
            let said = read(&text, &networks, &[]).expect_err("it cannot be");
            assert!(said.contains(why), "{said}");
        }
    }

    #[test]
    fn an_interface_gets_only_a_network_with_its_vlans() {
        let on = |name: &str, vlan| Network {
            name: name.into(),
            bridge: "vs0".into(),
            vlan,
            ..Network::default()
        };
        let chosen = |tags: &str| {
            let text = format!("<interface><source bridge='vs0'/>{tags}</interface>");
            network(Document::parse(&text).unwrap().root_element(), &[on("dmz", Some(20)), on("lan", None)])
        };
        assert_eq!(chosen(""), Ok("lan".into()));
        assert_eq!(chosen("<vlan><tag id='20'/></vlan>"), Ok("dmz".into()));
        let said = chosen("<vlan><tag id='20'/><tag id='21'/></vlan>").unwrap_err();
        assert!(said.contains("network add NAME --bridge vs0 --trunk 20-21"), "{said}");
    }

    #[test]
    fn a_stated_fact_is_imported_or_reported() {
        let text = WINDOWS
            .replace("placement='static'", "current='2'")
            .replace("bus='virtio'/>", "bus='virtio'/><readonly/><boot order='1'/><iotune/>")
            .replace("<model type='e1000e'/>", "<model type='rtl8139'/><link state='down'/>")
            .replace("</os>", "<loader secure='yes'/></os><novelty/>");
        let (vm, Differences { left_out, .. }) = read(&text, &lan(), &[]).expect("a valid domain");
        assert_eq!(
            (vm.settings.cpus, vm.disks[1].read_only, vm.disks[1].boot_order),
            (Some(2), true, Some(1))
        );
        assert!(vm.interfaces.unwrap()[0].down);
        for words in ["<iotune> of vdb", "rtl8139", "Secure Boot", "<novelty>"] {
            assert!(left_out.iter().any(|what| what.contains(words)), "{words}: {left_out:?}");
        }
    }
}
