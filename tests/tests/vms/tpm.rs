//! Tests that a TPM's state follows its VM. Nothing boots: the firmware only halts, and the test drives the TPM's
//! registers in the guest's place, through QEMU's `qtest` socket.

use crate::vm_devices::ask_qemu;
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::command::succeed;
use holdfast_tests::process::Signal;
use holdfast_tests::wait::{LIMIT, assert_in_time, holds_within};
use holdfast_tests::{until, wait_for};
use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::time::Duration;
use tempfile::TempDir;

/// A script that comes before QEMU on the daemons' `PATH`.
const QEMU: &str = r#"#!/bin/bash
[[ $* == *tpm-crb* ]] && set -- "$@" -qtest unix:qtest.sock,server=on,wait=off -qtest-log none
PATH=${PATH#*:} exec qemu-system-x86_64 "${@/\/usr\/share\/OVMF\/*.fd/${0%/*}/halt.fd}"
"#;
/// Registers of the Command Response Buffer interface (TCG PC Client Platform TPM Profile).
const LOCALITY: &str = "0xfed40008";
const START: &str = "0xfed4004c";
const BUFFER: &str = "0xfed40080";
/// Parts of commands: the owner's handle, an empty password, and the non-volatile index that has the test's value.
const OWNER: &str = "40000001";
const PASSWORD: &str = "00000009 40000009 0000 00 0000";
const INDEX: &str = "01000001";
/// Time for which the test watches for something that must not happen.
const WATCH: Duration = Duration::from_secs(1);

/// The TPM of a running VM.
struct Tpm {
    socket: BufReader<UnixStream>,
    host: usize,
}

impl Tpm {
    /// Connects to the only VM that runs.
    fn of(cluster: &Cluster, vm: &str, not_on: Option<usize>) -> Tpm {
        let host = cluster.wait_vm_runs(vm, not_on);
        let socket = wait_for("QEMU's test socket", LIMIT, || {
            let folder = std::fs::File::open(format!("/proc/{}/cwd", cluster.vm_pids(host).first()?)).ok()?;
            UnixStream::connect(format!("/proc/self/fd/{}/qtest.sock", folder.as_raw_fd())).ok()
        });
        socket.set_read_timeout(Some(LIMIT)).expect("a socket");
        Tpm { socket: BufReader::new(socket), host }
    }

    /// Sends `TPM2_Startup`, as firmware does. It fails for a TPM that has been started before.
    fn boot(mut self) -> Tpm {
        self.send("8001", "00000144 0000");
        self.answer().expect("the TPM starts");
        self
    }

    fn start(cluster: &Cluster, vm: &str) -> Tpm {
        cluster.cli(1, &["vm", "start", vm]);
        Tpm::of(cluster, vm, None).boot()
    }

    fn access(&mut self, line: &str) -> String {
        writeln!(self.socket.get_mut(), "{line}").expect("QEMU runs");
        let mut answer = String::new();
        self.socket.read_line(&mut answer).expect("QEMU answers");
        answer.strip_prefix("OK").expect("QEMU accepts the access").trim().trim_start_matches("0x").into()
    }

    fn send(&mut self, tag: &str, command: &str) {
        let command = command.replace(' ', "");
        let length = command.len() / 2 + 6;
        self.access(&format!("writel {LOCALITY} 1"));
        self.access(&format!("write {BUFFER} {length} 0x{tag}{length:08x}{command}"));
        self.access(&format!("writel {START} 1"));
    }

    fn has_answered(&mut self) -> bool {
        self.access(&format!("readl {START}")).ends_with('0')
    }

    /// Returns the start of the answer's body, or the error code.
    fn answer(&mut self) -> Result<String, String> {
        until("the TPM answers", LIMIT, || self.has_answered());
        match self.access(&format!("read {BUFFER} 96"))[12..].split_at(8) {
            ("00000000", body) => Ok(body.into()),
            (code, _) => Err(code.into()),
        }
    }

    fn define(&mut self) {
        self.send("8002", &format!("0000012a {OWNER} {PASSWORD} 0000 000e {INDEX} 000b 02020002 0000 0001"));
        self.answer().expect("the index is new");
    }

    fn begin_write(&mut self, value: u8) {
        self.send("8002", &format!("00000137 {OWNER} {INDEX} {PASSWORD} 0001 {value:02x} 0000"));
    }

    fn write(&mut self, value: u8) {
        self.begin_write(value);
        self.answer().expect("the index exists");
    }

    fn read(&mut self) -> u8 {
        self.send("8002", &format!("0000014e {OWNER} {INDEX} {PASSWORD} 0001 0000"));
        u8::from_str_radix(&self.answer().expect("the index exists")[12..14], 16).expect("a byte")
    }

    /// Derives a key from the endorsement seed, and returns the start of its public part.
    fn endorsement_key(&mut self) -> String {
        let template = "001a 0023 000b 00030072 0000 0006 0080 0043 0010 0003 0010 0000 0000";
        self.send("8002", &format!("00000131 4000000b {PASSWORD} 0004 0000 0000 {template} 0000 00000000"));
        self.answer().expect("the TPM makes the key")
    }
}

/// Returns a cluster with the running VM `web`, whose TPM has the value 1.
fn cluster_with_tpm(hosts: usize) -> (TempDir, Cluster, Tpm) {
    let folder = tempfile::tempdir().expect("a folder");
    let script = folder.path().join("qemu-system-x86_64");
    std::fs::write(folder.path().join("halt.fd"), [0xf4; 64 << 10]).expect("a file");
    std::fs::write(&script, QEMU).expect("a file");
    std::fs::set_permissions(script, PermissionsExt::from_mode(0o755)).expect("a file");
    let path = format!("{}:{}", folder.path().display(), std::env::var("PATH").expect("there is a PATH"));
    let cluster = Cluster::with(Options { environment: vec![("PATH".into(), path)], ..Options::new(hosts) });
    cluster.add_image();
    cluster.run(1, "vm create tiny web --memory 256M --uefi --tpm --no-freeze");
    let mut tpm = Tpm::start(&cluster, "web");
    tpm.define();
    tpm.write(1);
    (folder, cluster, tpm)
}

/// Signals the process of a host's VM that has `word` in its command line.
fn signal(cluster: &Cluster, host: usize, word: &str, signal: &str) {
    let has_word = |pid: &String| {
        std::fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|it| it.contains(word))
    };
    succeed("kill", &["-s", signal, &cluster.vm_pids(host).into_iter().find(has_word).expect("it runs")]);
}

