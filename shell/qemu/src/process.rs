//! A handle of one QEMU process, as anybody has it who does something with a machine.
//!
//! Nothing here has a deadline of its own but [`Process::stop`]: a QEMU whose disks do not answer may take as long as they
//! do, also to pause. [`Process::state`] shows what is so, whatever a command waits for.

use crate::agent::AddressCache;
use crate::console::{Console, Consoles};
use crate::monitor::{CommandError, MonitorRequest};
use crate::process_dir::{ProcessDir, SCREENSHOT};
use crate::supervisor::Supervisor;
use crate::system::SystemProcess;
use crate::variables::VariableSaver;
use holdfast_vm::{CONSOLE_LOG, DeviceChange, Event, ExitReason, Launch, Lifecycle, SCREEN};
use serde_json::{Value, json};
use std::io;
use std::sync::{Arc, PoisonError, RwLock};
use tokio::net::UnixStream;
use tokio::sync::{Mutex, Notify, broadcast, mpsc, oneshot, watch};

/// So many events wait for a listener before it loses some.
const MAX_QUEUED_EVENTS: usize = 64;

/// One QEMU process, while it lives and after.
#[derive(Debug)]
pub struct Process {
    launch: RwLock<Arc<Launch>>,
    folder: Arc<ProcessDir>,
    pid: Option<u32>,
    life: watch::Receiver<Lifecycle>,
    events: broadcast::Sender<Event>,
    orders: mpsc::Sender<MonitorRequest>,
    stop: Arc<Notify>,
    consoles: Consoles,
    /// One picture is made at a time: all have the same file.
    picture: Mutex<()>,
    /// One talks to the guest's agent at a time.
    pub(crate) agent: Mutex<()>,
    pub(crate) address_cache: Mutex<AddressCache>,
}

impl Process {
    /// A process that lives. A task keeps it from now on.
    pub(crate) fn supervised(launch: Launch, folder: ProcessDir, system: SystemProcess) -> Arc<Self> {
        let (life, seen) = watch::channel(Lifecycle::Starting);
        let (orders, taken) = mpsc::channel(1);
        let pid = Some(system.pid());
        let process = Arc::new(Self::new(launch, folder, pid, seen, orders));
        let keeper = Supervisor {
            folder: Arc::clone(&process.folder),
            system,
            life,
            events: process.events.clone(),
            orders: taken,
            stop: Arc::clone(&process.stop),
            variables: VariableSaver::for_launch(&process.launch()),
        };
        tokio::spawn(keeper.run());
        process
    }

    /// A process that is gone.
    pub(crate) fn exited(launch: Launch, folder: ProcessDir, ending: ExitReason) -> Arc<Self> {
        let (_, seen) = watch::channel(Lifecycle::Ended(ending));
        Arc::new(Self::new(launch, folder, None, seen, mpsc::channel(1).0))
    }

    fn new(
        launch: Launch,
        folder: ProcessDir,
        pid: Option<u32>,
        life: watch::Receiver<Lifecycle>,
        orders: mpsc::Sender<MonitorRequest>,
    ) -> Self {
        let (events, stop) = (broadcast::Sender::new(MAX_QUEUED_EVENTS), Arc::default());
        let (folder, consoles, picture) = (Arc::new(folder), Consoles::default(), Mutex::default());
        let (launch, agent, known) = (RwLock::new(Arc::new(launch)), Mutex::default(), Mutex::default());
        Self {
            launch,
            folder,
            pid,
            life,
            events,
            orders,
            stop,
            consoles,
            picture,
            agent,
            address_cache: known,
        }
    }

    /// What it was started with, and the devices that it has by now.
    pub fn launch(&self) -> Arc<Launch> {
        self.launch.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Takes note of other devices, for the next daemon, too.
    pub(crate) fn change_launch(&self, change: &DeviceChange) -> io::Result<()> {
        let mut launch = Launch::clone(&self.launch());
        change.apply(&mut launch);
        self.folder.save_launch(&launch)?;
        *self.launch.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(launch);
        Ok(())
    }

    pub(crate) fn folder(&self) -> &ProcessDir {
        &self.folder
    }

    /// Its number on this host. `None`: it was gone when it was looked for.
    pub fn pid(&self) -> Option<u32> {
        self.pid
    }

    /// What is known of it, now and from now on.
    pub fn state(&self) -> watch::Receiver<Lifecycle> {
        self.life.clone()
    }

    /// What QEMU tells from now on. Who does not keep up loses events, and is told so.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.events.subscribe()
    }

