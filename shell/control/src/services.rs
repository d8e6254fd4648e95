//! Lists the services that have state. Each keeps its fields private, and offers methods.

use crate::access::login_links::Links;
use crate::callers::AcceptedTokens;
use crate::disks::LocalDisks;
use crate::disks::{preparing, reports, search};
use crate::observe::guard::witness::Witnesses;
use crate::observe::listeners::Listeners;
use crate::observe::{alarms, guard, network_check};
use crate::tasks::worker;
use crate::volumes::scrub;
use crate::{Shared, vms};
use std::sync::Arc;
use tokio::sync::Notify;

/// The services of a host. Code that needs none of their state takes only [`Shared`].
pub struct Services {
    shared: Arc<Shared>,
    /// This host's disks and the nonces with which they were opened.
    pub disks: tokio::sync::Mutex<LocalDisks>,
    /// The incarnation of this daemon, once it has registered. Until then, the map has that of an earlier daemon.
    pub incarnation: tokio::sync::watch::Sender<Option<holdfast_types::ProcessIncarnation>>,
    /// True until the first start after `init` or `join` has opened all disks.
    pub is_new: std::sync::atomic::AtomicBool,
    /// Notified when this host receives a stop request.
    stop: Notify,
    /// The guards of other hosts that this host witnesses.
    pub(crate) witnesses: Witnesses,
    pub listeners: Listeners,
    /// Scrub counters for the metrics page.
    pub scrubbed: scrub::ScrubCounters,
    /// The tokens that the API accepts.
    pub accepted: AcceptedTokens,
    /// Login links to the web console that are still unused.
    pub links: Links,
    /// The VMs on this host.
    pub vms: vms::LocalVms,
    pub(crate) offers: vms::sources::Offers,
    /// The sockets on which the VMs reach their disks.
    pub(crate) disk_sockets: Arc<holdfast_qemu::DiskSockets>,
    /// The time when each current problem was first seen.
    pub(crate) problems_since: std::sync::Mutex<holdfast_health::FirstSeen>,
    /// The guests and clients that this host does not serve.
    pub clients: tokio::sync::watch::Sender<holdfast_cluster::ClientReport>,
    /// Alarm state that is not in the cluster map.
    pub alarms: alarms::LocalAlarmState,
    pub network_check: network_check::NetworkChecker,
    pub adding: preparing::AddedDisk,
    pub guard: guard::LocalGuard,
    pub(crate) disk_reports: reports::DiskReports,
    pub(crate) disk_search: search::DiskSearch,
    pub(crate) backup_program: worker::BackupProgram,
}

impl Services {
    pub fn new(
        shared: Shared,
        accepted: AcceptedTokens,
        disk_sockets: Arc<holdfast_qemu::DiskSockets>,
    ) -> Arc<Self> {
        Arc::new(Self {
            shared: Arc::new(shared),
            disks: Default::default(),
            is_new: Default::default(),
            stop: Default::default(),
            witnesses: Default::default(),
            incarnation: Default::default(),
            listeners: Default::default(),
            scrubbed: Default::default(),
            accepted,
            links: Default::default(),
            vms: Default::default(),
            offers: Default::default(),
            disk_sockets,
            problems_since: Default::default(),
            clients: Default::default(),
            alarms: Default::default(),
            network_check: Default::default(),
            adding: Default::default(),
            guard: Default::default(),
            disk_reports: Default::default(),
            disk_search: Default::default(),
            backup_program: worker::BackupProgram::open(),
        })
    }

    pub fn shared(&self) -> Arc<Shared> {
        self.shared.clone()
    }

    /// Returns true if the task has not ended, and is assigned to this daemon.
    pub fn executes(&self, task: &holdfast_cluster::Task) -> bool {
        task.ended.is_none() && task.host == self.host && Some(task.run) == *self.incarnation.borrow()
    }

    pub(crate) fn request_stop(&self) {
        self.stop.notify_one();
    }

    /// Waits until this host is asked to stop.
    pub async fn stop_requested(&self) {
        self.stop.notified().await;
    }
}

impl std::ops::Deref for Services {
    type Target = Arc<Shared>;

    fn deref(&self) -> &Arc<Shared> {
        &self.shared
    }
}
