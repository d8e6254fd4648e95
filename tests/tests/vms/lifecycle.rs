//! Tests VMs during host and daemon failures, with real guests that continuously write and verify their
//! disks.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::{Signal, target_dir};
use holdfast_tests::record::fail_run;
use holdfast_tests::vms::HeartbeatReader;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{record, until, wait_for};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

/// Time to watch for writes from a fenced QEMU process.
const STALE_WRITE_WINDOW: Duration = Duration::from_secs(5);
/// Goal for restarting the VM of a dead host. `BOOT` is the additional boot time of the emulated guest.
const RESTART_GOAL: Duration = Duration::from_secs(20);
const BOOT: Duration = Duration::from_secs(10);

/// A host freezes, and its VM is restarted on another host. The first host then resumes while its old QEMU
/// has writes in flight. The data written by the new QEMU must survive.
#[test]
fn the_old_process_of_a_vm_on_a_frozen_host_cannot_write() {
    let mut cluster = Cluster::start(3);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);
    let watcher = home % 3 + 1;
    let mut pulse = HeartbeatReader::connect(&cluster, watcher, "web");
    let before = pulse.wait_newer_than(0);

    // Stop QEMU first, so that everything it has sent reaches its daemon.
    cluster.signal_vms(home, Signal::Stop);
    cluster.signal(home, Signal::Stop);
    let frozen = Instant::now();
    until("the machine runs elsewhere", LIMIT, || {
        let vm = cluster.json(watcher, &["vm", "show", "web"]);
        vm["state"] == "running" && vm["host"] != home
    });
    let new = pulse.wait_newer_than(before.generation);
    record::record_measurement(
        "a machine whose host stands still writes again after",
        frozen.elapsed(),
        RESTART_GOAL + BOOT,
    );

    let old = cluster.vm_pids(home);
    cluster.signal(home, Signal::Cont);
    cluster.signal_vms(home, Signal::Cont);

    let until_then = Instant::now() + STALE_WRITE_WINDOW;
    let mut last = new.clone();
    while Instant::now() < until_then {
        let beat = pulse.latest().expect("it wrote before");
        if beat.generation != new.generation || beat.corrupt_blocks > 0 || beat.count < last.count {
            fail_run(format!("two copies of a machine wrote: {last:?}, then {beat:?}"));
        }
        last = beat;
    }

    until("the new one goes on writing", LIMIT, || pulse.latest().is_some_and(|beat| beat.count > new.count));
    until("the old process is ended", LIMIT, || cluster.vm_pids(home).iter().all(|pid| !old.contains(pid)));
    assert!(cluster.is_running(home));
}

