//! Reproduces the incident that motivated Holdfast. Hosts share OCFS2 over iSCSI, each through its own
//! loopback, and all lose the storage network at once. In the incident, every host fenced itself.
//!
//! The kernel has its own timeouts. It aborts an unanswered command, resets the logical unit, and fails the
//! command after a few rounds. The failure aborts the file system's journal and makes an OCFS2 host fence
//! itself. By default this takes Linux seven minutes. The test divides each timeout by 15, so its outage
//! corresponds to ten minutes.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::guest::Guest;
use holdfast_tests::namespaces::{Cut, isolated};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use std::time::{Duration, Instant};

const MANUAL: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/manual/clients.md"));
const UDEV_RULE: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/60-holdfast.rules"));
const OUTAGE: Duration = Duration::from_secs(40);

/// Returns the content that docs/manual/clients.md gives for a configuration file: the indented lines after
/// the file name.
fn config_from_manual(file: &str) -> String {
    let (_, after) = MANUAL.split_once(&format!("    # {file}\n")).expect("the manual has the file");
    after.lines().map_while(|line| line.strip_prefix("    ")).map(|line| format!("{line}\n")).collect()
}

/// Connects the guest's kernel initiator to the daemon on its host, with the settings from
/// docs/manual/clients.md.
fn connect(guest: &mut Guest, host: usize) {
    let manual = config_from_manual("/etc/iscsi/iscsid.conf");
    let target = format!("-T iqn.2026-11.io.holdfast:{VOLUME} -p 10.0.2.2");
    guest.run(&format!(
        "mkdir -p /run/lock /var/lib/iscsi /etc/iscsi/nodes /etc/iscsi/send_targets
         echo InitiatorName=iqn.2026-11.test:host{host} >/etc/iscsi/initiatorname.iscsi
         cat >/etc/iscsi/iscsid.conf <<'END'
{manual}node.session.err_timeo.abort_timeout = 1
node.session.err_timeo.lu_reset_timeout = 2
node.session.err_timeo.tgt_reset_timeout = 2
END
         iscsid
         iscsiadm -m node -o new {target} && iscsiadm -m node {target} --login
         until [ -e /sys/block/sda/device/timeout ]; do sleep 0.1; done"
    ));

    // Check the SCSI command timeout that the packaged udev rule sets. Then set it to 2 s: the kernel's
    // default of 30 s, divided by 15 like the test's other timeouts.
    let timeout = guest.run(&format!(
        "mkdir -p /run/udev /etc/udev/rules.d
         cat >/etc/udev/rules.d/60-holdfast.rules <<'END'
{UDEV_RULE}END
         systemd-udevd --daemon >/dev/null 2>&1 && udevadm trigger --action=add --subsystem-match=scsi && udevadm settle
         cat /sys/block/sda/device/timeout
         udevadm control --exit
         echo 2 >/sys/block/sda/device/timeout"
    ));
    assert_eq!(timeout.trim(), "86400");
}

/// Adds the guest to the OCFS2 cluster (O2CB), with a heartbeat timeout of 30 s.
fn join_o2cb(guest: &mut Guest, host: usize) {
    guest.run(&format!(
        "set -e
         echo o2cb >/sys/fs/ocfs2/cluster_stack
         cluster=/sys/kernel/config/cluster/vms
         mkdir $cluster
         for i in 1 2; do
             mkdir $cluster/node/host$i
             echo 7777 >$cluster/node/host$i/ipv4_port
             echo 10.78.0.$i >$cluster/node/host$i/ipv4_address
             echo $i >$cluster/node/host$i/num
         done
         echo 1 >$cluster/node/host{host}/local
         echo 16 >$cluster/heartbeat/dead_threshold"
    ));
}

/// Script that appends and flushes records to a per-guest file until `/stop` exists.
const WRITE: &str = "cat >/write <<'END'
n=0
while [ ! -e /stop ]; do
    echo $n | dd of=/mnt/$(hostname) bs=8 seek=$n conv=notrunc,fsync,sync 2>/said || cp /said /failed
    n=$((n + 1))
    echo $n >/written
done
touch /stopped
END
echo 0 >/written
sh /write >/dev/null 2>&1 &";

fn written(guest: &mut Guest) -> u64 {
    guest.run("cat /written").trim().parse().unwrap_or(0)
}

/// Two guests stand for servers that share an OCFS2 file system on one volume, and each keeps appending numbered lines to
/// its own file. The storage network then fails completely for a while. Their I/O must only wait, so that neither fences
/// itself or loses a line.
#[test]
fn hosts_that_share_a_file_system_survive_a_storage_network_outage() {
    isolated(|| {
        let cluster = Cluster::with(Options { namespaces: true, ..Options::new(3) });
        let folder = cluster.folder().to_path_buf();
        let mut guests = [1, 2].map(|host| (host, Guest::start(host, &folder)));
        for (host, guest) in &mut guests {
            guest.wait_booted(*host);
            connect(guest, *host);
            join_o2cb(guest, *host);
        }

        guests[0].1.run(
            "mkfs.ocfs2 -q -N 2 -b 4K -C 4K -J size=4M --cluster-stack=o2cb --cluster-name=vms /dev/sda 65536",
        );
        for (_, guest) in &mut guests {
            // Sleep after mounting, so that a few OCFS2 heartbeats pass (2 s apart). Only then can an OCFS2
            // host negotiate a longer timeout with its peers.
            guest.run("mount.ocfs2 /dev/sda /mnt && sleep 5");
            guest.run(WRITE);
        }

        for (host, guest) in &mut guests {
            until(&format!("host {host} writes"), LIMIT, || written(guest) > 10);
        }
        let pids: Vec<u32> = (1..=3).map(|n| cluster.pid(n)).collect();

        for host in 1..=3 {
            let others: Vec<usize> = (1..=3).filter(|other| *other != host).collect();
            cluster.namespaces().cut(host, &others, Cut::All);
        }
        std::thread::sleep(OUTAGE);
        (1..=3).for_each(|host| cluster.namespaces().heal(host));
        let healed = Instant::now();

        for (host, guest) in &mut guests {
            assert!(guest.is_running(), "host {host} fenced itself");
            let before = written(guest);
            until(&format!("host {host} writes again"), LIMIT, || written(guest) > before + 10);
            println!("host {host} writes again {:.1} s after the outage", healed.elapsed().as_secs_f64());
            let failed =
                guest.run("cat /failed 2>/dev/null; dmesg | grep 'I/O error\\|Aborting journal' || true");
            assert!(failed.is_empty(), "host {host}'s kernel gave up: {failed}");
            guest.run("touch /stop; until [ -e /stopped ]; do sleep 0.1; done");
        }

        // Each guest reads the other's file, and counts its lines if their numbers have no gap.
        let counts = [1, 2].map(|host| written(&mut guests[host - 1].1));
        for (host, count) in [(1, counts[0]), (2, counts[1])] {
            let (_, other) = &mut guests[2 - host];
            let read =
                format!("tr -d '\\0' </mnt/host{host} | awk '$1 != NR - 1 {{ exit 1 }} END {{ print NR }}'");
            assert_eq!(
                other.run(&read).trim(),
                count.to_string(),
                "what host {host} wrote, read on the other"
            );
        }

        assert_eq!(pids, (1..=3).map(|n| cluster.pid(n)).collect::<Vec<_>>(), "a daemon ended");
        cluster.wait_healthy();
        cluster.assert_copies_equal();
    });
}
