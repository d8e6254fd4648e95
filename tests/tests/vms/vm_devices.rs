//! Tests configuration changes on a running guest. Disks and interfaces can be hot-plugged, migrated and
//! removed. Other changes apply at the next start.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::nbd::Client;
use holdfast_tests::process::{ChildGuard, binary, target_dir};
use holdfast_tests::until;
use holdfast_tests::vms::HeartbeatReader;
use holdfast_tests::wait::LIMIT;
use serde_json::{Value, json};
use std::fs::Permissions;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

/// Adds a disk of 64 MiB (131072 sectors) and an interface to a running VM, migrates it, and removes them again. The guest
/// writes `kept` to that disk, whose first byte is thus 0x6b. `guest` runs a command on the VM's console.
#[test]
fn disks_and_interfaces_are_hot_plugged() {
    let cluster = Cluster::start(2);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);
    let mut pulse = HeartbeatReader::connect(&cluster, home, "web");
    let first = pulse.wait_newer_than(0);
    let guest = |command: &str| cluster.type_into("web", 1, &format!("{command}\n"));
    let mac = "52:54:00:12:34:56";

    cluster.cli(1, &["vm", "disk", "add", "web", "--size", "64M"]);
    cluster.cli(2, &["vm", "interface", "add", "web", "user", "--mac", mac]);
    until("the guest has them", LIMIT, || {
        let has = guest("cat /sys/block/vdb/size /sys/class/net/eth1/address");
        has.contains("131072") && has.contains(mac)
    });
    guest("echo ke''pt >/dev/vdb; sync");

    // Migrate the VM with its hot-plugged devices. This succeeds only if the target QEMU gets the same
    // devices at the same addresses.
    cluster.cli(1, &["vm", "migrate", "web"]);
    assert_eq!(cluster.wait_vm_runs("web", Some(home)), 3 - home);
    assert!(guest("head -n 1 /dev/vdb").contains("kept"));
    let said = cluster.refused(1, &["volume", "rm", "web-2", "--yes"]);
    assert!(said.contains("the disk of virtual machine web"), "{said}");

    keep_devices_that_the_guest_holds(&cluster, mac);

    // Remove the hot-plugged devices. The VM has migrated, so this must work on a daemon that did not add
    // them.
    cluster.cli(1, &["vm", "disk", "rm", "web", "web-2"]);
    cluster.cli(1, &["vm", "interface", "rm", "web", mac]);
    let left = guest("ls /sys/block /sys/class/net");
    assert!(left.contains("vda") && !left.contains("vdb") && !left.contains("eth1"), "{left}");
    let vm = cluster.vm("web");
    assert_eq!(
        (vm["disks"].as_array().map(Vec::len), vm["interfaces"].as_array().map(Vec::len)),
        (Some(1), Some(1))
    );

    // The detached volume keeps its data and is available to any client.
    let volume = cluster.nbd(1).replace("demo", "web-2");
    holdfast_tests::succeed(
        "qemu-io",
        &["-f", "raw", "-c", "read -P 0x6b 0 1", "-c", "write 4k 4k", &volume],
    );

    cluster.cli(1, &["vm", "disk", "add", "web", "--volume", "web-2"]);
    until("the guest has it again", LIMIT, || guest("head -n 1 /dev/vdb").contains("kept"));
    let said = cluster.run(1, "vm disk rm web web-2 --delete --yes");
    assert!(said.contains("Volume web-2 is deleted. It stays in the bin"), "{said}");
    let volumes = cluster.json(1, &["volume", "ls"]);
    assert!(volumes.as_array().expect("a list").iter().all(|v| v["name"] != "web-2"), "{volumes}");

    // Memory and CPU changes apply at the next start.
    cluster.cli(1, &["vm", "set", "web", "--memory", "192M", "--cpus", "2", "--priority", "7"]);
    let vm = cluster.vm("web");
    let mib = |value: &Value| value.as_u64().map(|bytes| bytes >> 20);
    assert_eq!(
        (mib(&vm["memory"]), mib(&vm["pending_config"]["memory"]), &vm["priority"]),
        (Some(128), Some(192), &7.into())
    );
    assert!(guest("nproc").contains("\n1\r"));

    cluster.cli(1, &["vm", "stop", "web"]);
    until("it has ended", LIMIT, || cluster.vm("web")["state"] == "stopped");
    cluster.cli(1, &["vm", "start", "web"]);
    assert_eq!(pulse.wait_newer_than(first.generation + 1).corrupt_blocks, 0);
    assert!(guest("nproc").contains("\n2\r"));
    assert_eq!(
        (mib(&cluster.vm("web")["memory"]), &cluster.vm("web")["pending_config"]),
        (Some(192), &Value::Null)
    );

    for (case, reason) in [
        (vec!["vm", "disk", "rm", "web", "web"], "a virtual machine has 1 to 16 disks, not 0"),
        (vec!["vm", "disk", "rm", "web", "demo"], "virtual machine web has no disk demo"),
        (vec!["vm", "disk", "add", "web"], "specify --size to create it"),
        (vec!["vm", "disk", "add", "web", "--volume", "demo", "--size", "1G"], "already exists"),
        (vec!["vm", "disk", "add", "web", "--volume", "image-tiny"], "is the image tiny"),
        (vec!["vm", "interface", "add", "web", "lan"], "there is no network named 'lan'"),
        (vec!["vm", "interface", "rm", "web", "52:54"], "invalid MAC address"),
        (vec!["vm", "set", "web", "--cdrom", "none"], "there is no image named 'none'"),
        (vec!["vm", "set", "web", "--memory", "900T"], "no host has 900 TiB of memory"),
        (vec!["vm", "set", "web", "--cpus", "999"], "a virtual machine has 1 to 255 processors, not 999"),
    ] {
        let said = cluster.refused(1, &case);
        assert!(said.contains(reason), "{case:?}: {said}");
    }
}

