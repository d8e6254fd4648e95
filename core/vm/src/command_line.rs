//! Builds QEMU's arguments from a [`Launch`].
//!
//! The same launch yields the same hardware at the same addresses on every host, as migration requires.
//! Adding or removing a device never moves another. Paths of sockets and files are relative to the working
//! directory of the process.
//!
//! Source: qemu(1), docs/pcie.txt and qapi/block-core.json of QEMU 7.2.

use crate::{
    Boot, DiskBus, Firmware, InterfaceModel, Launch, LaunchDisk, LaunchInterface, LaunchNetwork, Medium,
    mac_text, uuid_text,
};
use alloc::{
    borrow::ToOwned,
    collections::BTreeSet,
    format,
    string::{String, ToString},
    vec::Vec,
};
use holdfast_settings::HOT_PLUG_INTERFACES;
use serde_json::{Value, json};

/// The socket of QEMU's monitor.
pub const MONITOR: &str = "qmp.sock";
/// The socket of a second monitor, used to stop the VM at host shutdown. A monitor serves only one client,
/// and the daemon occupies [`MONITOR`].
pub const HOST_MONITOR: &str = "host.sock";
/// The socket of the guest's first serial port.
pub const CONSOLE: &str = "console.sock";
/// The log of the guest's output on its first serial port.
pub const CONSOLE_LOG: &str = "console.log";
/// The VNC socket of the guest's screen.
pub const SCREEN: &str = "vnc.sock";
/// The file that holds the guest's UEFI variables.
pub const VARIABLES: &str = "variables.fd";
/// The socket of the guest agent.
pub const AGENT: &str = "agent.sock";
/// The NBD socket on which the daemon serves this process's disks, and no others.
pub const DISKS: &str = "disks.sock";

/// A CPU flag that is turned off in every named CPU model. It only speeds up 16-bit programs, and hosts that are VMs
/// themselves may lack it.
pub const UNUSED_CPU_FLAG: &str = "vme";

/// QEMU's open and reconnect timeout for disks, in effect infinite. During a storage outage the guest waits
/// and sees no errors.
const DISK_TIMEOUT_SECONDS: u32 = 10 * 365 * 24 * 3600;
/// Number of hot-plug ports for disks.
const DISK_PORTS: u8 = 16;
/// Number of slots for network interfaces. The first [`HOT_PLUG_INTERFACES`] have hot-plug ports.
pub const INTERFACE_SLOTS: u8 = 10;
/// First device number on the PCIe root bus that is used for hot-plug ports. Each device number holds eight
/// ports. Lower numbers belong to the devices that every VM has.
const FIRST_PORT_DEVICE: u8 = 0x10;
/// Number of ports of a SATA controller.
const SATA_PORTS: u8 = 6;
/// Number of disk slots on the board's own SATA controller. Its other ports have the CD-ROM drives.
const BOARD_SATA_DISKS: u8 = 4;
/// Device number of the first additional SATA controller.
const FIRST_SATA_DEVICE: u8 = 0x7;
/// Number of ports of an LSI SAS controller.
const SAS_PORTS: u8 = 8;
/// Device number of the first LSI SAS controller.
const FIRST_SAS_DEVICE: u8 = FIRST_SATA_DEVICE + (DISK_PORTS - BOARD_SATA_DISKS).div_ceil(SATA_PORTS);
/// The SAS address of the disk in slot 0, in the format for locally assigned names (NAA 3).
const FIRST_SAS_ADDRESS: u64 = 0x3000_0000_0000_0100;
/// Device number of the adapter in slot 0, if it cannot be hot-plugged.
const FIRST_ADAPTER_DEVICE: u8 = FIRST_PORT_DEVICE + (DISK_PORTS + HOT_PLUG_INTERFACES).div_ceil(8);
/// Device number of the board's own controllers.
const BOARD_DEVICE: u8 = 0x1f;

const _: () = assert!(FIRST_ADAPTER_DEVICE + INTERFACE_SLOTS <= BOARD_DEVICE);

