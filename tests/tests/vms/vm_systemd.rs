//! Tests the promises about VMs that depend on systemd, on a host that runs the units of the package.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::namespaces::{self, isolated};
use holdfast_tests::nbd::Client;
use holdfast_tests::systemd::SystemdHost;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{fail_run, until};
use std::net::TcpListener;
use std::time::Duration;

/// The addresses that QEMU's `user` network translates to the host's 127.0.0.1 and ::1.
const GATEWAY: &str = "10.0.2.2";
const GATEWAY_V6: &str = "fec0::2";
/// The host's IPv6 address on the cluster's network.
const HOST_V6: &str = "fd77::3";
/// Addresses in subnets where no host has an address at first.
const OUTSIDE: [&str; 2] = ["203.0.113.1", "2001:db8::1"];
/// Private addresses in subnets where no host has an address.
const PRIVATE: [&str; 2] = ["192.168.7.1", "fd07::1"];
const DNS_PORT: u16 = 53;
const API_PORT: u16 = 7402;
const NBD_PORT: u16 = 10809;
/// The port of a service that listens on all addresses of the host.
const SERVICE_PORT: u16 = 7000;
/// The block of the guest's 64 MiB disk before its heartbeat. Nothing else writes there.
const FAREWELL_BLOCK: u64 = (64 << 20) / 4096 - 2;
/// Half the time for which the VMs of a stopped daemon are left alone.
const AT_ONCE: Duration = Duration::from_secs(30);
/// A script that covers mounts with file systems whose server never answers.
const HANG_SHARES: &str = "mknod /dev/fuse c 10 229
    for share in /home /mnt /opt /root; do
        mkdir -p $share/below; mount -t tmpfs below $share/below; exec {fd}<>/dev/fuse
        mount -c -n -i -t fuse -o fd=$fd,rootmode=40000,user_id=0,group_id=0,allow_other hung $share
    done
    sleep infinity >/dev/null 2>&1 </dev/null & echo $! >/run/hung.pid";

/// All checks share one guest, because booting it is the most expensive step.
#[test]
fn a_guest_cannot_reach_the_hosts_and_leaves_in_order_when_its_host_shuts_down() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, ..Options::new(2) });
        let mut host = SystemdHost::join(&mut cluster);
        check_disk_needs_a_writable_folder(&host);

        // From here on, no unit may wait for these shares.
        host.succeed(&["bash", "-ec", HANG_SHARES]);
        host.succeed(&["systemctl", "restart", "holdfast-guard.service"]);
        check_no_thread_waits_for_a_share(&host);
        check_sockets_close_only_with_a_stop(&cluster, &host);

        cluster.add_image();
        cluster.run_vm("web", &["--disk", "64M"]);
        until("the VM runs under systemd", LIMIT, || {
            let migrate = ["vm", "migrate", "web", "--to", &host.host.to_string()];
            cluster.wait_vm_runs("web", None) == host.host || cluster.try_cli(1, &migrate).is_ok()
        });

        check_hosts_are_closed(&cluster, &host);
        check_only_own_disk_socket_is_visible(&host);
        check_name_servers_follow_the_host(&host);
        check_tpm_is_confined_with_its_vm(&cluster, &host);
        check_no_other_vm_can_add_a_queue_to_a_tap(&cluster, &host);

        host.succeed(&["sh", "-c", "kill $(cat /run/hung.pid)"]);
        check_shutdown(&cluster, &mut host);
    });
}

fn check_disk_needs_a_writable_folder(host: &SystemdHost) {
    let add = || host.run(&["holdfast", "disk", "add", "/etc/disks/second:1G"]);
    host.succeed(&["mkdir", "-p", "/etc/disks", "/etc/systemd/system/holdfast.service.d"]);
    assert!(add().is_err_and(|said| said.contains("ProtectSystem")));
    let volatile = host.run(&["holdfast", "disk", "add", "/tmp/second:1G"]);
    assert!(volatile.is_err_and(|said| said.contains("a reboot empties")));
    let open =
        "printf '[Service]\\nReadWritePaths=/etc/disks' >/etc/systemd/system/holdfast.service.d/disks.conf
        systemctl daemon-reload; systemctl restart holdfast.service";
    host.succeed(&["sh", "-ec", open]);
    until("the disk is added", LIMIT, || add().is_ok());
}

