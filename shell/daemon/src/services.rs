//! Lists the services that have state.

use holdfast_access::attempts::LoginAttempts;
use holdfast_access::login_links::Links;
use holdfast_host::Shared;
use holdfast_host::callers::AcceptedTokens;
use holdfast_host::listeners::Listeners;
use holdfast_host::states::States;
use holdfast_observe::guard;
use holdfast_observe::guard::witness::Witnesses;
use holdfast_observe::health::Findings;
use holdfast_observe::load::LoadMeter;
use holdfast_storage::disks::{DiskService, reports};
use holdfast_storage::volumes::scrub;
use std::sync::Arc;
use tokio::sync::Notify;

/// The state of all services. Only the dispatcher, the server and start-up take it. A service takes [`Shared`], its
/// own state, and that of lower layers.
pub struct Services {
    pub shared: Arc<Shared>,
    /// The states below that handlers use too, and those of the handlers alone.
    pub states: Arc<States>,
    /// Notified when this host receives a stop request.
    pub stop: Notify,
    pub disks: Arc<DiskService>,
    pub disk_reports: Arc<reports::DiskReports>,
    pub accepted: AcceptedTokens,
    pub links: Arc<Links>,
    pub attempts: Arc<LoginAttempts>,
    pub scrubbed: Arc<scrub::ScrubCounters>,
    pub vms: Arc<holdfast_vms::LocalVms>,
    pub imports: Arc<holdfast_imports::Reports>,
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
        let states = Arc::<States>::default();
        let vms = states.get::<holdfast_vms::LocalVms>();
        let forecasts = states.get();
        Arc::new(Self {
            shared: Arc::new(shared),
            stop: Default::default(),
            disks: states.get(),
            disk_reports: states.get(),
            accepted,
            links: states.get(),
            attempts: states.get(),
            scrubbed: states.get(),
            imports: states.get(),
            disk_sockets,
            findings: states.get_or(|| Findings::new(&vms, forecasts)),
            vms,
            guard: states.get(),
            witnesses: states.get(),
            listeners: states.get(),
            load: states.get(),
            states,
        })
    }
}
