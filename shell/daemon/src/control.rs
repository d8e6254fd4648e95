//! The control thread. It runs the API, alarms and the VM agent, opens disks, and handles the engine's requests
//! to the control plane.
//!
//! All tasks share one current-thread runtime. None of them is on the I/O path, and none proves this host alive
//! (see [`holdfast_host::liveness`]). A slow task still delays new maps for the engine, and with them a takeover.

use crate::dispatch::data_thread::{forward_maps, handle_reports};
use crate::dispatch::host_requests::{self, work_for_peers};
use crate::dispatch::tasks::start_assigned;
use crate::services::Services;
use crate::{listen, stop};
use anyhow::Context as _;
use holdfast_access::token_sync;
use holdfast_backups::handlers::backup_queries::Queries;
use holdfast_cluster::{
    AccessCommand, ClusterMap, Command, CommandResult, Creator, Credential, Format, NewCredential, NewHost,
    TokenHash, UnixSeconds,
};
use holdfast_consensus::{Director, DirectorConfig};
use holdfast_data::{Report, boot_time};
use holdfast_director::{ACTIVATION_TIMEOUT, BALANCE_PAUSE, LeaderTimeouts};
use holdfast_engine::Input;
use holdfast_events::{HostEvent, MemberEvent};
use holdfast_host::Shared;
use holdfast_host::config::{Bootstrap, BootstrapMode};
use holdfast_host::events::refused_connections;
use holdfast_host::liveness::Liveness;
use holdfast_host::liveness::probes::Probed;
use holdfast_host::membership::members::{self, renew_certificate};
use holdfast_host::membership::{raft_group, update_orders};
use holdfast_host::request::Context;
use holdfast_host::rpc::peers::OwnRequest;
use holdfast_net::Listener;
use holdfast_observe::{alarms, guard, health, network_check, recorder, usage};
use holdfast_storage::disks::{add_first_disks, fresh_nonce, open_disks, reports};
use holdfast_storage::volumes::{proposals, reservations, scrub, sessions};
use holdfast_types::ProcessIncarnation;
use holdfast_vms::snapshots;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;

/// Maximum number of director events queued for logging.
const DIRECTOR_EVENTS: usize = 256;
/// Maximum number of requests and connections from other hosts that wait for the control thread.
const PEER_WORK_QUEUE: usize = 256;

/// The tasks of the control thread. The daemon stops if one of them fails.
type Tasks = tokio::task::JoinSet<anyhow::Result<()>>;

