//! Lists the services that have state.

use crate::access::login_links::Links;
use crate::callers::AcceptedTokens;
use crate::disks::{DiskService, reports};
use crate::observe::guard;
use crate::observe::guard::witness::Witnesses;
use crate::observe::health::Findings;
use crate::observe::listeners::Listeners;
use crate::observe::load::LoadMeter;
use crate::volumes::scrub;
use crate::{Shared, images, vms};
use std::sync::Arc;
use tokio::sync::Notify;

/// The state of all services. Only the dispatcher, the server and start-up take it. A service takes [`Shared`], its
/// own state, and that of lower layers.
pub struct Services {
    pub shared: Arc<Shared>,
    /// The incarnation of this daemon, once it has registered. Until then, the map has that of an earlier daemon.
    pub incarnation: tokio::sync::watch::Sender<Option<holdfast_types::ProcessIncarnation>>,
    /// True until the first start after `init` or `join` has opened all disks.
    pub is_new: std::sync::atomic::AtomicBool,
    /// Notified when this host receives a stop request.
    pub stop: Notify,
    pub disks: Arc<DiskService>,
    pub disk_reports: Arc<reports::DiskReports>,
    pub accepted: AcceptedTokens,
    pub links: Links,
    pub attempts: parking_lot::Mutex<crate::access::attempts::Attempts>,
    pub scrubbed: Arc<scrub::ScrubCounters>,
    pub vms: Arc<vms::LocalVms>,
    pub offers: images::sources::Offers,
    pub imports: crate::imports::Reports,
    /// The sockets on which the VMs reach their disks.
    pub disk_sockets: Arc<holdfast_qemu::DiskSockets>,
    pub findings: Arc<Findings>,
    pub guard: Arc<guard::LocalGuard>,
    pub witnesses: Arc<Witnesses>,
    pub listeners: Arc<Listeners>,
    pub load: Arc<LoadMeter>,
}

impl Services {
    pub fn new(
        shared: Shared,
        accepted: AcceptedTokens,
        disk_sockets: Arc<holdfast_qemu::DiskSockets>,
    ) -> Arc<Self> {
        let vms = Arc::<vms::LocalVms>::default();
        let findings = Arc::new(Findings::new(&vms));
        Arc::new(Self {
            shared: Arc::new(shared),
            disks: Default::default(),
            is_new: Default::default(),
            stop: Default::default(),
            witnesses: Default::default(),
            incarnation: Default::default(),
            listeners: Default::default(),
            load: Default::default(),
            scrubbed: Default::default(),
            accepted,
            links: Default::default(),
            attempts: Default::default(),
            vms,
            offers: Default::default(),
            imports: Default::default(),
            disk_sockets,
            findings,
            guard: Default::default(),
            disk_reports: Default::default(),
        })
    }

    /// Returns true if the task has not ended, and is assigned to this daemon.
    pub fn executes(&self, task: &holdfast_cluster::Task) -> bool {
        task.ended.is_none() && task.host == self.shared.host && Some(task.run) == *self.incarnation.borrow()
    }
}