/// Follows one VM from its start to its deletion. The guest keeps writing a heartbeat to its disk, which `pulse` reads. A
/// heartbeat has a count and a generation, which rises with each start of the VM.
#[test]
fn a_vm_survives_its_daemon_and_its_host_and_obeys_a_guest_shutdown() {
    let mut cluster = Cluster::start(3);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);
    let another_host = home % 3 + 1;
    let mut pulse = HeartbeatReader::connect(&cluster, another_host, "web");
    let first = pulse.wait_newer_than(0);
    let process = cluster.vm_pids(home);

    // The console works through another host.
    assert!(cluster.type_into("web", another_host, "echo generation $((6 * 7))\n").contains("generation 42"));

    // An NBD client that connects over TCP must be refused if it requests the export name of the VM's QEMU
    // process.
    let claimed = cluster.nbd(home).replace("demo", &format!("web@web.{}", first.generation));
    assert!(holdfast_tests::command::run("qemu-img", &["info", &claimed]).is_err());

    // Another client cannot write the running VM's disk, but would read a wrong one after a rename.
    let mut client =
        holdfast_tests::nbd::Client::connect(cluster.address(home), "web", LIMIT).expect("a session");
    assert!(client.write(1 << 20, &[1; 4096]).is_err_and(|error| holdfast_tests::nbd::is_refusal(&error)));
    assert!(cluster.refused(home, &["vm", "rename", "web", "www"]).contains("in use"));
    drop((client, pulse));

    // The rename succeeds once the host has noticed that both clients are gone.
    until("only the VM has its disk", LIMIT, || {
        cluster.try_cli(home, &["vm", "rename", "web", "www"]).is_ok()
    });
    until("the other host knows the name", LIMIT, || {
        cluster.try_cli(another_host, &["vm", "show", "www"]).is_ok()
    });

    // Kill only the daemon. The QEMU process keeps running, and finds its disk again under the new name.
    let mut pulse = HeartbeatReader::connect(&cluster, another_host, "www");
    cluster.kill(home);
    cluster.start_host(home);
    let count = pulse.latest().map(|beat| beat.count);
    until("the guest goes on writing", LIMIT, || pulse.latest().map(|beat| beat.count) > count);

    cluster.run(another_host, "vm rename www web --force --yes");
    until("all hosts know the name", LIMIT, || {
        (1..=3).all(|host| cluster.try_cli(host, &["vm", "show", "web"]).is_ok())
    });
    assert_eq!((cluster.wait_vm_runs("web", None), cluster.vm_pids(home)), (home, process));

    let restarts = |cluster: &Cluster, host| cluster.json(host, &["status", "--summary"])["restarts"].clone();
    assert_eq!(restarts(&cluster, home), serde_json::json!([]));
    until("another host lists the VM's load", LIMIT, || {
        cluster.json(another_host, &["vm", "ls"])[0]["summary"]["load"]["memory_used"].as_u64()
            > Some(1 << 20)
    });

    // Cut the power of the whole host.
    let cut = Instant::now();
    cluster.cut_power(home);
    let other = cluster.wait_vm_runs("web", Some(home));
    record::record_measurement("a dead host's machine runs again after", cut.elapsed(), RESTART_GOAL);
    let second = pulse.wait_newer_than(first.generation);
    assert!(second.count >= first.count, "it goes on from the same disk: {first:?}, {second:?}");
    let restart = &restarts(&cluster, other)[0];
    assert!(restart["vms"][0] == "web" && restart["host_name"] == format!("host-{home}"), "{restart}");
    cluster.start_host(home);

    // A guest that shuts down stays stopped.
    cluster.cli(other, &["vm", "shutdown", "web"]);
    until("the guest has shut down", LIMIT, || cluster.vm("web")["state"] == "stopped");
    assert_eq!(cluster.vm("web")["ended"]["cause"], "shut-down");
    assert!(cluster.vm_pids(other).is_empty());

    cluster.cli(1, &["vm", "start", "web"]);
    let third = pulse.wait_newer_than(second.generation);
    assert_eq!(third.corrupt_blocks, 0, "its disk is as it left it");

    // Grow the disk while the VM is running.
    cluster.cli(1, &["volume", "resize", "web", "--size", "256M"]);
    until("the guest sees its disk grown", LIMIT, || {
        cluster.type_into("web", 1, "cat /sys/block/vda/size\n").contains(&(256 * 2048).to_string())
    });

    // The cluster completes a restart after the command has ended.
    cluster.run(1, "vm set web --memory 160M --tag front");
    cluster.run(1, "vm restart --tag front");
    until("the VM runs with its new memory", LIMIT, || {
        let vm = cluster.vm("web");
        vm["state"] == "running" && vm["memory"] == 160 << 20
    });
    assert_eq!(cluster.vm("web")["ended"]["cause"], "shut-down");

    assert!(cluster.refused(1, &["vm", "rm", "web", "--yes"]).contains("virtual machine web is running"));
    cluster.cli(1, &["vm", "rm", "web", "--yes", "--force"]);
    assert_eq!(cluster.json(1, &["vm", "ls"]).as_array().map(Vec::len), Some(0));
    let volumes = cluster.json(1, &["volume", "ls"]);
    assert!(volumes.as_array().expect("a list").iter().all(|v| v["name"] != "web"), "its disk went with it");

    let gone = wait_for("no process is left", LIMIT, || {
        (1..=3).all(|n| cluster.vm_pids(n).is_empty()).then_some(true)
    });
    assert!(gone);
}