/// Leaves a request waiting for a share. The next restart must not wait for it.
fn check_no_thread_waits_for_a_share(host: &SystemdHost) {
    host.succeed(&["sh", "-c", "exec >/dev/null 2>&1; holdfast image add late /mnt/late.img &"]);
    until("a job waits in the daemon's place", LIMIT, || {
        host.run(&["pgrep", "-f", "^holdfast path-job"]).is_ok()
    });
}

fn check_sockets_close_only_with_a_stop(cluster: &Cluster, host: &SystemdHost) {
    let socket = |property| host.succeed(&["systemctl", "show", "-P", property, "holdfast.socket"]);
    let opened = socket("InvocationID");
    host.succeed(&["systemctl", "restart", "holdfast.service"]);
    host.succeed(&["holdfast", "host", "ls"]);
    assert_eq!((socket("InvocationID"), socket("ActiveState").trim()), (opened, "active"));
    host.succeed(&["systemctl", "stop", "holdfast.service"]);
    until("the sockets close", LIMIT, || socket("ActiveState").trim() == "inactive");
    host.succeed(&["systemctl", "start", "holdfast.service"]);
    cluster.wait_healthy();
}

/// Returns true if the guest can open a TCP connection.
fn guest_reaches(cluster: &Cluster, (address, port): (&str, u16)) -> bool {
    let line = format!("nc -w 2 {address} {port} -e true && echo \"has\" connected\n");
    cluster.type_into("web", 1, &line).contains("has connected")
}

/// Checks that a guest on the user network reaches the outside and DNS at its name server, but neither a host nor the hosts'
/// subnets. A filter of the VM's systemd unit enforces this. `neighbour` is another machine in such a subnet.
fn check_hosts_are_closed(cluster: &Cluster, host: &SystemdHost) {
    let unit = host.unit_of("web");
    let command_line = host.succeed(&["systemctl", "show", "--property=ExecStart", &unit]);
    assert!(
        command_line.contains("restrict=off"),
        "the daemon found that systemd cannot guard the loopback; this test needs a kernel with \
         CONFIG_CGROUP_BPF: {command_line}"
    );

    cluster.namespaces().ip(host.host, &["address", "add", &format!("{HOST_V6}/64"), "dev", "net", "nodad"]);
    let loopback = namespaces::loopback(host.host);
    let listen = std::thread::spawn(move || {
        namespaces::enter(&loopback);
        [SERVICE_PORT, DNS_PORT].map(|port| TcpListener::bind(("::", port)).expect("the port is free"))
    });
    let _services = listen.join().expect("the host exists");

    // A local route lets the service stand in for another machine, without giving the host an address.
    let [own, other, neighbour, name_server] = [host.host, 1, 52, 53].map(namespaces::address);
    for address in [OUTSIDE[0], OUTSIDE[1], PRIVATE[0], PRIVATE[1], &neighbour, &name_server] {
        cluster.namespaces().ip(host.host, &["route", "add", "local", address, "dev", "lo"]);
    }
    host.succeed(&[
        "sh",
        "-c",
        &format!("printf 'nameserver %s\\n' {name_server} {other} >/etc/resolv.conf"),
    ]);

    for target in [(OUTSIDE[0], SERVICE_PORT), (OUTSIDE[1], SERVICE_PORT), (&name_server, DNS_PORT)] {
        until(&format!("the guest reaches {target:?}"), LIMIT, || guest_reaches(cluster, target));
    }
    check_private_ranges_open_only_when_listed(cluster);

    // The listed ranges contain the name server, but it lies in the hosts' subnet.
    host.succeed(&["nft", "flush ruleset"]);
    until("the limit to DNS is back", LIMIT, || {
        host.succeed(&["nft", "list ruleset"]).contains(&name_server)
    });
    if guest_reaches(cluster, (&name_server, SERVICE_PORT)) {
        fail_run("a guest reached more than DNS at its name server");
    }

    cluster.namespaces().ip(1, &["address", "add", "203.0.113.2/24", "dev", "net"]);
    until("another host's new subnet is closed", LIMIT, || {
        !guest_reaches(cluster, (OUTSIDE[0], SERVICE_PORT))
    });

    let forbidden = [
        (GATEWAY, NBD_PORT),
        (GATEWAY_V6, SERVICE_PORT),
        (HOST_V6, SERVICE_PORT),
        (&own, API_PORT),
        (&other, API_PORT),
        (&neighbour, SERVICE_PORT),
    ];
    if let Some(target) = forbidden.iter().find(|target| guest_reaches(cluster, **target)) {
        fail_run(format!("a guest reached the hosts' network at {target:?}"));
    }

    // Without the filter, the same attempts must succeed. Otherwise their failure would prove nothing.
    host.succeed(&["systemctl", "set-property", "--runtime", &unit, "IPAddressDeny="]);
    for target in forbidden {
        until(&format!("an unfiltered guest reaches {target:?}"), LIMIT, || guest_reaches(cluster, target));
    }
}

