//! A token gives no right to a host's files, and neither does an image or a backup repository.

use crate::api::Client;
use holdfast_powercut::PowerCut;
use holdfast_tests::cluster::VOLUME;
use holdfast_tests::namespaces::isolated;
use holdfast_tests::process::{ChildGuard, Signal, binary};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{Cluster, succeed, until};
use serde_json::json;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

const REFUSAL: &str = "a request over the network cannot";

/// Runs a script in the cluster's folder.
fn shell(cluster: &Cluster, script: &str) -> String {
    succeed("sh", &["-ec", &format!("cd {}; umask 077; {script}", cluster.folder().display())])
}

/// Runs a command through the socket. `~` stands for the cluster's folder.
fn at_socket(cluster: &Cluster, line: &str) -> Result<String, String> {
    let line = line.replace('~', &cluster.folder().to_string_lossy());
    cluster.try_cli(1, &Vec::from_iter(line.split(' ')))
}

fn with_token(cluster: &Cluster, line: &str) -> Result<String, String> {
    let host = cluster.address(1);
    let dir = cluster.dir(1).display();
    at_socket(cluster, &format!("{line} --connect {host} --token-file {dir}/admin.token"))
}

#[track_caller]
fn assert_refused(result: Result<String, String>, words: &str) {
    assert!(result.as_ref().is_err_and(|said| said.contains(words)), "{result:?}");
}

/// A request with an API token may name only paths below `open`, while the local socket may name any. `~` stands for the
/// cluster's folder. `open.key` only begins like the allowed folder, `open/up` is a link out of it, and everybody can
/// write to `open/all`.
#[test]
fn a_token_names_only_paths_below_the_allowed_folders() {
    let mut cluster = Cluster::start(1);
    shell(&cluster, "mkdir open; mkdir -m 777 open/all; echo x | tee open.key open/image; ln -s .. open/up");
    shell(&cluster, "truncate -s 1G open/zeros");
    let domain = format!(
        "<domain type='kvm'><name>web</name><memory>131072</memory><vcpu>1</vcpu><os><type>hvm</type></os><devices>\
         <disk type='file' device='disk'><source file='{}/open.key'/><target dev='vda' bus='virtio'/></disk>\
         </devices></domain>",
        cluster.folder().display()
    );
    fs::write(cluster.folder().join("web.xml"), domain).unwrap();

    assert_refused(with_token(&cluster, "image add a ~/open/image"), "paths.allowed");

    cluster.kill(1);
    let allowed = format!("[paths]\nallowed = ['{}/open']\n", cluster.folder().display());
    cluster.readdress(1, cluster.address(1).into(), &allowed);
    cluster.start_host(1);
    cluster.wait_healthy();

    for line in [
        "image add a ~/open.key",
        "image add a ~/missing",
        "image add a ~/open/../open.key",
        "image add a ~/open/up/open.key",
        "vm import ~/web.xml",
        "vm import ~",
        "vm import ~/open/up",
        "vm import esxi://root@localhost",
        "disk add ~/new:1G",
        "disk add /dev/shm/new:1G",
        "disk add ~/open/up/new:1G",
        "disk add ~/open/all/new:1G",
        "disk add ~/open/image --wipe-disk --yes",
        "disk add ~/open/zeros",
        "backup target add ~/new",
        "backup target add ~/open/up/new",
    ] {
        assert_refused(with_token(&cluster, line), REFUSAL);
    }
    assert!(!cluster.folder().join("new").exists());

    let sftp = "backup target add sftp:me@localhost:/x --ssh-key ~/open.key --known-hosts ~/open.key";
    assert_refused(with_token(&cluster, sftp), "paths.ssh");
    assert_refused(with_token(&cluster, "vm import ~/open"), "has no OVA");

    with_token(&cluster, "image add a ~/open/image").unwrap();
    with_token(&cluster, "backup target add ~/open/backups").unwrap();
    at_socket(&cluster, "image add b ~/open.key").unwrap();
}

