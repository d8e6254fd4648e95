//! Tests with real QEMU processes under emulation. They need no operating system: the firmware alone serves
//! as the guest.

mod guest;
mod migration;
mod model;

use holdfast_qemu::{CommandError, DiskSockets, Hypervisor, Process, Processes, StartError, shut_down_guest};
use holdfast_vm::{
    Boot, DeviceChange, DiskLimits, DiskSettings, ExitReason, Firmware, Launch, LaunchDisk, LaunchInterface,
    LaunchNetwork, Lifecycle, PauseReason,
};
use rustix::process::{Pid, Signal};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Duration, sleep, timeout};

/// Timeout for any step, long enough for a busy host. Passing tests never reach it.
const DEADLINE: Duration = Duration::from_secs(90);

/// An empty list of PIDs.
const NONE: [u32; 0] = [];

/// A temporary directory for processes. Dropping it kills any that are still running.
struct Fixture {
    dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    /// Returns a path that exceeds the length limit for socket paths.
    fn path(&self) -> PathBuf {
        self.dir.path().join("deep".repeat(30))
    }

    fn processes(&self) -> Processes {
        processes_in(self.path())
    }

    /// Returns the PIDs of processes whose working directory belongs to this test.
    fn alive(&self) -> Vec<u32> {
        let all = std::fs::read_dir("/proc").unwrap().flatten();
        let ours =
            all.filter(|p| p.path().join("cwd").read_link().is_ok_and(|f| f.starts_with(self.dir.path())));
        ours.filter_map(|p| p.file_name().to_str()?.parse().ok()).collect()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        for pid in self.alive() {
            kill(pid, Signal::KILL);
        }
    }
}

/// Returns the socket of the NBD server for the processes in `dir`.
fn storage_socket(dir: &Path) -> PathBuf {
    dir.with_file_name("nbd.sock")
}

/// Opens a registry that forwards the disk connections of its processes to [`Storage`].
fn processes_in(dir: PathBuf) -> Processes {
    let storage = storage_socket(&dir);
    let sockets = DiskSockets::new(move |_, listener, _| {
        let listener = UnixListener::from_std(listener).unwrap();
        let storage = storage.clone();
        tokio::spawn(async move {
            while let Ok((mut qemu, _)) = listener.accept().await {
                if let Ok(mut server) = UnixStream::connect(&storage).await {
                    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut qemu, &mut server).await });
                }
            }
        });
    });
    Processes::open(
        dir,
        Hypervisor { systemd: false, ..Hypervisor::detect() },
        Arc::new(sockets),
        Arc::default(),
    )
    .unwrap()
}

/// Signals one process through the system call. kill(1) is avoided because it treats a process group whose ID
/// begins with 1 as "all processes".
fn kill(pid: u32, signal: Signal) {
    let pid = i32::try_from(pid).ok().filter(|pid| *pid > 1).and_then(Pid::from_raw).expect("one process");
    // Ignore the error: the process may have exited already.
    let _ = rustix::process::kill_process(pid, signal);
}

fn launch(process: u64) -> Launch {
    Launch {
        name: format!("test,{process}"),
        uuid: 0x1234 << 64 | u128::from(process),
        process,
        generation: 1,
        cpus: 1,
        memory_mib: 64,
        ..Launch::default()
    }
}

async fn reach(process: &Process, wanted: Lifecycle) {
    let mut state = process.state();
    let reached = timeout(DEADLINE, state.wait_for(|life| *life == wanted)).await;
    let reached = reached.map(|reached| reached.is_ok());
    assert_eq!(reached, Ok(true), "{wanted:?} is awaited, it is {:?}", process.state().borrow());
}

/// Starts a process, and lets its guest run.
async fn boot(processes: &Processes, launch: Launch) -> Arc<Process> {
    let process = processes.start(launch).await.unwrap();
    let_run(&process).await;
    process
}

async fn let_run(process: &Process) {
    reach(process, Lifecycle::Paused(PauseReason::Prelaunch)).await;
    process.cancel_migration().await.unwrap();
    reach(process, Lifecycle::Running).await;
}

async fn ended(process: &Process) -> ExitReason {
    let mut state = process.state();
    let life = timeout(DEADLINE, state.wait_for(|life| life.exit_reason().is_some())).await;
    let life = life.expect("it ends").expect("its task tells");
    life.exit_reason().cloned().expect("it ended")
}

/// Polls until `yes` returns true.
async fn until(what: &str, mut yes: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !yes().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(DEADLINE, waiting).await.expect(what);
}

