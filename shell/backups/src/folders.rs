//! Refuses to create a repository in a folder that is no share of all hosts.
//!
//! The usual cause is a share that is not mounted. Backups would then fill a host's own disk, and be lost with that host.
//! An existing repository is opened wherever it lies, because a restore may depend on it.

use holdfast_api::{ApiError, ErrorKind};
use holdfast_consensus::blocking;
use holdfast_host::Shared;
use holdfast_host::rejection::rejected;
use holdfast_host::rpc::host_requests;
use holdfast_host::system::share_probe::{self, Probe};
use holdfast_host::system::unit::{is_on_own_file_system, missing_mount};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// Time to wait for another host. It exceeds that host's own limit, so that a hung share gives an answer.
const ANSWER_TIMEOUT: Duration = share_probe::TIMEOUT.saturating_add(Duration::from_secs(5));
/// Number of hosts that a refusal names.
const MAX_NAMED: usize = 8;

host_requests! {
    /// Tests whether the host sees a file that the sender has just created, and may write it.
    OpenProbe { probe: Probe } -> Result<(), ApiError>;
}

fn refusal(what: String) -> ApiError {
    ApiError::new(ErrorKind::Refused, what).field("location")
}

/// Fails if `/etc/fstab` has a share for the folder, and it is not mounted.
pub async fn check_mounted(location: &str) -> Result<(), ApiError> {
    let path = PathBuf::from(location);
    let Some(folder) = blocking(move || missing_mount(&path)).await else { return Ok(()) };

    let what = format!("/etc/fstab has a file system for {}, but none is mounted there", folder.display());
    Err(refusal(what).hint("mount it on every host, and try again"))
}

/// Fails unless the folder suits a new repository. A demo keeps everything on one computer, so any file system will do.
pub async fn check_new(shared: &Shared, location: &str) -> Result<(), ApiError> {
    shared.map().check_not_tie_breaker(shared.host).map_err(rejected)?;
    check_mounted(location).await?;

    let path = PathBuf::from(location);
    let data_dir = shared.dir.vms();
    if !shared.is_demo() && blocking(move || is_on_own_file_system(&path, &data_dir)).await {
        let what = format!(
            "{location} is on this host's own file system, so its backups would be lost with the host"
        );
        return Err(refusal(what).hint("mount a share there on every host, or use `force` to accept that"));
    }

    check_shared(shared, location).await
}

/// Fails if another host does not have the same folder. A host that is down, or too old for the question, cannot tell.
async fn check_shared(shared: &Shared, location: &str) -> Result<(), ApiError> {
    let map = shared.newest_map().await;
    let others: BTreeSet<_> =
        map.working_hosts().map(|host| host.id).filter(|id| *id != shared.host).collect();
    if others.is_empty() {
        return Ok(());
    }

    let probe = share_probe::create(location).await?;
    let request = |_| OpenProbe { probe: probe.clone() };
    let answers = shared.peers.ask_hosts(&map, others, ANSWER_TIMEOUT, request, Some).await;
    share_probe::remove(probe).await?;

    let failures =
        Vec::from_iter(answers.answered.into_iter().filter_map(|(host, answer)| {
            Some(format!("{} ({})", map.host_name(host), answer.err()?.message))
        }));
    if failures.is_empty() {
        return Ok(());
    }
    let hosts = holdfast_types::text::name_some(failures, MAX_NAMED);
    Err(refusal(format!("backups to {location} would fail on {hosts}"))
        .hint("mount the same share there on every host, or use `force` to accept that"))
}
