//! Tests disks as servers have them: with names that change, odd sizes, old signatures and other users.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::disk_image::DiskImage;
use holdfast_tests::process::Signal;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until};
use serde_json::Value;
use std::fs::{File, OpenOptions, rename};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

/// A loop device on a file. It is detached when this value is dropped.
struct LoopDevice(String);

impl LoopDevice {
    fn on(file: &Path) -> Self {
        Self(succeed("losetup", &["--find", "--show", &file.to_string_lossy()]).trim().into())
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        succeed("losetup", &["--detach", &self.0]);
    }
}

fn wait_for_disk(cluster: &Cluster, id: &str, path: &str, state: &str) {
    until(&format!("the disk is {state} at {path}"), LIMIT, || {
        cluster.try_json(1, &["disk", "show", id]).is_some_and(|d| d["path"] == path && d["state"] == state)
    });
}

fn id(disk: &Value) -> String {
    disk["id"].as_str().expect("an ID is text").into()
}

#[test]
fn disks_that_swap_their_names_are_found() {
    let mut cluster = Cluster::with(Options { volume: "8M".into(), ..Options::new(1) });
    cluster.fill(VOLUME, 0..100, 1);
    let first = cluster.disk(1).to_owned();
    let second = cluster.folder().join("second");
    let added = cluster.json(1, &["disk", "add", &format!("{}:1G", second.display())]);
    cluster.stop_host(1);
    let aside = cluster.folder().join("aside");
    for (from, to) in [(&first, &aside), (&second, &first), (&aside, &second)] {
        rename(from, to).expect("the folder is writable");
    }
    cluster.start_host(1);
    cluster.assert_content(1, VOLUME, &[(0..100, 1)]);
    wait_for_disk(&cluster, &id(&added), &first.to_string_lossy(), "ok");
    assert_eq!((cluster.events("disk-moved").len(), cluster.events("disk-refused").len()), (2, 0));
}

/// The disk's file is moved, and `disk add` takes it back with its data. Then the disk appears as a loop device. The
/// daemon must find it there by itself, but only after the test has given up its exclusive claim.
#[test]
fn a_missing_disk_is_taken_back_from_a_file_and_found_on_any_device_that_is_not_claimed() {
    let mut cluster = Cluster::start(1);
    cluster.fill(VOLUME, 0..100, 1);
    let disk = id(&cluster.json(1, &["disk", "ls"])[0]);
    let home = cluster.disk(1).to_owned();
    let moved = cluster.folder().join("moved");

    cluster.stop_host(1);
    rename(&home, &moved).expect("the folder is writable");
    cluster.start_host(1);
    wait_for_disk(&cluster, &disk, &home.to_string_lossy(), "missing");
    assert!(!cluster.run(1, "events").contains("wipe"));

    assert_eq!(id(&cluster.json(1, &["disk", "add", &moved.to_string_lossy()])), disk);
    cluster.assert_content(1, VOLUME, &[(0..100, 1)]);

    cluster.stop_host(1);
    rename(&moved, &home).expect("the folder is writable");
    let device = LoopDevice::on(&home);
    let claim = OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(&device.0).expect("it is free");
    cluster.start_host(1);
    wait_for_disk(&cluster, &disk, &moved.to_string_lossy(), "missing");

    drop(claim);
    wait_for_disk(&cluster, &disk, &device.0, "ok");

    let opened = || File::open(&device.0).expect("the device can be read");
    assert!(opened().try_lock_shared().is_ok(), "udev would postpone the device's events");
    assert!(opened().try_lock().is_err(), "another program could lock the device for itself");
    cluster.assert_content(1, VOLUME, &[(0..100, 1)]);
    cluster.kill(1);
}

