//! A [`Launch`] as QEMU's arguments.
//!
//! The same launch gives the same hardware at the same addresses on every host, which migration needs, and a device
//! that comes or goes moves no other. Sockets and files are named as they lie in the process's own working folder.
//!
//! Source: qemu(1), docs/pcie.txt and qapi/block-core.json of QEMU 7.2.

use crate::{Boot, Firmware, Launch, LaunchDisk, LaunchInterface, LaunchNetwork, mac_text, uuid_text};
use alloc::{
    borrow::ToOwned,
    format,
    string::{String, ToString},
    vec::Vec,
};
use serde_json::{Value, json};

/// The socket of QEMU's monitor.
pub const MONITOR: &str = "qmp.sock";
/// The socket of a second monitor, for who ends the machine with its host: a socket serves one client, and the daemon has the first.
pub const HOST_MONITOR: &str = "host.sock";
/// The socket of the guest's first serial port.
pub const CONSOLE: &str = "console.sock";
/// What the guest wrote to its first serial port.
pub const CONSOLE_LOG: &str = "console.log";
/// The socket of the guest's screen, which speaks VNC.
pub const SCREEN: &str = "vnc.sock";
/// The variables of the guest's UEFI.
pub const VARIABLES: &str = "variables.fd";
/// The socket of the agent in the guest.
pub const AGENT: &str = "agent.sock";

/// The folder, beside those of the processes, with the socket at which all of them have their disks.
pub const DISKS_DIR: &str = "disks";
/// That socket, which speaks NBD.
pub const DISKS: &str = "nbd.sock";

/// How long QEMU waits for a disk that does not answer, at its start and later: for good. A guest is not told of an
/// outage of its storage, it waits.
const DISK_TIMEOUT_SECONDS: u32 = 10 * 365 * 24 * 3600;
/// Places for disks that can be plugged in while the guest runs.
const DISK_PORTS: u8 = 16;
/// The same for network interfaces.
const INTERFACE_PORTS: u8 = 8;
/// The device on the root bus that holds the first ports, eight to a device. What is below is on the board for good.
const FIRST_PORT_DEVICE: u8 = 0x10;

/// QEMU's arguments, without its name.
pub fn command_line(launch: &Launch) -> Vec<String> {
    let mut line = Arguments(Vec::new());
    line.board(launch);
    line.sockets();
    line.fixed_devices();
    for port in 0..DISK_PORTS {
        line.port("disk", port, port);
    }
    for port in 0..INTERFACE_PORTS {
        line.port("net", port, DISK_PORTS + port);
    }
    for (position, disk) in launch.disks.iter().enumerate() {
        line.disk(disk, boot_index(launch, Boot::Disk(position)));
    }
    for (position, interface) in launch.interfaces.iter().enumerate() {
        line.interface(interface, boot_index(launch, Boot::Interface(position)));
    }
    if launch.incoming {
        line.flag("-S");
        line.add("-incoming", "defer");
    }
    line.0
}

/// QEMU's name of a disk.
pub fn node_name(disk: &LaunchDisk) -> String {
    format!("{}{}", if disk.cdrom { "cdrom" } else { "disk" }, disk.slot)
}

/// QEMU's name of a disk's connection: the disk has another one each time that it has grown.
pub fn connection_name(disk: &LaunchDisk, number: u64) -> String {
    format!("{}-nbd{number}", node_name(disk))
}

/// The connection of a disk, as `blockdev-add` takes it.
pub fn connection_node(disk: &LaunchDisk, name: &str) -> Value {
    json!({
        "driver": "nbd",
        "node-name": name,
        "server": { "type": "unix", "path": format!("../{DISKS_DIR}/{DISKS}") },
        "export": disk.export,
        "read-only": disk.read_only || disk.cdrom,
        "discard": "unmap",
        "open-timeout": DISK_TIMEOUT_SECONDS,
        "reconnect-delay": DISK_TIMEOUT_SECONDS,
    })
}