/// Starts all tasks of the control thread and runs until the host stops.
pub async fn run(
    services: Arc<Services>,
    reports: mpsc::UnboundedReceiver<Report>,
    own_requests: mpsc::Receiver<OwnRequest>,
    listener: Listener,
    liveness: Liveness,
) -> anyhow::Result<()> {
    let Services { shared, accepted, vms, findings, .. } = &*services;
    let (record, to_record) = std::sync::mpsc::sync_channel(usage::QUEUE_LEN);
    let _recorder = recorder::start(shared, to_record);

    // Check for lost Raft state before accepting connections. After that, other hosts may readmit this host,
    // which clears the flag.
    let had_forgotten = shared.control.has_lost_state();
    vms.shutdown.load(shared).await;

    let mut tasks = Tasks::new();
    let (work, to_do) = mpsc::channel(PEER_WORK_QUEUE);
    tasks.spawn(liveness.clone().serve_peers(
        listener,
        shared.control.clone(),
        shared.peers.heartbeats().clone(),
        work,
    ));
    tasks.spawn(host_requests::answer_own(services.clone(), own_requests));
    tasks.spawn(work_for_peers(services.clone(), to_do));

    // The three unbounded channels below cannot grow without limit. Each segment owner has at most one proposal
    // (grant or activation) in flight, and a host can free only the copies that it holds.
    let (prompt, to_propose) = mpsc::unbounded_channel();
    tasks.spawn(proposals::run(shared.clone(), to_propose));
    let (additions, to_add) = mpsc::unbounded_channel();
    tasks.spawn(proposals::run_additions(shared.clone(), to_add));
    let (free, to_free) = mpsc::unbounded_channel();
    tasks.spawn(proposals::run_freed(shared.clone(), to_free));
    tasks.spawn(handle_reports(services.clone(), reports, proposals::Queues { prompt, additions }, free));

    spawn_watchers(&mut tasks, &services);
    spawn_membership_tasks(&mut tasks, &services);
    tasks.spawn(reports::report(shared.clone(), services.disk_reports.clone()));

    tasks.spawn(holdfast_storage::volumes::check::returned::check_returned_disks(shared.clone()));
    tasks.spawn(holdfast_storage::volumes::losses::report_inherited_losses(shared.clone()));
    tasks.spawn(holdfast_storage::disks::follow_generations(shared.clone(), services.disks.clone()));
    tasks.spawn(holdfast_storage::disks::encryption::report(shared.clone(), services.disks.clone()));
    tasks.spawn(holdfast_storage::disks::smart::report(shared.clone()));
    tasks.spawn(services.load.clone().run(shared.clone(), vms.clone()));
    tasks.spawn(usage::record(shared.clone(), vms.clone(), record));

    tasks.spawn(refused_connections::report(shared.events.clone(), shared.peers.refusals().clone()));
    tasks.spawn(refused_connections::report_browsers(shared.events.clone(), accepted.clone()));
    tasks.spawn(shared.events.clone().log_repeats());
    tasks.spawn(shared.events.clone().log_continuations());

    spawn_scheduled_work(&mut tasks, &services);

    let host = Context::new(shared.clone(), accepted.clone(), services.states.clone(), &Queries);
    tasks.spawn(listen::serve(services.clone(), host.clone()));
    let (leases, renewals) = holdfast_vms::leases::start(shared.clone(), vms.clone())?;
    tasks.spawn(renewals);
    let start_tasks = move |map: &Arc<ClusterMap>| start_assigned(&host, map);
    tasks.spawn(holdfast_vms::run(shared.clone(), vms.clone(), services.disk_sockets.clone(), start_tasks));
    tasks.spawn(holdfast_vms::networks::maintain_bridges(shared.clone(), vms.clone()));
    tasks.spawn(start_up(services.clone(), liveness, had_forgotten));

    // Run until a signal, a stop request or the cluster's shutdown arrives, or until a task fails.
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    let mut interrupt = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())?;
    let mut shutdown = Box::pin(holdfast_vms::shutdown::run(shared, vms));
    let mut with_cluster = false;
    let result = loop {
        tokio::select! {
            _ = terminate.recv() => break Ok(()),
            _ = interrupt.recv() => break Ok(()),
            () = services.stop.notified() => break Ok(()),
            () = &mut shutdown => {
                with_cluster = true;
                break Ok(());
            }
            Some(ended) = tasks.join_next() => {
                // Stop the daemon if a task fails. The fault must be local, because no task fails on a loss
                // of peers or quorum.
                match ended {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => break Err(error),
                    Err(error) => break Err(error.into()),
                }
            }
        }
    };

    if result.is_ok() {
        findings.network_check.stop().await;
        stop::stop(&services, &leases, with_cluster).await;
    }
    result
}

/// Starts the tasks that pass on new maps and credentials, and those that watch the health of the cluster.
fn spawn_watchers(tasks: &mut Tasks, services: &Services) {
    let Services { shared, accepted, vms, findings, listeners, .. } = services;

    tasks.spawn(forward_maps(shared.clone()));
    tasks.spawn(token_sync::sync_admin_token(shared.clone(), accepted.clone()));
    tasks.spawn(token_sync::sync_named_tokens(shared.clone(), accepted.clone()));
    tasks.spawn(holdfast_access::trust::run(shared.clone(), accepted.clone()));
    tasks.spawn(holdfast_vms::deletions::log_finished(shared.clone()));
    tasks.spawn(alarms::run(shared.clone(), findings.clone()));
    tasks.spawn(findings.login_providers.clone().run(shared.clone()));
    tasks.spawn(health::watch_clients(shared.clone(), vms.clone(), findings.clone()));
    tasks.spawn(health::watch_rebuilds(shared.clone(), findings.clone()));
    tasks.spawn(guard::run(shared.clone(), services.guard.clone(), services.witnesses.clone()));
    tasks.spawn(network_check::run(shared.clone(), vms.clone(), findings.clone(), listeners.clone()));
}