/// The build machine's kernel may have no device mapper. The test therefore writes what an opening through dm-crypt
/// records, and the step `encryption` of the lab does the real unlocking.
#[test]
fn a_locked_disk_waits_and_is_never_wiped() {
    let mut cluster = Cluster::start(1);
    cluster.fill(VOLUME, 0..100, 1);
    let disk = id(&cluster.json(1, &["disk", "ls"])[0]);
    let home = cluster.disk(1).to_owned();
    let [aside, drive] = ["aside", "drive"].map(|name| cluster.folder().join(name));
    until("the disk is known to be plain", LIMIT, || {
        cluster.json(1, &["disk", "show", &disk])["encrypted"] == false
    });
    cluster.stop_host(1);

    File::create(&drive).and_then(|file| file.set_len(1 << 30)).expect("the folder is writable");
    let path = drive.to_string_lossy();
    let cheap_key = ["--key-file=/proc/version", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000"];
    succeed("cryptsetup", &[&["luksFormat", "--batch-mode", &path], &cheap_key[..]].concat());
    let uuid = succeed("cryptsetup", &["luksUUID", &path]).trim().replace('-', "");
    let list = cluster.dir(1).join("disks.json");
    let content = holdfast_atomic::read_checked(&list).expect("the host has a disk").content;
    let content = content.replacen("\"medium\"", &format!("\"luks_uuids\": [\"{uuid}\"], \"medium\""), 1);
    holdfast_atomic::write_checked(&list, &content, holdfast_atomic::PRIVATE)
        .expect("the folder is writable");
    rename(&home, &aside).expect("the folder is writable");

    // The drive is absent at first, and is then plugged in.
    cluster.start_host(1);
    wait_for_disk(&cluster, &disk, &home.to_string_lossy(), "missing");
    let device = LoopDevice::on(&drive);
    wait_for_disk(&cluster, &disk, &home.to_string_lossy(), "locked");
    cluster.wait_event("disk-locked", &disk, &device.0);
    assert_eq!(cluster.json(1, &["disk", "show", &disk])["encrypted"], true);
    let problems = cluster.json(1, &["status"])["problems"].to_string();
    assert!(problems.contains("disk-locked"), "{problems}");
    assert!(!["wipe", "disk lost", "disk-missing"].iter().any(|it| problems.contains(it)), "{problems}");
    let why = cluster.json(1, &["why", &format!("volume:{VOLUME}")])["headline"].to_string();
    assert!(why.contains("is locked") && !why.contains("not recorded"), "{why}");

    for add in [&["disk", "add", &device.0][..], &["disk", "add", &device.0, "--wipe-disk", "--yes"]] {
        let said = cluster.refused(1, add);
        let (_, advice) = said.split_once("is locked").unwrap_or_else(|| panic!("{said}"));
        assert!(!advice.contains("wipe"), "{said}");
    }
    succeed("cryptsetup", &["isLuks", &device.0]);

    rename(&aside, &home).expect("the folder is writable");
    wait_for_disk(&cluster, &disk, &home.to_string_lossy(), "ok");
    cluster.assert_content(1, VOLUME, &[(0..100, 1)]);
}

#[test]
fn an_old_image_of_the_only_copy_is_left_unchanged_until_the_disk_itself_appears() {
    let mut cluster = Cluster::start(1);
    let disk = id(&cluster.json(1, &["disk", "ls"])[0]);
    let home = cluster.disk(1).to_owned();
    let [image, real] = ["image", "real"].map(|name| cluster.folder().join(name));
    cluster.stop_host(1);
    succeed("cp", &["--sparse=always", &home.to_string_lossy(), &image.to_string_lossy()]);
    cluster.start_host(1);
    cluster.fill(VOLUME, 0..100, 1);
    cluster.stop_host(1);
    rename(&home, &real).and_then(|()| rename(&image, &home)).expect("the folder is writable");
    let written = || home.metadata().and_then(|file| file.modified()).expect("the image exists");
    let before = written();
    cluster.start_host(1);
    cluster.wait_event("disk-refused", &disk, "holds an older state of it");
    assert!(cluster.refused(1, &["disk", "add", &home.to_string_lossy()]).contains("holds an older state"));
    let device = LoopDevice::on(&real);
    wait_for_disk(&cluster, &disk, &device.0, "ok");
    cluster.assert_content(1, VOLUME, &[(0..100, 1)]);
    assert_eq!(written(), before);
    cluster.kill(1);
}

#[test]
fn a_disk_of_any_size_is_accepted_and_a_wipe_clears_the_signature_at_its_end() {
    let cluster = Cluster::start(1);
    let path = cluster.folder().join("old");
    let size = (1100 << 20) - 33 * 512;
    let file = File::create(&path).expect("the folder is writable");
    file.set_len(size)
        .and_then(|()| file.write_all_at(b"Intel Raid ISM Cfg Sig. 1.0.00", size - 1024))
        .expect("it fits");
    let device = LoopDevice::on(&path);

    let refusal = cluster.refused(1, &["disk", "add", &device.0]);
    assert!(refusal.contains("holds data already (isw_raid_member)"), "{refusal}");

    // udev marks a path of a multipath device like this.
    let number = Path::new(&device.0).metadata().expect("the device exists").rdev();
    let properties = format!("/run/udev/data/b{}:{}", libc::major(number), libc::minor(number));
    std::fs::create_dir_all("/run/udev/data").expect("the tests run as root");
    std::fs::write(&properties, "E:DM_MULTIPATH_DEVICE_PATH=1\n").expect("the tests run as root");
    let refusal = cluster.try_cli(1, &["disk", "add", &device.0, "--wipe-disk", "--yes"]);
    std::fs::remove_file(&properties).expect("the file is ours");
    assert!(
        refusal.as_ref().is_err_and(|said| said.contains("one path of a multipath device")),
        "{refusal:?}"
    );

    cluster.cli(1, &["disk", "add", &device.0, "--wipe-disk", "--yes"]);
    assert_eq!(succeed("wipefs", &[&path.to_string_lossy()]), "");
}

#[test]
fn an_image_that_was_made_while_the_disk_served_is_taken_only_when_an_operator_names_it() {
    let mut cluster = Cluster::start(1);
    let disk = id(&cluster.json(1, &["disk", "ls"])[0]);
    let home = cluster.disk(1).to_owned();
    let [image, real, complete] = ["image", "real", "complete"].map(|name| cluster.folder().join(name));
    let copy_to =
        |to: &Path| succeed("cp", &["--sparse=always", &home.to_string_lossy(), &to.to_string_lossy()]);
    copy_to(&image);
    cluster.fill(VOLUME, 0..100, 1);
    cluster.kill(1);
    copy_to(&complete);
    rename(&home, &real).and_then(|()| rename(&image, &home)).expect("the folder is writable");
    cluster.start_host(1);
    cluster.wait_event("disk-refused", &disk, "may lack its last writes");
    wait_for_disk(&cluster, &disk, &home.to_string_lossy(), "missing");
    cluster.cli(1, &["disk", "add", &complete.to_string_lossy()]);
    cluster.assert_content(1, VOLUME, &[(0..100, 1)]);
}

#[test]
fn a_disk_that_somebody_has_partitioned_is_left_alone() {
    let mut cluster = Cluster::start(1);
    let disk = id(&cluster.json(1, &["disk", "ls"])[0]);
    cluster.stop_host(1);
    let mut table = [0; 512];
    table[446..462].copy_from_slice(&[0, 0, 0, 0, 0x83, 0, 0, 0, 0, 8, 0, 0, 0, 0, 1, 0]);
    table[510..].copy_from_slice(&[0x55, 0xaa]);
    DiskImage::open(cluster.disk(1)).write(0, &table);
    cluster.start_host(1);
    cluster.wait_event("disk-refused", &disk, "has been given to another use (dos)");
    assert!(succeed("wipefs", &[&cluster.disk(1).to_string_lossy()]).contains("dos"));
}

/// Runs a script in a mount namespace. `$1` is an empty file, `$2` its loop device, and `init` sets up a host.
fn with_loop_device(script: &str) -> String {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("the folder is writable");
    let file = folder.path().join("disk");
    File::create(&file).and_then(|it| it.set_len(1 << 30)).expect("the folder is writable");
    let device = LoopDevice::on(&file);
    let program = holdfast_tests::process::binary();
    let script = format!(
        r#"dir=$1.host; init() {{ "$0" init --addr 127.200.0.1 --dir "$dir" "$@" 2>&1; }}; {script}"#
    );
    succeed(
        "unshare",
        &["--mount", "sh", "-ec", &script, &program.to_string_lossy(), &file.to_string_lossy(), &device.0],
    )
}

#[test]
fn a_loop_device_and_its_file_never_become_two_disks() {
    let said = with_loop_device(r#"! init --disk "$1" --disk "$2" && ! init --disk "$2" --disk "$1""#);
    assert_eq!(said.matches("is in use").count(), 2, "{said}");
}

#[test]
fn loop_devices_become_two_disks_only_on_different_bytes_of_their_file() {
    let said = with_loop_device(
        r#"truncate -s 3G "$1"; trap 'losetup --detach $nested $first $second $third' EXIT
        on() { losetup --find --show --sizelimit 1G --offset "$@"; }
        first=$(on 0 "$1"); second=$(on 1023M "$1"); third=$(on 1G "$1"); nested=$(on 0 $third)
        for pair in "$2 $first" "$first $second" "$nested $second" "$nested $1"; do init $(printf -- '--disk %s ' $pair) || :; done
        init --disk $first --disk $nested"#,
    );
    assert_eq!(said.matches("is in use").count(), 4, "{said}");
}

#[test]
fn a_partition_of_a_loop_device_and_its_file_never_become_two_disks() {
    let said = with_loop_device(
        r#"truncate -s 3G "$1"; trap 'losetup --detach $whole $over' EXIT
        whole=$(losetup --find --show --partscan "$1"); addpart $whole 1 $((2 << 20)) $((2 << 20))
        mknod "$1.part" b $(tr : ' ' <"/sys/class/block/${whole#/dev/}p1/dev")
        over=$(losetup --find --show --offset 1G "$1")
        init --disk "$1.part" --disk "$1" || init --disk "$1.part" --disk $over || init --disk "$1.part" --disk "$2""#,
    );
    assert_eq!(said.matches("is in use").count(), 2, "{said}");
}

#[test]
fn a_partition_and_a_loop_device_on_its_device_never_become_two_disks() {
    // The partitioned loop device simulates a real drive, because its backing file is hidden in another namespace.
    let said = with_loop_device(
        r#"mkdir "$1.d"; trap 'losetup --detach $over $whole' EXIT
        whole=$(unshare -m sh -ec 'mount -t tmpfs t "$0"; cd "$0"; truncate -s 3G d; losetup --find --show --partscan d' "$1.d")
        addpart $whole 1 $((2 << 20)) $((2 << 20))
        mknod "$1.part" b $(tr : ' ' <"/sys/class/block/${whole#/dev/}p1/dev")
        over=$(losetup --find --show --offset 1G $whole)
        init --disk "$1.part" --disk $over || init --disk $whole --disk $over || init --disk "$1.part""#,
    );
    assert_eq!(said.matches("is in use").count(), 2, "{said}");
}

#[test]
fn a_loop_device_whose_file_was_deleted_is_refused() {
    let said = with_loop_device(r#"rm "$1"; mkfifo "$1 (deleted)"; ! init --disk "$2""#);
    assert!(said.contains("whose file was deleted"), "{said}");
}

#[test]
fn a_locked_device_is_awaited_only_while_udev_is_at_work() {
    // The `sleep` process inherits the lock, and simulates a slow udev rule.
    let said = with_loop_device(
        r#"mount -t tmpfs run /run; exec 9<"$2"; flock --shared 9; ! init --disk "$2"
        mkdir /run/udev; touch /run/udev/queue; sleep 3 & exec 9<&-; init --disk "$2""#,
    );
    assert_eq!(said.matches("is in use").count(), 1, "{said}");
}

/// A disk is overwritten with an earlier image of itself, which has version 1 of the data instead of version 2. The host
/// must refuse it. A single host may take it back and serves version 1, while three hosts rebuild version 2 from the other
/// copies.
#[test]
fn an_image_that_is_written_back_over_the_disk_serves_only_if_no_other_copy_is_left() {
    for hosts in [1, 3] {
        let mut cluster = Cluster::with(Options { volume: "8M".into(), ..Options::new(hosts) });
        let home = cluster.disk(1).display().to_string();
        let image = cluster.folder().join("image").display().to_string();
        let disk = id(&cluster.json(1, &["disk", "show", &home]));

        cluster.fill(VOLUME, 0..100, 1);
        cluster.signal(1, Signal::Stop);
        succeed("cp", &["--sparse=always", &home, &image]);
        cluster.signal(1, Signal::Cont);
        cluster.fill(VOLUME, 0..100, 2);

        cluster.stop_host(1);
        succeed("cp", &["--sparse=always", &image, &home]);
        cluster.start_host(1);
        cluster.wait_event("disk-refused", &disk, "holds an older state of this disk");
        wait_for_disk(&cluster, &disk, &home, "missing");

        if hosts == 1 {
            cluster.cli(1, &["disk", "add", &home]);
        } else {
            assert!(cluster.refused(1, &["disk", "add", &home]).contains("the other disks have all data"));
            cluster.cli(1, &["disk", "lost", &disk, "--yes"]);
            cluster.wait_healthy();
        }

        // The generations of the former content no longer count.
        cluster.stop_host(1);
        cluster.start_host(1);
        cluster.wait_healthy();
        cluster.assert_content(1, VOLUME, &[(0..100, if hosts == 1 { 1 } else { 2 })]);
    }
}