/// A disk over that connection, as `blockdev-add` and `blockdev-reopen` take it. QEMU knows the size that its connection found; a disk
/// that grows gets another connection.
pub fn disk_node(disk: &LaunchDisk, connection: &str) -> Value {
    json!({
        "driver": "raw",
        "node-name": node_name(disk),
        "file": connection,
        "read-only": disk.read_only || disk.cdrom,
        "discard": "unmap",
    })
}

/// A disk's device, as `device_add` takes it.
pub fn disk_device(disk: &LaunchDisk, boot_index: Option<usize>) -> Value {
    let (slot, node) = (disk.slot, node_name(disk));
    let (driver, bus) = match (disk.cdrom, disk.sata) {
        (true, _) => ("ide-cd", format!("ide.{slot}")),
        (_, true) => ("ide-hd", format!("ide.{slot}")),
        _ => ("virtio-blk-pci", format!("disk-port{slot}")),
    };
    let mut device = json!({
        "driver": driver,
        "id": disk_id(disk),
        "bus": bus,
        "drive": node,
        "serial": disk.serial,
        "werror": "stop",
        "rerror": "stop",
    });
    if let Some(index) = boot_index {
        device["bootindex"] = index.into();
    }
    device
}

/// QEMU's name of a disk's device.
pub fn disk_id(disk: &LaunchDisk) -> String {
    format!("drive-{}", node_name(disk))
}

/// QEMU's name of an interface's device.
pub fn interface_id(interface: &LaunchInterface) -> String {
    format!("interface{}", interface.slot)
}

/// What an interface is connected with, as `netdev_add` takes it.
pub fn netdev(interface: &LaunchInterface) -> Value {
    let id = netdev_id(interface);
    match &interface.network {
        LaunchNetwork::User { is_open } => json!({ "type": "user", "id": id, "restrict": !is_open }),
        LaunchNetwork::Tap { name, .. } => {
            json!({ "type": "tap", "id": id, "ifname": name, "script": "no", "downscript": "no" })
        }
    }
}

/// QEMU's name of that.
pub fn netdev_id(interface: &LaunchInterface) -> String {
    format!("net{}", interface.slot)
}

/// An interface's device, as `device_add` takes it.
pub fn interface_device(interface: &LaunchInterface, boot_index: Option<usize>) -> Value {
    let mut device = json!({
        "driver": if interface.e1000e { "e1000e" } else { "virtio-net-pci" },
        "id": interface_id(interface),
        "bus": format!("net-port{}", interface.slot),
        "netdev": netdev_id(interface),
        "mac": mac_text(interface.mac),
    });
    match boot_index {
        Some(index) => device["bootindex"] = index.into(),
        // A program to boot over the network is there only for who does.
        None => device["romfile"] = "".into(),
    }
    device
}

/// Flat options in the old way of writing them, for those of QEMU's options that take no JSON.
fn key_value_options(kind: &str, options: &Value) -> String {
    let options = options.as_object().into_iter().flatten().filter(|(key, _)| *key != "type");
    let text = |given: &Value| match given {
        Value::Bool(is_on) => if *is_on { "on" } else { "off" }.to_owned(),
        Value::String(text) => escape_commas(text),
        other => other.to_string(),
    };
    options.fold(kind.to_owned(), |all, (key, given)| format!("{all},{key}={}", text(given)))
}

/// When something is booted from, counted from 1.
fn boot_index(launch: &Launch, device: Boot) -> Option<usize> {
    match device {
        Boot::Disk(position) if launch.boot.is_empty() => Some(position + 1),
        _ => launch.boot.iter().position(|b| *b == device).map(|i| i + 1),
    }
}

