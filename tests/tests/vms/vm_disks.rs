//! Tests who can reach a VM's disks, their limits, and that attaching or deleting them takes no volume from another client.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::vms::HeartbeatReader;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{run, until};
use serde_json::json;

/// Runs a command until it succeeds, because a host notices a little later that a client has left.
fn insist(cluster: &Cluster, arguments: &[&str]) -> String {
    holdfast_tests::wait_for(&arguments.join(" "), LIMIT, || cluster.try_cli(1, arguments).ok())
}

#[test]
fn a_vm_process_reaches_only_its_own_disks_through_its_socket() {
    let mut cluster = Cluster::start(1);
    cluster.add_idle_image();
    cluster.run_vm("web", &[]);
    cluster.create_vm("mail", &[]);
    cluster.wait_vm_runs("web", None);

    let process = cluster.vm("web")["generation"].to_string();
    let folder = cluster.dir(1).join("vms").join(&process).to_string_lossy().into_owned();
    // Name the socket through the working directory, as QEMU does.
    let nbdinfo = |option: &str, export: &str| {
        run("env", &["-C", &folder, "nbdinfo", option, &format!("nbd+unix:///{export}?socket=disks.sock")])
    };

    for restarts in [false, true] {
        if restarts {
            cluster.kill(1);
            cluster.start_host(1);
        }
        assert!(nbdinfo("--size", &format!("web@web.{process}")).is_ok());
        for export in [VOLUME, "mail", &format!("mail@web.{process}"), "image-tiny"] {
            assert!(nbdinfo("--size", export).is_err(), "{export}");
        }
        let list = nbdinfo("--list", "").expect("a list");
        assert_eq!(
            list.lines().filter(|line| line.starts_with("export=")).collect::<Vec<_>>(),
            ["export=\"web\":"]
        );
    }
}

#[test]
fn volumes_in_use_are_neither_attached_nor_deleted_and_an_attached_volume_outlives_the_vm() {
    let mut cluster = Cluster::start(3);
    cluster.add_idle_image();
    cluster.create_vm("web", &[]);

    let attach = ["vm", "disk", "add", "web", "--volume", VOLUME];
    let delete = ["vm", "rm", "web", "--yes"];
    for (volume, command) in [(VOLUME, &attach[..]), ("web", &delete)] {
        let _client = Client::connect(cluster.address(2), volume, LIMIT).expect("the export opens");
        until("the client is named", LIMIT, || {
            let said = cluster.refused(1, command);
            said.contains("is in use: a client over nbd through host-2") && said.contains("use --force")
        });
    }

    cluster.kill(3);
    for command in [&attach[..], &delete] {
        until("the silent host is named", LIMIT, || {
            cluster.refused(1, command).contains("host-3 does not answer")
        });
    }

    cluster.start_host(3);
    insist(&cluster, &attach);
    let client = Client::connect(cluster.address(2), VOLUME, LIMIT).expect("the export opens");
    let said = cluster.refused(1, &["vm", "disk", "rm", "web", VOLUME, "--delete", "--yes"]);
    assert!(said.contains("is in use") && said.contains("holdfast volume rm demo"), "{said}");
    drop(client);

    // The refused request has left the disk attached.
    let said = insist(&cluster, &delete);
    assert!(said.contains("Volumes deleted: web. Volumes kept: demo."), "{said}");
    let mut kept = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    kept.write(0, &[7; 4096]).expect("any client may write again");

    let warning = cluster.json(1, &["bin", "restore", "web"])["warnings"][0].to_string();
    assert!(warning.contains("run `holdfast vm disk add web --volume demo`"), "{warning}");
}

/// The guest of `web` reads as fast as it can. The VM `idle` has no process.
#[test]
fn the_busiest_vm_is_found_and_its_limit_follows_it_to_another_host_and_into_its_copies() {
    let cluster = Cluster::start(2);
    cluster.add_image();
    cluster.create_vm("idle", &[]);
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);
    HeartbeatReader::connect(&cluster, home, "web").wait_newer_than(0);
    cluster.run(1, "vm disk add web --size 64M");
    until("the guest has the disk", LIMIT, || cluster.type_into("web", 1, "ls /sys/block\n").contains("vdb"));
    cluster.type_into(
        "web",
        1,
        "while :; do dd if=/dev/vdb of=/dev/null bs=4k iflag=direct; done 2>/dev/null &\n",
    );

    // The guest's heartbeat adds a few requests on its first disk.
    let wait_for_load = |what: &str, fits: &dyn Fn(u64) -> bool, at_limit: bool| {
        until(what, LIMIT, || {
            let first = &cluster.json(2, &["vm", "ls", "--sort", "iops"])[0];
            let load = &first["summary"]["disk_load"];
            first["name"] == "web" && load["iops"].as_u64().is_some_and(fits) && load["at_limit"] == at_limit
        });
    };
    cluster.run(1, "vm disk set web web-2 --iops-limit 20 --bandwidth-limit 50M");
    cluster.run(1, "vm migrate web");
    cluster.wait_vm_runs("web", Some(home));
    wait_for_load("the limit holds on the new host", &|iops| iops < 100, true);
    let listed = cluster.run(1, "vm ls --sort latency");
    assert!(listed.contains("web-2: at most 20 IOPS and 50 MiB/s"), "{listed}");

    assert!(!cluster.run(1, "events --vm web").contains("boot first"));

    let repository = cluster.folder().join("repository");
    cluster.cli(1, &["backup", "target", "add", &repository.to_string_lossy()]);
    cluster.run(1, "vm disk set web web-2 --iops-limit 0");
    wait_for_load("the limit is lifted", &|iops| iops > 100, false);
    cluster.run(1, "vm disk set web web-2 --iops-limit 20");
    for command in
        ["vm stop web", "vm clone web cloned", "backup create web", "backup restore web --as restored"]
    {
        cluster.run(1, command);
    }
    cluster.run(1, "image add golden --from-vm web");
    cluster.run(1, "vm create golden made");
    for copy in ["cloned", "restored", "made"] {
        let disks = cluster.vm(copy)["disks"].clone();
        assert_eq!([&disks[0]["iops_limit"], &disks[1]["iops_limit"]], [&json!(null), &json!(20)], "{copy}");
    }

    for (option, reason) in [
        ("--iops-limit 9", "from 10 IOPS to"),
        ("--bus pvscsi", "pvscsi cannot have limits"),
        ("--bandwidth-limit 1K", "from 1 MiB/s to"),
    ] {
        let said = cluster.refused(1, &Vec::from_iter(format!("vm disk set web web-2 {option}").split(' ')));
        assert!(said.contains(reason), "{said}");
    }
}
