//! Lists the backups of several targets at once, so that a failed or hung target hides only its own.

use crate::output;
use futures::{StreamExt, stream::FuturesUnordered};
use holdfast_api::backups::{BACKUPS, Backup};
use holdfast_api::{ApiError, Client};
use std::collections::BTreeMap;
use std::io::{Write, stderr};
use std::time::Duration;
use tokio::time::timeout;

/// Time to wait for the next target, once another one has listed backups.
const PATIENCE: Duration = Duration::from_secs(10);

/// Returns the backups of the targets that answer, and warns of the others. Fails if an error leaves no backup.
pub async fn backups(client: &Client, targets: &[String]) -> Result<Vec<Backup>, ApiError> {
    let mut asked: FuturesUnordered<_> = targets
        .iter()
        .map(|target| async move { (target, client.all_pages(&BACKUPS, target).await) })
        .collect();

    // A target stays in this map until it lists its backups. `None` means that it has not answered yet.
    let mut unlisted: BTreeMap<&String, Option<ApiError>> =
        targets.iter().map(|target| (target, None)).collect();

    let mut all = Vec::new();
    loop {
        // Once there are backups to show, the other targets get only a limited time to answer.
        let next = if all.is_empty() {
            asked.next().await
        } else {
            timeout(PATIENCE, asked.next()).await.ok().flatten()
        };
        match next {
            Some((target, Ok(backups))) => {
                unlisted.remove(target);
                all.extend(backups);
            }
            Some((target, Err(error))) => drop(unlisted.insert(target, Some(error))),
            None => break,
        }
    }

    for (target, error) in unlisted {
        let reason = match error {
            Some(error) if all.is_empty() => return Err(error),
            Some(error) => output::printable(&error.to_string()),
            None => format!("it has not answered yet; --target {target} waits longer"),
        };
        // A closed stream must not fail the command.
        let _ =
            writeln!(stderr(), "warning: target {target} is left out, and may have newer backups: {reason}");
    }

    for Backup { id, target, .. } in all.iter().filter(|backup| backup.withheld) {
        let _ = writeln!(
            stderr(),
            "warning: target {target} does not send backup {id:.8}, which may be newer than the others"
        );
    }
    Ok(all)
}