/// QEMU's ID for the thread that serves the virtio disks.
const DISK_THREAD: &str = "disk-thread";
/// The Hyper-V interfaces of a Windows guest (docs/system/i386/hyperv.rst). Without them, an idle guest keeps a CPU
/// busy, and a delayed one crashes with CLOCK_WATCHDOG_TIMEOUT.
const HYPER_V: &str =
    "hv-relaxed=on,hv-vapic=on,hv-spinlocks=0x1fff,hv-time=on,hv-vpindex=on,hv-synic=on,hv-stimer=on";

/// Returns QEMU's arguments, without the program name.
pub fn command_line(launch: &Launch) -> Vec<String> {
    let mut line = Arguments(Vec::new());
    line.board(launch);
    line.sockets();
    line.fixed_devices();

    if launch.tpm.is_some() {
        // QEMU's standard input is the control channel of the emulator.
        line.add("-chardev", "socket,id=tpm,fd=0");
        line.add("-tpmdev", "emulator,id=tpm,chardev=tpm");
        line.device("tpm-crb,id=tpm,tpmdev=tpm");
    }
    line.device(format!("vmgenid,id=vmgenid,guid={}", uuid_text(launch.generation_id)));

    // Busy polling by the disk thread saves microseconds. An emulated guest would not notice that gain, but would lose the
    // CPU time.
    let polling = if launch.kvm { "" } else { ",poll-max-ns=0" };
    line.add("-object", format!("iothread,id={DISK_THREAD}{polling}"));

    for port in 0..DISK_PORTS {
        line.port("disk", port, port);
    }
    for port in 0..HOT_PLUG_INTERFACES {
        line.port("net", port, DISK_PORTS + port);
    }

    for (drive, medium) in launch.cdroms.iter().enumerate() {
        line.cdrom(drive, medium, boot_index(launch, Boot::Cdrom(drive)));
    }

    line.shared_controllers(&launch.disks);
    for (position, disk) in launch.disks.iter().enumerate() {
        line.disk(disk, boot_index(launch, Boot::Disk(position)));
    }

    for (position, interface) in launch.interfaces.iter().enumerate() {
        line.interface(launch, interface, boot_index(launch, Boot::Interface(position)));
    }

    // A guest must not run before the watchdog knows its process (docs/design/failover.md#leases).
    line.flag("-S");
    if launch.incoming {
        line.add("-incoming", "defer");
    }
    line.0
}

/// Returns QEMU's block node name for a disk.
pub fn node_name(disk: &LaunchDisk) -> String {
    format!("disk{}", disk.slot)
}

/// Returns the block node name of a disk's NBD connection. A disk gets a new connection each time it grows.
pub fn connection_name(disk: &LaunchDisk, number: u64) -> String {
    format!("{}-nbd{number}", node_name(disk))
}

/// Returns the `blockdev-add` arguments for a disk's NBD connection.
pub fn connection_node(disk: &LaunchDisk, name: &str) -> Value {
    nbd_node(name, &disk.export, disk.settings.read_only)
}

/// Returns QEMU's device ID for a CD-ROM drive.
pub fn cdrom_id(drive: usize) -> String {
    format!("drive-cdrom{drive}")
}

/// Returns QEMU's block node name for the medium of a CD-ROM drive.
pub fn cdrom_node_name(drive: usize) -> String {
    format!("cdrom{drive}")
}

/// Returns the `blockdev-add` arguments for the medium of a CD-ROM drive.
pub fn cdrom_node(drive: usize, export: &str) -> Value {
    nbd_node(&cdrom_node_name(drive), export, true)
}

/// Returns the additional SATA controller and its port for a slot, or `None` if the slot is on the board's controller.
fn additional_sata_port(slot: u8) -> Option<(u8, u8)> {
    slot.checked_sub(BOARD_SATA_DISKS).map(|port| (port / SATA_PORTS, port % SATA_PORTS))
}

fn nbd_node(name: &str, export: &str, read_only: bool) -> Value {
    json!({
        "driver": "nbd",
        "node-name": name,
        "server": { "type": "unix", "path": DISKS },
        "export": export,
        "read-only": read_only,
        "discard": "unmap",
        "open-timeout": DISK_TIMEOUT_SECONDS,
        "reconnect-delay": DISK_TIMEOUT_SECONDS,
    })
}