/// Withdraws the removal of the disk `web-2` and of an interface, which the guest holds because it has masked the ACPI
/// event for hot-plugging. It then honours the requests after all.
fn keep_devices_that_the_guest_holds(cluster: &Cluster, mac: &str) {
    const EVENT: &str = "/sys/firmware/acpi/interrupts/gpe01";
    let guest = |command: &str| cluster.type_into("web", 1, &format!("{command}\n"));
    let withdraw = |removal: &str, has_begun: &dyn Fn() -> bool, way_back: &str| {
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| cluster.refused(1, &Vec::from_iter(removal.split(' '))));
            until("the guest is asked", LIMIT, has_begun);
            assert!(cluster.run(1, "vm show web").contains(way_back));
            cluster.run(1, way_back);
            waiting.join().expect("the removal is refused");
        });
    };
    let has_link = || guest("echo link=$(cat /sys/class/net/eth1/carrier)").contains("link=1");
    let before = cluster.vm("web")["disks"].clone();
    guest(&format!("ip link set eth1 up; echo mask >{EVENT}"));
    until("the interface has a link", LIMIT, has_link);

    let is_asked = || guest(&format!("cat {EVENT}")).contains("STS");
    withdraw("vm disk rm web web-2 --delete --yes", &is_asked, "vm disk add web --volume web-2");
    let way_back = format!("vm interface add web user --mac {mac}");
    withdraw(&format!("vm interface rm web {mac}"), &|| !has_link(), &way_back);
    until("the link is back", LIMIT, has_link);

    // The kernel reports each disk that it finds.
    guest(&format!("dmesg -c >/dev/null; echo unmask >{EVENT}"));
    until("the disk is plugged in again", LIMIT, || guest("dmesg").contains("[vdb]"));
    until("the guest has both devices", LIMIT, || {
        let has = guest("head -n 1 /dev/vdb; cat /sys/class/net/eth1/address");
        has.contains("kept") && has.contains(mac)
    });
    until("the disks are as before", LIMIT, || cluster.vm("web")["disks"] == before);
}