/// Starts the tasks that maintain this host's membership in the cluster, and those that update the hosts.
fn spawn_membership_tasks(tasks: &mut Tasks, services: &Services) {
    let Services { shared, findings, .. } = services;

    tasks.spawn(crate::first_format::leave(shared.clone()));
    tasks.spawn(members::follow_map(shared.clone()));
    tasks.spawn(members::refresh_on_unknown_peer(shared.clone()));
    tasks.spawn(raft_group::reconcile(shared.clone()));
    tasks.spawn(raft_group::follow_rooms(shared.clone()));
    tasks.spawn(raft_group::notice_removal(shared.clone()));
    tasks.spawn(raft_group::report_reversions(shared.clone()));
    tasks.spawn(raft_group::report_write_failures(shared.clone()));
    let control = shared.control.clone();
    tasks.spawn(async move {
        control.follow_while_stalled().await;
        Ok(())
    });

    tasks.spawn(update_orders::follow(shared.clone()));
    tasks.spawn(holdfast_operations::update::lead(shared.clone(), findings.clone()));
    tasks.spawn(renew_certificate(shared.clone()));
}

/// Starts the recurring work on volumes: scrubbing, snapshots and backups.
fn spawn_scheduled_work(tasks: &mut Tasks, services: &Services) {
    let shared = &services.shared;

    tasks.spawn(scrub::run(shared.clone(), services.scrubbed.clone()));
    tasks.spawn(holdfast_backups::pictures::sweep_regularly(shared.clone()));
    tasks.spawn(holdfast_backups::passwords::add_visible_passwords(shared.clone()));
    tasks.spawn(snapshots::schedule::take_snapshots(shared.clone()));
    tasks.spawn(holdfast_backups::site::keep_described(shared.clone()));
    tasks.spawn(holdfast_backups::schedule::start_backup_jobs(shared.clone()));
    tasks.spawn(snapshots::shortage::report(shared.clone()));
}

/// Registers this daemon incarnation, and then takes part in failure detection and opens the disks.
///
/// `had_forgotten` says that this host had lost its Raft state. A bootstrap record exists from `init` or `join` until
/// the first start has completed.
async fn start_up(services: Arc<Services>, liveness: Liveness, had_forgotten: bool) -> anyhow::Result<()> {
    let shared = &services.shared;
    let bootstrap = shared.with_dir(|dir| dir.load_bootstrap()).await?;
    match &bootstrap {
        Some(bootstrap) if matches!(bootstrap.start, BootstrapMode::Init { .. }) => {
            first_run(shared, bootstrap).await?
        }
        // Make the engine reject logins while a new host waits to be admitted. Do not do this for a former
        // member that rejoins after `holdfast recover --follow`, because its initiators must keep waiting.
        Some(_) if !shared.control.has_joined().await => shared.data.input(Input::NotJoined),
        _ => {}
    }

    // Other members would register this host while it serves nothing.
    while shared.control.awaits_served_format() {
        tokio::time::sleep(holdfast_host::RETRY_DELAY).await;
    }

    // Propose the start directly and through the other members at once. Only the direct proposal returns.
    let announcement = members::Announcement {
        host: shared.host,
        boot_nonce: fresh_nonce(),
        address: shared.config.host_address().to_string(),
    };
    let registered = tokio::select! {
        registered = shared.propose_until_done(announcement.command()) => registered?,
        never = members::announce_through_members(shared, &announcement) => match never {},
    };
    let CommandResult::Incarnation(incarnation) = registered else {
        anyhow::bail!("unexpected response from the control plane: expected a process incarnation");
    };
    services.shared.incarnation.send_replace(Some(incarnation));

    let (started, has_started) = tokio::sync::watch::channel(false);
    let storage = async {
        // Give the engine the latest map before opening the disks, because opening needs the cluster ID. With a
        // stale map, the engine would refuse recently created volumes.
        // A host that has lost its map learns only now that the cluster still has the first format.
        shared.control.map().wait_for(|map| map.format >= Format::OLDEST_SERVED).await.map(drop)?;
        let map = shared.wait_for_newest_map().await;
        shared.data.input(Input::Map(map.clone()));
        shared.data.input(Input::Started(incarnation));
        tracing::info!(host = shared.host.0, incarnation = incarnation.0, "started");
        shared.events.record(HostEvent::Started { run: incarnation.0 });
        if had_forgotten {
            shared.events.record(MemberEvent::Readmitted);
        }

        open_disks(shared, &services.disks, bootstrap.as_ref(), &map).await?;
        add_first_disks(shared, &services.disks, bootstrap.as_ref()).await?;
        let opened = async {
            reports::wait_until_opened(shared).await;
            started.send_replace(true);
            services.vms.shutdown.has_opened_disks.store(true, Ordering::Relaxed);
            services.shared.is_new.store(false, Ordering::Relaxed);
        };
        tokio::join!(
            opened,
            sessions::end_abandoned_sessions(shared.clone()),
            reservations::settle_orphans(shared.clone())
        );
        Ok(())
    };

    // Other hosts expect heartbeats from now on, however long the disks take.
    tokio::try_join!(
        direct(&services, liveness, incarnation, has_started),
        storage,
        fail_if_superseded(shared, incarnation)
    )?;
    Ok(())
}