/// Returns the `blockdev-add` or `blockdev-reopen` arguments for a disk on top of `connection`. QEMU reads
/// the size only when it connects, so a disk that grows needs a new connection.
pub fn disk_node(disk: &LaunchDisk, connection: &str) -> Value {
    json!({
        "driver": "raw",
        "node-name": node_name(disk),
        "file": connection,
        "read-only": disk.settings.read_only,
        "discard": "unmap",
    })
}

/// Returns the device ID and the `device_add` arguments of the controller that a disk has to itself, if it has one.
pub fn own_controller(disk: &LaunchDisk) -> Option<(String, Value)> {
    let driver = match disk.settings.bus {
        DiskBus::VirtioScsi => "virtio-scsi-pci",
        DiskBus::Pvscsi => "pvscsi",
        DiskBus::Virtio | DiskBus::Sata | DiskBus::LsiSas => return None,
    };
    let id = format!("scsi{}", disk.slot);
    let device = json!({ "driver": driver, "id": id, "bus": format!("disk-port{}", disk.slot) });
    Some((id, device))
}

/// Returns the `device_add` arguments for a disk.
pub fn disk_device(disk: &LaunchDisk, boot_index: Option<usize>) -> Value {
    let slot = disk.slot;
    let node = node_name(disk);
    let (driver, bus) = match (disk.settings.bus, additional_sata_port(slot)) {
        (DiskBus::Sata, None) => ("ide-hd", format!("ide.{slot}")),
        (DiskBus::Sata, Some((controller, port))) => ("ide-hd", format!("sata{controller}.{port}")),
        (DiskBus::Virtio, _) => ("virtio-blk-pci", format!("disk-port{slot}")),
        (DiskBus::VirtioScsi | DiskBus::Pvscsi, _) => ("scsi-hd", format!("scsi{slot}.0")),
        (DiskBus::LsiSas, _) => ("scsi-hd", format!("sas{}.0", slot / SAS_PORTS)),
    };

    // A SATA disk cannot be read-only. The map allows this only for the CD of an answer file, which never boots.
    if disk.settings.bus == DiskBus::Sata && disk.settings.read_only {
        return json!({ "driver": "ide-cd", "id": disk_id(disk), "bus": bus, "drive": node, "serial": disk.serial });
    }

    let mut device = json!({
        "driver": driver,
        "id": disk_id(disk),
        "bus": bus,
        "drive": node,
        "serial": disk.serial,
        "werror": if disk.reports_errors { "enospc" } else { "stop" },
        "rerror": if disk.reports_errors { "report" } else { "stop" },
    });

    if let Some(bytes) = disk.physical_block_size {
        device["physical_block_size"] = bytes.into();
    }
    if disk.settings.bus == DiskBus::LsiSas {
        device["scsi-id"] = (slot % SAS_PORTS).into();
        // Linux ignores a SAS disk that has no address.
        device["wwn"] = (FIRST_SAS_ADDRESS + u64::from(slot)).into();
    }
    if disk.settings.bus == DiskBus::Virtio {
        device["iothread"] = DISK_THREAD.into();
    }
    if let Some(index) = boot_index {
        device["bootindex"] = index.into();
    }
    device
}

/// Returns QEMU's device ID for a disk.
pub fn disk_id(disk: &LaunchDisk) -> String {
    format!("drive-{}", node_name(disk))
}

/// Returns the `block_set_io_throttle` arguments for a disk's limits.
///
/// A limit that no disk reaches stands for none. Switching the throttle off would make QEMU wait for the disk's requests,
/// and the guest would freeze if the storage is stalled.
pub fn disk_throttle(disk: &LaunchDisk) -> Value {
    const UNREACHABLE: u64 = 1 << 40;
    let [iops, bps] = [disk.settings.limits.iops, disk.settings.limits.bandwidth]
        .map(|limit| if limit > 0 { limit } else { UNREACHABLE });
    // The block backend of virtio-blk belongs to a child of the PCI device.
    let child = if disk.settings.bus == DiskBus::Virtio { "/virtio-backend" } else { "" };
    json!({
        "id": format!("{}{child}", disk_id(disk)),
        "group": node_name(disk),
        "iops": iops, "iops_rd": 0, "iops_wr": 0,
        "bps": bps, "bps_rd": 0, "bps_wr": 0,
    })
}