#[tokio::test]
async fn a_vm_runs_pauses_resumes_resets_and_stops() {
    let stage = Fixture::new();
    let processes = stage.processes();
    let mac = [0x52, 0x54, 0, 0, 0, 1];
    let interface = LaunchInterface {
        slot: 0,
        mac,
        network: LaunchNetwork::User { is_open: false },
        ..Default::default()
    };
    let process = boot(&processes, Launch { interfaces: vec![interface], ..launch(1) }).await;
    reach(&process, Lifecycle::Running).await;

    process.pause().await.unwrap();
    reach(&process, Lifecycle::Paused(PauseReason::ByUs)).await;
    process.resume().await.unwrap();
    reach(&process, Lifecycle::Running).await;

    let mut events = process.events();
    process.reset().await.unwrap();
    let event = timeout(DEADLINE, events.recv()).await.unwrap().unwrap();
    assert_eq!(event, holdfast_vm::Event::Reset { guest: false });
    assert_ne!(process.resets(), 0);
    assert_eq!(*process.state().borrow(), Lifecycle::Running);

    // This only presses the power button, and the process keeps running.
    process.shutdown().await.unwrap();

    // The screen is served as a PNG picture, and over VNC, whose greeting begins with `RFB`.
    assert!(process.screen().await.unwrap().starts_with(b"\x89PNG"));
    let mut greeting = [0; 3];
    process.vnc().await.unwrap().read_exact(&mut greeting).await.unwrap();
    assert_eq!(&greeting, b"RFB");

    // An unknown command is refused, and so is forgetting a process that still runs.
    let refused = process.execute("no-such-command", json!({})).await;
    assert!(matches!(refused, Err(CommandError::Refused(_))), "{refused:?}");
    let busy = processes.forget(1).await.unwrap_err().to_string();
    assert!(busy.contains("stop it first"), "{busy}");

    // A second stop gives the same answer.
    assert_eq!(timeout(DEADLINE, process.stop()).await.unwrap(), ExitReason::Stopped);
    assert_eq!(timeout(DEADLINE, process.stop()).await.unwrap(), ExitReason::Stopped);
    assert_eq!(stage.alive(), NONE);

    // A stopped process takes no commands, and keeps its number until it is forgotten.
    assert!(process.screen().await.unwrap().starts_with(b"\x89PNG"), "the last picture is kept");
    assert!(matches!(process.pause().await, Err(CommandError::Unanswered { .. })));
    assert!(matches!(processes.start(launch(1)).await, Err(StartError::DuplicateId(1))));
    processes.forget(1).await.unwrap();
    assert!(processes.all().is_empty());
}

#[tokio::test]
async fn a_process_that_is_killed_has_crashed() {
    let stage = Fixture::new();
    let processes = stage.processes();
    let process = boot(&processes, launch(1)).await;
    reach(&process, Lifecycle::Running).await;
    kill(process.pid().unwrap(), Signal::KILL);
    assert_eq!(ended(&process).await, ExitReason::Crashed { how: "ended by signal 9".into() });

    let process = boot(&processes, launch(2)).await;
    kill(process.pid().unwrap(), Signal::TERM);
    let ExitReason::Crashed { how } = ended(&process).await else { panic!("nobody here asked for it") };
    assert!(how.starts_with("ended with status 0: terminating on signal 15 from pid"), "{how}");
}

/// Four processes start: one runs, one is paused, one is killed while no daemon watches, and one is stopped. Each call of
/// `stage.processes()` stands for a new daemon.
#[tokio::test]
async fn the_next_daemon_finds_what_runs_and_what_ended() {
    let stage = Fixture::new();
    let processes = stage.processes();
    for number in 1..=4 {
        boot(&processes, launch(number)).await;
    }

    let [runs, pauses, killed, stopped] = [1, 2, 3, 4].map(|n| processes.get(n).unwrap());
    pauses.pause().await.unwrap();
    stopped.stop().await;
    let pid = runs.pid();
    let gone = killed.pid().unwrap();

    drop((processes, runs, pauses, killed, stopped));
    kill(gone, Signal::KILL);
    until("it is gone", async || !stage.alive().contains(&gone)).await;

    let processes = stage.processes();
    let found = processes.adopt().await.unwrap();
    assert_eq!(
        found.iter().map(|p| Launch::clone(&p.launch())).collect::<Vec<_>>(),
        [1, 2, 3, 4].map(launch)
    );
    assert_eq!(found[0].pid(), pid);
    reach(&found[0], Lifecycle::Running).await;
    reach(&found[1], Lifecycle::Paused(PauseReason::ByUs)).await;
    assert_eq!(ended(&found[2]).await, ExitReason::Crashed { how: "exit status unknown".into() });
    assert_eq!(ended(&found[3]).await, ExitReason::Stopped);

    assert!(processes.adopt().await.unwrap().is_empty(), "each is reported once");
    processes.forget(3).await.unwrap();

    // A third daemon no longer finds the forgotten process 3.
    let processes = stage.processes();
    let found = processes.adopt().await.unwrap();
    assert_eq!(found.iter().map(|p| p.launch().process).collect::<Vec<_>>(), [1, 2, 4]);
    assert!(stage.path().join("3/qemu.log").exists(), "logs are kept");
    assert_eq!(timeout(DEADLINE, found[0].stop()).await.unwrap(), ExitReason::Stopped);
}

