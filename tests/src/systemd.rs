//! A host that runs the daemon under systemd, with the units of the package. The host is a container of
//! systemd-nspawn, which needs root.
//!
//! The container boots this machine's `/usr` with an almost empty `/etc`, and starts no service except the
//! journal. It sees `/usr` through an overlay without a writable layer, so it can change only its own
//! directory. It has its own control group, so several containers can run at once.

use crate::cluster::Cluster;
use crate::command::{run, succeed};
use crate::process::{ChildGuard, binary};
use crate::wait::{LIMIT, holds_within, until};
use crate::{namespaces, wait_for};
use std::fs::File;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The host's disk file in the container.
const DISK: &str = "var/lib/holdfast/disk.img";
/// Directories of `/usr/lib/systemd` that are hidden, so that this machine's services do not start.
const HIDDEN: [&str; 4] = [
    "system-generators",
    "system/sysinit.target.wants",
    "system/sockets.target.wants",
    "system/timers.target.wants",
];
/// Script that runs a command in the control group `$0`. The command sees this group as the root of a unified
/// hierarchy, even if this machine still uses version 1 of control groups.
const IN_GROUP: &str = r#"echo $$ >"$0/cgroup.procs" &&
    exec unshare --cgroup --pid --fork --kill-child --mount-proc sh -c '
        umount --recursive --lazy /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec "$@"' - "$@""#;

/// A booted container with a host of the cluster. Killed when dropped.
pub struct SystemdHost {
    /// The number of the host. The methods of [`Cluster`] cannot address this host.
    pub host: usize,
    folder: PathBuf,
    group: PathBuf,
    container: ChildGuard,
}

impl SystemdHost {
    /// Boots a new host on the cluster's switch and joins it to the cluster, as the manual describes. The cluster needs
    /// `Options::namespaces`.
    pub fn join(cluster: &mut Cluster) -> SystemdHost {
        succeed("systemd-nspawn", &["--version"]);
        let host_id = cluster.add_namespace();
        let folder = cluster.folder().join(namespaces::name(host_id));
        write_files(&folder).expect("the cluster's folder can be written");
        let host = SystemdHost::boot(host_id, folder);
        let token = cluster.json(1, &["join-token", "create"]);
        let token = token["token"].as_str().expect("a token is text");
        let address = namespaces::address(host.host);
        let disk = format!("/{DISK}:1G");
        host.succeed(&["holdfast", "join", token, "--addr", &address, "--disk", &disk]);
        host.succeed(&["systemctl", "enable", "--now", "holdfast.socket", "holdfast.service"]);
        until("the new host has opened its disk", LIMIT, || {
            let disks = cluster.query_any(&["disk", "ls"]);
            let mut disks = disks.as_array().into_iter().flatten();
            disks.any(|disk| disk["host"] == host.host && disk["state"] != "preparing")
        });
        cluster.wait_healthy();
        host
    }

    /// Kills every process of the host, calls `meanwhile` with its root folder, and boots it again.
    #[must_use]
    pub fn crash(self, meanwhile: impl FnOnce(&Path)) -> SystemdHost {
        let host = self.host;
        let folder = self.folder.clone();
        drop(self);
        meanwhile(&folder.join("root"));
        // The killed container has left its mounts' bookkeeping behind.
        let _ = std::fs::remove_dir_all("/run/systemd/nspawn");
        SystemdHost::boot(host, folder)
    }

    /// Boots a container that runs systemd as the host `host_id`, and waits until it is up. It has its root in `folder`, a
    /// control group of its own, and the host's network namespace.
    fn boot(host_id: usize, folder: PathBuf) -> SystemdHost {
        let name = namespaces::name(host_id);
        let group = own_group().join(format!("holdfast-test-{}-{name}", std::process::id()));
        std::fs::create_dir_all(&group)
            .unwrap_or_else(|e| panic!("cannot create {}: {e}; run this test as root", group.display()));

        let log = File::create(folder.join("console.log")).expect("the cluster's folder can be written");
        let mut command = Command::new("sh");
        command.args(["-c", IN_GROUP]).arg(&group).args(["systemd-nspawn", "--quiet", "--console=read-only"]);

        // These options make the container independent of this machine's init system.
        command.args(["--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off"]);
        command.env("SYSTEMD_NSPAWN_UNIFIED_HIERARCHY", "1");

        // Allow bpf(2) in the container, because systemd needs it to enforce `IPAddressDeny=`. The others are the
        // guard's sensors.
        command.arg("--system-call-filter=bpf fanotify_init fanotify_mark perf_event_open");
        command.arg(format!("--machine={name}")).arg(format!("--network-namespace-path=/run/netns/{name}"));
        // The daemon creates taps and their filters in that namespace.
        command.arg("--capability=CAP_NET_ADMIN").env("SYSTEMD_NSPAWN_API_VFS_WRITABLE", "network");

        // Assemble its file system from this machine's `/usr` and the programs under test.
        command.arg("--directory").arg(folder.join("root"));
        command.arg(format!("--overlay-ro=/usr:{}:/usr", folder.join("usr").display()));
        command.arg(format!("--bind-ro={}:/usr/bin/holdfast", binary().display()));
        // The release build that measurements use has no guard beside it.
        let guard = Some(binary().with_file_name("holdfast-guard")).filter(|guard| guard.exists());
        command.args(guard.map(|guard| format!("--bind-ro={}:/usr/bin/holdfast-guard", guard.display())));
        command.args(HIDDEN.map(|hidden| format!("--tmpfs=/usr/lib/systemd/{hidden}")));

        command.args(["--boot", "--", "systemd.unit=basic.target", "systemd.journald.forward_to_console=1"]);
        command.stdin(Stdio::null()).stderr(log.try_clone().expect("a descriptor is left")).stdout(log);

        let container = ChildGuard(command.spawn().expect("sh(1) runs"));
        let mut host = SystemdHost { host: host_id, folder, group, container };
        until("the container has booted", LIMIT, || {
            assert!(host.is_on(), "the container does not boot");
            host.run(&["systemctl", "is-active", "basic.target"]).is_ok()
        });
        // On a real host, udev gives the device this mode.
        host.succeed(&["chmod", "666", "/dev/net/tun"]);
        host
    }

