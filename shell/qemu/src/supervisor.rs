//! The task that supervises one QEMU process. It tracks the state through the monitor and the operating
//! system, and forwards commands. It terminates the process once the guest has stopped permanently.
//!
//! The task ends when the process exits or the last handle is dropped. In the latter case the process keeps
//! running.

use crate::monitor::{Monitor, MonitorEvent, MonitorRequest};
use crate::process_dir::{ProcessDir, SCREENSHOT, blocking, read_last_error};
use crate::system::{SystemProcess, is_in_state};
use crate::tpm::RelayWatch;
use crate::unit::is_host_shutting_down;
use crate::variables::VariableSaver;
use holdfast_vm::{Event, Lifecycle, ProcessInput, RunState, needs_status_query};
use std::sync::Arc;
use tokio::sync::{Notify, broadcast, mpsc, watch};
use tokio::time::{Duration, Instant, Interval, MissedTickBehavior, interval, sleep_until};

/// Time that a process gets to exit after `quit` before it is killed. QEMU cannot exit while its disks are
/// unresponsive.
const QUIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval for checking log sizes and UEFI variables.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(2);
/// Number of housekeeping intervals without an answer after which QEMU counts as unresponsive. Counting intervals instead
/// of time excludes pauses of the daemon itself.
const UNRESPONSIVE_AFTER: u32 = 15;
/// Number of housekeeping intervals after which a migration's source no longer waits for its target. The connection was
/// closed when the source became unresponsive.
const TPM_BLOCKS_AFTER: u32 = UNRESPONSIVE_AFTER + 5;
/// Number of housekeeping intervals since QEMU's last status after which QEMU is asked for its status.
const PROBE_AFTER: u32 = 2;

pub(crate) struct Supervisor {
    pub(crate) folder: Arc<ProcessDir>,
    pub(crate) system: SystemProcess,
    pub(crate) life: watch::Sender<Lifecycle>,
    pub(crate) is_unresponsive: watch::Sender<bool>,
    pub(crate) resets: watch::Sender<u64>,
    pub(crate) removals: watch::Sender<u64>,
    pub(crate) events: broadcast::Sender<Event>,
    pub(crate) orders: mpsc::Receiver<MonitorRequest>,
    pub(crate) stop: Arc<Notify>,
    pub(crate) tpm: Option<RelayWatch>,
    pub(crate) variables: Option<VariableSaver>,
}

impl Supervisor {
    /// Supervises a QEMU process until it exits, or until nobody can send orders any more. Passes orders to its monitor,
    /// follows its state, and kills it at `kill_at`.
    ///
    /// A periodic tick counts the intervals without an answer from the monitor. It first probes QEMU, and later marks it
    /// as unresponsive. `blocked_intervals` counts those in which a TPM could explain the silence.
    pub(crate) async fn run(mut self) {
        let mut monitor = Monitor::new();
        let mut kill_at = None;
        let mut silent_intervals = 0;
        let mut blocked_intervals = 0;
        let mut housekeeping = every(HOUSEKEEPING_INTERVAL);

        loop {
            tokio::select! {
                biased;
                () = self.system.exited() => return self.on_exit(monitor).await,
                () = at(kill_at) => {
                    self.system.kill();
                    kill_at = Some(Instant::now() + QUIT_TIMEOUT);
                }
                () = self.stop.notified() => {
                    let asked = ProcessInput::StopAsked { is_unresponsive: *self.is_unresponsive.borrow() };
                    self.update_state(&asked, &mut monitor, &mut kill_at);
                }
                order = self.orders.recv(), if monitor.has_capacity() => match order {
                    Some(order) => monitor.submit(order),
                    None => return,
                },
                news = monitor.next(&self.folder) => for news in news {
                    if matches!(news, MonitorEvent::Ready | MonitorEvent::Status(_)) {
                        silent_intervals = 0;
                        blocked_intervals = 0;
                        self.set_unresponsive(false);
                    }

                    if let MonitorEvent::Status(state) = &news && self.tpm.is_some() {
                        let folder = Arc::clone(&self.folder);
                        let is_outgoing = *state == RunState::Outgoing;
                        try_to("note a migration", move || folder.set_outgoing(is_outgoing)).await;
                    }
                    self.on_monitor_event(news, &mut monitor, &mut kill_at);
                },
                _ = housekeeping.tick() => {
                    silent_intervals += 1;
                    match silent_intervals {
                        PROBE_AFTER => monitor.query_status(),
                        UNRESPONSIVE_AFTER => self.set_unresponsive(true),
                        _ => {}
                    }

                    blocked_intervals = if self.may_wait_for_tpm() { blocked_intervals + 1 } else { 0 };
                    if blocked_intervals == TPM_BLOCKS_AFTER {
                        if *self.life.borrow() == Lifecycle::Starting && self.folder.was_outgoing() {
                            self.update_state(&ProcessInput::Status(RunState::Outgoing), &mut monitor, &mut kill_at);
                        }
                        self.update_state(&ProcessInput::SilentWithTpm, &mut monitor, &mut kill_at);
                    }

                    let folder = Arc::clone(&self.folder);
                    try_to("truncate a log", move || folder.trim_logs()).await;
                    if let Some(variables) = &mut self.variables {
                        let life = self.life.borrow().clone();
                        variables.save_if_changed(&self.folder, &life).await;
                    }
                }
            }
        }
    }