/// Leaves all private ranges listed, which must not open the hosts' subnets.
fn check_private_ranges_open_only_when_listed(cluster: &Cluster) {
    let targets = PRIVATE.map(|address| (address, SERVICE_PORT));
    if let Some(target) = targets.iter().find(|target| guest_reaches(cluster, **target)) {
        fail_run(format!("a guest reached the private address {target:?}"));
    }

    let in_subnet = ["network", "set", "user", "--add-ranges", &namespaces::address(52)];
    assert!(cluster.refused(1, &in_subnet).contains("stays closed"));
    cluster.run(1, "network set user --ranges 10.0.0.0/8,192.168.0.0/16,fc00::/7");
    for target in targets {
        until(&format!("the guest reaches {target:?}"), LIMIT, || guest_reaches(cluster, target));
    }
}

/// Runs a script as another user than root, with the files that the guest's QEMU sees.
fn in_sandbox(host: &SystemdHost, script: &str) -> String {
    let pid = host.succeed(&["systemctl", "show", "--value", "--property=MainPID", &host.unit_of("web")]);
    host.succeed(&[
        "nsenter",
        "--mount",
        "--setuid=1",
        "--setgid=1",
        "--target",
        pid.trim(),
        "bash",
        "-c",
        script,
    ])
}

fn check_name_servers_follow_the_host(host: &SystemdHost) {
    for server in ["nameserver 198.51.100.1", "nameserver 198.51.100.2"] {
        let replace = format!(
            "rm -rf /run/systemd/resolve; mkdir /run/systemd/resolve; cd /run/systemd/resolve
            echo {server} >resolv.conf; echo nameserver 127.0.0.53 >stub; ln -sf $PWD/stub /etc/resolv.conf"
        );
        host.succeed(&["sh", "-ec", &replace]);
        until("QEMU has the new name server", LIMIT, || {
            in_sandbox(host, "cat /etc/resolv.conf").trim() == server
        });
    }
}

fn check_only_own_disk_socket_is_visible(host: &SystemdHost) {
    let sockets = in_sandbox(host, "find /run/holdfast-vm -type s");
    assert!(sockets.contains("/vm/disks.sock") && !sockets.contains("nbd.sock"), "{sockets}");
    // The sandbox lacks the host's other folders, in which a share could hang.
    assert_eq!(in_sandbox(host, "ls /var"), "tmp\n");
    host.succeed(&["touch", "/etc/of-host", "/dev/shm/of-host"]);
    assert_eq!(in_sandbox(host, "find /etc /dev/shm -name of-host"), "");
}

