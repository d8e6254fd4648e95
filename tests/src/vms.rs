//! Helpers for VMs in a test cluster. They control real QEMU processes and read the heartbeat that a `tiny`
//! guest writes to its disk.

use crate::cluster::Cluster;
use crate::nbd::Client;
use crate::process::{ChildGuard, Signal, binary, target_dir};
use crate::wait::LIMIT;
use crate::{command, fail_run, until, wait_for};
use serde_json::Value;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;

/// Name of the image for test VMs. `./x test` builds the image.
pub const IMAGE: &str = "tiny";

/// The record that the guest writes to the last block of its first disk, ten times per second.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestHeartbeat {
    /// The generation with which the guest was started. Two instances of one VM have different generations.
    pub generation: u64,
    /// Counter that increases with every heartbeat and survives restarts.
    pub count: u64,
    /// Number of disk blocks that failed the guest's verification.
    pub corrupt_blocks: u64,
}

impl GuestHeartbeat {
    fn parse(block: &[u8]) -> Option<GuestHeartbeat> {
        let text = String::from_utf8_lossy(block);
        let mut lines = text.lines();
        let mut first = lines.next()?.split(' ').skip(1).map(str::parse);
        let generation = first.next()?.ok()?;
        let count = first.next()?.ok()?;
        let wrong = lines.next()?.strip_prefix("wrong ")?.trim().parse().ok()?;
        Some(GuestHeartbeat { generation, count, corrupt_blocks: wrong })
    }
}

/// An NBD connection that reads a guest's heartbeats from its disk.
pub struct HeartbeatReader(Client);

impl HeartbeatReader {
    /// Connects to the VM's disk through the given host.
    pub fn connect(cluster: &Cluster, host: usize, vm: &str) -> HeartbeatReader {
        HeartbeatReader(
            Client::connect(cluster.address(host), vm, LIMIT).expect("whoever has no name may read"),
        )
    }

    /// Returns the latest heartbeat, or `None` if the guest has not written one.
    pub fn latest(&mut self) -> Option<GuestHeartbeat> {
        let last = self.0.size() - 4096;
        GuestHeartbeat::parse(&self.0.read(last, 4096).expect("a read"))
    }

    /// Waits for a heartbeat whose generation is greater than `generation`.
    pub fn wait_newer_than(&mut self, generation: u64) -> GuestHeartbeat {
        wait_for("a beat of a later process", LIMIT, || {
            self.latest().filter(|beat| beat.generation > generation)
        })
    }

    /// Waits until the guest that wrote `since` has written `count` more heartbeats.
    pub fn wait_more(&mut self, since: &GuestHeartbeat, count: u64) -> GuestHeartbeat {
        wait_for(&format!("{count} heartbeats after {since:?}"), LIMIT, || {
            let beat = self.latest()?;
            if beat.corrupt_blocks > 0 {
                fail_run(format!("a guest found wrong data on its disk: {beat:?}"));
            }
            (beat.generation == since.generation && beat.count >= since.count + count).then_some(beat)
        })
    }
}

/// A guest's serial console, opened with `holdfast vm console`.
pub struct Console {
    process: ChildGuard,
    pieces: mpsc::Receiver<String>,
    /// Output that [`Console::wait_for`] has not returned yet.
    unread: String,
}

impl Console {
    /// Opens the console through the given host.
    pub fn attach(cluster: &Cluster, host: usize, vm: &str) -> Console {
        let mut command = Command::new(binary());
        command.args(["vm", "console", vm, "--dir"]).arg(cluster.dir(host));
        let mut process =
            ChildGuard(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it runs"));
        let mut output = process.0.stdout.take().expect("it is piped");
        let (tell, pieces) = mpsc::channel();
        std::thread::spawn(move || {
            let mut piece = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut piece) {
                // The receiver may have finished; ignore the error.
                let _ = tell.send(String::from_utf8_lossy(&piece[..count]).into_owned());
            }
        });
        Console { process, pieces, unread: String::new() }
    }

    /// Opens the console and waits for a shell prompt.
    pub fn open(cluster: &Cluster, host: usize, vm: &str) -> Console {
        let mut console = Console::attach(cluster, host, vm);
        // Send a newline to trigger a prompt. A console normally replays recent output, but a migrated VM has
        // no output to replay.
        console.type_text("\n");
        console.wait_for(&format!("{vm} # "));
        console
    }

