//! The handle through which callers control a QEMU process.
//!
//! Only [`Process::stop`] has its own deadline. Other commands, even pause, may block for as long as the
//! disks are unresponsive. [`Process::state`] stays current while a command is blocked.

use crate::agent::AddressCache;
use crate::console::{Console, Consoles};
use crate::monitor::{CommandError, MonitorRequest};
use crate::process_dir::{ProcessDir, RAW_SCREENSHOT, SCREENSHOT, blocking};
use crate::supervisor::Supervisor;
use crate::system::{SystemProcess, is_in_state};
use crate::tpm::{TpmActivity, watch_for_stalls};
use crate::variables::VariableSaver;
use holdfast_vm::{CONSOLE_LOG, DeviceChange, Event, ExitReason, Launch, Lifecycle, SCREEN};
use parking_lot::RwLock;
use serde_json::{Value, json};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, Notify, broadcast, mpsc, oneshot, watch};

/// Maximum number of events queued for a subscriber before it loses some.
const MAX_QUEUED_EVENTS: usize = 64;

/// A handle to a QEMU process. It remains valid after the process exits.
#[derive(Debug)]
pub struct Process {
    launch: RwLock<Arc<Launch>>,
    folder: Arc<ProcessDir>,
    pid: Option<u32>,
    life: watch::Receiver<Lifecycle>,
    events: broadcast::Sender<Event>,
    is_unresponsive: watch::Sender<bool>,
    resets: watch::Sender<u64>,
    removals: watch::Sender<u64>,
    orders: mpsc::Sender<MonitorRequest>,
    stop: Arc<Notify>,
    consoles: Consoles,
    /// Lock that serialises screenshots, which all use the same file.
    picture: Mutex<()>,
    /// Lock that serialises requests to the guest agent, and counts them.
    pub(crate) agent: Mutex<u16>,
    /// True from the sending of a thaw until its confirmation, or until the next freeze is sent.
    pub(crate) has_unconfirmed_thaw: AtomicBool,
    pub(crate) address_cache: Mutex<AddressCache>,
    pub(crate) tpm: TpmActivity,
}

impl Process {
    /// Creates the handle for a live process and spawns its supervisor task.
    pub(crate) fn supervised(launch: Launch, folder: Arc<ProcessDir>, system: SystemProcess) -> Arc<Self> {
        let (life, seen) = watch::channel(Lifecycle::Starting);
        let (orders, taken) = mpsc::channel(1);
        let pid = Some(system.pid());
        let process = Arc::new(Self::new(launch, folder, pid, seen, orders));
        let keeper = Supervisor {
            folder: Arc::clone(&process.folder),
            system,
            life,
            is_unresponsive: process.is_unresponsive.clone(),
            resets: process.resets.clone(),
            removals: process.removals.clone(),
            events: process.events.clone(),
            orders: taken,
            stop: Arc::clone(&process.stop),
            tpm: process.launch().tpm.is_some().then(Default::default),
            variables: VariableSaver::for_launch(&process.launch()),
        };
        if keeper.tpm.is_some() {
            tokio::spawn(watch_for_stalls(Arc::downgrade(&process)));
        }
        tokio::spawn(keeper.run());
        process
    }

    /// Creates the handle for a process that has already exited.
    pub(crate) fn exited(launch: Launch, folder: Arc<ProcessDir>, ending: ExitReason) -> Arc<Self> {
        let (_, seen) = watch::channel(Lifecycle::Ended(ending));
        Arc::new(Self::new(launch, folder, None, seen, mpsc::channel(1).0))
    }

    fn new(
        launch: Launch,
        folder: Arc<ProcessDir>,
        pid: Option<u32>,
        life: watch::Receiver<Lifecycle>,
        orders: mpsc::Sender<MonitorRequest>,
    ) -> Self {
        let events = broadcast::Sender::new(MAX_QUEUED_EVENTS);
        let stop = Arc::default();
        let consoles = Consoles::default();
        let picture = Mutex::default();
        let launch = RwLock::new(Arc::new(launch));
        let agent = Mutex::default();
        let address_cache = Mutex::default();

        Self {
            launch,
            folder,
            pid,
            life,
            events,
            is_unresponsive: watch::Sender::new(false),
            resets: watch::Sender::new(0),
            removals: watch::Sender::new(1),
            orders,
            stop,
            consoles,
            picture,
            agent,
            has_unconfirmed_thaw: AtomicBool::new(false),
            address_cache,
            tpm: TpmActivity::default(),
        }
    }

    /// Returns the launch parameters, including later hot-plug changes.
    pub fn launch(&self) -> Arc<Launch> {
        self.launch.read().clone()
    }

    /// Records a device change and persists it for the next daemon incarnation.
    pub(crate) async fn change_launch(&self, change: &DeviceChange) -> io::Result<()> {
        let mut launch = Launch::clone(&self.launch());
        change.apply(&mut launch);
        let folder = Arc::clone(&self.folder);
        let launch = blocking(move || folder.save_launch(&launch).map(|()| launch)).await?;
        *self.launch.write() = Arc::new(launch);
        Ok(())
    }

