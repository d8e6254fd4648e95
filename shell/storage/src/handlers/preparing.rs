//! Asks the hosts which disks they are preparing, so that a request can list them or wait for them.

use holdfast_api::ApiError;
use holdfast_api::client::ANSWER_TIMEOUT;
use holdfast_api::disks::{Disk, DiskState};
use holdfast_cluster::{ClusterMap, Command, CommandError, CommandResult, Host};
use holdfast_consensus::ProposeError;
use holdfast_host::rejection::api_error;
use holdfast_host::reports::{PreparingDisk, ask_for_reports};
use holdfast_host::request::Context;
use holdfast_host::view;
use holdfast_types::HostId;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time that volume creation waits for disks being prepared.
const WAIT_FOR_DISKS: Duration = Duration::from_secs(40);
/// Maximum time that volume creation waits for unreachable hosts that may be preparing disks.
const WAIT_FOR_HOSTS: Duration = Duration::from_secs(10);
/// Interval between polls of the disks being prepared.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

// Volume creation must stop waiting for disks early enough to reply before the API client times out. The
// extra 15 seconds allow for a final proposal on a slow control plane.
const _: () = assert!(WAIT_FOR_DISKS.as_secs() + 15 <= ANSWER_TIMEOUT.as_secs());

/// The disks and hosts that volume creation may wait for.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ExpectedDisks {
    disks: Vec<PreparingDisk>,
    /// Hosts that have run, have no disk yet and do not answer. They may just be busy preparing their first disk.
    silent: Vec<HostId>,
}

impl ExpectedDisks {
    /// Returns the time until which a volume creation that began at `asked` waits for these disks and hosts.
    fn deadline(&self, asked: Instant) -> Instant {
        match (self.disks.is_empty(), self.silent.is_empty()) {
            (true, true) => asked,
            (true, false) => asked + WAIT_FOR_HOSTS,
            (false, _) => asked + WAIT_FOR_DISKS,
        }
    }
}

/// Proposes a command that creates volumes. If disks are lacking, retries as the disks being prepared
/// become ready.
pub async fn propose_volume(cx: &Context, command: Command, pool: &str) -> Result<CommandResult, ApiError> {
    cx.shared.check_membership()?;
    if cx.caller().dry_run {
        return cx.simulate(command).await;
    }

    let asked = Instant::now();
    let mut previous_list = None;
    loop {
        let is_last_attempt = Instant::now() >= asked + WAIT_FOR_DISKS;
        cx.confirm_caller().await?;
        let answer = cx.submit(command.clone()).await?;
        if !answer.as_ref().is_err_and(lacks_disks) {
            return answer.map_err(api_error);
        }

        // Propose again whenever the list of disks being prepared changes. An empty list alone is no
        // reason to give up, because a disk may have become ready just after the proposal. Only equal
        // lists before and after a proposal prove that nothing changed.
        let mut listed = being_prepared(cx, pool).await;
        while previous_list.as_ref() == Some(&listed) && Instant::now() < listed.deadline(asked) {
            sleep(POLL_INTERVAL).await;
            listed = being_prepared(cx, pool).await;
        }

        if is_last_attempt || previous_list.as_ref() == Some(&listed) {
            let refused = answer.map_err(api_error);
            return match listed.disks.is_empty() {
                true => refused,
                false => refused.map_err(|e| {
                    e.hint(still_preparing_hint(&listed.disks, |host| cx.shared.map().host_name(host)))
                }),
            };
        }
        previous_list = Some(listed);
    }
}

/// Returns the disks being prepared for `pool`, and the unreachable hosts that may be preparing more.
async fn being_prepared(cx: &Context, pool: &str) -> ExpectedDisks {
    let map = cx.shared.newest_map().await;
    let (all, silent) = prepared_by(cx, &map, |_| true).await;
    let has_run = |host: &HostId| map.hosts.get(host).is_some_and(|n| n.incarnation.0 > 0);
    ExpectedDisks {
        disks: all.into_iter().filter(|d| d.pool == pool).collect(),
        silent: silent
            .into_iter()
            .filter(|host| has_run(host) && map.disks_of(*host).next().is_none())
            .collect(),
    }
}