    pub fn type_text(&mut self, text: &str) {
        let input = self.process.0.stdin.as_mut().expect("it is piped");
        input.write_all(text.as_bytes()).expect("the console takes it");
    }

    /// Waits until the guest prints `text`. Returns the output between the previous match and this one.
    pub fn wait_for(&mut self, text: &str) -> String {
        wait_for(&format!("the console shows {text:?}"), LIMIT, || {
            self.unread.extend(self.pieces.try_iter());
            let (before, after) = self.unread.split_once(text)?;
            let before = before.to_owned();
            self.unread = after.to_owned();
            Some(before)
        })
    }

    /// Detaches with Ctrl-].
    fn close(mut self) {
        self.type_text("\x1d");
        assert!(self.process.0.wait().expect("it is our child").success());
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("---- the end of a guest's console ----\n{:?}", self.unread);
        }
    }
}

/// The changes for [`Cluster::add_changed_image`] that add an agent that starts at boot.
pub const WITH_AGENT: &str = r#"cp "$TARGET/guest/qemu-ga" .
    for file in $(ldd ./qemu-ga | grep -o '/[^ ]*'); do mkdir -p ".${file%/*}"; cp -L "$file" ".$file"; done
    sed -i '$d' init
    echo 'until port=$(grep -l guest_agent /sys/class/virtio-ports/*/name); do sleep 1; done; port=${port%/name}
        /qemu-ga -t /run -p /dev/${port##*/} & exec init' >>init"#;

/// A boot sector that powers off when the power button is pressed. It uses the ACPI ports that SeaBIOS sets up.
pub const POLITE: [&[u8]; 4] = [
    &[0xba, 0x02, 0x06, 0xb8, 0x00, 0x01, 0xef], // enable the button
    &[0xba, 0x00, 0x06],                         // select the status
    &[0xfb, 0xf4, 0xed, 0xf6, 0xc4, 0x01, 0x74, 0xf8], // look at it after each tick of the timer
    &[0xba, 0x04, 0x06, 0xb8, 0x00, 0x20, 0xef, 0xeb, 0xfe], // power off
];

impl Cluster {
    /// Adds the test VM image to the cluster.
    pub fn add_image(&self) {
        self.add_image_named(IMAGE);
    }

    /// Adds one of the images that `./x` builds.
    pub fn add_image_named(&self, name: &str) {
        let file = target_dir().join(format!("images/{name}.img"));
        assert!(file.exists(), "{} is missing: `./x test --all` builds it", file.display());
        self.add_image_file(name, &file);
    }

    /// Adds [`POLITE`] in place of the test VM image. This saves the time of booting Linux in tests that never look into
    /// their guests.
    pub fn add_idle_image(&self) {
        self.add_boot_sector(IMAGE, &POLITE.concat());
    }

    /// Adds an image of 1 MiB whose boot sector has this code.
    pub fn add_boot_sector(&self, name: &str, code: &[u8]) {
        let file = self.folder().join(format!("{name}.img"));
        let mut disk = vec![0; 1 << 20];
        disk[..code.len()].copy_from_slice(code);
        disk[510..512].copy_from_slice(&[0x55, 0xaa]);
        std::fs::write(&file, disk).expect("the folder is writable");
        self.add_image_file(name, &file);
    }

    fn add_image_file(&self, name: &str, file: &Path) {
        let file = file.to_string_lossy();
        // Retry, because VM features become available only after every host has reported its capabilities.
        until("the image is made", LIMIT, || match self.try_cli(1, &["image", "add", name, &file]) {
            Ok(_) => true,
            Err(said) => said.contains("there is an image named"),
        });
    }

    /// Creates and starts a VM.
    pub fn run_vm(&self, name: &str, options: &[&str]) {
        self.cli(1, &[&["vm", "run", IMAGE, name, "--memory", "128M"][..], options].concat());
    }

    /// Works like [`Self::run_vm`], but does not start the VM.
    pub fn create_vm(&self, name: &str, options: &[&str]) {
        self.cli(1, &[&["vm", "create", IMAGE, name, "--memory", "128M"][..], options].concat());
    }

    /// Types `lines` into a VM's console through the given host. Returns the shell's output for those lines.
    pub fn type_into(&self, vm: &str, host: usize, lines: &str) -> String {
        static COUNT: AtomicU64 = AtomicU64::new(1);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let mut console = Console::open(self, host, vm);
        console.type_text(&format!("echo \"begin\" of {number}\n{lines}echo \"end\" of {number}\n"));
        console.wait_for(&format!("begin of {number}"));
        let shown = console.wait_for(&format!("end of {number}"));
        console.close();
        shown
    }

    /// Adds a variant of the tiny image. The script `changes` runs in its root folder, with the kernel in `../vmlinuz`
    /// and the build's folder in `$TARGET`.
    pub fn add_changed_image(&self, name: &str, changes: &str) {
        let script = format!(
            r#"mkdir -p "$1/root"; cd "$1"; export TARGET=$2 PATH=$PATH:/usr/sbin:/sbin MTOOLS_SKIP_CHECK=1
            mcopy -i "$TARGET/images/tiny.img" ::vmlinuz ::initramfs ::syslinux.cfg .
            cd root; gzip -dcf ../initramfs | cpio -id --quiet
            {changes}
            find . | cpio -o -H newc -R 0:0 --quiet >../initramfs; cd ..
            truncate -s 40M disk.img; mkfs.fat disk.img; mcopy -i disk.img vmlinuz initramfs syslinux.cfg ::
            syslinux --install disk.img; truncate -s +4096 disk.img"#
        );
        let folder = self.folder().join(format!("image-{name}")).display().to_string();
        crate::succeed("bash", &["-ec", &script, "image", &folder, &target_dir().to_string_lossy()]);
        until("the image is added", LIMIT, || {
            self.try_cli(1, &["image", "add", name, &format!("{folder}/disk.img")]).is_ok()
        });
    }

    /// Returns the `vm show` output of the first host that responds.
    pub fn vm(&self, name: &str) -> Value {
        self.query_any(&["vm", "show", name])
    }

    /// Waits until the VM is running on a host other than `not_on`, and returns that host.
    pub fn wait_vm_runs(&self, name: &str, not_on: Option<usize>) -> usize {
        wait_for(&format!("{name} runs"), LIMIT, || {
            let vm = self.vm(name);
            let host = vm["host"].as_u64().map(|host| host as usize)?;
            (vm["state"] == "running" && Some(host) != not_on).then_some(host)
        })
    }

    /// Returns the PIDs of a host's VMs, identified by their working directories under the host's data
    /// directory.
    pub fn vm_pids(&self, host: usize) -> Vec<String> {
        pids_below(&self.dir(host).join("vms"))
    }

    /// Returns true if a host has a VM process that is not frozen.
    pub fn has_running_qemu(&self, host: usize) -> bool {
        let states = self
            .vm_pids(host)
            .into_iter()
            .flat_map(|pid| std::fs::read_to_string(format!("/proc/{pid}/stat")));
        states.into_iter().any(|stat| !stat.contains(") T "))
    }

    /// Sends a signal to all VMs of a host.
    pub fn signal_vms(&self, host: usize, signal: Signal) {
        send(&self.vm_pids(host), signal);
    }

    /// Simulates a power failure by killing the host's VMs and daemon.
    pub fn cut_power(&mut self, host: usize) {
        self.signal_vms(host, Signal::Kill);
        self.kill(host);
    }
}

/// Returns the PIDs of all processes whose working directory is under `folder`.
pub(crate) fn pids_below(folder: &Path) -> Vec<String> {
    let all = std::fs::read_dir("/proc").expect("there is a /proc").flatten();
    let is_there = |entry: &std::fs::DirEntry| {
        std::fs::read_link(entry.path().join("cwd")).is_ok_and(|cwd| cwd.starts_with(folder))
    };
    all.filter(is_there).map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

pub(crate) fn send(pids: &[String], signal: Signal) {
    let name = match signal {
        Signal::Kill => "KILL",
        Signal::Term => "TERM",
        Signal::Stop => "STOP",
        Signal::Cont => "CONT",
    };
    let pids = pids.iter().map(String::as_str);
    let line: Vec<&str> = ["-s", name].into_iter().chain(pids).collect();
    if line.len() > 2 {
        // A process may have exited already; ignore the error.
        let _ = command::run("kill", &line);
    }
}