/// The guest must see its second virtio disk, two processors, and two e1000e adapters, whose PCI device ID is 0x10d3. QEMU
/// is asked about the SATA disks and the CD-ROMs.
#[test]
fn a_vm_that_is_created_with_two_of_every_device_boots_and_so_does_its_clone() {
    let cluster = Cluster::start(1);
    cluster.add_image();
    cluster.cli(1, &["image", "add", "installer", &make_cdrom(&cluster)]);

    let disk = |bus| json!({ "size": 8 << 20, "bus": bus });
    let interface = |model| json!({ "network": "user", "model": model });
    let request = json!({
        "name": "web", "image": "tiny", "memory": 128 << 20, "cpus": 2, "cdroms": ["tiny", "installer"],
        "disks": (["virtio", "sata", "sata"].map(disk)),
        "networks": ["user", "user"], "interfaces": (["e1000e", "e1000e"].map(interface)),
    });
    cluster.post(1, "/v1/vms", &request).expect("the VM is created");

    let assert_has_all = |name: &str| {
        cluster.wait_vm_runs(name, None);
        // The guest has no drivers for SATA and e1000e, so it can only list that hardware.
        let list = "ls /sys/block; cat /sys/class/net/*/address /sys/bus/pci/devices/*/device; nproc\n";
        let seen = cluster.type_into(name, 1, list);
        assert!(
            seen.contains("vdb") && seen.matches("0x10d3").count() == 2 && seen.contains("\n2\r"),
            "{seen}"
        );

        let vm = cluster.vm(name);
        assert!(
            (0..2).all(|n| seen.contains(vm["interfaces"][n]["mac"].as_str().expect("a text"))),
            "{seen}"
        );
        let drives = ask_qemu(&cluster, 1, "query-block").to_string();
        assert!(drives.contains("drive-disk2") && drives.contains("drive-disk3"), "{drives}");
        assert!(has_cdrom(&cluster, 1, "tiny") && has_cdrom(&cluster, 1, "installer"), "{drives}");
    };

    assert_has_all("web");
    cluster.run(1, "vm stop web");
    until("it has ended", LIMIT, || cluster.vm("web")["state"] == "stopped");
    cluster.run(1, "vm clone web copy");
    cluster.run(1, "vm start copy");
    assert_has_all("copy");
}

#[test]
fn the_reason_why_qemu_refuses_its_command_line_is_shown_and_the_vm_starts_once_it_is_gone() {
    // This wrapper gives the real QEMU the arguments in a file, too.
    let folder = tempfile::tempdir().expect("a folder");
    let wrapper = folder.path().join("qemu-system-x86_64");
    let arguments = folder.path().join("arguments");
    let script =
        format!("#!/bin/sh\nexec /usr/bin/qemu-system-x86_64 \"$@\" $(cat {})\n", arguments.display());
    std::fs::write(&arguments, "").and_then(|()| std::fs::write(&wrapper, script)).expect("two files");
    std::fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).expect("it is ours");
    let path = format!("{}:{}", folder.path().display(), std::env::var("PATH").expect("there is a path"));
    let cluster = Cluster::with(Options { environment: vec![("PATH".into(), path)], ..Options::new(1) });
    cluster.add_idle_image();

    std::fs::write(&arguments, "-device teleporter").expect("a file");
    let reason = "'teleporter' is not a valid device model name";
    let run = ["vm", "run", "tiny", "db", "--memory", "128M", "--network", "user", "--network", "user"];
    for said in
        [cluster.refused(1, &run), cluster.run(1, "vm ls"), cluster.refused(1, &["vm", "start", "db"])]
    {
        assert!(said.contains("its last start failed on host-1") && said.contains(reason), "{said}");
    }
    cluster.wait_alarm(1, "vm-crashing", reason);

    // The refusal does not count against a later start, which only waits.
    cluster.run(1, "vm stop db");
    until("it has ended", LIMIT, || cluster.vm("db")["state"] == "stopped");
    std::fs::write(&arguments, "").expect("a file");
    cluster.run(1, "host maintenance on host-1");
    let said = cluster.run(1, "vm start db");
    assert!(said.contains("is pending") && !said.contains(reason), "{said}");
    cluster.run(1, "host maintenance off host-1");
    cluster.wait_vm_runs("db", None);
    assert_eq!(cluster.vm("db")["reason"], Value::Null);
}

