//! Starts, signals and waits for daemon processes, and reads their resource usage from `/proc`.

use crate::namespaces;
use crate::wait::{LIMIT, until, wait_for};
use nix::sys::ptrace;
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::Pid;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

/// Returns the executable under test: `$HOLDFAST_BIN`, or else that of the tests' own build.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        std::env::var_os("HOLDFAST_BIN").map_or_else(|| target_dir().join("debug/holdfast"), PathBuf::from)
    })
}

/// Returns cargo's target directory. Tests store files there because it is on a real disk, not in memory.
pub fn target_dir() -> PathBuf {
    let me = std::env::current_exe().expect("a process knows its file");
    // Cargo decides how deep a test lies in its profile's folder, but keeps its lock at the top.
    let profile =
        me.ancestors().find(|it| it.join(".cargo-lock").exists()).expect("cargo has built this program");
    profile.parent().expect("a profile lies in the target folder").to_path_buf()
}

/// Returns the full name of the test that runs on this thread, as `--exact` expects it.
pub fn test_name() -> String {
    // A wrong name would select no test, and the run would pass.
    let name = std::thread::current().name().filter(|name| name.contains("::")).map(str::to_owned);
    name.expect("the test runner names each thread after its module and test")
}

/// Returns the directory for test clusters. `./x test` puts it in memory if enough is available.
pub fn clusters_dir() -> PathBuf {
    let dir = target_dir().join("clusters");
    std::fs::create_dir_all(&dir).expect("the target folder can be written");
    dir
}

/// A signal to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    Kill,
    Term,
    Stop,
    Cont,
}

/// A process that a test started. Killed when dropped.
pub struct ChildGuard(pub Child);

impl ChildGuard {
    /// Spawns the command with all standard streams redirected to `/dev/null`.
    pub fn spawn_quiet(command: &mut Command) -> ChildGuard {
        let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        ChildGuard(command.spawn().unwrap_or_else(|e| panic!("{command:?}: {e}")))
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A daemon process. Killed when dropped.
pub struct Daemon {
    process: ChildGuard,
}

/// Resource usage of a process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Total CPU time, user and system.
    pub cpu: Duration,
    /// Current resident memory in bytes.
    pub resident: u64,
}

impl Daemon {
    /// Starts `program host run` on the data directory `dir`, appending its output to `log`. If `host` is
    /// given, the daemon runs in that host's network namespace.
    pub fn start(
        program: &Path,
        dir: &Path,
        log: &Path,
        environment: &[(String, String)],
        host: Option<usize>,
    ) -> Daemon {
        let log = File::options().create(true).append(true).open(log).expect("the log can be opened");
        let errors = log.try_clone().expect("a descriptor is left");
        let mut command = match host {
            // `ip` execs the daemon, so the PID stays the same.
            Some(host) => {
                let mut command = Command::new("ip");
                command.args(["netns", "exec", &namespaces::name(host)]).arg(program);
                command.env("OVS_RUNDIR", crate::ovs::run_dir(host));
                command
            }
            None => Command::new(program),
        };
        command.args(["host", "run", "--dir"]).arg(dir).stdin(Stdio::null()).stdout(log).stderr(errors);
        command.env("HOLDFAST_DEMO", "true");
        // Turn off openraft's log. It reports every lost connection, and that noise hides the cause of a test
        // failure.
        command.env("HOLDFAST_LOG", "info,openraft=off");
        // A guard that runs on the test machine must not reach the cluster.
        command.env("HOLDFAST_GUARD_SOCKET", dir.join("guard.sock"));
        command.envs(environment.iter().map(|(k, v)| (k, v)));
        Daemon { process: ChildGuard(command.spawn().expect("the daemon starts")) }
    }

    pub fn pid(&self) -> u32 {
        self.process.0.id()
    }

    pub fn is_running(&mut self) -> bool {
        self.exit_status().is_none()
    }

    /// Returns the exit status, or `None` if the daemon is still running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.0.try_wait().expect("it is our child")
    }

