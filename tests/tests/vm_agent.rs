//! The agent in a real guest: Debian's own, brought along on a disk that is plugged in.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::until;
use holdfast_tests::vms::HeartbeatReader;
use holdfast_tests::wait::LIMIT;

/// Gives a machine a disk with what a script writes to the file that is its second argument, the first being a folder for it.
fn attach_generated_disk(cluster: &Cluster, vm: &str, name: &str, script: &str) {
    let at = |name: &str| cluster.folder().join(name).to_string_lossy().into_owned();
    let (folder, file) = (at(&format!("{name}.d")), at(name));
    std::fs::create_dir(&folder).expect("the folder can be written");
    holdfast_tests::succeed("bash", &["-c", script, "bring", &folder, &file]);
    cluster.cli(1, &["volume", "create", name, "--size", "64M", "--copies", "1"]);
    let volume = cluster.nbd(1).replace("demo", name);
    holdfast_tests::succeed("qemu-img", &["convert", "-n", "-f", "raw", "-O", "raw", &file, &volume]);
    cluster.cli(1, &["vm", "disk", "add", vm, "--volume", name]);
}

/// The agent and its libraries, as an archive that the guest's busybox can read.
const AGENT: &str = "set -e; cd \"$1\"; agent=$(command -v qemu-ga)
    for file in \"$agent\" $(ldd \"$agent\" | grep -o '/[^ ]*'); do
        mkdir -p \".${file%/*}\"; cp -L \"$file\" \".$file\"
    done
    mv \".$agent\" qemu-ga; find . | cpio -o -H newc --quiet >\"$2\"; truncate -s %4096 \"$2\"";
const FILE_SYSTEM: &str = "truncate -s 16M \"$2\"; PATH=$PATH:/sbin:/usr/sbin mkfs.ext4 -q \"$2\"";

#[test]
fn the_agent_says_the_guests_address_and_holds_its_file_systems_and_shuts_it_down() {
    let mut cluster = Cluster::start(1);
    cluster.add_image();
    cluster.cli(1, &["vm", "run", "tiny", "web", "--memory", "192M"]);
    HeartbeatReader::connect(&cluster, 1, "web").wait_newer_than(0);
    assert!(cluster.refused(1, &["vm", "freeze", "web"]).contains("install qemu-guest-agent in it"));
    attach_generated_disk(&cluster, "web", "agent", AGENT);
    attach_generated_disk(&cluster, "web", "files", FILE_SYSTEM);
    until("the guest has a file system", LIMIT, || {
        let mount = "mount -t ext4 /dev/vdc /mnt && echo \"is\" mounted\n";
        cluster.type_into("web", 1, mount).contains("is mounted")
    });
    // Its button does nothing from here on: who shuts down listens to the agent.
    let start = "killall acpid; cd /; cpio -idu </dev/vdb 2>/dev/null; mkdir -p /var/run /sbin
        printf '#!/bin/sh\\npoweroff' >/sbin/shutdown; chmod +x /sbin/shutdown
        port=$(grep -l guest_agent /sys/class/virtio-ports/*/name); port=${port%/name}
        /qemu-ga -d -m virtio-serial -p /dev/${port##*/}\n";
    cluster.type_into("web", 1, start);
    until("its address is known", LIMIT, || {
        let addresses = &cluster.vm("web")["interfaces"][0]["addresses"];
        addresses.as_array().is_some_and(|all| all.iter().any(|address| address == "10.0.2.15"))
    });

    let said = cluster.json(1, &["vm", "freeze", "web", "--for", "60s"]);
    assert_eq!(said["file_systems"], 1);
    // While they stand still the agent does nothing but let them go on. Its next daemon has it do so.
    assert!(cluster.refused(1, &["vm", "freeze", "web"]).contains("has been disabled"));
    cluster.kill(1);
    cluster.start_node(1);
    until("they go on", LIMIT, || cluster.try_cli(1, &["vm", "freeze", "web", "--for", "1s"]).is_ok());
    cluster.cli(1, &["vm", "thaw", "web"]);

    cluster.cli(1, &["vm", "shutdown", "web"]);
    until("the guest has shut down", LIMIT, || cluster.vm("web")["state"] == "stopped");
    assert_eq!(cluster.vm("web")["ended"]["how"], "shut-down");
}
