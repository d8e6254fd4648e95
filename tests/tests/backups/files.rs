//! Tests reading a backup without a restore, with real NBD clients and guestfish.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::process::{ChildGuard, binary, target_dir};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{pattern, run, succeed, until};
use serde_json::Value;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

fn start(environment: Vec<(String, String)>) -> Cluster {
    let cluster = Cluster::with(Options { volume: "16M".into(), environment, ..Options::new(1) });
    cluster.wait_for_snapshots();
    cluster.cli(1, &["backup", "target", "add", &cluster.folder().join("repository").to_string_lossy()]);
    cluster
}

fn shell(folder: &Path, script: &str) -> Result<String, String> {
    run("bash", &["-ec", &format!("cd \"$0\"; {script}"), &folder.to_string_lossy()])
}

fn backup_command(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.arg("backup").args(arguments).arg("--dir").arg(cluster.dir(1)).current_dir(cluster.folder());
    command
}

#[test]
fn a_backup_over_nbd_is_private_and_read_only_and_damage_is_an_error() {
    let mut cluster = start(Vec::new());
    let folder = cluster.folder().to_owned();
    cluster.fill(VOLUME, 0..1500, 1);
    cluster.run(1, "backup create demo");

    let _server = ChildGuard::spawn_quiet(&mut backup_command(&cluster, &["nbd", VOLUME, "--socket", "s"]));
    until("the socket exists", LIMIT, || folder.join("s").exists());
    assert_eq!(folder.join("s").metadata().expect("the socket").mode() & 0o777, 0o600);

    let copy = || shell(&folder, "nbdcopy -C 1 'nbd+unix:///disk-01?socket=s' disk");
    copy().expect("a copy");
    let mut wanted = pattern::run(0, 1500, 1);
    wanted.resize(16 << 20, 0);
    assert!(std::fs::read(folder.join("disk")).expect("the copy") == wanted);
    shell(&folder, "nbdinfo --is read-only 'nbd+unix://?socket=s'").expect("it is read-only");

    shell(&folder, "rm $(ls -S repository/data/*/* | head -n 1)").expect("a pack is lost");
    let said = copy().expect_err("lost data is not zeros");
    assert!(said.contains("Input/output error"), "{said}");
    until("the damage is known", LIMIT, || {
        !cluster.json(1, &["backup", "target", "ls"])[0]["damage"].is_null()
    });
    until("the workers end with their clients", LIMIT, || cluster.vm_pids(1).is_empty());

    let mut idle = std::os::unix::net::UnixStream::connect(folder.join("s")).expect("a connection");
    std::io::Read::read_exact(&mut idle, &mut [0; 18]).expect("the greeting");
    cluster.kill(1);
    until("the worker ends with the daemon", LIMIT, || cluster.vm_pids(1).is_empty());
}

/// A script that makes the disks of a guest. Its second disk is excluded, and its third comes from Windows.
const GUEST: &str = r#"PATH=$PATH:/sbin; mkdir -p ntfs guest/{bin,etc,data/{sub,scratch,windows}}; cd guest/data
    printf '%s auto defaults 0 0\n' '/dev/vda /' '/dev/vdb /data/scratch' '/dev/vdc /data/windows' >../etc/fstab
    seq 100000 >setuid; chown 71:72 . setuid; chmod 6777 setuid; echo odd >$'\e[2J"\n!id'; mkfifo pipe
    ln -s /etc/shadow out; ln -s ../.. sub/up; ln -s /data/setuid sub/in
    echo start >"it's sparse"; truncate -s 1G "it's sparse"; echo middle >>"it's sparse"
    cd ../..; mke2fs -q -t ext4 -b 4096 -d guest system 16M
    debugfs -w -R "sif \"/data/it's sparse\" size $((1 << 40))" system
    truncate -s 16M windows; mkntfs -q -F -f windows
    echo text >text; for end in a b; do LC_ALL=C.UTF-8 ntfscp windows text "$(printf 'я%.0s' {1..149})$end.doc"; done
    ntfs-3g -o no_detach windows ntfs & until mountpoint -q ntfs; do kill -0 $!; sleep 0.05; done
    trap 'umount ntfs; wait' EXIT; cp text ntfs/deduplicated
    python3 -c 'import os; os.setxattr("ntfs/deduplicated", "system.ntfs_reparse_data", b"\x13\0\0\x80\x10" + bytes(19))'"#;