fn check_tpm_is_confined_with_its_vm(cluster: &Cluster, host: &SystemdHost) {
    cluster.run(1, "vm run tiny safe --memory 256M --uefi --tpm");
    until("the VM runs under systemd", LIMIT, || {
        let migrate = ["vm", "migrate", "safe", "--to", &host.host.to_string()];
        cluster.wait_vm_runs("safe", None) == host.host || cluster.try_cli(1, &migrate).is_ok()
    });
    let emulator = host.succeed(&["ps", "-ww", "-C", "swtpm", "-o", "uid=,cgroup="]);
    assert!(emulator.contains(&host.unit_of("safe")) && !emulator.trim().starts_with("0 "), "{emulator}");
    let mut volume = cluster.open(1, "safe-uefi");
    let mut header = || volume.read(volume.size() - (1 << 20), 4096).expect("a read");
    let before = header();
    cluster.run(1, "vm reset safe");
    until("the firmware's use of the TPM is saved", LIMIT, || header() != before);
    cluster.run(1, "vm stop safe");
    until("the emulator ends", LIMIT, || host.run(&["pgrep", "swtpm"]).is_err());
}

fn check_no_other_vm_can_add_a_queue_to_a_tap(cluster: &Cluster, host: &SystemdHost) {
    cluster.namespaces().ip(host.host, &["link", "add", "br0", "up", "type", "bridge"]);
    cluster.run(1, "network add lan --bridge br0");
    cluster.run(1, "vm create wide --disk 16M --memory 128M --overcommit --cpus 2 --network lan");
    cluster.run(1, "vm start wide");
    cluster.wait_vm_runs("wide", None);
    let open_as = |vm| {
        let script = format!(
            "read user group others < <(ps -o uid:12=,gid:12=,supgid:99= $(systemctl show -P MainPID {}))
            tap=$(ip tuntap | grep multi_queue | cut -d: -f1)
            echo quit | setpriv --reuid=$user --regid=$group --groups=${{others/-/$group}} qemu-system-x86_64 -M none \
                -display none -monitor stdio -netdev tap,id=n,ifname=$tap,queues=2,script=no,downscript=no",
            host.unit_of(vm)
        );
        host.run(&["bash", "-ec", &script])
    };
    assert!(open_as("web").is_err_and(|said| said.contains("not permitted")));
    open_as("wide").expect("the VM's own user may");
    cluster.run(1, "vm stop wide");
}

fn check_shutdown(cluster: &Cluster, host: &mut SystemdHost) {
    // The guest takes a while to react to its power button, and then still needs its disk.
    let script = format!(
        "sleep 2; echo farewell | dd of=/dev/vda bs=4096 seek={FAREWELL_BLOCK} conv=sync,fsync; poweroff -f"
    );
    cluster.type_into("web", 1, &format!("printf '#!/bin/sh\\n{script}\\n' >/etc/acpi/PWRF/00000080\n"));
    // Delay the daemon's questions to systemd, as on a busy host. The daemon is then told to stop before it
    // knows why the guest has ended.
    let slow = r#"mount -t tmpfs slow /usr/local/sbin && cd /usr/local/sbin &&
        printf '#!/bin/sh\nsleep 0.5; exec /usr/bin/systemctl "$@"\n' >systemctl && chmod +x systemctl"#;
    host.succeed(&["sh", "-c", slow]);
    host.power_off();

    until("the VM has ended with its host and is assigned to another", AT_ONCE, || {
        let vm = cluster.vm("web");
        let has_ended = vm["ended"]["host"] == host.host && vm["ended"]["cause"] == "stopped";
        has_ended && vm["host"].is_u64() && vm["host"] != host.host
    });
    let mut disk = Client::connect(cluster.address(1), "web", LIMIT).expect("the export opens");
    if !disk.read(FAREWELL_BLOCK * 4096, 4096).expect("a read").starts_with(b"farewell") {
        fail_run("a guest could not shut down in order before its host did");
    }
    cluster.wait_vm_runs("web", Some(host.host));
}