/// Returns QEMU's device ID for a network interface.
pub fn interface_id(interface: &LaunchInterface) -> String {
    format!("interface{}", interface.slot)
}

/// Returns the `netdev_add` arguments for an interface's network backend.
pub fn netdev(launch: &Launch, interface: &LaunchInterface) -> Value {
    let id = netdev_id(interface);
    match &interface.network {
        LaunchNetwork::User { is_open } => json!({ "type": "user", "id": id, "restrict": !is_open }),
        LaunchNetwork::Tap { name, .. } => {
            let vhost = launch.vhost && interface.settings.model == InterfaceModel::Virtio;
            let mut tap = json!({ "type": "tap", "id": id, "ifname": name, "script": "no", "downscript": "no", "vhost": vhost });
            if let Some(queues) = interface.queues {
                tap["queues"] = queues.into();
            }
            tap
        }
    }
}

/// Returns QEMU's ID for an interface's network backend.
pub fn netdev_id(interface: &LaunchInterface) -> String {
    format!("net{}", interface.slot)
}

/// Returns the `device_add` arguments for a network interface.
pub fn interface_device(interface: &LaunchInterface, boot_index: Option<usize>) -> Value {
    let mut device = json!({
        "driver": if interface.settings.model == InterfaceModel::Virtio { "virtio-net-pci" } else { interface.settings.model.name() },
        "id": interface_id(interface),
        "bus": format!("net-port{}", interface.slot),
        "netdev": netdev_id(interface),
        "mac": mac_text(interface.mac),
    });
    if interface.queues.is_some() {
        // QEMU derives the numbers of queues and interrupt vectors from the tap.
        device["mq"] = true.into();
    }
    if !interface.settings.model.is_hot_pluggable() {
        device["bus"] = "pcie.0".into();
        device["addr"] = format!("{:#x}", FIRST_ADAPTER_DEVICE + interface.slot).into();
    }
    match boot_index {
        Some(index) => device["bootindex"] = index.into(),
        // Only interfaces in the boot order get a network boot ROM.
        None => device["romfile"] = "".into(),
    }
    device
}

/// Formats `options` as `kind,key=value,...`, for QEMU options that do not accept JSON.
fn key_value_options(kind: &str, options: &Value) -> String {
    let options = options.as_object().into_iter().flatten().filter(|(key, _)| *key != "type");
    let text = |given: &Value| match given {
        Value::Bool(is_on) => if *is_on { "on" } else { "off" }.to_owned(),
        Value::String(text) => escape_commas(text),
        other => other.to_string(),
    };
    options.fold(kind.to_owned(), |all, (key, given)| format!("{all},{key}={}", text(given)))
}

fn cpu(launch: &Launch) -> String {
    let model = match &launch.cpu {
        // Without `enforce`, QEMU would drop the flags that the host lacks, and only warn.
        Some((model, flags)) => flags
            .iter()
            .fold(format!("{},enforce=on,{UNUSED_CPU_FLAG}=off", escape_commas(model)), |all, flag| {
                format!("{all},{flag}=on")
            }),
        None if launch.kvm => "host".into(),
        // Turn off five-level page tables (`la57`): emulating them is slow and has no benefit.
        None => "max,la57=off".into(),
    };
    if launch.kvm && launch.windows { format!("{model},{HYPER_V}") } else { model }
}

/// Returns the 1-based position of `device` in the boot order.
fn boot_index(launch: &Launch, device: Boot) -> Option<usize> {
    match device {
        Boot::Disk(position) if launch.boot.is_empty() => Some(position + 1),
        _ => launch.boot.iter().position(|b| *b == device).map(|i| i + 1),
    }
}

/// Escapes `text` for use as a QEMU option value, where a literal comma must be doubled.
fn escape_commas(text: &str) -> String {
    text.replace(',', ",,")
}

struct Arguments(Vec<String>);

impl Arguments {
    fn flag(&mut self, option: &str) {
        self.0.push(option.to_owned());
    }

    fn add(&mut self, option: &str, value: impl Into<String>) {
        self.flag(option);
        self.0.push(value.into());
    }

