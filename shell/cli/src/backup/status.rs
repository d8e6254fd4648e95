//! `holdfast backup status`.

use super::{attempt_text, rehearsal};
use crate::failure::Failure;
use crate::output;
use holdfast_api::Client;
use holdfast_api::backup_policies::{BACKUP_STATUS, BackupStatus};
use std::collections::BTreeMap;

fn age_text(seconds: u64) -> String {
    format!("{} old", crate::summary::span_text(seconds))
}

fn row(status: &BackupStatus) -> [String; 9] {
    let BackupStatus { name, target, mut policies, attempt, .. } = status.clone();
    let [last, next] = [status.last_ms, status.next_ms].map(|time| output::or_dash(time.map(output::time)));
    if policies.is_empty() {
        policies.push(if status.excepted { "(excepted)" } else { "(none)" }.into());
    }
    let verified = status.verified_age_seconds.map_or("none".into(), age_text);
    // The error describes the moment of the attempt, and its cause may have ended since.
    let failure =
        attempt.filter(|attempt| attempt.error.is_some()).map(|attempt| attempt_text(Some(&attempt)));
    let errors = failure.into_iter().chain(rehearsal::errors(&status.rehearsals));
    [
        name,
        status.subject_type.command().into(),
        output::or_dash(target),
        verified,
        rehearsal::booted_text(&status.rehearsals),
        last,
        next,
        policies.join(", "),
        Vec::from_iter(errors).join("; "),
    ]
}

pub async fn show(client: &Client, json: bool) -> Result<(), Failure> {
    let all = client.all_pages(&BACKUP_STATUS, ()).await?;
    if json {
        return output::json(&all);
    }
    let head = ["NAME", "TYPE", "TARGET", "VERIFIED", "BOOTED", "LAST", "NEXT", "POLICY", "LAST ERROR"];
    output::table(
        head,
        all.iter().map(row).collect(),
        "Nothing is backed up; see `holdfast backup policy add --help`.",
    )?;
    let targets: BTreeMap<_, _> =
        all.iter().filter_map(|status| Some((status.target.as_ref()?, status))).collect();
    if targets.is_empty() {
        return Ok(());
    }
    let rows = targets.into_iter().map(|(name, status)| {
        let paused = status.damage.as_ref().map(|damage| format!("retention is paused: {damage}"));
        [name.clone(), attempt_text(status.target_check.as_ref()), output::or_dash(paused)]
    });
    output::line(&format!("\n{}", output::table_text(["TARGET", "LAST CHECK", "DAMAGE"], rows.collect())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_api::backups::BackupAttempt;

    #[test]
    fn the_last_error_is_shown_with_its_time() {
        let attempt = BackupAttempt { ended_ms: 1000, error: Some("volume e is being rolled back".into()) };
        let [.., error] = row(&BackupStatus { attempt: Some(attempt), ..BackupStatus::default() });
        assert_eq!(error, format!("{} failed: volume e is being rolled back", output::time(1000)));
    }
}