    /// Returns true if a TPM could explain QEMU's silence. A process that the watchdog has frozen waits for a quorum.
    fn may_wait_for_tpm(&self) -> bool {
        self.tpm.is_some() && !is_in_state(self.system.pid(), 'T')
    }

    fn set_unresponsive(&self, new: bool) {
        self.is_unresponsive.send_if_modified(|known| std::mem::replace(known, new) != new);
    }

    fn on_monitor_event(&mut self, news: MonitorEvent, monitor: &mut Monitor, kill_at: &mut Option<Instant>) {
        match &news {
            MonitorEvent::Ready if self.life.borrow().is_alive() => monitor.query_status(),
            MonitorEvent::Ready => monitor.quit(SCREENSHOT),
            MonitorEvent::Event(event) if needs_status_query(event) => monitor.query_status(),
            MonitorEvent::Event(_) | MonitorEvent::Status(_) => {}
        }
        if let Some(fact) = news.to_input() {
            self.update_state(&fact, monitor, kill_at);
        }
        if matches!(news, MonitorEvent::Status(_))
            && self.tpm.as_mut().is_some_and(|tpm| tpm.has_ended(&self.folder))
        {
            self.update_state(&ProcessInput::TpmEnded, monitor, kill_at);
        }
        if let MonitorEvent::Event(event) = news {
            if matches!(event, Event::Reset { .. }) {
                self.resets.send_modify(|count| *count += 1);
            }
            if matches!(&event, Event::Other { name, .. } if name == "DEVICE_DELETED") {
                self.removals.send_modify(|count| *count += 1);
            }
            // Ignore the error, which only means that there are no subscribers.
            let _ = self.events.send(event);
        }
    }

    fn update_state(
        &mut self,
        fact: &ProcessInput<'_>,
        monitor: &mut Monitor,
        kill_at: &mut Option<Instant>,
    ) {
        let before = self.life.borrow().clone();
        let after = before.clone().after(fact);
        if after == before {
            return;
        }
        if !after.is_alive() {
            monitor.quit(SCREENSHOT);
            // Kill a starting process immediately. It has no guest yet and may wait for its disks forever.
            let patience = if before == Lifecycle::Starting { Duration::ZERO } else { QUIT_TIMEOUT };
            *kill_at = Some(Instant::now() + patience);
        }
        self.life.send_replace(after);
    }

    /// Handles the exit of the process. Persists the exit reason before publishing it.
    async fn on_exit(mut self, monitor: Monitor) {
        // Apply the monitor's last events, which may explain the exit.
        let mut life = self.life.borrow().clone();
        for news in monitor.drain().await {
            if let Some(fact) = news.to_input() {
                life = life.after(&fact);
            }
        }

        // Describe the exit by its status and QEMU's last error message, as far as they are known.
        let status = self.system.status();
        let how = [status, read_last_error(&self.folder).await]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(": ");
        let how = if how.is_empty() { "exit status unknown" } else { &how };

        let exit = if is_host_shutting_down().await {
            ProcessInput::GoneWithHost
        } else {
            ProcessInput::Gone { how }
        };
        let life = life.after(&exit);

        if let Some(ending) = life.exit_reason().cloned() {
            let folder = Arc::clone(&self.folder);
            try_to("record the exit reason", move || folder.save_exit_reason(&ending)).await;
        }
        if let Some(variables) = self.variables.take() {
            variables.save_on_exit(&self.folder).await;
        }

        self.life.send_replace(life);
    }
}

/// Runs file I/O on which the process does not depend. An error is only logged.
async fn try_to(what: &'static str, work: impl FnOnce() -> std::io::Result<()> + Send + 'static) {
    if let Err(error) = blocking(work).await {
        tracing::warn!(%error, "cannot {what}");
    }
}

async fn at(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

fn every(period: Duration) -> Interval {
    let mut interval = interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