fn stop(cluster: &Cluster, vm: &str) {
    cluster.cli(1, &["vm", "stop", vm]);
    until("no process is left", LIMIT, || (1..=cluster.size()).all(|host| cluster.vm_pids(host).is_empty()));
}

/// Migrates the VM while its TPM works on a write. Returns true if the migration succeeds.
fn migrate_during_write(cluster: &Cluster, tpm: &mut Tpm, value: u8, at_pause: impl FnOnce(usize)) -> bool {
    let source = tpm.host;
    let target = tpm.host % 3 + 1;
    signal(cluster, source, "swtpm", "STOP");
    tpm.begin_write(value);
    std::thread::scope(|scope| {
        let migration =
            scope.spawn(|| cluster.try_cli(1, &["vm", "migrate", "web", "--to", &target.to_string()]));
        let is_held = || ask_qemu(cluster, source, "query-migrate")["status"] == "pre-switchover";
        until("the guest pauses", LIMIT, is_held);
        // A migration waits for only a few seconds, which a busy machine may use up.
        assert_in_time(!holds_within(WATCH / 4, || !is_held()), "the migration must wait for the TPM");
        at_pause(target);
        signal(cluster, source, "swtpm", "CONT");
        migration.join().expect("it does not panic").is_ok()
    })
}