    /// Runs a command in the container. Returns stdout on success and all output on failure.
    pub fn run(&self, command: &[&str]) -> Result<String, String> {
        let members = std::fs::read_to_string(self.group.join("payload/init.scope/cgroup.procs"));
        let members = members.unwrap_or_default();
        let init = members.lines().next().ok_or("systemd does not run in the container")?;
        // The test runner's search paths name folders that may hang in the container.
        run(
            "env",
            &[&["-i", "PATH=/usr/sbin:/usr/bin", "nsenter", "--all", "--target", init], command].concat(),
        )
    }

    /// Runs a command in the container. Panics on failure.
    pub fn succeed(&self, command: &[&str]) -> String {
        self.run(command).unwrap_or_else(|said| panic!("{said}"))
    }

    /// Waits until a VM has a running unit on this host, and returns the unit's name.
    pub fn unit_of(&self, vm: &str) -> String {
        let pattern = format!("holdfast-vm-{vm}-*.service");
        wait_for(&format!("a unit {pattern}"), LIMIT, || {
            let units = self.succeed(&["systemctl", "list-units", "--plain", "--no-legend", &pattern]);
            units.split_whitespace().next().map(str::to_owned)
        })
    }

    /// Shuts the host down in an orderly way, and waits until it is off.
    pub fn power_off(&mut self) {
        // The shutdown may end the command before it returns; ignore the error.
        let _ = self.run(&["systemctl", "poweroff"]);
        until("the host is off", LIMIT, || !self.is_on());
    }

    fn is_on(&mut self) -> bool {
        self.container.0.try_wait().expect("it is our child").is_none()
    }
}

impl Drop for SystemdHost {
    fn drop(&mut self) {
        self.container.kill();
        // A control group can be removed only after the kernel has ended all its processes.
        let group = self.group.to_string_lossy();
        holds_within(LIMIT, || run("find", &[&group, "-depth", "-type", "d", "-delete"]).is_ok());
        if std::thread::panicking() {
            let console = std::fs::read_to_string(self.folder.join("console.log")).unwrap_or_default();
            eprintln!("---- the console of host {} ----\n{console}", self.host);
            // The cluster keeps its folder after a failure, but a disk file is too large for that.
            let _ = std::fs::remove_file(self.folder.join("root").join(DISK));
        }
    }
}

/// Returns the directory of this process's control group in the unified hierarchy.
fn own_group() -> PathBuf {
    let mount = succeed("findmnt", &["--noheadings", "--first-only", "--types=cgroup2", "--output=TARGET"]);
    let groups = std::fs::read_to_string("/proc/self/cgroup").expect("there is a /proc");
    let own = groups.lines().find_map(|line| line.strip_prefix("0::/")).expect("cgroup2 is mounted");
    Path::new(mount.trim()).join(own)
}

/// Creates the container's root directory, and the layer that adds the package's files to `/usr`.
fn write_files(folder: &Path) -> io::Result<()> {
    let write = |path: &str, content: &str| {
        let path = folder.join(path);
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        std::fs::write(path, content)
    };

    // The executable is mounted over this file.
    write("usr/bin/holdfast", "")?;
    write("usr/bin/holdfast-guard", "")?;
    write(
        "usr/lib/systemd/system/holdfast-guard.service",
        include_str!("../../packaging/holdfast-guard.service"),
    )?;
    let repair = include_str!("../../packaging/holdfast-guard-repair.service");
    write("usr/lib/systemd/system/holdfast-guard-repair.service", repair)?;
    write("usr/lib/systemd/system/holdfast.service", include_str!("../../packaging/holdfast.service"))?;
    write("usr/lib/systemd/system/holdfast.socket", include_str!("../../packaging/holdfast.socket"))?;

    write("root/etc/os-release", "ID=holdfast-test\n")?;
    write("root/etc/machine-id", "")?;
    write("root/etc/resolv.conf", "")?;
    write("root/etc/systemd/system/basic.target.d/journal.conf", "[Unit]\nWants=systemd-journald.service\n")?;

    std::fs::create_dir(folder.join("root/usr"))?;
    let link = |name| symlink(format!("usr/{name}"), folder.join("root").join(name));
    ["bin", "sbin", "lib", "lib64"].into_iter().try_for_each(link)
}
