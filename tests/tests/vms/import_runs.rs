//! Imports that take several runs: warm ones, and those that continue after an interruption.

use crate::import_sources::{PLAN, assert_disk, assert_rows, count, report, shell, start_cluster};
use holdfast_tests::esxi::{Esxi, write_vm};
use holdfast_tests::process::{ChildGuard, binary, target_dir};
use holdfast_tests::se_sparse::{GRAIN_BYTES, Grain, write_snapshot};
use holdfast_tests::vms::HeartbeatReader;
use holdfast_tests::wait::{LIMIT, wait_for};
use holdfast_tests::{Cluster, pattern, run, succeed, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

/// A cluster, and an ESXi host with the VM `erp`.
struct Site {
    cluster: Cluster,
    esxi: Esxi,
    /// The command that imports the VM.
    import: String,
}

impl Site {
    fn new(disk_mib: u64) -> Self {
        let cluster = start_cluster(1);
        let esxi = Esxi::start(&cluster.folder().join("esxi"), cluster.address(1));
        write_vm(&esxi.datastores().join("store/erp"), "ERP", 1, disk_mib);
        let key = cluster.folder().join("key");
        fs::write(&key, esxi.private_key()).unwrap();
        let login = format!("--fingerprint {} --ssh-key {}", esxi.fingerprint(), key.display());
        let import = format!("vm import {} {login}", esxi.url("store"));
        Self { cluster, esxi, import }
    }

    /// Runs the import, and returns its output and the bytes that crossed the line.
    fn import(&self, options: &str) -> (String, u64) {
        let before = self.esxi.sent_bytes();
        let command =
            format!("{} --dir {} {}", binary().display(), self.cluster.dir(1).display(), self.import);
        let said = shell(self.cluster.folder(), &format!("{command} {options} 2>&1 || echo code $?"));
        (said, (self.esxi.sent_bytes() - before) as u64)
    }
}

/// Takes the snapshot with this number, after which the guest changes 1 % of its blocks. It zeroes or unmaps some of them.
fn add_snapshot(folder: &Path, number: u64, disk_bytes: u64) {
    let name = |number| if number == 0 { "vm.vmdk".to_owned() } else { format!("vm-{number:06}.vmdk") };
    let grains = disk_bytes / GRAIN_BYTES;
    let mut random = number;
    let changes = (0..grains / 100).map(|index| {
        random = pattern::next(random);
        let grain = random % grains;
        let change = match index % 20 {
            0 => Grain::Zeroed,
            1 => Grain::Unmapped,
            _ => Grain::Data(pattern::content(grain, 100 + number)),
        };
        (grain, change)
    });
    write_snapshot(&folder.join(name(number)), &folder.join(name(number - 1)), &Vec::from_iter(changes));
    shell(folder, &format!("sed -i s/{}/{}/ vm.vmx", name(number - 1), name(number)));
}

/// The VM runs while its folder has a swap file. It gets a second snapshot after the first warm run, and more memory and
/// another disk before the last run.
#[test]
fn the_last_run_of_a_warm_import_copies_only_the_newest_changes() {
    const DISK_BYTES: u64 = 128 << 20;
    let site = Site::new(DISK_BYTES >> 20);
    let cluster = &site.cluster;
    let erp = site.esxi.datastores().join("store/erp");
    shell(&erp, "touch vm.vswp; echo 'cleanShutdown = \"FALSE\"' >>vm.vmx");

    let (said, _) = site.import("--warm");
    assert!(said.contains("has no snapshot") && said.contains("code 1"), "{said}");
    add_snapshot(&erp, 1, DISK_BYTES);

    // The server runs without the right to read other people's files, so this stands for a lock.
    shell(
        &erp,
        "chown 12345 vm-flat.vmdk vm-000001-sesparse.vmdk; chmod 600 vm-flat.vmdk vm-000001-sesparse.vmdk",
    );
    let (said, _) = site.import("--warm");
    assert!(said.contains("ESXi locks") && said.contains("NFS") && count(cluster, "vm") == 0, "{said}");
    shell(&erp, "chmod 644 vm-flat.vmdk");

    let (said, _) = site.import("--warm --tag wave1 --name shop");
    assert!(said.contains("awaits last run") && !said.contains("code"), "{said}");
    let unfinished = cluster.vm("shop");
    assert_eq!(unfinished["state"], "unfinished");
    cluster.run(1, &format!("backup target add {}", cluster.folder().join("backups").display()));
    for command in
        ["vm start shop", "vm set shop --cpus 2", "vm snapshot create shop early", "backup create vm:shop"]
    {
        let refusal = cluster.refused(1, &Vec::from_iter(command.split(' ')));
        assert!(refusal.contains("is unfinished"), "{command}: {refusal}");
    }
    let tasks = cluster.run(1, "--json task ls");
    assert!(!tasks.contains("its disks lack data"), "a failed task would delay the next backup: {tasks}");
    let export = format!("nbd://{}/shop", cluster.address(1));
    assert!(run("qemu-io", &["-f", "raw", "-c", "write 0 4k", &export]).is_err());

    shell(&erp, "chmod 644 vm-000001-sesparse.vmdk");
    add_snapshot(&erp, 2, DISK_BYTES);
    let (said, bytes) = site.import("--warm");
    assert!(said.contains("awaits last run") && bytes < DISK_BYTES * 3 / 100, "{bytes} bytes: {said}");
    let (said, _) = site.import("");
    assert!(
        said.contains("is running") && !said.contains("no power-off") && said.contains("code 1"),
        "{said}"
    );

    shell(
        &erp,
        "rm vm.vswp; sed -i '/cleanShutdown/s/FALSE/TRUE/; s/memSize = \"128\"/memSize = \"192\"/' vm.vmx; qemu-img create -f vmdk data.vmdk 1M
         printf 'sata0:1.%s\\n' present=TRUE fileName=data.vmdk >>vm.vmx",
    );
    let listing = || shell(&erp, "find . -printf '%p %s %C@\\n'");
    let before = listing();
    let (said, bytes) = site.import("");
    println!("the last run moved {:.2} % of the disk", bytes as f64 * 100.0 / DISK_BYTES as f64);
    assert!(said.contains("vm start shop") && bytes < DISK_BYTES * 3 / 100, "{bytes} bytes: {said}");
    assert!(said.contains("earlier run: the disks or their buses, the memory. "), "{said}");
    assert_eq!(listing(), before);

    shell(&erp, "qemu-img convert -f vmdk -O raw vm-000002.vmdk ../newest");
    assert_disk(cluster, "shop", &erp.join("../newest"));
    let vm = cluster.vm("shop");
    assert_eq!([&vm["id"], &vm["tags"]], [&unfinished["id"], &json!(["wave1"])]);
    assert_eq!([&vm["state"], &vm["memory"]], [&json!("stopped"), &json!(192 << 20)]);
    assert_eq!(vm["disks"].as_array().unwrap().len(), 2);
}

/// The deletion of a snapshot writes its data to the base. Here the first block becomes zeros, which no copy to an empty
/// volume writes. The VM is renamed too, and its last run names no pool.
#[test]
fn a_base_that_has_changed_since_the_warm_run_is_copied_again() {
    let cluster = start_cluster(1);
    let erp = cluster.folder().join("store/erp");
    write_vm(&erp, "ERP", 1, 4);
    add_snapshot(&erp, 1, 4 << 20);
    let import = format!("vm import {}", erp.display());
    cluster.run(1, "pool create fast");
    cluster.run(1, &format!("disk add {}/fast.img:1G --pool fast", cluster.folder().display()));
    until("the pool has its disk", LIMIT, || {
        cluster.try_cli(1, &["vm", "import", &erp.to_string_lossy(), "--warm", "--pool", "fast"]).is_ok()
    });

    shell(
        &erp,
        "dd if=/dev/zero of=vm-flat.vmdk bs=1M count=1 conv=notrunc; touch -d tomorrow vm-flat.vmdk
         rm vm-000001*; sed -i 's/vm-000001/vm/; s/ERP/Renamed/' vm.vmx",
    );
    assert!(cluster.run(1, &format!("{import} --dry-run")).contains("is copied again from its start"));
    assert!(cluster.run(1, &import).contains("is copied again from its start"));
    assert_disk(&cluster, "erp", &erp.join("vm-flat.vmdk"));
    assert_eq!(count(&cluster, "volume"), 2, "the cluster has one of its own");
    assert_eq!(cluster.json(1, &["volume", "show", "erp"])["pool"], "fast");
}

/// The disk is as large as its pool, and has no zeros in its first 240 MiB.
#[test]
fn a_copy_that_runs_out_of_space_leaves_the_reserve_and_continues_later() {
    let cluster = start_cluster(1);
    let disk = || cluster.json(1, &["disk", "ls"])[0].clone();
    let free = || disk()["free"].as_u64().unwrap();
    let size = disk()["size"].as_u64().unwrap();
    let filler = format!("write -P 1 0 {}M", (free() >> 20) - 200);
    succeed("qemu-io", &["-f", "raw", "-c", &filler, &format!("nbd://{}/demo", cluster.address(1))]);
    until("the disk has reported", LIMIT, || free() < 240 << 20);

    let erp = cluster.folder().join("store/erp");
    write_vm(&erp, "ERP", 1, 1);
    let resize = format!("truncate -s {size} vm-flat.vmdk; sed -i 's/RW 2048/RW {}/' vm.vmdk", size / 512);
    shell(&erp, &format!("yes | head -c 240M >vm-flat.vmdk; {resize}"));
    let import = ["vm", "import", &erp.to_string_lossy()];
    let said = cluster.refused(1, &import);
    assert!(said.contains("does not fit") && said.contains("repeat the import"), "{said}");
    assert!(free() > size / 40, "only {} bytes are free", free());

    cluster.run(1, "volume rm demo --now --yes");
    until("the space is free", LIMIT, || free() > 400 << 20);
    assert!(cluster.cli(1, &import).contains("the data of an earlier run is kept"));
    assert_disk(&cluster, "erp", &erp.join("vm-flat.vmdk"));
}

/// Each of thirty snapshots states that all of its 62 TiB are zeros.
#[test]
fn a_few_descriptors_cannot_take_the_daemons_memory() {
    let cluster = start_cluster(1);
    let folder = cluster.folder().join("hostile");
    write_vm(&folder, "A", 1, 1);
    for number in 0..30 {
        let parent = if number == 0 {
            "ffffffff".into()
        } else {
            format!("1\nparentFileNameHint={}.vmdk", number - 1)
        };
        let text =
            format!("# Disk DescriptorFile\nCID=1\nparentCID={parent}\nRW {} ZERO\n#DDB\n", 62_u64 << 31);
        fs::write(folder.join(format!("{number}.vmdk")), text).unwrap();
    }
    shell(&folder, "sed -i s/vm.vmdk/29.vmdk/ vm.vmx");
    let plan = report(&cluster, PLAN, &json!({ "source": folder }));
    assert_rows(&plan, &[("vm.vmx", "refused", "too many extents or tables")]);
}

/// The line stalls after 96 of the disk's 128 MiB, and the daemon is killed. The command waits, and repeats its request.
#[test]
fn a_copy_continues_after_the_death_of_its_daemon() {
    let mut site = Site::new(128);
    let mut command = Command::new(binary());
    command.arg("--dir").arg(site.cluster.dir(1)).args(site.import.split(' ')).stdout(Stdio::null());
    let mut import = site.esxi.stall_after(96 << 20, || ChildGuard(command.spawn().unwrap()));
    let recorded = wait_for("the map has a checkpoint", LIMIT, || {
        site.cluster.vm("erp")["imported_bytes"].as_i64().filter(|bytes| *bytes >= 24 << 20)
    });
    let said = site.cluster.run(1, "host maintenance on 1 --dry-run");
    assert!(said.contains("Stopping the host interrupts task"), "{said}");

    site.cluster.kill(1);
    site.esxi.break_line();
    site.cluster.start_host(1);
    assert!(wait_for("the command ends", LIMIT, || import.0.try_wait().unwrap()).success());
    assert!(recorded + site.esxi.sent_bytes() < 130 << 20, "{} bytes followed", site.esxi.sent_bytes());
    assert_disk(&site.cluster, "erp", &site.esxi.datastores().join("store/erp/vm-flat.vmdk"));
}

/// The VM `all` has four obstacles besides running. The disk of `thin` is as large as the pool, and has 1 MiB of data.
#[test]
fn a_dry_run_shows_every_obstacle_of_a_running_vm_and_reads_no_thin_disk() {
    let site = Site::new(1);
    site.import("");
    let store = site.esxi.datastores().join("store");
    write_vm(&store.join("all"), "ERP", 2, 1);
    shell(
        &store.join("all"),
        "touch vm.vswp; sed -i 's/memSize = \"128\"/memSize = \"4000000\"/' vm.vmx
         sed 's/VMFS \"vm-flat/VMFSRDM \"raw-rdm/' vm.vmdk >raw.vmdk; chown 12345 vm-flat.vmdk; chmod 600 vm-flat.vmdk
         printf 'sata0:1.%s\\n' present=TRUE fileName=raw.vmdk >>vm.vmx
         printf 'ethernet0.%s\\n' present=TRUE networkName=DMZ >>vm.vmx",
    );

    let esxi = &site.esxi;
    let request = json!({ "source": esxi.url("store/all"), "fingerprint": esxi.fingerprint(), "ssh_key": esxi.private_key() });
    let plan = report(&site.cluster, PLAN, &request);
    assert_rows(&plan, &[("vm.vmx", "refused", "DMZ")]);
    let obstacles = plan["vms"][0]["obstacles"].as_array().unwrap();
    for words in ["DMZ", "raw device mapping", "memory", "name-taken"] {
        assert!(obstacles.iter().any(|it| it.to_string().contains(words)), "no {words} in {plan}");
    }
    assert!(obstacles.len() == 5 && obstacles[4]["code"] == "source-in-use", "{plan}");

    let pool_bytes = site.cluster.json(1, &["disk", "ls"])[0]["size"].as_u64().unwrap();
    write_vm(&store.join("thin"), "Thin", 3, 1);
    shell(
        &store.join("thin"),
        &format!(
            "truncate -s {pool_bytes} vm-flat.vmdk; sed -i 's/RW 2048/RW {}/' vm.vmdk",
            pool_bytes / 512
        ),
    );
    let (said, bytes) = site.import("--only thin --dry-run");
    assert!(said.contains("may not fit") && !said.contains("code") && bytes < pool_bytes / 4, "{said}");
}

/// QEMU stands for ESXi. The guest writes ten times a second, and verifies those blocks at its next boot.
#[test]
fn a_guest_that_wrote_throughout_a_warm_import_finds_all_its_data() {
    const DISK_BYTES: u64 = 64 << 20;
    let Site { cluster, esxi, import } = Site::new(DISK_BYTES >> 20);
    let erp = esxi.datastores().join("store/erp");
    fs::copy(target_dir().join("images/tiny.img"), erp.join("vm-flat.vmdk")).unwrap();
    shell(
        &erp,
        &format!(
            "truncate -s {DISK_BYTES} vm-flat.vmdk; qemu-img create -f vmdk -F vmdk -b vm.vmdk vm-000001.vmdk
             sed -i s/vm.vmdk/vm-000001.vmdk/ vm.vmx; touch vm.vswp"
        ),
    );

    let mut qemu = Command::new("qemu-system-x86_64");
    qemu.args(["-m", "128", "-nodefaults", "-display", "none", "-serial", "null"]);
    qemu.args(["-drive", "file=vm-000001.vmdk,format=vmdk,if=virtio"]).current_dir(&erp);
    let mut original = ChildGuard(qemu.stderr(Stdio::null()).spawn().unwrap());
    let writes = || {
        let last = format!(
            "qemu-img dd -U -f vmdk bs=4096 skip={} if=vm-000001.vmdk of=../last",
            DISK_BYTES / 4096 - 1
        );
        let status = shell(&erp, &format!("{last} && head -n 1 ../last | tr -d '\\0'"));
        status.split_whitespace().nth(2).and_then(|count| count.parse::<u64>().ok()).unwrap_or(0)
    };
    until("the guest writes", LIMIT, || writes() > 0);

    let import = format!("{import} --bus virtio");
    cluster.run(1, &format!("{import} --warm"));
    let after_warm_run = writes();
    until("the guest has written more", LIMIT, || writes() > after_warm_run + 10);

    kill_process(Pid::from_child(&original.0), Signal::TERM).unwrap();
    original.0.wait().unwrap();
    shell(&erp, "rm vm.vswp; qemu-img convert -f vmdk -O raw vm-000001.vmdk ../newest");
    assert!(cluster.run(1, &import).contains("the data of an earlier run is kept"));
    assert_disk(&cluster, "erp", &erp.join("../newest"));

    cluster.run(1, "vm start erp");
    let mut heartbeats = HeartbeatReader::connect(&cluster, 1, "erp");
    let first = heartbeats.wait_newer_than(0);
    assert!(first.count >= writes(), "the guest began again at {first:?}, after {} writes", writes());
    heartbeats.wait_more(&first, 5);
}