/// The test acts as the guest, and keeps a number in the VM's TPM, which starts at 1. Each write uses the next number. An
/// answered write must survive crashes and migrations, and so must the endorsement key, which identifies the TPM.
#[test]
fn a_tpm_answers_only_what_survives_its_host() {
    let (_folder, mut cluster, mut tpm) = cluster_with_tpm(3);
    let key = tpm.endorsement_key();

    // Without any daemon, only a change waits.
    cluster.kill_all();
    assert_eq!(tpm.read(), 1);
    tpm.begin_write(2);
    assert!(!holds_within(WATCH, || tpm.has_answered()), "the state cannot be durable");
    (1..=3).for_each(|host| cluster.spawn(host));
    tpm.answer().expect("the write continues");
    cluster.wait_healthy();

    // The target of a migration dies while the number 3 is written.
    let has_migrated =
        migrate_during_write(&cluster, &mut tpm, 3, |target| cluster.signal_vms(target, Signal::Kill));
    assert!(!has_migrated);
    tpm.answer().expect("the source answers");
    assert_eq!(cluster.wait_vm_runs("web", None), tpm.host);

    // Nothing disturbs the migration during which the number 4 is written.
    let has_migrated = migrate_during_write(&cluster, &mut tpm, 4, |_target| {});
    assert_in_time(has_migrated, "the TPM answers within the pause");
    let mut tpm = Tpm::of(&cluster, "web", Some(tpm.host));
    tpm.answer().expect("the answer has moved with the guest");

    // The target's daemon hangs before it has saved anything. The write that waits for it must never land.
    let old = tpm.host;
    cluster.ask_first(old % 3 + 1);
    cluster.signal(old, Signal::Stop);
    tpm.begin_write(5);
    let mut tpm = Tpm::of(&cluster, "web", Some(old)).boot();
    assert_eq!(tpm.read(), 4);
    tpm.write(6);

    cluster.signal(old, Signal::Cont);
    until("the old processes end", LIMIT, || cluster.vm_pids(old).is_empty());
    cluster.wait_healthy();
    stop(&cluster, "web");
    let mut tpm = Tpm::start(&cluster, "web");
    assert_eq!(tpm.read(), 6);

    // A target saves the whole state that it has received.
    cluster.run(1, "vm migrate web");
    let mut tpm = Tpm::of(&cluster, "web", Some(tpm.host));
    tpm.write(7);
    cluster.cut_power(tpm.host);
    let mut tpm = Tpm::of(&cluster, "web", Some(tpm.host)).boot();
    assert_eq!((tpm.read(), tpm.endorsement_key()), (7, key));
}

/// The TPM hangs first because one of its processes is stopped, and then through a malformed command of the guest. Each
/// migration must fail. The number 1, which the TPM stores from the start, must survive.
#[test]
fn a_tpm_that_hangs_is_reported_and_never_keeps_a_migrating_guest_paused() {
    let (_folder, mut cluster, mut tpm) = cluster_with_tpm(2);
    let home = tpm.host;
    let assert_stays = || {
        let said = cluster.refused(1, &["vm", "migrate", "web"]);
        assert!(said.contains("its TPM"), "{said}");
        assert_eq!(cluster.wait_vm_runs("web", None), home);
    };

    for program in ["swtpm", "tpm-relay"] {
        signal(&cluster, home, program, "STOP");
        assert_stays();
        signal(&cluster, home, program, "CONT");
        assert_eq!(tpm.read(), 1);
    }

    // QEMU waits forever for the answer to a command whose length is 0.
    tpm.access(&format!("write {BUFFER} 6 0x800100000000"));
    tpm.access(&format!("writel {START} 1"));
    assert_stays();
    let is_told = |line| cluster.run(1, line).contains("the TPM of virtual machine web does not answer");
    until("an alarm names the TPM", LIMIT, || is_told("alarm ls"));

    // The guest hides the TPM's registers behind those of the chipset, so the migration gets past the handover.
    tpm.access("outl 0xcf8 0x8000f8f0");
    tpm.access("outl 0xcfc 0xfed40001");
    until("the TPM seems to be at rest", LIMIT, || !is_told("status"));
    cluster.refused(1, &["vm", "migrate", "web"]);

    // The next daemon never gets an answer from this QEMU.
    cluster.kill(home);
    cluster.start_host(home);
    until("the VM has crashed", LIMIT, || cluster.vm("web")["ended"].to_string().contains("its TPM did not"));
    assert_eq!(Tpm::of(&cluster, "web", None).boot().read(), 1);
}