#[test]
fn invalid_vms_and_images_are_refused_in_one_line_and_leave_nothing() {
    let cluster = Cluster::start(3);
    cluster.add_image();
    let before = cluster.json(1, &["volume", "ls"]);

    let file = |name: &str, content: &[u8]| {
        let path = cluster.folder().join(name);
        std::fs::write(&path, content).expect("the folder can be written");
        path.to_string_lossy().into_owned()
    };
    let broken = file("broken.qcow2", b"QFI\xfb\0\0\0\x03 and nothing more");
    let empty = file("empty.img", b"");
    let full = file("full.raw", &vec![1; 1 << 20]);
    let cut = file("cut.qcow2", b"");
    holdfast_tests::succeed("qemu-img", &["convert", "-O", "qcow2", &full, &cut]);
    holdfast_tests::succeed("truncate", &["-s", "-4096", &cut]);

    // Create a qcow2 image that refers to an external data file on the host. `image add` must refuse it.
    let part = cluster.folder().join("part.qcow2").to_string_lossy().into_owned();
    let data = format!("data_file={}", file("data.raw", b""));
    holdfast_tests::succeed("qemu-img", &["create", "-q", "-f", "qcow2", "-o", &data, &part, "1M"]);

    let run = |words: &'static str| ["vm", "run"].into_iter().chain(words.split(' ')).collect::<Vec<_>>();
    let ovf = file("app.ovf", b"<Envelope/>");
    let ova = file("app.ova", b"");
    let zip = file("disk.zip", b"PK\x03\x04");
    holdfast_tests::succeed("tar", &["cf", &ova, "-C", &cluster.folder().to_string_lossy(), "app.ovf"]);

    let cases = [
        (vec!["image", "add", "other", &zip], "is an archive (zip)"),
        (vec!["image", "add", "other", &ova], "is a VMware archive"),
        (vec!["image", "add", "other", &ovf], "vm import"),
        (run("nothing web"), "image \"nothing\" does not exist; `holdfast image ls`"),
        (
            run("tiny web --memory 900T"),
            "no host has 900 TiB of memory for a virtual machine; the largest has",
        ),
        (run("tiny web --memory 1000K"), "a multiple of 1MiB"),
        (run("tiny web --disk 4K"), "too small for image tiny"),
        (run("tiny web --disk 60T"), "too large for pool 'default'"),
        (run("tiny Web"), "use 1 to 63 characters"),
        (vec!["image", "add", "other", &broken], "qcow2"),
        (vec!["image", "add", "other", &part], "depends on another file"),
        (vec!["image", "add", "other", &empty], "is empty"),
        (vec!["image", "add", "other", &cut], "is truncated"),
        (vec!["image", "add", "other", "/nothing/there"], "No such file"),
    ];

    for (case, reason) in cases {
        let said = cluster.refused(1, &case);
        // Expect two lines: the command line, which the harness adds, and the one-line error.
        assert!(said.contains(reason) && said.trim().lines().count() == 2, "{case:?}: {said}");
    }

    // The image keeps the snapshot that was taken for the first clone.
    let mut after = cluster.json(1, &["volume", "ls"]);
    after[1]["snapshots"] = 0.into();
    assert_eq!(after, before);
    assert_eq!(cluster.json(1, &["vm", "ls"]).as_array().map(Vec::len), Some(0));

    cluster.create_vm("web", &[]);
    assert!(cluster.refused(1, &run("tiny web")).contains("there is a virtual machine named 'web' already"));
    let said = cluster.refused(1, &["volume", "rm", "web", "--yes"]);
    assert!(said.contains("the disk of virtual machine web"), "{said}");
    assert!(cluster.refused(1, &["vm", "reset", "web"]).contains("is not running"));
}

/// Subscribes to `/v1/watch` on a host's API socket and returns the events.
fn watch(cluster: &Cluster, host: usize) -> impl Iterator<Item = serde_json::Value> {
    let mut socket = UnixStream::connect(cluster.dir(host).join("run/api.sock")).expect("the API listens");
    socket.write_all(b"GET /v1/watch HTTP/1.1\r\nHost: holdfast\r\n\r\n").expect("it takes a request");
    // Skip lines that are not JSON objects: they are HTTP headers and chunk sizes.
    let lines = BufReader::new(socket).lines().map_while(Result::ok);
    lines.filter_map(|line| serde_json::from_str(&line).ok()).filter(serde_json::Value::is_object)
}