    /// Sends a signal. After [`Signal::Stop`], waits until the daemon has stopped.
    pub fn signal(&mut self, signal: Signal) {
        let name = match signal {
            Signal::Kill => "KILL",
            Signal::Term => "TERM",
            Signal::Stop => "STOP",
            Signal::Cont => "CONT",
        };
        crate::succeed("kill", &["-s", name, &self.pid().to_string()]);
        // Wait for SIGSTOP to take effect. Until the thread that received the signal is scheduled, the
        // daemon's other threads keep answering requests.
        if signal == Signal::Stop {
            until("the daemon has stopped", LIMIT, || self.is_stopped());
        }
    }

    /// Returns true if at least one of the daemon's threads has stopped and none is running. Sleeping threads
    /// are ignored, because a thread that is blocked on a hung disk stops only later.
    fn is_stopped(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid())).expect("it is our child");
        let state = |thread: std::fs::DirEntry| {
            std::fs::read_to_string(thread.path().join("stat")).ok()?.rsplit_once(") ")?.1.chars().next()
        };
        let states: String = threads.flatten().filter_map(state).collect();
        states.contains('T') && !states.contains('R')
    }

    /// Sends SIGKILL and waits for the daemon to exit.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    pub fn usage(&self) -> Usage {
        usage_of(self.pid()).unwrap_or_default()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // Remove the shared memory files that libfaketime (see `preload::clock`) leaves behind when its
        // process is killed.
        for name in ["faketime_shm", "sem.faketime_sem"] {
            let _ = std::fs::remove_file(format!("/dev/shm/{name}_{}", self.pid()));
        }
    }
}

/// Returns the resource usage of a process, or `None` if it no longer exists. See proc_pid_stat(5) and
/// proc_pid_status(5). Linux reports ticks to user space in hundredths of a second.
pub fn usage_of(pid: u32) -> Option<Usage> {
    const TICK: Duration = Duration::from_millis(10);
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let after_name: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks: u32 = after_name.get(11)?.parse::<u32>().ok()? + after_name.get(12)?.parse::<u32>().ok()?;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib: u64 =
        status.lines().find_map(|l| l.strip_prefix("VmRSS:"))?.split_whitespace().next()?.parse().ok()?;
    Some(Usage { cpu: TICK * ticks, resident: kib << 10 })
}

/// A point in time, and how long each thread had waited for a CPU until then. `None` stands for a thread that has exited.
type Sample = (SystemTime, Vec<Option<Duration>>);

/// A record of how long the liveness threads of some daemons were ready to run but had no CPU. These threads send
/// and receive the heartbeats. Recording ends on drop.
pub struct CpuWaits {
    /// The `schedstat` file of each thread.
    files: Vec<PathBuf>,
    samples: Arc<Mutex<Vec<Sample>>>,
}

impl CpuWaits {
    /// Starts recording. A daemon that exits adds no more waits.
    pub fn record(pids: Vec<u32>) -> CpuWaits {
        const INTERVAL: Duration = Duration::from_millis(100);
        let schedstat =
            |pid| PathBuf::from(format!("/proc/{pid}/task/{}/schedstat", thread_named(pid, "liveness")));
        let files: Vec<PathBuf> = pids.into_iter().map(schedstat).collect();
        let samples = Arc::new(Mutex::new(vec![Self::sample(&files)]));
        let shared = Arc::downgrade(&samples);
        let sampled = files.clone();
        std::thread::spawn(move || {
            while let Some(samples) = shared.upgrade() {
                samples.lock().expect("nobody panics with it").push(Self::sample(&sampled));
                std::thread::sleep(INTERVAL);
            }
        });
        CpuWaits { files, samples }
    }

    fn sample(files: &[PathBuf]) -> Sample {
        // The second field is the time spent on a run queue, in nanoseconds.
        let wait = |file| std::fs::read_to_string(file).ok()?.split(' ').nth(1)?.parse().ok();
        (SystemTime::now(), files.iter().map(|file| wait(file).map(Duration::from_nanos)).collect())
    }