pub(crate) fn ask_qemu(cluster: &Cluster, host: usize, query: &str) -> Value {
    tell_qemu(cluster, host, query, json!({}))
}

/// Sends a command to the only QEMU of a host, over the monitor that the daemon leaves free.
fn tell_qemu(cluster: &Cluster, host: usize, command: &str, arguments: Value) -> Value {
    let request = json!({ "execute": command, "arguments": arguments, "id": 1 });
    let processes = std::fs::read_dir(cluster.dir(host).join("vms")).expect("the host has run a VM");
    let monitor = processes.flatten().find_map(|process| {
        // The full path may be too long for a socket address.
        let folder = std::fs::File::open(process.path()).ok()?;
        UnixStream::connect(format!("/proc/self/fd/{}/host.sock", folder.as_raw_fd())).ok()
    });
    let mut monitor = monitor.expect("a QEMU runs");
    monitor.set_read_timeout(Some(LIMIT)).expect("a socket");
    writeln!(monitor, "{}{request}", json!({ "execute": "qmp_capabilities" })).expect("QEMU reads");
    let mut answers = serde_json::Deserializer::from_reader(BufReader::new(monitor))
        .into_iter::<Value>()
        .map_while(Result::ok);
    answers.find(|answer| answer["id"] == 1).expect("QEMU answers")["return"].take()
}

fn has_cdrom(cluster: &Cluster, host: usize, image: &str) -> bool {
    ask_qemu(cluster, host, "query-block").to_string().contains(&format!("image-{image}"))
}

/// Creates a bootable ISO of the `tiny` system, with `from=cdrom` on its kernel command line. Returns the
/// path.
fn make_cdrom(cluster: &Cluster) -> String {
    let at = |name: &str| cluster.folder().join(name).to_string_lossy().into_owned();
    let folder = at("cd");
    let iso = at("cd.iso");
    let tiny = target_dir().join("images/tiny.img").to_string_lossy().into_owned();
    std::fs::create_dir(&folder).expect("the folder can be written");
    holdfast_tests::succeed("mcopy", &["-i", &tiny, "::vmlinuz", "::initramfs", "::syslinux.cfg", &folder]);
    let menu = std::fs::read_to_string(at("cd/syslinux.cfg")).expect("it has a menu");
    let menu = menu.replace("APPEND", "APPEND from=cdrom");
    std::fs::write(at("cd/isolinux.cfg"), menu).expect("the folder can be written");
    for file in ["/usr/lib/ISOLINUX/isolinux.bin", "/usr/lib/syslinux/modules/bios/ldlinux.c32"] {
        holdfast_tests::succeed("cp", &[file, &folder]);
    }
    let boot = "-b isolinux.bin -c boot.cat -no-emul-boot -boot-load-size 4 -boot-info-table -l -quiet -o";
    let line: Vec<&str> = boot.split(' ').chain([&*iso, &folder]).collect();
    holdfast_tests::succeed("genisoimage", &line);
    iso
}

