//! Follows the orders of `holdfast cluster update` on this host, and reports their results.
//!
//! The package's script `packaging/update` does the work, in a unit that outlives the daemon. The script's files and the
//! unit hold all state, so a restarted daemon continues where the last one was.
//!
//! Promises:
//! - An order starts at most once in each boot, and only just after a majority has confirmed it.
//! - A step that has begun is never interrupted. The next order waits for it.
//! - A daemon outside the packaged unit runs nothing, and neither does that of a demo or a test.

use crate::system::unit;
use crate::{RETRY_DELAY, Shared};
use holdfast_cluster::{BootId, Command, UpdateAction, UpdateCommand, UpdateOrder, UpdateReport};
use holdfast_consensus::blocking;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const UNIT: &str = "holdfast-update.service";
/// The folder of the script's files.
const STATE: &str = "/run/holdfast-update";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs for as long as the daemon does.
///
/// It executes the steps of a cluster update that the map orders for this host, and reports the result of each. After a
/// withdrawn order, it reports when the host is idle again.
pub async fn follow(shared: Arc<Shared>) -> anyhow::Result<()> {
    let is_packaged = !shared.options.is_demo && unit::is_inside();

    // Each start of a demo's daemon counts as a boot.
    let mut random = [0; 16];
    holdfast_net::pin::random(&mut random);
    let demo_boot = BootId(u128::from_le_bytes(random));

    let host = shared.host;
    let mut maps = shared.control.map();
    loop {
        let (attempt, order) = {
            let map =
                maps.wait_for(|map| map.update_order(host).is_some() || map.awaits_idle_report(host)).await?;
            (map.update.attempt, map.update_order(host))
        };

        // The outcome is `None` while the step is still under way. A demo only pretends: its reboot is done once the
        // daemon has restarted.
        let outcome = match order {
            None => Ok((!is_packaged || has_finished_orders().await).then(UpdateReport::default)),
            Some(order) if is_packaged => advance(&shared, order).await,
            Some(order) if shared.is_demo() => {
                let is_done = order.action != UpdateAction::Reboot { from: demo_boot };
                Ok(is_done.then(|| UpdateReport { boot: demo_boot, ..UpdateReport::default() }))
            }
            Some(_) => Err(io::Error::other(
                "its daemon does not run as the package's service. Update this host by hand",
            )),
        };

        let report = match outcome {
            Ok(Some(report)) => report,
            Ok(None) => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            Err(error) => UpdateReport { error: Some(error.to_string()), ..Default::default() },
        };

        let report = UpdateCommand::Report { host, attempt, report: report.into() };
        if let Err(error) = shared.propose_until_done(Command::Update(report)).await {
            tracing::warn!(%error, "cannot report on a step of the update");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Starts the order if that is due. Returns `None` until it has ended.
async fn advance(shared: &Shared, order: UpdateOrder) -> io::Result<Option<UpdateReport>> {
    let boot = u128::from_str_radix(&holdfast_qemu::boot_id().replace('-', ""), 16)
        .map(BootId)
        .map_err(|_| io::Error::other("the daemon cannot read the kernel's boot ID"))?;

    let action = match order.action {
        UpdateAction::Refresh => "refresh",
        UpdateAction::Install => "install",
        UpdateAction::Reboot { from } if from == boot => "restart-host",
        UpdateAction::Reboot { .. } => return Ok(Some(UpdateReport { boot, ..UpdateReport::default() })),
    };

    if !is_idle().await {
        return Ok(None);
    }

    let request = format!("{action} {:x}-{}\n", shared.map().cluster.0, order.attempt);
    let result = read("result").await?;
    let is_stopping = holdfast_qemu::is_host_shutting_down().await;
    match progress(&request, &read("order").await?, &result, is_stopping) {
        Progress::Due => {}
        Progress::AwaitsBoot => return Ok(None),
        Progress::Ended => return parse_result(&result, boot).map(Some),
    }

    // The local map may be old, after a start or in a partition.
    let confirmed = shared.control.linearizable_map().await;
    if confirmed.is_some_and(|map| map.update_order(shared.host) == Some(order)) {
        start(request).await.map_err(|error| io::Error::other(format!("cannot start {UNIT}: {error}")))?;
    }
    Ok(None)
}

/// The state of a request while the script does not run.
#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Due,
    /// The host is about to reboot. It must not report, because any report means that VMs may start on it.
    AwaitsBoot,
    Ended,
}

/// Returns the state of `request`, given the script's last order and its result. `is_stopping` is the state of systemd.
fn progress(request: &str, order: &str, result: &str, is_stopping: bool) -> Progress {
    // A script without a result was killed, either by its own reboot or before it.
    if is_stopping || is_going_down(order, result) && !result.is_empty() {
        return Progress::AwaitsBoot;
    }
    if order == request { Progress::Ended } else { Progress::Due }
}

/// Returns true if no step is under way, and no reboot is about to follow one.
async fn has_finished_orders() -> bool {
    if !is_idle().await {
        return false;
    }
    let Ok(order) = read("order").await else { return false };
    read("result").await.is_ok_and(|result| !is_going_down(&order, &result))
}

/// Returns true if the script's last order in this boot was a reboot that has not failed.
fn is_going_down(order: &str, result: &str) -> bool {
    let is_harmless = matches!(order.split_whitespace().next(), None | Some("refresh" | "install"));
    !is_harmless && !result.starts_with("failed ")
}

/// Returns true if the unit neither runs nor is about to. systemd does not answer during its own upgrade.
async fn is_idle() -> bool {
    let said =
        holdfast_subprocess::run("systemctl", &["show", "--value", "--property=ActiveState,Job", UNIT]).await;
    said.is_ok_and(|said| matches!(said.trim_ascii(), b"inactive" | b"failed"))
}

/// Hands a request to the script, and usually returns when it has ended. Fails if the script has not taken the request.
async fn start(request: String) -> io::Result<()> {
    let path = || Path::new(STATE).join("request");
    blocking(move || std::fs::create_dir_all(STATE).and_then(|()| std::fs::write(path(), request))).await?;
    let output = holdfast_subprocess::unlimited_output(
        tokio::process::Command::new("systemctl").args(["start", UNIT]),
    )
    .await;
    match blocking(move || std::fs::remove_file(path())).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        _ => {
            Err(io::Error::other(String::from_utf8_lossy(&output?.stderr).lines().next().unwrap_or_default()))
        }
    }
}

/// Reads one of the script's files. A missing file counts as empty.
async fn read(name: &'static str) -> io::Result<String> {
    blocking(move || std::fs::read_to_string(Path::new(STATE).join(name))).await.or_else(|error| match error
        .kind()
    {
        io::ErrorKind::NotFound => Ok(String::new()),
        _ => Err(io::Error::other(format!("cannot read {STATE}/{name}: {error}"))),
    })
}

fn parse_result(result: &str, boot: BootId) -> io::Result<UpdateReport> {
    let done = result.strip_prefix("done ").and_then(|rest| {
        let mut words = rest.split_whitespace();
        let packages = words.next()?.parse().ok()?;
        let kept_back = words.next()?.parse().ok()?;
        Some(UpdateReport {
            error: None,
            packages,
            kept_back,
            needs_reboot: words.next()?.parse().ok()?,
            disturbs_guests: words.next()?.parse().ok()?,
            boot,
        })
    });
    done.ok_or_else(|| {
        let reason = result.strip_prefix("failed ").unwrap_or("the step has ended without a result");
        let reason = reason.trim_end_matches(['\n', '.']);
        io::Error::other(format!("{reason}. `journalctl -u holdfast-update` on the host shows the log"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_order_starts_or_ends_while_the_host_goes_down() {
        let reboot = "restart-host 1-3\n";
        let refresh = "refresh 1-5\n";
        let done = "done 0 0 false false\n";
        let failed = "failed systemd has refused\n";
        for (request, order, result, expected) in [
            (reboot, reboot, done, Progress::AwaitsBoot),
            (reboot, reboot, failed, Progress::Ended),
            (reboot, reboot, "", Progress::Ended),
            (refresh, reboot, done, Progress::AwaitsBoot),
            (refresh, reboot, "", Progress::Due),
            (refresh, reboot, failed, Progress::Due),
            (refresh, "", "", Progress::Due),
            (refresh, refresh, done, Progress::Ended),
        ] {
            assert_eq!(progress(request, order, result, false), expected, "{request}{order}{result}");
            assert_eq!(progress(request, order, result, true), Progress::AwaitsBoot);
        }
    }

    #[test]
    fn a_reboot_is_under_way_until_it_fails_or_the_boot_removes_its_files() {
        for (order, result, expected) in [
            ("", "", false),
            ("install 1-2\n", "", false),
            ("restart-host 1-3\n", "", true),
            ("restart-host 1-3\n", "done 0 0 false false\n", true),
            ("restart-host 1-3\n", "failed systemd has refused\n", false),
        ] {
            assert_eq!(is_going_down(order, result), expected, "{order}{result}");
        }
    }
}