#[test]
fn a_token_imports_nothing_from_a_hosts_loopback() {
    let cluster = Cluster::start(1);
    let listener = TcpListener::bind((cluster.address(1), 0)).unwrap();
    // curl would refuse these brackets if it expanded ranges.
    let add = format!("image add a http://{}/[disk]", listener.local_addr().unwrap());
    let url = format!("http://{}/", listener.local_addr().unwrap());
    assert_refused(with_token(&cluster, &add), REFUSAL);
    assert_refused(with_token(&cluster, &format!("{add} --checksums {url}")), REFUSAL);
    for host in ["localhost", "0x7f.1", "me@[::ffff:127.0.0.1]"] {
        assert_refused(with_token(&cluster, &format!("image add a http://{host}:1/")), REFUSAL);
    }

    // The daemon would check the second host, and curl would see only the first.
    let source =
        json!({"name": "a", "source": format!("http://{}\0@192.0.2.9/", listener.local_addr().unwrap())});
    let answer = Client::named(&cluster, "boss", "admin").send("POST", "/v1/images", source);
    assert!(answer["detail"].as_str().is_some_and(|it| it.contains("NUL character")), "{answer}");

    listener.set_nonblocking(true).unwrap();
    listener.accept().expect_err("the daemon has not connected");
    listener.set_nonblocking(false).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n\x01\x02");
        }
    });
    at_socket(&cluster, &add).unwrap();
}

#[test]
fn a_link_in_a_backup_repository_is_not_followed() {
    let cluster = Cluster::start(1);
    at_socket(&cluster, "backup target add ~/share").unwrap();
    shell(&cluster, "mkdir private; rmdir share/data; ln -s ../private share/data");
    assert_refused(at_socket(&cluster, &format!("backup create {}", VOLUME)), "symbolic links");
    assert_eq!(shell(&cluster, "ls private"), "");
}