#[test]
fn the_watch_stream_sends_the_current_state_and_then_changes() {
    let cluster = Cluster::start(1);
    cluster.add_idle_image();
    let mut stream = watch(&cluster, 1);
    let mut next = |what: &str, is_it: &dyn Fn(&serde_json::Value) -> bool| {
        stream.find(|line| is_it(line)).unwrap_or_else(|| panic!("the stream ended before {what}"))
    };
    next("the image", &|line| line["set"]["type"] == "image" && line["set"]["id"] == "tiny");
    next("the end of what there is", &|line| line["current"]["revision"].as_u64() > Some(0));
    cluster.run_vm("web", &["--copies", "1"]);
    next("the machine runs", &|line| {
        line["set"]["id"] == "web" && line["set"]["object"]["state"] == "running"
    });
    cluster.cli(1, &["vm", "rm", "web", "--yes", "--force"]);
    next("it is gone", &|line| line["removed"]["type"] == "vm" && line["removed"]["id"] == "web");
}

/// Serves the cluster's directory over HTTP until the test ends. Returns the base URL.
fn serve(cluster: &Cluster) -> String {
    let listener = TcpListener::bind((cluster.address(1), 0)).expect("an address of the cluster's is ours");
    let folder = cluster.folder().to_owned();
    let address = listener.local_addr().expect("it listens");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut line = String::new();
            let asked = BufReader::new(&stream).read_line(&mut line);
            let name = line.split(' ').nth(1).unwrap_or_default().trim_start_matches('/').to_owned();
            let (status, content) = match std::fs::read(folder.join(name)) {
                Ok(content) if asked.is_ok() => ("200 OK", content),
                _ => ("404 Not Found", Vec::new()),
            };
            let head = format!(
                "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
                content.len()
            );
            // Ignore write errors, because a client that only probes the image format disconnects early.
            let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(&content));
        }
    });
    format!("http://{address}")
}

#[test]
fn a_downloaded_image_is_verified_against_its_published_checksum() {
    let cluster = Cluster::start(3);
    cluster.add_image();

    let at = |name: &str| cluster.folder().join(name).to_string_lossy().into_owned();
    let tiny = target_dir().join("images/tiny.img").to_string_lossy().into_owned();
    holdfast_tests::succeed("qemu-img", &["convert", "-f", "raw", "-O", "qcow2", &tiny, &at("own.qcow2")]);
    let sum = holdfast_tests::succeed("sha256sum", &[&at("own.qcow2")]);
    let digits = sum.split(' ').next().expect("a checksum");
    std::fs::write(at("SHA256SUMS"), format!("{digits}  own.qcow2\n")).expect("the folder can be written");
    std::fs::write(at("WRONG"), format!("{}  own.qcow2\n", "00".repeat(32)))
        .expect("the folder can be written");

    let server = serve(&cluster);
    let url = format!("{server}/own.qcow2");
    let list = format!("{server}/SHA256SUMS");
    let wrong_list = format!("{server}/WRONG");

    let said = cluster.refused(1, &["image", "add", "own", &url, "--checksums", &wrong_list]);
    assert!(said.contains("checksum mismatch"), "{said}");
    let said = cluster.refused(1, &["image", "add", "own", &format!("{server}/nothing")]);
    assert!(said.contains("404"), "{said}");
    assert_eq!(
        cluster.json(1, &["image", "ls"]).as_array().map(Vec::len),
        Some(1),
        "nothing is left of them"
    );

    cluster.cli(2, &["image", "add", "own", &url, "--checksums", &list]);
    let images = cluster.json(1, &["image", "ls"]);
    let own = images
        .as_array()
        .and_then(|all| all.iter().find(|image| image["name"] == "own"))
        .expect("it is listed");
    assert_eq!(own["checksum"], format!("sha256:{digits}"));

    let volumes = [cluster.nbd(1).replace("demo", "image-tiny"), cluster.nbd(3).replace("demo", "image-own")];
    holdfast_tests::succeed("qemu-img", &["compare", "-f", "raw", "-F", "raw", &volumes[0], &volumes[1]]);

    let left = std::fs::read_dir(cluster.dir(2).join("vms")).expect("the folder is there").flatten();
    let is_fetched = |entry: &std::fs::DirEntry| entry.file_name().to_string_lossy().starts_with("task-");
    assert!(!left.into_iter().any(|entry| is_fetched(&entry)), "what was fetched is removed");

    let said = holdfast_tests::command::run("qemu-io", &["-f", "raw", "-c", "write 0 4k", &volumes[1]]);
    assert!(said.expect_err("nobody writes to an image").contains("not permitted"));
}