#[tokio::test]
async fn a_process_whose_launch_file_is_unreadable_is_ended_before_it_is_reported() {
    let stage = Fixture::new();
    let processes = stage.processes();
    boot(&processes, launch(1)).await;
    let intact = boot(&processes, launch(2)).await.pid().unwrap();
    drop(processes);
    std::fs::write(stage.path().join("1/launch.json"), [0; 100]).unwrap();
    std::fs::write(stage.path().join("0"), "not a directory").unwrap();

    let processes = stage.processes();
    let found = processes.adopt().await.unwrap();
    assert_eq!(stage.alive(), [intact]);
    assert!(ended(&found[0]).await.to_string().contains("could not read its launch.json"));
    reach(&found[1], Lifecycle::Running).await;
    processes.forget(1).await.unwrap();
}

/// The environment variable that makes the next test act as the daemon. Its value is the directory for
/// processes.
const DAEMON: &str = "HOLDFAST_QEMU_TEST_DAEMON";

#[tokio::test]
async fn a_daemon_that_is_killed_takes_no_process_with_it() {
    if let Some(dir) = std::env::var_os(DAEMON) {
        let processes = processes_in(dir.into());
        processes.start(launch(1)).await.unwrap();
        return std::future::pending().await;
    }
    let stage = Fixture::new();
    let mut daemon = Command::new(std::env::current_exe().unwrap());
    daemon.args(["--exact", "a_daemon_that_is_killed_takes_no_process_with_it"]).env(DAEMON, stage.path());
    let mut daemon = daemon.stdout(Stdio::null()).spawn().unwrap();
    until("it starts a process", async || stage.path().join("1/qmp.sock").exists()).await;
    daemon.kill().unwrap();
    daemon.wait().unwrap();

    let found = stage.processes().adopt().await.unwrap();
    assert_eq!(found.len(), 1);
    let_run(&found[0]).await;
    assert_eq!(timeout(DEADLINE, found[0].stop()).await.unwrap(), ExitReason::Stopped);
}

#[tokio::test]
async fn an_invalid_launch_reports_why_and_leaves_nothing_behind() {
    let stage = Fixture::new();
    let processes = stage.processes();
    let no_firmware = Firmware::Uefi { code: "/none".into(), variables: "none".into(), secure_boot: false };
    let bad = [
        (Launch { machine: Some("pc-q35-99.9".into()), ..launch(1) }, "unsupported machine type"),
        (Launch { memory_mib: 1 << 30, ..launch(2) }, "cannot set up guest memory"),
        (Launch { firmware: no_firmware, incoming: true, ..launch(3) }, "Could not open '/none'"),
    ];
    for (launch, why) in bad {
        let error = processes.start(launch).await.unwrap_err().to_string();
        assert!(error.contains(why) && error.lines().count() == 1, "{error}");
    }
    assert_eq!(stage.alive(), NONE);
    assert!(processes.all().is_empty() && stage.processes().adopt().await.unwrap().is_empty());
}

/// An NBD server that tests can start and stop.
struct Storage {
    socket: PathBuf,
    image: PathBuf,
    server: Option<Child>,
}

impl Storage {
    fn new(stage: &Fixture) -> Self {
        let image = stage.dir.path().join("disk");
        std::fs::write(&image, guest::disk()).unwrap();
        Self { socket: storage_socket(&stage.path()), image, server: None }
    }

    fn disk(&self) -> LaunchDisk {
        LaunchDisk {
            slot: 0,
            export: "volume@test.1".into(),
            serial: "volume".into(),
            settings: DiskSettings::default(),
            physical_block_size: Some(4096),
            reports_errors: false,
            has_pending_limits: false,
        }
    }