/// Returns the disks being prepared on the hosts that `is_asked` selects, and the hosts that did not answer.
async fn prepared_by(
    cx: &Context,
    map: &ClusterMap,
    is_asked: impl Fn(&Host) -> bool,
) -> (Vec<PreparingDisk>, BTreeSet<HostId>) {
    let hosts = map.working_hosts().filter(|n| is_asked(n)).map(|n| n.id).collect();
    let reports = ask_for_reports(&cx.shared, map, hosts).await;
    (reports.answered.into_values().flat_map(|r| r.preparing).collect(), reports.silent)
}

/// Returns the map for display, and the API representation of the disks that it lacks because they are still
/// being prepared.
pub(super) async fn map_and_preparing_disks(cx: &Context) -> (Arc<ClusterMap>, Vec<Disk>) {
    let (prepared, _) = prepared_by(cx, &view::observed_map(&cx.shared), |_| true).await;
    // A host stops listing a disk as soon as its own map has it, so this map must be read afterwards.
    let map = match view::Connectivity::now(&cx.shared).lost_majority() {
        true => view::observed_map(&cx.shared),
        false => cx.shared.newest_map().await,
    };
    let to_come = prepared.iter().filter(|d| !is_known(&map, d)).map(to_api_disk).collect();
    (map, to_come)
}

/// Returns the disks being prepared on hosts that have no disk yet. Other hosts are not queried.
pub async fn preparing_first_disks(cx: &Context, map: &ClusterMap) -> Vec<(HostId, String)> {
    let (prepared, _) = prepared_by(cx, map, |n| map.disks_of(n.id).next().is_none()).await;
    let to_come = prepared.iter().filter(|d| !is_known(map, d));
    to_come.map(|d| (d.host, d.path.display().to_string())).collect()
}

/// Returns true if the cluster map already has this disk. A host may finish preparing a disk just after
/// reporting it as being prepared.
fn is_known(map: &ClusterMap, disk: &PreparingDisk) -> bool {
    map.disks_of(disk.host).any(|d| d.serves() && disk.path == Path::new(&d.path))
}

fn to_api_disk(disk: &PreparingDisk) -> Disk {
    Disk {
        host: disk.host.0,
        path: disk.path.display().to_string(),
        state: DiskState::Preparing,
        pool: disk.pool.clone(),
        ..Disk::default()
    }
}

/// Returns true if an additional disk could make the rejected command succeed.
fn lacks_disks(error: &ProposeError) -> bool {
    use CommandError::{DomainTooSmall, NotEnoughDisks, NotEnoughDomains, PoolTooSmall};
    matches!(
        error,
        ProposeError::Rejected(
            NotEnoughDisks { .. } | NotEnoughDomains { .. } | PoolTooSmall { .. } | DomainTooSmall { .. }
        )
    )
}

fn still_preparing_hint(listed: &[PreparingDisk], name_of: impl Fn(HostId) -> String) -> String {
    let each = listed.iter().map(|d| format!("{} on {}", d.path.display(), name_of(d.host)));
    let each = each.collect::<Vec<_>>().join(", ");
    format!(
        "still being prepared: {each}; try again when `holdfast disk ls` shows that preparation has finished"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_hint_names_the_disks_being_prepared() {
        let disk =
            |n, path: &str| PreparingDisk { host: HostId(n), path: path.into(), pool: "default".into() };
        assert_eq!(
            still_preparing_hint(&[disk(1, "/dev/sdb"), disk(3, "/srv/disk")], |host| format!("kvm{host}")),
            "still being prepared: /dev/sdb on kvm1, /srv/disk on kvm3; try again when \
             `holdfast disk ls` shows that preparation has finished"
        );
    }
}
