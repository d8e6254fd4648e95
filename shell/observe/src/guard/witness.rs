//! Fetches the journals of the hosts that this host witnesses, keeps them, and reports what is wrong with them.
//! `core/guard` decides (docs/design/guard.md#witnesses).

use holdfast_alarm::WitnessReport;
use holdfast_cluster::{ClusterMap, Command, HostCommand};
use holdfast_consensus::blocking;
use holdfast_data::boot_time;
use holdfast_guard_core::{
    Entry, Fingerprint, JournalReply, Notice, PAGE_ENTRIES, WITNESSES, Witness, WitnessMemory, witnesses_of,
};
use holdfast_host::{Shared, unix_seconds, view};
use holdfast_journal::JournalCopy;
use holdfast_types::HostId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, sleep};

const FETCH_INTERVAL: Duration = Duration::from_secs(5);
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which the other loops look for work.
pub(super) const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of a host's entries that are kept in memory while the disk takes no writes. The oldest entries stay.
const MAX_UNSAVED: usize = 10_000;

struct Witnessed {
    witness: Witness,
    unsaved: Vec<Entry>,
    saved: WitnessMemory,
    /// The name under which `holdfast guard` finds the copy. `None` until there is a copy.
    saved_name: Option<String>,
    write_error: Option<String>,
}

/// The hosts that this host witnesses.
#[derive(Default)]
pub struct Witnesses {
    hosts: Mutex<BTreeMap<HostId, Witnessed>>,
    /// False until the stored findings are loaded. An empty report would end their alarms.
    is_loaded: AtomicBool,
}

impl Witnesses {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<HostId, Witnessed>> {
        self.hosts.lock()
    }

    pub(super) fn undelivered(&self) -> Vec<(HostId, Notice)> {
        let hosts = self.lock();
        hosts
            .iter()
            .flat_map(|(host, it)| it.witness.undelivered().iter().map(|notice| (*host, notice.clone())))
            .collect()
    }

    pub(super) fn delivered(&self, host: HostId, notice: &Notice) {
        self.lock().entry(host).and_modify(|it| it.witness.delivered(notice));
    }

    pub fn has_delivered(&self, host: HostId, keys: &[Fingerprint]) -> bool {
        self.lock().get(&host).is_some_and(|it| it.witness.has_delivered(keys))
    }

    pub fn has_witnessed(&self, host: HostId, approval: &Fingerprint) -> bool {
        self.lock().get(&host).is_some_and(|it| it.witness.has_witnessed(approval))
    }
}

/// Regularly fetches the new entries in the guard's journal of each host that this host witnesses, and passes them to that
/// host's `Witness`. A page is one reply's batch of entries. Never returns.
pub(super) async fn fetch(shared: &Shared, witnessed: &Witnesses) {
    let mut ticks = interval(FETCH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;

        let map = view::observed_map(shared);
        let wanted = choose_hosts(shared, witnessed, &map).await;
        let request = |host| super::GetJournal { from: wanted.get(&host).copied().unwrap_or(0) };
        let hosts = wanted.keys().copied().collect();
        let mut pages = shared.peers.ask_hosts(&map, hosts, FETCH_TIMEOUT, request, Some).await.answered;

        // The map of a host that has booted before the others still shows them as up.
        let has_majority = view::Connectivity::now(shared).hears_majority();
        for (host, watched) in witnessed.lock().iter_mut() {
            let is_up = has_majority && map.is_responsive(*host);
            let reply = match pages.remove(host) {
                Some(Some(page)) => JournalReply::Page(page),
                None if !is_up => JournalReply::HostAway,
                _ => JournalReply::Silent,
            };

            if let Some(registry) = &map.alarms {
                watched.witness.follow_alarms(registry);
            }
            if let Some(member) = map.hosts.get(host) {
                watched.witness.rename(&member.name);
            }

            // A full page suggests that more entries wait, so fetch again at once.
            let new = watched.witness.observe(boot_time(), unix_seconds(), map.guard(*host).is_some(), reply);
            if new.len() + 1 >= PAGE_ENTRIES {
                ticks.reset_immediately();
            }
            watched.unsaved.extend(new);
            watched.unsaved.truncate(MAX_UNSAVED);
        }
    }
}