/// A seed disk is a small FAT volume from which cloud-init reads a guest's user, key and network settings. The test copies
/// it from the volume `web-seed`, and reads its files with `mtype`.
#[test]
fn a_vm_gets_a_cloud_init_seed_disk() {
    let cluster = Cluster::start(1);
    cluster.add_idle_image();
    let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ1Nd4GEqFGHBFpmTFHJSVBtmkOuiPjkMVIMtXkUhEhc me";
    let file = cluster.folder().join("key.pub");
    std::fs::write(&file, format!("{key}\n")).expect("the folder can be written");

    let run = |user, key: &std::path::Path| {
        let key = key.to_string_lossy().into_owned();
        let line = ["vm", "create", "tiny", "web", "--memory", "128M", "--user", user, "--ssh-key", &key];
        cluster.try_cli(1, &line)
    };
    assert!(run("Not allowed", &file).expect_err("a bad name").contains("is not a valid user name"));
    assert!(
        run("admin", &cluster.dir(1).join("holdfast.toml"))
            .expect_err("no key")
            .contains("does not begin with the type of a public key")
    );
    run("admin", &file).expect("a machine");

    let disk = cluster.folder().join("seed.img").to_string_lossy().into_owned();
    holdfast_tests::succeed("nbdcopy", &[&cluster.nbd(1).replace("demo", "web-seed"), &disk]);
    let seed_file = |name: &str| holdfast_tests::succeed("mtype", &["-i", &disk, &format!("::{name}")]);
    assert!(
        seed_file("user-data").contains(key) && seed_file("meta-data").contains("web"),
        "{}",
        seed_file("user-data")
    );
    cluster.cli(1, &["vm", "rm", "web", "--yes"]);

    // cloud-init sets up a second interface only if it is told to.
    let address = "--ip 192.0.2.10/24 --gateway 192.0.2.1 --name-servers 192.0.2.53";
    assert!(cluster.refused(1, &["vm", "create", "tiny", "web", "--ip", "192.0.2.10/24"]).contains("NAT"));
    cluster.run(1, "network add lan --bridge absent0");
    cluster.run(1, &format!("vm create tiny web --memory 128M --network lan --network user {address}"));
    assert!(cluster.run(1, "vm show web").contains("created with 192.0.2.10/24"));

    holdfast_tests::succeed("nbdcopy", &[&cluster.nbd(1).replace("demo", "web-seed"), &disk]);
    let network: serde_json::Value =
        serde_json::from_str(&seed_file("network-config")).expect("it is written as JSON");
    let first = &network["ethernets"]["eth0"];
    assert_eq!(
        [&first["addresses"][0], &first["routes"][0]["via"], &first["nameservers"]["addresses"][0]],
        ["192.0.2.10/24", "192.0.2.1", "192.0.2.53"]
    );

    let second = &network["ethernets"]["eth1"];
    let mac = &cluster.vm("web")["interfaces"][1]["mac"];
    assert!(
        second["match"]["macaddress"] == *mac && second["dhcp4"] == true && second["optional"] == true,
        "{network}"
    );

    cluster.cli(1, &["vm", "rm", "web", "--yes"]);
    let volumes = cluster.json(1, &["volume", "ls"]);
    assert_eq!(volumes.as_array().map(Vec::len), Some(2), "the test's own, and the image: {volumes}");
}