/// Ends this daemon when the map records a later incarnation of this host. Other hosts ignore this daemon from then on,
/// and only a restart helps.
async fn fail_if_superseded(shared: &Shared, incarnation: ProcessIncarnation) -> anyhow::Result<()> {
    let is_later = |map: &Arc<ClusterMap>| {
        map.hosts.get(&shared.host).is_some_and(|host| host.incarnation > incarnation)
    };
    drop(shared.control.map().wait_for(is_later).await.context("consensus has ended")?);
    anyhow::bail!(
        "another daemon has registered as this host: either an earlier daemon's request came late, or a copy \
         of this host is running; stop any copy, and start this daemon again"
    )
}

/// Runs the director on the liveness thread, and logs its events.
async fn direct(
    services: &Services,
    liveness: Liveness,
    incarnation: ProcessIncarnation,
    has_started: tokio::sync::watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let shared = &services.shared;
    let (events, mut directed) = mpsc::channel(DIRECTOR_EVENTS);
    // In the options, a time of zero turns a feature off.
    let unless_zero = |time: std::time::Duration| {
        (!time.is_zero()).then_some(holdfast_types::Duration(time.as_nanos() as u64))
    };
    let config = DirectorConfig {
        detector: holdfast_liveness::DetectorConfig::default(),
        paths: holdfast_liveness::PathConfig::default(),
        incarnation,
        max_format: Format::KNOWN,
        terms: LeaderTimeouts {
            stuck_after: ACTIVATION_TIMEOUT,
            replace_after: holdfast_types::Duration(shared.options.replace_after.as_nanos() as u64),
            balance_pause: Some(BALANCE_PAUSE),
            evacuate_after: unless_zero(shared.options.evacuate_after),
            localize_after: unless_zero(shared.options.localize_after),
        },
        service: liveness.probe(Probed {
            data: shared.data.clone(),
            control_thread: tokio::runtime::Handle::current(),
            control: shared.control.clone(),
            renewals: services.vms.renewals(),
            has_started,
            follows_clean_stop: services.vms.follows_clean_stop(),
        }),
        clients: services.findings.clients.subscribe(),
        now: boot_time,
    };

    let director = Director::new(shared.control.clone(), shared.peers.heartbeats().clone(), config, events);
    let log = async {
        while let Some(event) = directed.recv().await {
            shared.events.director(&shared.map(), &event);
        }
        Ok(())
    };
    tokio::try_join!(liveness.run_director(director), log)?;
    Ok(())
}

/// Creates the cluster that `init` prepared. Does nothing on a joining host, which waits to be admitted to
/// the Raft group.
async fn first_run(shared: &Shared, bootstrap: &Bootstrap) -> anyhow::Result<()> {
    let BootstrapMode::Init { host_name, token_hash, token_expires_ms } = &bootstrap.start else {
        return Ok(());
    };
    let first = NewHost {
        name: host_name.clone(),
        address: shared.config.host_address().to_string(),
        key: shared.identity.key(),
    };
    let created = shared.control.bootstrap(bootstrap.cluster, bootstrap.cluster_name.clone(), first);
    created.await.context("cannot create the cluster")?;

    let hash = holdfast_api::token::from_hex(token_hash).and_then(|h| h.try_into().ok());
    let hash = TokenHash(hash.context("bootstrap.json: invalid token hash")?);
    let expires = UnixSeconds(token_expires_ms / 1000);
    let creator = Creator::named("holdfast init", holdfast_host::unix_seconds());
    let map = shared.newest_map().await;
    let token = NewCredential::JoinToken { hash, expires };
    shared.propose_until_done(token.command(map.format, creator.clone())).await?;

    // No join token has admitted this host, so its key would count as orphaned.
    let credential = Credential::Host(shared.host);
    if map.creator_of(&credential).is_none() {
        let command = AccessCommand::SetCreator { credential, old: None, new: creator.into() };
        shared.propose_until_done(Command::Access(command)).await?;
    }
    Ok(())
}