    /// Records that a change of an interface has begun. If the change fails halfway, the interface must be configured
    /// again even if the old settings are wanted.
    pub(crate) fn mark_pending(&self, slot: u8) {
        let mut launch = self.launch.write();
        Arc::make_mut(&mut launch).interfaces.iter_mut().for_each(|i| i.is_pending |= i.slot == slot);
    }

    pub(crate) fn folder(&self) -> &ProcessDir {
        &self.folder
    }

    /// Returns the PID, or `None` if the process had already exited when the restarted daemon found it.
    pub fn pid(&self) -> Option<u32> {
        self.pid
    }

    /// Returns true if the process no longer exists. Its state shows this only later, when the cause is known.
    pub fn is_gone(&self) -> bool {
        self.pid.is_none_or(|pid| !std::path::Path::new(&format!("/proc/{pid}")).exists())
    }

    /// Returns true if a signal has stopped the process.
    pub fn is_stopped(&self) -> bool {
        self.pid.is_some_and(|pid| is_in_state(pid, 'T'))
    }

    /// Returns a receiver for the current state and its changes.
    pub fn state(&self) -> watch::Receiver<Lifecycle> {
        self.life.clone()
    }

    /// Returns true if QEMU has not answered for about 30 s. It may hang, or wait for a disk.
    pub fn is_unresponsive(&self) -> bool {
        *self.is_unresponsive.borrow()
    }

    /// Waits until [`Process::is_unresponsive`] is true.
    pub async fn until_unresponsive(&self) {
        // The wait cannot fail, because `self` holds the sender.
        let _ = self.is_unresponsive.subscribe().wait_for(|is_so| *is_so).await;
    }

    /// Returns the number of resets that this daemon has seen, including the guest's own reboots.
    pub fn resets(&self) -> u64 {
        *self.resets.borrow()
    }

    /// Returns a number that rises whenever QEMU removes a device. It begins at 1, because no daemon may have been listening.
    pub fn removals(&self) -> u64 {
        *self.removals.borrow()
    }