    /// Waits until it is known how the guest is, or how the process ended.
    pub(crate) async fn settled(&self) -> Lifecycle {
        self.reached(|life| !matches!(life, Lifecycle::Starting | Lifecycle::Stopping(_))).await
    }

    async fn reached(&self, wanted: impl FnMut(&Lifecycle) -> bool) -> Lifecycle {
        let mut life = self.life.clone();
        let reached = life.wait_for(wanted).await.map(|l| l.clone());
        // The task that keeps it ends with it, and says so before.
        reached.unwrap_or_else(|_| self.life.borrow().clone())
    }

    /// Asks the guest to switch itself off, by its agent and by its power button. It may take its time, or listen to neither.
    pub async fn shutdown(&self) -> Result<(), CommandError> {
        self.shut_down_by_agent().await;
        self.execute("system_powerdown", Value::Null).await.map(drop)
    }

    /// Ends the process surely, as a power cut does: with its last picture kept if it still listens, and by force if not.
    pub async fn stop(&self) -> ExitReason {
        self.stop.notify_one();
        match self.reached(|life| life.exit_reason().is_some()).await {
            Lifecycle::Ended(ending) => ending,
            // Only a runtime that shuts down stops its tasks before their end.
            _ => ExitReason::Stopped,
        }
    }

    /// Begins the machine anew, without asking the guest.
    pub async fn reset(&self) -> Result<(), CommandError> {
        self.execute("system_reset", Value::Null).await.map(drop)
    }

    /// Lets the guest stand still. The answer comes when its disks have done what it had asked of them; it stands before.
    pub async fn pause(&self) -> Result<(), CommandError> {
        self.execute("stop", Value::Null).await.map(drop)
    }

    /// Lets the guest go on, also after an error of a disk: the request that failed is repeated.
    pub async fn resume(&self) -> Result<(), CommandError> {
        self.execute("cont", Value::Null).await.map(drop)
    }

    /// Any command of QEMU's monitor.
    pub async fn execute(&self, command: &str, arguments: Value) -> Result<Value, CommandError> {
        self.submit(command, arguments, false).await
    }

    /// A command that QEMU takes while another one keeps it busy: `yank`, `migrate-pause` and few others.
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

    /// The guest's first serial port, for as many as want it.
    pub async fn console(&self) -> io::Result<Console> {
        self.consoles.open(&self.folder).await
    }

    /// The guest's screen, keyboard and mouse, by VNC.
    pub async fn vnc(&self) -> io::Result<UnixStream> {
        self.folder.connect(SCREEN).await
    }

    /// The last that the guest wrote to its first serial port, also after its end.
    pub fn last_console(&self, bytes: usize) -> Vec<u8> {
        self.folder.tail(CONSOLE_LOG, bytes)
    }

    /// A picture of the guest's screen, as PNG. After its end: the last one, if it ended in an orderly way.
    pub async fn screen(&self) -> Result<Vec<u8>, CommandError> {
        let _one = self.picture.lock().await;
        if self.life.borrow().is_alive() {
            self.execute("screendump", json!({ "filename": SCREENSHOT, "format": "png" })).await?;
        }
        let folder = Arc::clone(&self.folder);
        let read = tokio::task::spawn_blocking(move || folder.read(SCREENSHOT)).await;
        Ok(read.map_err(io::Error::other)??)
    }

    /// What QEMU itself said last, such as why it ended.
    pub fn last_error(&self) -> Option<String> {
        self.folder.last_error()
    }

    /// Has nobody look at its folder any more. The logs and the last picture stay there.
    pub(crate) fn forget(&self) -> io::Result<()> {
        self.folder.forget()
    }
}