/// The TPM stores a number: 1 in the snapshot, 2 in the backup and 3 afterwards. The endorsement key identifies a TPM. Its
/// state lies in the VM's `-uefi` volume, in 1 MiB from the offset 1064K.
#[test]
fn a_tpm_returns_with_the_disks_and_only_a_clone_gets_a_new_one() {
    let (_folder, cluster, mut tpm) = cluster_with_tpm(1);
    let key = tpm.endorsement_key();
    let assert_has = |vm: &str, value: u8, key: &str| {
        let mut tpm = Tpm::start(&cluster, vm);
        assert_eq!((tpm.read(), tpm.endorsement_key().as_str()), (value, key), "{vm}");
        stop(&cluster, vm);
    };

    cluster.run(1, "vm snapshot create web first");
    tpm.write(2);
    cluster.run(1, &format!("backup target add {}", cluster.folder().join("backups").display()));
    cluster.run(1, "backup create web");

    tpm.write(3);
    stop(&cluster, "web");
    for line in ["vm set web --no-tpm", "vm set web --tpm", "vm rm web --yes", "bin restore web"] {
        cluster.run(1, line);
    }
    assert_has("web", 3, &key);

    cluster.run(1, "vm rollback web first --yes");
    assert_has("web", 1, &key);

    assert!(cluster.run(1, "vm clone web twin").contains("new TPM"));
    let of_twin = format!("nbd://{}/twin-uefi", cluster.address(1));
    succeed("qemu-io", &["-r", "-f", "raw", "-c", "read -P 0 1064K 1M", &of_twin]);
    let mut tpm = Tpm::start(&cluster, "twin");
    let own_key = tpm.endorsement_key();
    assert_ne!(own_key, key);

    tpm.define();
    tpm.write(9);
    stop(&cluster, "twin");
    for line in ["backup create twin", "backup restore twin --as copy", "vm rename copy renamed"] {
        cluster.run(1, line);
    }
    assert_has("renamed", 9, &own_key);

    let mut volume = cluster.open(1, "web-uefi");
    volume.write(volume.size() - (1 << 20), &vec![1; 1 << 20]).expect("the VM is stopped");
    drop(volume);
    let said = cluster.refused(1, &["vm", "start", "web"]);
    assert!(said.contains("its TPM's state is damaged"), "{said}");
    stop(&cluster, "web");

    // The manual gives this way to a new TPM.
    succeed(
        "qemu-io",
        &["-f", "raw", "-c", "write -z 1064K 1M", &format!("nbd://{}/web-uefi", cluster.address(1))],
    );
    assert_ne!(Tpm::start(&cluster, "web").endorsement_key(), key);
    stop(&cluster, "web");

    cluster.run(1, "backup restore web --in-place --yes");
    assert_has("web", 2, &key);

    for (vm, program, value) in [("web", "swtpm", 2), ("twin", "tpm-relay", 9)] {
        Tpm::start(&cluster, vm);
        signal(&cluster, 1, program, "KILL");
        until("the VM has crashed", LIMIT, || cluster.vm(vm)["ended"].to_string().contains("its TPM ended"));
        assert_eq!(Tpm::of(&cluster, vm, None).boot().read(), value);
        stop(&cluster, vm);
    }
}