    /// Subscribes to future QEMU events. A slow subscriber loses events and gets a `Lagged` error.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.events.subscribe()
    }

    /// Waits until the process is neither starting nor about to exit.
    pub(crate) async fn settled(&self) -> Lifecycle {
        self.reached(|life| {
            !matches!(life, Lifecycle::Starting | Lifecycle::Stopping(_) | Lifecycle::Exiting)
        })
        .await
    }

    async fn reached(&self, wanted: impl FnMut(&Lifecycle) -> bool) -> Lifecycle {
        let mut life = self.life.clone();
        let reached = life.wait_for(wanted).await.map(|l| l.clone());
        // The wait fails if the supervisor task has ended. Return the last state that it published.
        reached.unwrap_or_else(|_| self.life.borrow().clone())
    }

    /// Asks the guest to shut down, through both its agent and its power button. The guest may be slow or
    /// ignore both.
    pub async fn shutdown(&self) -> Result<(), CommandError> {
        self.shut_down_by_agent().await;
        self.execute("system_powerdown", Value::Null).await.map(drop)
    }

    /// Terminates the process, which the guest experiences as a power cut. A responsive QEMU saves a
    /// screenshot first; an unresponsive one is killed.
    pub async fn stop(&self) -> ExitReason {
        self.stop.notify_one();
        match self.reached(|life| life.exit_reason().is_some()).await {
            Lifecycle::Ended(ending) => ending,
            // This happens only if the supervisor task ended before the process, because the Tokio runtime is
            // shutting down.
            _ => ExitReason::Stopped,
        }
    }

    /// Hard-resets the VM.
    pub async fn reset(&self) -> Result<(), CommandError> {
        self.execute("system_reset", Value::Null).await.map(drop)
    }

    /// Pauses the guest. The CPUs stop immediately, but the call returns only when all in-flight disk
    /// requests have completed.
    pub async fn pause(&self) -> Result<(), CommandError> {
        self.execute("stop", Value::Null).await.map(drop)
    }

    /// Resumes the guest. After a disk error, QEMU retries the failed request.
    pub async fn resume(&self) -> Result<(), CommandError> {
        self.set_all_limits().await;
        self.execute("cont", Value::Null).await.map(drop)
    }

    /// Executes an arbitrary monitor command.
    pub async fn execute(&self, command: &str, arguments: Value) -> Result<Value, CommandError> {
        self.submit(command, arguments, false).await
    }

    /// Executes a command even while QEMU is busy with another. Only `yank`, `migrate-pause` and a few others
    /// allow this.
    pub async fn execute_out_of_band(&self, command: &str, arguments: Value) -> Result<Value, CommandError> {
        self.submit(command, arguments, true).await
    }

    async fn submit(&self, command: &str, arguments: Value, urgent: bool) -> Result<Value, CommandError> {
        let (answer, answered) = oneshot::channel();
        let order = MonitorRequest { command: command.to_owned(), arguments, urgent, answer };
        let unanswered = || CommandError::Unanswered { command: command.to_owned() };
        self.orders.send(order).await.map_err(|_| unanswered())?;
        Ok(answered.await.map_err(|_| unanswered())??)
    }

    /// Opens the guest's first serial port. Any number of clients may have it open.
    pub async fn console(&self) -> io::Result<Console> {
        self.consoles.open(&self.folder).await
    }

    /// Opens a VNC connection to the guest's screen, keyboard and mouse.
    pub async fn vnc(&self) -> io::Result<UnixStream> {
        self.folder.connect(SCREEN).await
    }

    /// Returns the guest's latest output on its first serial port. Also works after the process has exited.
    pub fn last_console(&self, bytes: usize) -> Vec<u8> {
        self.folder.tail(CONSOLE_LOG, bytes)
    }

    /// Returns a PNG screenshot. After an orderly exit, returns the final screenshot.
    pub async fn screen(&self) -> Result<Vec<u8>, CommandError> {
        let _one = self.picture.lock().await;
        if self.life.borrow().is_alive() {
            self.execute("screendump", json!({ "filename": SCREENSHOT, "format": "png" })).await?;
        }
        let folder = Arc::clone(&self.folder);
        Ok(blocking(move || folder.read(SCREENSHOT)).await?)
    }

    /// Returns a screenshot in the format PPM. It blocks QEMU only briefly, because nothing is compressed.
    pub async fn raw_screen(&self) -> Result<Vec<u8>, CommandError> {
        let _one = self.picture.lock().await;
        self.execute("screendump", json!({ "filename": RAW_SCREENSHOT })).await?;
        let folder = Arc::clone(&self.folder);
        Ok(blocking(move || folder.take(RAW_SCREENSHOT)).await?)
    }

    /// Clears the process's directory, so that a restarted daemon does not find the process again. The logs
    /// and the last screenshot remain.
    pub(crate) async fn forget(&self) -> io::Result<()> {
        let folder = Arc::clone(&self.folder);
        blocking(move || folder.forget()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_vm::AGENT;
    use std::path::Path;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::UnixListener;
    use tokio::time::{Duration, timeout};

    const THAW: &str = "guest-fsfreeze-thaw";
    const STATUS: &str = "guest-fsfreeze-status";

    /// Returns a process whose monitor accepts every command, and reports that an agent listens.
    fn process_with_agent(dir: &Path) -> Process {
        let (orders, mut taken) = mpsc::channel::<MonitorRequest>(1);
        tokio::spawn(async move {
            while let Some(order) = taken.recv().await {
                let _ = order.answer.send(Ok(json!([{ "label": "agent", "frontend-open": true }])));
            }
        });
        let folder = Arc::new(ProcessDir::open(dir).unwrap());
        Process::new(Launch::default(), folder, None, watch::channel(Lifecycle::Running).1, orders)
    }

    /// Serves one client of the guest agent, and returns its command. `None` leaves the command unanswered.
    async fn serve(listener: &UnixListener, answer: Option<&str>) -> String {
        let (from, mut to) = listener.accept().await.unwrap().0.into_split();
        let mut lines = BufReader::new(from).split(b'\n');

        let line = lines.next_segment().await.unwrap().unwrap();
        let sync: Value = serde_json::from_slice(&line[1..]).unwrap();
        let synced = format!("{}\n", json!({ "return": sync["arguments"]["id"] }));
        to.write_u8(line[0]).await.unwrap();
        to.write_all(synced.as_bytes()).await.unwrap();

        let line = lines.next_segment().await.unwrap().unwrap();
        let request: Value = serde_json::from_slice(&line).unwrap();
        if let Some(answer) = answer {
            to.write_all(format!("{}\n", json!({ "return": answer })).as_bytes()).await.unwrap();
        }
        request["execute"].as_str().unwrap().to_owned()
    }

    #[tokio::test]
    async fn an_unanswered_thaw_is_sent_again_only_if_the_guest_is_still_frozen() {
        let dir = tempfile::tempdir().unwrap();
        let process = process_with_agent(dir.path());
        let listener = UnixListener::from_std(process.folder().listen(AGENT).unwrap()).unwrap();

        for (answer, expected) in [
            (None, vec![THAW]),
            (None, vec![STATUS]),
            (Some("thawed"), vec![STATUS]),
            (None, vec![THAW]),
            (Some("frozen"), vec![STATUS, THAW]),
        ] {
            let mut commands = Vec::new();
            let agent = async {
                loop {
                    commands.push(serve(&listener, answer).await);
                }
            };
            tokio::select! {
                () = agent => {}
                thawed = process.thaw() => assert_eq!(thawed.is_ok(), answer.is_some()),
            }
            assert_eq!(commands, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_request_to_the_guest_agent_does_not_hold_up_the_power_button() {
        let dir = tempfile::tempdir().unwrap();
        let process = process_with_agent(dir.path());
        let _turn = process.agent.lock().await;
        assert!(matches!(timeout(Duration::from_secs(2), process.shutdown()).await, Ok(Ok(()))));
    }
}