    fn start(&mut self) {
        let mut command = Command::new("qemu-nbd");
        command.args(["--persistent", "--shared=8", "--format=raw", "--export-name=volume@test.1"]);
        command.arg("--socket").arg(&self.socket);
        command.arg(&self.image).stdin(Stdio::null());
        self.server = Some(command.spawn().unwrap());
    }

    fn stop(&mut self) {
        if let Some(mut server) = self.server.take() {
            server.kill().unwrap();
            server.wait().unwrap();
        }
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Sends `letter` until the guest echoes it. Input is lost until the guest has booted.
async fn echo(console: &mut holdfast_qemu::Console, letter: u8) {
    let mut seen = [0; 256];
    until("the guest echoes", async || {
        console.write_all(&[letter]).await.unwrap();
        match timeout(Duration::from_millis(500), console.read(&mut seen)).await {
            Ok(n) => seen[..n.unwrap()].contains(&letter),
            Err(_) => false,
        }
    })
    .await;
}

async fn started_on(processes: &Processes, storage: &Storage, process: u64) -> Arc<Process> {
    let boot = vec![Boot::Disk(0)];
    processes.start(Launch { disks: vec![storage.disk()], boot, ..launch(process) }).await.unwrap()
}

/// Starts a VM and waits until its guest responds on the console.
async fn booted(stage: &Fixture) -> (Processes, Storage, Arc<Process>, holdfast_qemu::Console) {
    let processes = stage.processes();
    let mut storage = Storage::new(stage);
    storage.start();
    let process = started_on(&processes, &storage, 1).await;
    let_run(&process).await;
    let mut console = process.console().await.unwrap();
    echo(&mut console, b'a').await;
    (processes, storage, process, console)
}

#[tokio::test]
async fn a_vm_waits_for_a_disk_that_comes_later() {
    let stage = Fixture::new();
    let processes = stage.processes();
    let mut storage = Storage::new(&stage);
    let process = started_on(&processes, &storage, 1).await;
    assert_eq!(*process.state().borrow(), Lifecycle::Starting);
    storage.start();
    let_run(&process).await;

    storage.stop();
    let process = started_on(&processes, &storage, 2).await;
    assert_eq!(*process.state().borrow(), Lifecycle::Starting);
    assert_eq!(
        timeout(DEADLINE, process.stop()).await.unwrap(),
        ExitReason::Stopped,
        "it can be stopped while it waits"
    );
}

#[tokio::test]
async fn requests_wait_while_their_disk_is_away_and_the_guest_knows_nothing_of_it() {
    let stage = Fixture::new();
    let (_processes, mut storage, process, mut console) = booted(&stage).await;

    storage.stop();
    console.write_all(b"b").await.unwrap();
    let mut seen = [0; 64];
    // While the NBD server is stopped, the guest must block in its disk read and not echo `b`. The length of
    // the outage does not matter, only that the guest sees no error.
    while let Ok(read) = timeout(Duration::from_secs(1), console.read(&mut seen)).await {
        assert!(!seen[..read.unwrap()].contains(&b'b'), "it read a disk that is away");
    }
    assert_eq!(*process.state().borrow(), Lifecycle::Running);

    storage.start();
    until("the request is answered", async || {
        let read = console.read(&mut seen).await.unwrap();
        assert!(!seen[..read].contains(&b'E'), "the guest was told of an error");
        seen[..read].contains(&b'b')
    })
    .await;

    storage.stop();
    console.write_all(b"c").await.unwrap();
    assert_eq!(
        timeout(DEADLINE, process.stop()).await.unwrap(),
        ExitReason::Stopped,
        "it ends without its disk, too"
    );
}

#[tokio::test]
async fn disks_on_all_buses_get_their_limits_before_the_guest_runs_and_change_them_without_their_storage() {
    use holdfast_vm::DiskBus::{LsiSas, Pvscsi, Sata, Virtio, VirtioScsi};

    let stage = Fixture::new();
    let processes = stage.processes();
    let mut storage = Storage::new(&stage);
    storage.start();
    let limits = DiskLimits { iops: 500, bandwidth: 20 << 20 };
    let disk = |(slot, bus)| LaunchDisk {
        slot,
        settings: DiskSettings { bus, limits, ..DiskSettings::default() },
        serial: format!("disk-{slot}"),
        ..storage.disk()
    };
    let disks = Vec::from_iter((0..).zip([Virtio, Sata, VirtioScsi, Pvscsi, LsiSas]).map(disk));
    let added = disk((5, Virtio));
    let process =
        boot(&processes, Launch { disks: disks.clone(), boot: vec![Boot::Disk(0)], ..launch(1) }).await;
    processes.change_device(&process, &DeviceChange::AddDisk(added)).await.unwrap();

    let in_qemu = async || {
        let all = process.execute("query-block", serde_json::Value::Null).await.unwrap();
        let limited =
            all.as_array().unwrap().iter().map(|it| &it["inserted"]).filter(|it| it["group"].is_string());
        Vec::from_iter(limited.map(|it| [&it["iops"], &it["bps"]].map(|limit| limit.as_u64().unwrap())))
    };
    assert_eq!(in_qemu().await, [[500, 20 << 20]; 6]);

    // The guest's read stays in flight while the storage is away.
    let mut console = process.console().await.unwrap();
    echo(&mut console, b'a').await;
    storage.stop();
    console.write_all(b"b").await.unwrap();
    for disk in &process.launch().disks {
        let lifted = DeviceChange::SetLimits(LaunchDisk {
            settings: DiskSettings { limits: DiskLimits::default(), ..disk.settings },
            ..disk.clone()
        });
        timeout(DEADLINE, processes.change_device(&process, &lifted)).await.unwrap().unwrap();
    }
    assert_eq!(in_qemu().await, [[1 << 40; 2]; 6]);
    assert!(
        process
            .launch()
            .disks
            .iter()
            .all(|disk| disk.settings.limits.is_unlimited() && !disk.has_pending_limits)
    );
}

#[tokio::test]
async fn an_error_of_a_disk_stops_the_guest_before_it_sees_it() {
    let stage = Fixture::new();
    let (_processes, _storage, process, mut console) = booted(&stage).await;
    // `yank` drops the disk's connection permanently, so every later request fails.
    let disk = json!({ "instances": [{ "type": "block-node", "node-name": "disk0-nbd0" }] });
    process.execute_out_of_band("yank", disk).await.unwrap();
    console.write_all(b"b").await.unwrap();
    reach(&process, Lifecycle::Paused(PauseReason::IoError)).await;
    assert!(!process.last_console(100).contains(&b'E'));
}

#[tokio::test]
async fn several_people_see_one_console_and_a_guest_switches_itself_off() {
    let stage = Fixture::new();
    let (_processes, _storage, process, mut first) = booted(&stage).await;
    echo(&mut first, b'x').await;

    let mut second = process.console().await.unwrap();
    let mut seen = [0; 1 << 10];
    let read = second.read(&mut seen).await.unwrap();
    assert!(seen[..read].contains(&b'x'), "it begins with what was written before");
    echo(&mut second, b'y').await;
    until("the first sees what the second types", async || {
        let read = first.read(&mut seen).await.unwrap();
        seen[..read].contains(&b'y')
    })
    .await;

    second.write_all(b"!").await.unwrap();
    assert_eq!(ended(&process).await, ExitReason::ShutDownByGuest);
    assert_eq!(
        first.read_to_end(&mut Vec::new()).await.map(drop).ok(),
        Some(()),
        "a console ends with its process"
    );
    assert!(process.last_console(100).contains(&b'y'));
    assert_eq!(stage.alive(), NONE);
}

#[tokio::test]
async fn a_guest_can_be_shut_down_without_its_daemon() {
    let stage = Fixture::new();
    let (processes, storage, process, mut console) = booted(&stage).await;
    let folder = stage.path().join("1");
    let mut events = process.events();

    kill(process.pid().unwrap(), Signal::STOP);
    let mut asked = tokio::spawn({
        let folder = folder.clone();
        async move { shut_down_guest(&folder).await }
    });
    let early = timeout(Duration::from_secs(6), &mut asked).await;
    assert!(early.is_err(), "a slow monitor is waited for, because systemd kills the guest afterwards");

    kill(process.pid().unwrap(), Signal::CONT);
    let event = timeout(DEADLINE, events.recv()).await.unwrap().unwrap();
    assert_eq!(event, holdfast_vm::Event::PowerDown);
    assert!(!asked.is_finished(), "the guest takes its time");

    console.write_all(b"!").await.unwrap();
    timeout(DEADLINE, asked).await.unwrap().unwrap().unwrap();
    ended(&process).await;
    shut_down_guest(&folder).await.unwrap();

    let process = started_on(&processes, &storage, 2).await;
    let_run(&process).await;
    process.pause().await.unwrap();
    let asked = timeout(DEADLINE, shut_down_guest(&stage.path().join("2"))).await;
    asked.expect("one that stands still is not waited for").unwrap();
}