/// The installer's kernel has `from=cdrom` in its command line, which shows where the guest has booted from.
/// `--compatible` gives the VM a SATA disk and an e1000e adapter, whose PCI device ID is 0x10d3. Both are later changed to
/// virtio.
#[test]
fn a_vm_is_installed_from_a_cdrom_and_boots_from_its_disk_from_then_on() {
    let mut cluster = Cluster::start(1);
    cluster.add_image();
    cluster.cli(1, &["image", "add", "installer", &make_cdrom(&cluster)]);
    let install =
        ["vm", "install", "new", "--cdrom", "installer", "--disk", "32M", "--memory", "128M", "--compatible"];
    cluster.cli(1, &install);

    let guest = |command: &str| cluster.type_into("new", 1, &format!("{command}\n"));
    assert!(guest("cat /proc/cmdline").contains("from=cdrom"), "its disk is empty");
    assert!(
        guest("cat /sys/bus/pci/devices/*/device").contains("0x10d3"),
        "a network interface that every system knows"
    );

    let restart = |while_off: &dyn Fn()| {
        cluster.cli(1, &["vm", "stop", "new"]);
        until("it has ended", LIMIT, || cluster.vm("new")["state"] == "stopped");
        while_off();
        cluster.cli(1, &["vm", "start", "new"]);
    };

    // Simulate an installer by writing a bootable system to the disk.
    let tiny = target_dir().join("images/tiny.img").to_string_lossy().into_owned();
    let volume = cluster.nbd(1).replace("demo", "new");
    restart(&|| {
        cluster.run(1, "vm disk add new --size 8M --bus sata");
        drop(holdfast_tests::succeed(
            "qemu-img",
            &["convert", "-n", "-f", "raw", "-O", "raw", &tiny, &volume],
        ))
    });
    assert!(
        !guest("cat /proc/cmdline").contains("from=cdrom"),
        "the CD-ROM is still there, and its disk is first"
    );

    let said = cluster.refused(1, &["vm", "disk", "rm", "new", "new-2", "--delete", "--yes"]);
    assert!(said.contains("uses sata, so it stays") && said.contains("goes to the recycle bin"), "{said}");
    assert!(said.contains("run `holdfast vm disk add new --volume new-2`"), "{said}");
    assert!(
        cluster
            .refused(1, &["vm", "disk", "add", "new", "--volume", "new-2", "--bus", "virtio"])
            .contains("omit --bus")
    );

    cluster.cli(1, &["vm", "set", "new", "--boot", "cdrom,disk"]);
    let mac = cluster.vm("new")["interfaces"][0]["mac"].as_str().expect("an address").to_owned();
    cluster.run(1, &format!("vm interface set new {mac} --model virtio"));
    assert!(cluster.run(1, "vm disk set new new --bus virtio").contains("sata, virtio at the next start"));

    restart(&|| {});
    assert!(cluster.run(1, "bin ls").contains("new-2"));
    let devices = guest("cat /sys/bus/pci/devices/*/device; ls /sys/block");
    assert!(!devices.contains("0x10d3") && devices.contains("vda"), "{devices}");
    assert!(guest("cat /proc/cmdline").contains("from=cdrom"));

    let remove = ["image", "rm", "installer", "--yes"];
    assert!(cluster.refused(1, &remove).contains("is a CD-ROM of virtual machine new"));
    cluster.run(1, "vm set new --cdrom tiny");
    assert!(has_cdrom(&cluster, 1, "tiny") && !has_cdrom(&cluster, 1, "installer"));

    // A guest ejects a medium by opening the tray.
    let is_open = || ask_qemu(&cluster, 1, "query-block").to_string().contains(r#""tray_open":true"#);
    tell_qemu(&cluster, 1, "blockdev-open-tray", json!({ "id": "drive-cdrom0", "force": true }));
    assert!(is_open());
    cluster.run(1, "vm set new --cdrom tiny");
    assert!(!is_open() && has_cdrom(&cluster, 1, "tiny"));

    let history = cluster.run(1, "events --vm new");
    for value in ["boot order to cdrom and disk", "model virtio", "bus to virtio for disk new"] {
        assert!(history.contains(value), "{history}");
    }
    assert!(cluster.refused(1, &["events", "--vm", "typo"]).contains("does not exist"));

    // A new daemon knows which medium the guest has, and can eject it.
    cluster.kill(1);
    cluster.start_host(1);
    until("the daemon has adopted the VM", LIMIT, || {
        cluster.try_json(1, &["vm", "show", "new"]).is_some_and(|vm| vm["state"] == "running")
    });
    assert!(has_cdrom(&cluster, 1, "tiny"));
    until("the CD-ROM is ejected", LIMIT, || {
        cluster.try_cli(1, &["vm", "set", "new", "--no-cdrom"]).is_ok() && !has_cdrom(&cluster, 1, "tiny")
    });
    until("it can be removed", LIMIT, || cluster.try_cli(1, &remove).is_ok());
}

/// The guest sets a UEFI variable to `kept`, which must reach the volume `web-uefi`. The VM then runs on three hosts in
/// turn: `home`, `other` and `left`. The screen works if it answers with the greeting of VNC (RFB).
#[test]
fn uefi_variables_follow_a_vm_and_its_screen_is_visible() {
    let mut cluster = Cluster::start(3);
    cluster.add_image();
    // Give the VM 256 MiB instead of the usual 128 MiB, because UEFI firmware needs additional memory to load
    // a kernel.
    cluster.cli(1, &["vm", "create", "tiny", "web", "--memory", "256M"]);
    cluster.run(1, "vm set web --uefi");
    cluster.run(1, "vm start web");
    let home = cluster.wait_vm_runs("web", None);
    let mut pulse = HeartbeatReader::connect(&cluster, home % 3 + 1, "web");
    let first = pulse.wait_newer_than(0);

    let variable = "/sys/firmware/efi/efivars/Holdfast-7fd0ad63-7c3e-4f6b-8f0c-2a6f7f3f9a11";
    let mount = "modprobe efivarfs; mount -t efivarfs none /sys/firmware/efi/efivars";
    let set = format!("{mount} && printf '\\007\\000\\000\\000ke''pt' >{variable} && echo \"is\" set\n");
    assert!(cluster.type_into("web", 1, &set).contains("is set"));

    let mut volume =
        Client::connect(cluster.address(home % 3 + 1), "web-uefi", LIMIT).expect("it may be read");
    until("they are kept", LIMIT, || {
        let bytes = volume.read(0, volume.size() as usize).expect("a read");
        bytes.windows(4).any(|window| window == b"kept")
    });

    // Every move must keep the generation ID, and a CD-ROM that the running guest got.
    cluster.run(1, "vm set web --cdrom tiny");
    let generation_id = cluster.vm("web")["generation_id"].clone();
    let assert_kept = |cluster: &Cluster, host| {
        assert_eq!(ask_qemu(cluster, host, "query-vm-generation-id")["guid"], generation_id);
        assert!(has_cdrom(cluster, host, "tiny"));
    };
    assert_kept(&cluster, home);

    // The UEFI variable must survive two moves of the VM: a live migration, and then a restart after a power
    // cut. For the restart, the new host must load the variables from the volume `web-uefi`.
    cluster.cli(1, &["vm", "migrate", "web"]);
    let other = cluster.wait_vm_runs("web", Some(home));
    let count = pulse.latest().map(|beat| beat.count);
    until("the guest goes on writing", LIMIT, || pulse.latest().map(|beat| beat.count) > count);
    assert_eq!(
        pulse.latest().map(|beat| (beat.generation, beat.corrupt_blocks)),
        Some((first.generation, 0))
    );

    // Open the screen through a host that does not run the VM.
    let mut viewer = Command::new(binary());
    viewer.args(["vm", "screen", "web", "--dir"]).arg(cluster.dir(home)).stdout(Stdio::piped());
    let mut viewer = ChildGuard(viewer.spawn().expect("it runs"));
    let mut said = String::new();
    BufReader::new(viewer.0.stdout.take().expect("it is piped")).read_line(&mut said).expect("it says where");
    let address = said.split(' ').find(|word| word.starts_with("127.0.0.1:")).expect("an address");

    let mut hello = [0; 12];
    TcpStream::connect(address).and_then(|mut screen| screen.read_exact(&mut hello)).expect("a screen");
    assert_eq!(&hello, b"RFB 003.008\n");

    assert_kept(&cluster, other);
    cluster.cut_power(other);
    let left = cluster.wait_vm_runs("web", Some(other));
    HeartbeatReader::connect(&cluster, left, "web").wait_newer_than(first.generation);
    let read = format!("{mount}; cat {variable}\n");
    assert!(cluster.type_into("web", left, &read).contains("kept"));
    assert_kept(&cluster, left);

    cluster.cli(left, &["vm", "rm", "web", "--force", "--yes"]);
    let volumes = cluster.json(left, &["volume", "ls"]);
    assert_eq!(volumes.as_array().map(Vec::len), Some(2), "the test's own, and the image: {volumes}");
}
