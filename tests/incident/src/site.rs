//! The simulated hosts: a cluster of the harness in which each host is a whole small system (see `host/`).
//!
//! A host has two network cards: `net` for the storage, and `guests` as the uplink of its Open vSwitch.

use holdfast_powercut::PowerCut;
use holdfast_tests::command::parse_json;
use holdfast_tests::process::{binary, clusters_dir, target_dir};
use holdfast_tests::vms::IMAGE;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{Cluster, Options, output_of, succeed, wait_for};
use serde_json::Value;
use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;

pub const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/host");

/// The running hosts, numbered from 1.
pub struct Site {
    cluster: Cluster,
    disks: Vec<PowerCut>,
}

impl Site {
    /// Installs and boots the hosts, and waits until they are a healthy cluster.
    pub fn build(count: usize) -> Site {
        let folder = clusters_dir().to_string_lossy().into_owned();
        succeed(
            &format!("{SCRIPTS}/install.sh"),
            &[&folder, &binary().to_string_lossy(), &count.to_string()],
        );

        let mut options = Options {
            program: format!("{SCRIPTS}/boot.sh").into(),
            environment: vec![("HOSTS_FOLDER".into(), folder)],
            namespaces: true,
            disk: "4G".into(),
            ..Options::new(count)
        };

        // Each host's disk lies on a file system that can simulate a power cut.
        let mut disks = Vec::new();
        for host in 1..=count {
            let [disk, backing] =
                ["disk", "backing"].map(|name| clusters_dir().join(format!("{name}-{host}")));
            fs::create_dir(&disk).and_then(|()| fs::create_dir(&backing)).expect("folders can be made");
            disks.push(PowerCut::mount(&disk, &backing).expect("FUSE mounts (package fuse3)"));
            options.disk_dirs.push(disk);
        }

        // Start the cluster, and connect each host's Open vSwitch to a shared network for the guests.
        let site = Site { cluster: Cluster::with(options), disks };
        site.cluster.namespaces().plug(&Vec::from_iter(site.hosts()), "guests");
        for host in site.hosts() {
            site.shell(
                host,
                "ovs-vsctl add-br vs0 -- set bridge vs0 datapath_type=netdev -- add-port vs0 guests",
            );
            site.shell(host, "ethtool -K guests tx off; ip link set guests up");
        }

        // A daemon reads an image itself, so the file must be on its host under the same path.
        let image = target_dir().join(format!("images/{IMAGE}.img"));
        succeed("cp", &["--parents", &image.to_string_lossy(), &site.path(1, "/").to_string_lossy()]);
        site.cluster.add_image();
        site
    }

    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// See [`Cluster::ask_first`].
    pub fn ask_first(&mut self, host: usize) {
        self.cluster.ask_first(host);
    }

    pub fn hosts(&self) -> RangeInclusive<usize> {
        1..=self.cluster.size()
    }

    /// Returns the real path of a file on a host's root file system.
    pub fn path(&self, host: usize, path: &str) -> PathBuf {
        clusters_dir().join(format!("host-{host}{path}"))
    }

    pub fn read(&self, host: usize, path: &str) -> String {
        let content = fs::read(self.path(host, path)).unwrap_or_else(|e| panic!("host-{host}: {path}: {e}"));
        String::from_utf8_lossy(&content).into_owned()
    }

    /// Runs shell commands on a host. Returns their output, or their error message if they fail.
    pub fn try_shell(&self, host: usize, script: &str) -> Result<String, String> {
        let boot = self.cluster.pid(host).to_string();
        let processes = format!("--pid=/proc/{boot}/ns/pid_for_children");
        let enter = ["--target", &boot, "--mount", "--uts", "--ipc", "--net", &processes];
        let shell = ["/usr/bin/env", "-i", "PATH=/usr/bin:/usr/sbin", "sh", "-ec", script];
        let output = output_of("nsenter", &[&enter[..], &shell].concat());
        let [said, error] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        // `guard` and `diagnose` also exit with 1 after a complete report.
        let is_report = output.status.code() == Some(1) && !said.is_empty() && error.is_empty();
        if output.status.success() || is_report {
            return Ok(said.into_owned());
        }
        Err(format!("`{script}` on host-{host}: {}\n{said}{error}", output.status))
    }

    pub fn shell(&self, host: usize, script: &str) -> String {
        self.try_shell(host, script).unwrap_or_else(|said| panic!("{said}"))
    }

    pub fn json(&self, host: usize, command: &str) -> Value {
        parse_json(&[command], &self.shell(host, &format!("{command} --json")))
    }

    /// Returns the findings of a host's guard that have this code.
    pub fn findings(&self, host: usize, code: &str) -> Vec<Value> {
        let report = self.json(host, "holdfast guard check");
        list(&report["findings"]).iter().filter(|finding| finding["code"] == code).cloned().collect()
    }

    /// Waits until a host lists an alarm with this code whose summary has `words`, and returns it as one line.
    pub fn wait_alarm(&self, host: usize, code: &str, words: &str) -> String {
        wait_for(&format!("the alarm {code} about {words}"), LIMIT, || {
            let alarms = self.cluster.try_json(host, &["alarm", "ls"])?;
            let is_it = |alarm: &&Value| alarm["code"] == code && text(&alarm["summary"]).contains(words);
            let alarm = list(&alarms).iter().find(is_it)?;
            Some(format!("{} {code}: {}", text(&alarm["severity"]), text(&alarm["summary"])))
        })
    }

    /// Returns a host's boot ID, or `None` if the host is off.
    pub fn boot_id(&self, host: usize) -> Option<String> {
        self.try_shell(host, "cat /proc/sys/kernel/random/boot_id").ok()
    }

    /// Kills all processes of a host and takes it off the network. Its data disk loses unflushed writes.
    pub fn cut_power(&mut self, host: usize) {
        // Take the link down before killing the processes, because a host without power does not close its connections.
        self.cluster.namespaces().ip(host, &["link", "set", "net", "down"]);
        let disk = self.disks[host - 1].hang();
        self.cluster.kill(host);
        disk.cut(2016).expect("the power can be cut");
    }

    /// Boots a host, and waits until its daemon answers.
    pub fn power_on(&mut self, host: usize) {
        self.disks[host - 1].power_on();
        self.cluster.start_host(host);
    }
}

pub fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("{value} is no list"))
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text"))
}