fn back_up_guest(cluster: &Cluster) {
    shell(cluster.folder(), GUEST).expect("the file systems");
    succeed("nbdcopy", &[&cluster.folder().join("windows").to_string_lossy(), &cluster.nbd(1)]);
    let add = ["image", "add", "linux", &cluster.folder().join("system").display().to_string()];
    until("the host takes images", LIMIT, || cluster.try_cli(1, &add).is_ok());
    cluster.run(1, "vm create linux db --memory 128M");
    cluster.run(1, "vm disk add db --size 8M --volume scratch");
    cluster.run(1, "vm disk add db --volume demo");
    cluster.run(1, "backup policy add p --vms db --exclude-disks scratch --every 300d --keep 1");
    until("the policy has run", LIMIT, || cluster.json(1, &["backup", "ls"])[0].is_object());
}

/// `backup files` copies a folder out of a backup through the libguestfs appliance, a small VM. The script `GUEST` builds
/// the hostile disks. The copy must report what it cannot read, and still deliver the rest.
#[test]
fn the_files_of_a_hostile_guest_are_copied_without_harm() {
    if shell(Path::new("/"), "command -v guestfish").is_err() {
        let how = "apt-get install guestfish, which brings the services of mdadm and lvm2";
        return holdfast_tests::record::record_skipped("files from a backup", how);
    }

    // The appliance's user may be unable to enter the build directory.
    let kernel = tempfile::tempdir_in("/tmp").expect("a folder");
    let copy = format!(
        "cp -r '{}'/guest/{{vmlinuz,appliance/lib}} .; chmod -R a+rX .; echo $PWD/lib/modules/*",
        target_dir().display()
    );
    let modules = shell(kernel.path(), &copy).expect("tests/fixtures/guest/make.sh has run");

    let cluster = start(vec![
        ("SUPERMIN_KERNEL".into(), kernel.path().join("vmlinuz").display().to_string()),
        ("SUPERMIN_MODULES".into(), modules.trim().into()),
        ("LIBGUESTFS_APPEND".into(), holdfast_tests::guest::kernel_options()),
    ]);
    back_up_guest(&cluster);

    let mut command = backup_command(&cluster, &["files", "db", "/data", "--to", "to", "--json"]);
    let done = command.output().expect("it runs");
    let report: Value = serde_json::from_slice(&done.stdout).unwrap_or_else(|_| panic!("{done:?}"));
    let all = |list: &str, field: &str| -> Vec<&str> {
        report[list].as_array().expect("a list").iter().filter_map(|it| it[field].as_str()).collect()
    };

    assert!(!done.status.success(), "{report}");
    assert_eq!(all("unreadable", "path"), ["/data/scratch", "/data/windows/deduplicated"], "{report}");
    assert_eq!(all("origins", "disk"), ["db", VOLUME]);
    assert_eq!((all("skipped", "path").len(), all("shortened", "name").len()), (3, 2), "{report}");

    // Check the contents, the owner (71:72), the sparse file of 1 TiB, and the private mode of the destination. The copy
    // would not end within the test's time if the holes were read.
    let look = "cmp guest/data/setuid to/data/sub/in; cd to; cat data/windows/я*.doc; stat -c %u:%g data data/setuid
        stat -c %s data/it*; head -c 6 data/it*; tail -c +$((2 ** 30 + 1)) data/it* | head -c 7; stat -c %a .";
    let found = shell(cluster.folder(), look).expect("the content is the same");
    let expected = [
        "text",          // The first Windows file with a name that is too long.
        "text",          // The second such file.
        "71:72",         // The owner of the folder.
        "71:72",         // The owner of a file.
        "1099511627776", // The size of the sparse file.
        "start",         // Its first line.
        "middle",        // Its line at 1 GiB.
        "700",           // The mode of the destination.
    ];
    assert_eq!(Vec::from_iter(found.lines()), expected);

    // No copied file may be setuid, setgid or writable by others, so the first `find` prints nothing.
    let look = "cd to/data; find . -perm /6022 ! -type l; find * ! -name '*.doc' | LC_ALL=C sort";
    assert_eq!(
        Vec::from_iter(shell(cluster.folder(), look).expect("a listing").lines()),
        [r#"\x1b[2J"\x0a!id"#, "it's sparse", "scratch", "setuid", "sub", "sub/in", "windows"]
    );

    // A second copy to the same destination is refused.
    assert!(
        String::from_utf8_lossy(&command.output().expect("it runs").stderr).contains("never overwritten")
    );

    // Only the processes of this test's appliance have the path of its kernel in their environment.
    let search = format!(
        "grep -qsz '^SUPERMIN_KERNEL={}' $(pgrep 'guestfish|qemu' | sed 's|.*|/proc/&/environ|') /dev/null",
        kernel.path().display()
    );
    until("the appliance has ended", LIMIT, || shell(kernel.path(), &search).is_err());
}