    fn device(&mut self, device: impl Into<String>) {
        self.add("-device", device);
    }

    /// Adds the options for CPUs, memory, firmware and the sandbox.
    fn board(&mut self, launch: &Launch) {
        let name = escape_commas(&launch.name);
        self.add("-msg", "timestamp=on");
        self.add("-name", format!("guest={name},process=vm-{name},debug-threads=on"));
        self.add("-uuid", uuid_text(launch.uuid));
        self.flag("-nodefaults");
        self.flag("-no-user-config");
        self.add("-sandbox", "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny");

        let machine = launch.machine.as_deref().unwrap_or("q35");
        // Keep the guest's memory out of core dumps. It holds secrets, and dumping it delays the restart.
        let mut machine = format!("{},vmport=off,dump-guest-core=off", escape_commas(machine));
        if launch.windows {
            machine.push_str(",hpet=off");
        }

        if let Firmware::Uefi { code, secure_boot, .. } = &launch.firmware {
            let code = escape_commas(code);
            self.add("-blockdev", format!("driver=file,node-name=firmware,read-only=on,filename={code}"));
            self.add("-blockdev", format!("driver=file,node-name=variables,filename={VARIABLES}"));
            machine.push_str(",pflash0=firmware,pflash1=variables");
            if *secure_boot {
                // Only the firmware, in system management mode, may write the keys. QEMU ignores the short form of
                // `-global` for a driver with a dot in its name.
                self.add("-global", "driver=cfi.pflash01,property=secure,value=on");
                machine.push_str(",smm=on");
            }
        }
        self.add("-machine", machine);

        self.add("-accel", if launch.kvm { "kvm" } else { "tcg,thread=multi" });
        self.add("-cpu", cpu(launch));
        let sockets = launch.cpus.checked_div(launch.cores_per_socket).unwrap_or(1);
        self.add("-smp", format!("{},sockets={sockets}", launch.cpus));

        // Without KVM, add 8 KiB so that the memory size is not a multiple of 256 KiB. At those sizes, QEMU
        // before 9.0 loses writes by emulated CPUs during migration (see QEMU commit 03bfc2188f06).
        self.add(
            "-m",
            match launch.kvm {
                true => format!("{}M", launch.memory_mib),
                false => format!("{}K", u64::from(launch.memory_mib) * 1024 + 8),
            },
        );

        self.add("-rtc", format!("base={},driftfix=slew", if launch.windows { "localtime" } else { "utc" }));
        self.add("-boot", "menu=off,strict=on");
        // Make QEMU pause instead of exiting when the guest powers off or panics. A daemon that was not
        // connected at the time can then still learn why the guest stopped.
        self.add("-action", "shutdown=pause,panic=pause");

        self.add("-fw_cfg", format!("name=opt/io.holdfast/name,string={name}"));
        self.add("-fw_cfg", format!("name=opt/io.holdfast/generation,string={}", launch.generation));
    }

    fn sockets(&mut self) {
        for (id, path) in [("qmp", MONITOR), ("host", HOST_MONITOR)] {
            self.add("-chardev", format!("socket,id={id},path={path},server=on,wait=off"));
            self.add("-mon", format!("chardev={id},mode=control"));
        }
        self.add(
            "-chardev",
            format!("socket,id=console,path={CONSOLE},server=on,wait=off,logfile={CONSOLE_LOG},logappend=on"),
        );
        self.add("-serial", "chardev:console");
        self.add("-vnc", format!("unix:{SCREEN},lossy=on"));
        self.add("-chardev", format!("socket,id=agent,path={AGENT},server=on,wait=off"));
    }

    /// Adds the devices that every VM has, at fixed addresses.
    fn fixed_devices(&mut self) {
        self.device("VGA,id=screen,bus=pcie.0,addr=0x1");
        self.device("qemu-xhci,id=usb,bus=pcie.0,addr=0x2");
        // Add a tablet, which reports absolute positions. Without one, the VM's screen in a browser shows two
        // mouse pointers.
        self.device("usb-tablet,id=tablet,bus=usb.0,port=1");
        self.device("virtio-serial-pci,id=serial,bus=pcie.0,addr=0x3");
        self.device("virtserialport,bus=serial.0,nr=1,chardev=agent,name=org.qemu.guest_agent.0");
        self.add("-object", "rng-random,id=entropy,filename=/dev/urandom");
        self.device("virtio-rng-pci,id=rng,rng=entropy,bus=pcie.0,addr=0x4");
        self.device("virtio-balloon-pci,id=balloon,bus=pcie.0,addr=0x5");
        self.device("i6300esb,id=watchdog,bus=pcie.0,addr=0x6");
        self.device("pvpanic,id=panic");
    }