    pub fn began(&self) -> SystemTime {
        self.samples.lock().expect("nobody panics with it")[0].0
    }

    /// Returns the total wait between the samples around `from` and `to`.
    pub fn between(&self, from: SystemTime, to: SystemTime) -> Duration {
        let samples = self.samples.lock().expect("nobody panics with it");
        let before = samples.iter().rfind(|(at, _)| *at <= from).unwrap_or(&samples[0]);
        let after =
            samples.iter().find(|(at, _)| *at >= to).cloned().unwrap_or_else(|| Self::sample(&self.files));
        after
            .1
            .iter()
            .zip(&before.1)
            .filter_map(|(after, before)| after.as_ref()?.checked_sub((*before)?))
            .sum()
    }
}

/// Returns the ID of a process's first thread with this name.
pub fn thread_named(pid: u32, name: &str) -> u32 {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the daemon runs").flatten();
    let thread = threads
        .find(|it| std::fs::read_to_string(it.path().join("comm")).is_ok_and(|comm| comm.trim() == name));
    thread
        .and_then(|it| it.file_name().to_str()?.parse().ok())
        .unwrap_or_else(|| panic!("no thread is named {name}"))
}

/// A single thread that is stopped with ptrace(2), while the other threads of its process run. It continues on
/// drop.
pub struct StoppedThread(Pid);

impl StoppedThread {
    /// Stops a daemon's main thread, which is its control thread.
    pub fn main_thread_of(pid: u32) -> StoppedThread {
        Self::with_id(pid)
    }

    /// Stops the thread of a daemon that has this name.
    pub fn named(pid: u32, name: &str) -> StoppedThread {
        Self::with_id(thread_named(pid, name))
    }

    /// Calls `end`, which must kill the daemon, and stops the named thread in its exit. The other threads end,
    /// but the daemon's files stay open, as they do while a busy kernel frees its memory.
    pub fn at_exit<T>(pid: u32, name: &str, end: impl FnOnce() -> T) -> (StoppedThread, T) {
        let thread = Pid::from_raw(thread_named(pid, name).cast_signed());
        ptrace::seize(thread, ptrace::Options::PTRACE_O_TRACEEXIT).expect("the daemon may be traced");
        let result = end();

        while let WaitStatus::Stopped(_, signal) = waitpid(thread, None).expect("the thread stops") {
            // The daemon may have been killed meanwhile, which the next stop reports.
            _ = ptrace::cont(thread, signal);
        }
        (StoppedThread(thread), result)
    }

    fn with_id(pid: u32) -> StoppedThread {
        #[cfg(target_arch = "x86_64")]
        const EPOLL_WAITS: [libc::c_long; 2] = [libc::SYS_epoll_wait, libc::SYS_epoll_pwait];
        #[cfg(not(target_arch = "x86_64"))]
        const EPOLL_WAITS: [libc::c_long; 1] = [libc::SYS_epoll_pwait];
        // Only a thread that waits for events is sure to hold no lock that other threads need.
        wait_for("the thread is stopped while it is idle", LIMIT, || {
            let thread = Pid::from_raw(pid.cast_signed());
            ptrace::seize(thread, ptrace::Options::empty()).expect("a child may be traced");
            let stopped = StoppedThread(thread);
            ptrace::interrupt(thread).and_then(|()| waitpid(thread, None)).expect("the thread stops");
            let call = std::fs::read_to_string(format!("/proc/{pid}/syscall")).expect("it is traced");
            let call = call.split(' ').next().and_then(|number| number.parse().ok());
            call.is_some_and(|call| EPOLL_WAITS.contains(&call)).then_some(stopped)
        })
    }
}

impl Drop for StoppedThread {
    fn drop(&mut self) {
        // The process may have been killed; ignore the error.
        let _ = ptrace::detach(self.0, None);
    }
}
