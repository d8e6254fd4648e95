//! Probes the daemon's other threads, so that its heartbeats say whether it serves.

use holdfast_cluster::ServiceReport;
use holdfast_consensus::Control;
use holdfast_data::DataHandle;
use holdfast_director::{PROBE_INTERVAL, Probes, ServiceMonitor};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The parts of a daemon that are probed.
pub struct Probed {
    pub data: DataHandle,
    pub control_thread: Handle,
    pub control: Control,
    /// Changes with each renewal of the leases. The value is false if the watchdog did not get them.
    pub renewals: watch::Receiver<bool>,
    /// See [`Probes::has_started`].
    pub has_started: watch::Receiver<bool>,
    pub follows_clean_stop: watch::Receiver<bool>,
}

/// Publishes a report after each round, until nobody reads them. Each thread has at most one probe waiting.
pub(super) async fn run(mut probed: Probed, reports: watch::Sender<ServiceReport>) {
    let mut monitor = ServiceMonitor::default();
    let mut control = None;
    probed.data.probe();
    while !reports.is_closed() {
        control.get_or_insert_with(|| probed.control_thread.spawn(async {}));
        tokio::time::sleep(Duration::from_nanos(PROBE_INTERVAL.0)).await;
        let report = monitor.record(Probes {
            has_started: *probed.has_started.borrow(),
            follows_clean_stop: *probed.follows_clean_stop.borrow(),
            data_thread_answered: probed.data.probe(),
            control_thread_answered: control.take_if(|task| task.is_finished()).is_some(),
            lease_thread_answered: probed.renewals.has_changed().unwrap_or(false),
            reaches_watchdog: *probed.renewals.borrow_and_update(),
            can_write: probed.control.write_stall_reason().is_none(),
        });
        if reports.send_replace(report).fault != report.fault
            && let Some(fault) = report.fault
        {
            tracing::error!("this host has a fault: {fault}");
        }
    }
}