    /// Adds a hot-plug port for one device. The port reserves no I/O port space, which is scarce on a PC.
    fn port(&mut self, kind: &str, number: u8, place: u8) {
        let device = FIRST_PORT_DEVICE + place / 8;
        let function = place % 8;
        self.device(format!(
            "pcie-root-port,id={kind}-port{number},chassis={chassis},port={place},bus=pcie.0,\
             addr={device:#x}.{function},multifunction=on,io-reserve=0",
            chassis = place + 1,
        ));
    }

    /// Adds the port of an interface in a slot without a hot-plug port. On the root bus itself, the guest would find
    /// that adapter before all others, and number it first.
    fn fixed_port(&mut self, slot: u8) {
        let place = DISK_PORTS + slot;
        self.device(format!(
            "pcie-root-port,id=net-port{slot},chassis={chassis},port={place},bus=pcie.0,addr={device:#x},\
             hotplug=off,io-reserve=0",
            chassis = place + 1,
            device = FIRST_ADAPTER_DEVICE + slot,
        ));
    }

    /// Adds the SAS controllers that the disks need, and the SATA controllers beyond the board's own.
    fn shared_controllers(&mut self, disks: &[LaunchDisk]) {
        let sas = disks.iter().filter(|disk| disk.settings.bus == DiskBus::LsiSas);
        for number in BTreeSet::from_iter(sas.map(|disk| disk.slot / SAS_PORTS)) {
            self.device(format!(
                "mptsas1068,id=sas{number},bus=pcie.0,addr={:#x}",
                FIRST_SAS_DEVICE + number
            ));
        }
        let sata = disks.iter().filter(|disk| disk.settings.bus == DiskBus::Sata);
        let needed: BTreeSet<u8> = sata.filter_map(|disk| Some(additional_sata_port(disk.slot)?.0)).collect();
        for number in needed {
            self.device(format!(
                "ich9-ahci,id=sata{number},bus=pcie.0,addr={:#x}",
                FIRST_SATA_DEVICE + number
            ));
        }
    }

    /// Adds a CD-ROM drive. Its read errors are reported to the guest, because an ejected medium must not pause the guest.
    fn cdrom(&mut self, drive: usize, medium: &Medium, boot_index: Option<usize>) {
        let bus = format!("ide.{}", usize::from(BOARD_SATA_DISKS) + drive);
        let node = cdrom_node_name(drive);
        let mut device = json!({ "driver": "ide-cd", "id": cdrom_id(drive), "bus": bus, "serial": node });
        if let Medium::Image { export, .. } = medium {
            self.add("-blockdev", cdrom_node(drive, export).to_string());
            device["drive"] = node.into();
        }
        if let Some(index) = boot_index {
            device["bootindex"] = index.into();
        }
        self.device(device.to_string());
    }

    fn disk(&mut self, disk: &LaunchDisk, boot_index: Option<usize>) {
        let connection = connection_name(disk, 0);
        self.add("-blockdev", connection_node(disk, &connection).to_string());
        self.add("-blockdev", disk_node(disk, &connection).to_string());
        if let Some((_, controller)) = own_controller(disk) {
            self.device(controller.to_string());
        }
        self.device(disk_device(disk, boot_index).to_string());
    }

    fn interface(&mut self, launch: &Launch, interface: &LaunchInterface, boot_index: Option<usize>) {
        if interface.settings.model.is_hot_pluggable() && interface.slot >= HOT_PLUG_INTERFACES {
            self.fixed_port(interface.slot);
        }
        let netdev = netdev(launch, interface);
        self.add("-netdev", key_value_options(netdev["type"].as_str().unwrap_or_default(), &netdev));
        self.device(interface_device(interface, boot_index).to_string());
    }
}
