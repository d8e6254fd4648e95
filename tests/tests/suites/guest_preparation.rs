//! The real `virt-v2v-in-place` on a real Debian, which `tests/fixtures/debian/unprepared.sh` builds.

use holdfast_tests::cluster::Options;
use holdfast_tests::esxi::write_vm;
use holdfast_tests::process::{binary, target_dir};
use holdfast_tests::vms::Console;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{Cluster, succeed, until};
use std::fs;
use std::process::Command;
use std::time::Instant;

const HARDWARE: &str = r#"config.version = "8"
virtualHW.version = "19"
displayName = "erp"
memSize = "256"
scsi0.present = "TRUE"
scsi0.virtualDev = "lsilogic"
scsi0:0.present = "TRUE"
scsi0:0.fileName = "vm.vmdk"
ethernet0.present = "TRUE"
ethernet0.virtualDev = "vmxnet3"
ethernet0.networkName = "VM Network"
"#;

#[test]
#[ignore = "./x test preparation"]
fn a_debian_that_finds_no_disk_after_its_import_boots_once_it_is_prepared() {
    let fixture = target_dir().join("unprepared");
    let modules = fs::read_dir(fixture.join("modules")).unwrap().next().unwrap().unwrap().path();
    let environment = vec![
        ("SUPERMIN_KERNEL".into(), fixture.join("vmlinuz").display().to_string()),
        ("SUPERMIN_MODULES".into(), modules.display().to_string()),
        ("LIBGUESTFS_APPEND".into(), holdfast_tests::guest::kernel_options()),
    ];
    let cluster = Cluster::with(Options { disk: "4G".into(), environment, ..Options::new(1) });

    let folder = cluster.folder().join("erp");
    let path = folder.to_str().unwrap();
    write_vm(&folder, "erp", 1, 1);
    fs::write(folder.join("vm.vmx"), HARDWARE).unwrap();
    let script = r#"cd "$0"; cp "$1/disk.img" vm-flat.vmdk; sed -i "s/RW 2048/RW $(($(stat -c %s vm-flat.vmdk) / 512))/" vm.vmdk"#;
    succeed("sh", &["-ec", script, path, fixture.to_str().unwrap()]);
    let import = ["vm", "import", path, "--network", "user"];
    let plan = [&import[..], &["--dry-run"]].concat();
    let prepare = [&import[..], &["--prepare"]].concat();
    until("a host can run VMs", LIMIT, || cluster.try_cli(1, &plan).is_ok());

    cluster.cli(1, &import);
    cluster.run(1, "vm start erp");
    cluster.wait_vm_runs("erp", None);
    Console::attach(&cluster, 1, "erp").wait_for("Gave up waiting for root file system device");
    cluster.run(1, "vm stop erp");
    assert!(cluster.refused(1, &prepare).contains("holdfast vm rm erp"));
    cluster.run(1, "vm rm erp --yes");

    // The harness gives its commands less time than an emulated conversion may take.
    let start = Instant::now();
    let done = Command::new(binary()).args(prepare).arg("--dir").arg(cluster.dir(1)).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    println!("{}", String::from_utf8_lossy(&done.stdout));
    println!("figure: the import and the preparation took {} s", start.elapsed().as_secs());
    let vm = cluster.vm("erp");
    assert_eq!([&vm["disks"][0]["bus"], &vm["interfaces"][0]["model"]], ["virtio"; 2]);

    cluster.run(1, "vm start erp");
    cluster.wait_vm_runs("erp", None);
    Console::attach(&cluster, 1, "erp").wait_for("booted from /dev/vda1, fstab has /dev/vda1");
}