/// Follows the changes of the cluster's members. Returns each host with the first entry to ask for.
///
/// This host witnesses some other hosts, which means that it keeps copies of their guards' journals. Its rank is its
/// position among a host's witnesses. From rank `WITNESSES` on, it only stands in for an absent one.
async fn choose_hosts(shared: &Shared, witnessed: &Witnesses, map: &ClusterMap) -> BTreeMap<HostId, u64> {
    let members = view::hosts_with_liveness(map);
    let rank = |host| witnesses_of(host, &members).iter().position(|host_id| *host_id == shared.host);
    let hosts = BTreeMap::from_iter(members.iter().filter_map(|(host, _)| Some((*host, rank(*host)?))));

    // Forget a host that is no longer assigned, unless work for it remains.
    witnessed.lock().retain(|host, watched| {
        let is_busy_with_member = watched.witness.is_busy() && map.hosts.contains_key(host);
        hosts.contains_key(host) || !watched.unsaved.is_empty() || is_busy_with_member
    });

    // Load the saved state for each newly assigned host.
    for (host, rank) in hosts {
        if !witnessed.lock().contains_key(&host) {
            let loaded = shared.with_dir(move |dir| JournalCopy::new(dir.path(), host).load()).await;
            let loaded = loaded.inspect_err(
                |error| tracing::warn!(%host, %error, "cannot read the state of a witness; it starts anew"),
            );

            let (name, saved) = loaded.unwrap_or_default();
            let saved_name = Some(name).filter(|name| !name.is_empty());
            let create = if rank < WITNESSES { Witness::new } else { Witness::substitute };
            let witness = create(host, map.host_name(host), saved.clone());
            witnessed.lock().insert(
                host,
                Witnessed { witness, unsaved: Vec::new(), saved, saved_name, write_error: None },
            );
        }
    }

    witnessed.is_loaded.store(true, Ordering::Relaxed);
    witnessed.lock().iter().map(|(host, it)| (*host, it.witness.wanted())).collect()
}

/// Regularly saves this host's copies of other hosts' journals, with the state of each witness. Never returns.
pub(super) async fn store(shared: &Shared, witnessed: &Witnesses) {
    loop {
        sleep(TICK_INTERVAL).await;
        let map = shared.map();

        // Collect the copies that have changed, so that the lock is not held during the writes.
        let mut changed = Vec::new();
        for (host, watched) in witnessed.lock().iter() {
            let name = map.hosts.get(host).map(|member| &member.name).or(watched.saved_name.as_ref());
            let is_renamed = watched.saved_name.is_some() && watched.saved_name.as_ref() != name;
            let memory = watched.witness.memory();
            if is_renamed || !watched.unsaved.is_empty() || *memory != watched.saved {
                changed.push((
                    *host,
                    name.cloned().unwrap_or_default(),
                    watched.unsaved.clone(),
                    memory.clone(),
                ));
            }
        }

        for (host, name, entries, memory) in changed {
            let copy = JournalCopy::new(shared.dir.path(), host);
            let count = entries.len();
            let stored =
                blocking(move || copy.store(&name, &entries, &memory).map(|()| (name, memory))).await;

            // More entries may have arrived during the write, so remove only those that were stored.
            witnessed.lock().entry(host).and_modify(|watched| match stored {
                Ok((name, memory)) => {
                    watched.unsaved.drain(..count.min(watched.unsaved.len()));
                    watched.saved = memory;
                    watched.saved_name = Some(name);
                    watched.write_error = None;
                }
                Err(error) => {
                    watched.write_error = Some(format!(
                        "{} cannot store this host's journal: {error}",
                        map.host_name(shared.host)
                    ))
                }
            });
        }
    }
}

pub(super) async fn publish(shared: &Shared, witnessed: &Witnesses) {
    loop {
        sleep(TICK_INTERVAL).await;
        let mut report = WitnessReport::default();
        let is_loaded = witnessed.is_loaded.load(Ordering::Relaxed);
        witnessed.lock().values().for_each(|it| it.witness.report(&mut report, it.write_error.as_deref()));
        if is_loaded && shared.map().hosts.get(&shared.host).is_some_and(|host| *host.witness != report) {
            // The next tick repeats a proposal that fails.
            let command =
                Command::Host(HostCommand::ReportWitness { host: shared.host, report: report.into() });
            if let Err(error) = shared.control.propose(command).await {
                tracing::debug!(%error, "cannot store the report of a witness; will retry");
            }
        }
    }
}