/// A text as a value within one of QEMU's options, where a comma ends a value unless it stands twice.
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

    /// Processors, memory, firmware, and what the process may do on the host.
    fn board(&mut self, launch: &Launch) {
        let name = escape_commas(&launch.name);
        self.add("-msg", "timestamp=on");
        self.add("-name", format!("guest={name},process=vm-{name},debug-threads=on"));
        self.add("-uuid", uuid_text(launch.uuid));
        self.flag("-nodefaults");
        self.flag("-no-user-config");
        self.add("-sandbox", "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny");
        let machine = if launch.machine.is_empty() { "q35" } else { &launch.machine };
        let mut machine = format!("{},vmport=off", escape_commas(machine));
        if let Firmware::Uefi { code, .. } = &launch.firmware {
            let code = escape_commas(code);
            self.add("-blockdev", format!("driver=file,node-name=firmware,read-only=on,filename={code}"));
            self.add("-blockdev", format!("driver=file,node-name=variables,filename={VARIABLES}"));
            machine.push_str(",pflash0=firmware,pflash1=variables");
        }
        self.add("-machine", machine);
        if launch.kvm {
            self.add("-accel", "kvm");
            self.add("-cpu", "host");
        } else {
            self.add("-accel", "tcg,thread=multi");
            // Emulated page tables of five levels cost time and help nobody.
            self.add("-cpu", "max,la57=off");
        }
        self.add("-smp", format!("{}", launch.cpus));
        // Before version 9.0, QEMU loses writes of emulated processors in a migration, unless memory is no multiple of 256 KiB (its
        // commit 03bfc2188f06).
        self.add(
            "-m",
            match launch.kvm {
                true => format!("{}M", launch.memory_mib),
                false => format!("{}K", u64::from(launch.memory_mib) * 1024 + 8),
            },
        );
        self.add("-rtc", "base=utc,driftfix=slew");
        self.add("-boot", "menu=off,strict=on");
        // A guest that ended stays until somebody saw how, also when nobody listened at that time.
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
        self.add("-vnc", format!("unix:{SCREEN}"));
        self.add("-chardev", format!("socket,id=agent,path={AGENT},server=on,wait=off"));
    }

    /// What every machine has, at addresses that stay.
    fn fixed_devices(&mut self) {
        self.device("VGA,id=screen,bus=pcie.0,addr=0x1");
        self.device("qemu-xhci,id=usb,bus=pcie.0,addr=0x2");
        // A mouse that knows where it is: without it a screen in a browser has two pointers.
        self.device("usb-tablet,id=tablet,bus=usb.0,port=1");
        self.device("virtio-serial-pci,id=serial,bus=pcie.0,addr=0x3");
        self.device("virtserialport,bus=serial.0,nr=1,chardev=agent,name=org.qemu.guest_agent.0");
        self.add("-object", "rng-random,id=entropy,filename=/dev/urandom");
        self.device("virtio-rng-pci,id=rng,rng=entropy,bus=pcie.0,addr=0x4");
        self.device("virtio-balloon-pci,id=balloon,bus=pcie.0,addr=0x5");
        self.device("i6300esb,id=watchdog,bus=pcie.0,addr=0x6");
        self.device("pvpanic,id=panic");
    }

    /// A place for one device that can be plugged in. It reserves no I/O ports, of which a PC has too few.
    fn port(&mut self, kind: &str, number: u8, place: u8) {
        let (device, function) = (FIRST_PORT_DEVICE + place / 8, place % 8);
        self.device(format!(
            "pcie-root-port,id={kind}-port{number},chassis={chassis},port={place},bus=pcie.0,\
             addr={device:#x}.{function},multifunction=on,io-reserve=0",
            chassis = place + 1,
        ));
    }

    fn disk(&mut self, disk: &LaunchDisk, boot_index: Option<usize>) {
        let connection = connection_name(disk, 0);
        self.add("-blockdev", connection_node(disk, &connection).to_string());
        self.add("-blockdev", disk_node(disk, &connection).to_string());
        self.device(disk_device(disk, boot_index).to_string());
    }

    fn interface(&mut self, interface: &LaunchInterface, boot_index: Option<usize>) {
        let netdev = netdev(interface);
        self.add("-netdev", key_value_options(netdev["type"].as_str().unwrap_or_default(), &netdev));
        self.device(interface_device(interface, boot_index).to_string());
    }
}
