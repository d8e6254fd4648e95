//! Executes the steps of the VM agent. Every request to QEMU has a time limit, because QEMU may hang.

use super::{Driver, LocalVms, watch_process};
use holdfast_agent::{Action, Outcome, Step, launch, may_resume};
use holdfast_cluster::{ClusterMap, HostState, VmExitKind};
use holdfast_events::VmEvent;
use holdfast_host::{Shared, unix_seconds};
use holdfast_qemu::{CommandError, Process};
use holdfast_vm::LaunchDisk;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Time limit for pausing or resuming a guest. QEMU answers only when the guest's disk requests have completed.
const QUICK_LIMIT: Duration = Duration::from_secs(2);
const LIMIT: Duration = Duration::from_secs(10);
/// Time limit for a thaw, which may run hooks in the guest.
const THAW_LIMIT: Duration = Duration::from_secs(20);
/// Interval between checks whether the host is still shutting down.
const SHUTDOWN_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Executes a step that was planned from `map`.
pub(super) async fn execute(
    shared: &Shared,
    vms: &Arc<LocalVms>,
    driver: &Driver,
    map: &ClusterMap,
    step: &Step,
) -> Outcome {
    let outcome = match (&step.action, driver.processes.get(step.process.0)) {
        (Action::Start, _) => start(shared, vms, driver, map, step).await,
        (Action::Forget, _) => outcome_of(driver.processes.forget(step.process.0).await),
        (Action::ReportExit(..), _) => {
            wait_if_host_shutting_down(shared).await;
            report(shared, vms, step).await
        }
        (
            Action::ReportDetached(_)
            | Action::ReportLoaded
            | Action::ReportStall(_)
            | Action::ReportReady(_)
            | Action::ReportSurvived,
            _,
        ) => report(shared, vms, step).await,
        // The remaining actions need the process, so nothing is left to do if it is gone.
        (_, None) => Outcome::Done,
        (Action::Stop, Some(process)) => {
            process.stop().await;
            Outcome::Done
        }
        (Action::ShutDown, Some(process)) => within(LIMIT, process.shutdown()).await,
        (Action::Pause, Some(process)) => {
            if !step.is_repeat {
                shared
                    .events
                    .record(VmEvent::Paused.of(super::view::current_name(&shared.map(), &process.launch())));
            }
            within(QUICK_LIMIT, process.pause()).await
        }
        (Action::Resume | Action::RetryDisk, Some(process)) => resume(shared, vms, &process, step).await,
        (Action::PingAgent, Some(process)) => match timeout(LIMIT, process.ping_agent()).await {
            Ok(Ok(())) => Outcome::Done,
            _ => Outcome::TimedOut,
        },
        (Action::Thaw, Some(process)) => match timeout(LIMIT, process.find_agent()).await {
            Ok(Ok(())) => within(THAW_LIMIT, process.thaw()).await,
            _ => Outcome::NoGuestAgent,
        },
        (Action::SetClock, Some(process)) => within(LIMIT, process.set_clock()).await,
        (Action::ChangeDevice(change), Some(process)) => {
            within(LIMIT, driver.processes.change_device(&process, change)).await
        }
        (Action::FindReleased(_), Some(process)) => {
            within(LIMIT, driver.processes.find_released(&process)).await
        }
        (Action::Grow(sizes), Some(process)) => within(LIMIT, grow(&process, sizes)).await,
    };

    if let Outcome::Failed(error) = &outcome
        && !step.is_repeat
    {
        let vm = step.vm.and_then(|vm| map.vms.get(&vm)).map(|vm| vm.name.as_str());
        tracing::warn!(vm, process = step.process.0, action = ?step.action, error, "an action on a VM process failed");
    }
    outcome
}

fn outcome_of<T>(result: Result<T, impl Display>) -> Outcome {
    result.map_or_else(|error| Outcome::Failed(error.to_string()), |_| Outcome::Done)
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, impl Display>>) -> Outcome {
    timeout(limit, work).await.map_or(Outcome::TimedOut, outcome_of)
}

async fn start(
    shared: &Shared,
    vms: &Arc<LocalVms>,
    driver: &Driver,
    map: &ClusterMap,
    step: &Step,
) -> Outcome {
    let Some(vm) = step.vm.and_then(|vm| map.vms.get(&vm)) else { return Outcome::Done };
    if wait_if_host_shutting_down(shared).await {
        let action = Action::ReportExit(VmExitKind::Stopped, "its host is shutting down".into());
        return report(shared, vms, &Step { action, ..step.clone() }).await;
    }
    tracing::info!(vm = vm.name, process = step.process.0, "starting a VM");
    super::isolation::note_wide_processes(shared, driver);
    let host = driver.agent().features();
    let started = driver.processes.start(launch(map, &host, vm, step.process)).await;
    outcome_of(started.inspect(|process| watch_process(vms, process)))
}

async fn resume(shared: &Shared, vms: &LocalVms, process: &Process, step: &Step) -> Outcome {
    if !vms.await_watchdog(step.process).await {
        return Outcome::TimedOut;
    }

    match may_resume(&*shared.wait_for_newest_map().await, step) {
        // This also resumes the guest.
        true => within(QUICK_LIMIT, process.cancel_migration()).await,
        false => Outcome::Done,
    }
}

async fn grow(process: &Process, sizes: &[(u8, u64)]) -> Result<(), CommandError> {
    let launch = process.launch();
    let size = |disk: &LaunchDisk| sizes.iter().find(|(slot, _)| *slot == disk.slot);
    for disk in &launch.disks {
        if let Some((_, size)) = size(disk) {
            process.grow(disk, *size).await?;
        }
    }
    Ok(())
}

/// Proposes a step's report, and waits until the local map includes it.
async fn report(shared: &Shared, vms: &LocalVms, step: &Step) -> Outcome {
    let Some(command) = step.command(shared.host, unix_seconds()) else { return Outcome::Done };
    let map = shared.map();
    // Log an exit only if this process ran the guest. The migration's task reports the failure of its other process.
    if let (Action::ReportExit(ending, reason), Some(vm)) =
        (&step.action, step.vm.and_then(|vm| map.vms.get(&vm)))
        && may_resume(&map, step)
        && !step.is_repeat
    {
        let pid = vms.process(step.process).and_then(|process| process.pid());
        shared.events.vm_ended(&vm.name, *ending, reason, pid);
    }
    drop(map);
    let outcome = outcome_of(shared.propose_until_done(command).await);
    shared.wait_for_newest_map().await;
    outcome
}

/// Returns true if this host is shutting down. In that case, first waits until the control plane stops
/// placing VMs here.
///
/// Call this before reporting a VM's exit. Otherwise a VM that the host's shutdown terminated would be
/// assigned to the same host again. If there is no other host, the wait lasts until the daemon exits, and the
/// VM's exit is reported after the next start.
async fn wait_if_host_shutting_down(shared: &Shared) -> bool {
    let mut maps = shared.control.map();
    let is_up = |map: &ClusterMap| map.hosts.get(&shared.host).is_some_and(|n| n.state == HostState::Up);
    while holdfast_qemu::is_host_shutting_down().await {
        if timeout(SHUTDOWN_POLL_INTERVAL, maps.wait_for(|map| !is_up(map))).await.is_ok() {
            return true;
        }
    }
    false
}