#[test]
fn a_libvirt_vm_is_imported_with_its_disks() {
    let cluster = Cluster::start(1);
    cluster.add_image();

    let at = |name: &str| cluster.folder().join(name).to_string_lossy().into_owned();
    let tiny = target_dir().join("images/tiny.img").to_string_lossy().into_owned();
    holdfast_tests::succeed("qemu-img", &["convert", "-f", "raw", "-O", "qcow2", &tiny, &at("web.qcow2")]);
    std::fs::write(at("data.img"), [b'd'; 8192]).expect("the folder can be written");

    let disk = |file: &str, device: &str| {
        let file = at(file);
        format!(
            "<disk type='file' device='disk'><source file='{file}'/><target dev='{device}' bus='virtio'/></disk>"
        )
    };
    let domain = format!(
        "<domain type='kvm'><name>Old_Web</name><uuid>4dea22b3-1d52-48f3-9516-782e98ab3fa0</uuid>
        <memory unit='MiB'>128</memory><vcpu>2</vcpu><devices>{}{}
        <interface type='network'><mac address='52:54:00:12:34:56'/><source network='default'/><model type='virtio'/></interface>
        </devices></domain>",
        disk("web.qcow2", "vda"),
        disk("data.img", "vdb"),
    );
    std::fs::write(at("web.xml"), domain).expect("the folder can be written");

    cluster.cli(1, &["vm", "import", &at("web.xml")]);
    let vm = cluster.vm("old-web");
    assert_eq!((&vm["state"], &vm["cpus"]), (&"stopped".into(), &2.into()), "the old one may still run");
    assert_eq!(vm["interfaces"][0]["mac"], "52:54:00:12:34:56");

    let again = cluster.refused(1, &["vm", "import", &at("web.xml"), "--name", "other"]);
    assert!(again.contains("virtual machine old-web already has this UUID"), "{again}");

    cluster.cli(1, &["vm", "start", "old-web"]);
    HeartbeatReader::connect(&cluster, 1, "old-web").wait_newer_than(0);
    assert!(cluster.type_into("old-web", 1, "head -c 5 /dev/vdb\n").contains("ddddd"));
}

/// Each disk is stated to be raw, so its bytes must arrive unchanged although they resemble qcow2. The seventh disk is
/// first in the boot order, so its volume `old-7` must become the VM's first disk.
#[test]
fn an_import_obeys_the_stated_format_and_boot_order_and_its_dry_run_refuses_the_same() {
    let cluster = Cluster::start(1);
    cluster.add_image();
    let at = |name: &str| cluster.folder().join(name).to_string_lossy().into_owned();
    let xml = at("old.xml");

    // The guest of this raw disk has written the start of a qcow2 header.
    let content = b"QFI\xfb\0\0\0\x03".repeat(512);
    let disk = |number: u8, more: &str| {
        let image = at(&format!("{number}.img"));
        std::fs::write(&image, &content).expect("the folder can be written");
        format!("<disk><driver type='raw'/><source file='{image}'/><target bus='scsi'/>{more}</disk>")
    };
    let plain = |count: u8| String::from_iter((0..count).map(|number| disk(number, "")));
    let define = |disks: String| {
        let domain = format!(
            "<domain type='kvm'><name>old</name><memory>131072</memory><devices>{disks}</devices></domain>"
        );
        std::fs::write(&xml, domain).expect("the folder can be written");
    };

    for (disks, reason) in [(plain(17), "--without old/disk-17"), (disk(0, "<readonly/>"), "is read-only")] {
        define(disks);
        for command in [&["vm", "import", &xml, "--dry-run"][..], &["vm", "import", &xml]] {
            let said = cluster.refused(1, command);
            assert!(said.contains(reason), "{said}");
        }
    }

    define(plain(6) + &disk(6, "<boot order='1'/>"));
    cluster.cli(1, &["vm", "import", &xml, "--dry-run"]);
    assert_eq!(cluster.json(1, &["vm", "import", &xml])["vms"][0]["state"], "imported");

    let vm = cluster.vm("old");
    assert_eq!(vm["disks"][0]["volume"], "old-7");
    assert_eq!(vm["interfaces"].as_array().map(Vec::len), Some(0));
    assert_eq!(cluster.open(1, "old-7").read(0, content.len()).expect("a read"), content);
}