/// Wrapper scripts stand in for the programs that the daemon runs. One replaces the checked image `upload` with `swapped`,
/// which refers to the file `other`. The wrapper of `qemu-img` fails if it runs as root or without a memory limit. The
/// content of `other` must never reach a volume.
#[test]
fn an_image_that_changes_after_its_check_reads_no_other_file_and_is_not_parsed_as_root() {
    let mut cluster = Cluster::start(1);
    // The parser must reach the wrappers. The daemon tries `unshare` just before the copy, which swaps the image.
    let public = tempfile::tempdir_in("/tmp").unwrap();
    let at = public.path().display();

    let real = shell(&cluster, "command -v qemu-img");
    let unshare = shell(&cluster, "command -v unshare");
    // The swap can happen again while the copy opens the image, which must not be empty then.
    let overwrite = format!("cat {at}/swapped 1<>{at}/upload");
    let swap = format!("[ $3 = true ] && pgrep -P $PPID -f discard=unmap >/dev/null && {overwrite}");
    let check = "[ $(id -u) != 0 ] && [ $(ulimit -d) != unlimited ] || exit 1";
    for (name, script) in [
        ("unshare", format!("{swap}; exec {}", unshare.trim())),
        ("qemu-img", format!("{check}; [ ! -e {at}/endless ] || exec yes; exec {}", real.trim())),
        ("holdfast", format!("PATH={at}:$PATH exec {}", binary().display())),
    ] {
        fs::write(public.path().join(name), format!("#!/bin/sh\n{script} \"$@\"\n")).unwrap();
        fs::set_permissions(public.path().join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    let create = "qemu-img create -f qcow2";
    shell(
        &cluster,
        &format!("cd {at}; echo marker >other; {create} upload 1M; {create} -b {at}/other -F raw swapped 1M"),
    );
    shell(&cluster, &format!("cd {at}; chmod 666 upload swapped other; chmod 711 ."));

    cluster.kill(1);
    cluster.install(1, &public.path().join("holdfast"));
    cluster.start_host(1);
    cluster.wait_healthy();

    assert_refused(at_socket(&cluster, &format!("image add a {at}/swapped")), "depends on another file");
    at_socket(&cluster, &format!("image add a {at}/upload")).unwrap();
    shell(
        &cluster,
        &format!("cmp {at}/upload {at}/swapped; qemu-img convert nbd://{}/image-a out", cluster.address(1)),
    );
    assert!(fs::read(cluster.folder().join("out")).unwrap().iter().all(|byte| *byte == 0));

    shell(
        &cluster,
        &format!("cd {at}; {create} upload 1M; {create} -o data_file={at}/other,data_file_raw=on swapped 1M"),
    );
    assert_refused(at_socket(&cluster, &format!("image add b {at}/upload")), "Permission denied");

    shell(&cluster, &format!("touch {at}/endless"));
    assert_refused(at_socket(&cluster, &format!("image add c {at}/upload")), "output limit");
}

#[test]
fn a_token_imports_nothing_from_a_hosts_other_addresses() {
    isolated(|| {
        succeed("ip", &["address", "add", "192.0.2.7/32", "dev", "lo"]);
        assert_refused(with_token(&Cluster::start(1), "image add a http://192.0.2.7/"), REFUSAL);
    });
}

#[test]
fn a_daemon_can_be_restarted_while_an_import_and_a_new_disk_wait_for_a_share() {
    let mut cluster = Cluster::start(1);
    shell(&cluster, "mkdir image disk backing; truncate -s 1M backing/late.img");
    // Each command has a share of its own, because a second request for one name would wait for the first.
    let commands = [&["image", "add", "late"][..], &["disk", "add"]];
    let shares = commands.map(|words| {
        PowerCut::mount(&cluster.folder().join(words[0]), &cluster.folder().join("backing"))
            .expect("FUSE mounts (package fuse3, as root)")
    });
    // The FUSE server accepts each request before it hangs, so not even SIGKILL ends the caller's wait.
    let _hangs = shares.each_ref().map(|share| share.hang());

    let clients = commands.map(|words| {
        let file = cluster.folder().join(words[0]).join("late.img");
        ChildGuard::spawn_quiet(Command::new(binary()).args(words).arg(file).arg("--dir").arg(cluster.dir(1)))
    });
    let daemon = cluster.pid(1).to_string();
    until("the daemon or its jobs wait for the share", LIMIT, || {
        succeed("ps", &["-Lo", "wchan:32", "--pid", &daemon, "--ppid", &daemon])
            .matches("request_wait_answer")
            .count()
            >= clients.len()
    });

    cluster.signal(1, Signal::Kill);
    until("the daemon has ended", LIMIT, || !cluster.is_running(1));
    cluster.start_host(1);
}

/// `hostile` is an image whose backing file is `/etc/passwd`. `setup.iso` has the signature of an ISO after its first 32
/// KiB. A VM can be created from it only after the operator has declared it a disk.
#[test]
fn an_upload_is_checked_like_any_file_and_an_iso_never_becomes_a_hard_disk() {
    let cluster = Cluster::start(1);
    let mut iso = Vec::from_iter((0..3 << 20).map(|at: u32| (at % 251) as u8));
    iso[0x8000..0x8007].copy_from_slice(b"\x01CD001\x01");
    fs::write(cluster.folder().join("setup.iso"), iso).unwrap();
    shell(&cluster, "qemu-img create -f qcow2 -b /etc/passwd -F raw hostile 1M");

    let run = |line: &str| with_token(&cluster, line);
    assert_refused(run("image add setup ~/hostile --upload"), "depends on another file");
    run("image add setup ~/setup.iso --upload").unwrap();
    // The name is refused before the file is examined.
    assert_refused(run("image add setup ~/hostile --upload"), "already");

    let export = cluster.nbd(1).replace("demo", "image-setup");
    shell(&cluster, &format!("qemu-img compare -f raw -F raw setup.iso '{export}'"));
    assert_eq!(shell(&cluster, &format!("find {}/vms -name '*.part'", cluster.dir(1).display())), "");

    let create = "vm create setup erp --memory 128M";
    assert_refused(run(create), "is an ISO");
    assert_refused(run(&format!("{create} --full-copy")), "is an ISO");

    let domain = format!(
        "<domain type='kvm'><name>erp</name><memory>131072</memory><vcpu>1</vcpu><os><type>hvm</type></os><devices>\
         <disk type='file' device='disk'><source file='{}/setup.iso'/><target dev='vda' bus='virtio'/></disk>\
         </devices></domain>",
        cluster.folder().display()
    );
    fs::write(cluster.folder().join("erp.xml"), domain).unwrap();
    assert_refused(at_socket(&cluster, "vm import ~/erp.xml"), "is an ISO");

    run("image set setup --kind disk").unwrap();
    run(create).unwrap();
    assert_eq!(cluster.json(1, &["image", "show", "setup"])["vms"][0], "erp");
}
