//! Gives a repository its visible password, if its own has a byte order mark or white space around it.
//!
//! Version 0.2 kept these characters of a password file. Restic removes them, and nobody types them, so such a
//! repository would stay closed after the loss of the site. It gets a second key, and keeps its first. The map then
//! records the visible password, which ends the work for that target.

use super::Repository;
use holdfast_api::ApiError;
use holdfast_backup_core::{ErrorKind, Target};
use holdfast_cluster::{BackupCommand, BackupTarget, ClusterMap, Command, CommandError, SingleCommand};
use holdfast_consensus::ProposeError;
use holdfast_director::schedules::hosts_up;
use holdfast_events::BackupAction;
use holdfast_host::Shared;
use holdfast_host::tasks::worker;
use holdfast_worker::Operation;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// Pause after an attempt for a target that is unreachable or read-only.
const RETRY_INTERVAL: Duration = Duration::from_secs(3600);

/// Returns the visible part of a password, if it has other parts too.
fn visible_part(password: &str) -> Option<&str> {
    Some(holdfast_text::trim(password)).filter(|visible| !visible.is_empty() && *visible != password)
}

impl Repository<'_> {
    /// Returns the form of the password with which to open the repository: its visible part, if that fits.
    pub async fn fitting_password(mut self) -> Result<String, ApiError> {
        let given = self.target.password.clone();
        let Some(visible) = visible_part(&given) else { return Ok(given) };

        self.target.password = visible.into();
        // Without the ID, the content of a wrong location is not recorded as damage.
        self.target.repository = None;
        match self.in_time::<String>(Operation::Open).await? {
            Ok(_) => Ok(visible.into()),
            // The caller's own attempt explains these, if they remain.
            Err(error)
                if matches!(
                    error.kind,
                    ErrorKind::WrongPassword | ErrorKind::Damaged | ErrorKind::NoRepository
                ) =>
            {
                Ok(given)
            }
            Err(error) => Err(worker::api_error(error)),
        }
    }

    /// Makes sure that the visible part of the password opens the repository, and returns that part.
    pub async fn add_visible_password(&self) -> Result<String, ApiError> {
        let Some(visible) = visible_part(&self.target.password) else {
            return Ok(self.target.password.clone());
        };

        let target = Target { password: visible.into(), ..self.target.clone() };
        let is_new: bool = self.ask(Operation::AddPassword(target.into())).await?;
        if is_new {
            self.shared.events.record(BackupAction::KeyAdded { target: self.name.into() });
        }
        Ok(visible.into())
    }
}

/// Adds the visible password to each stored target that lacks it, until the host stops. Only one host does so, because
/// nobody can remove surplus keys from an append-only target.
pub async fn add_visible_passwords(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut failures = BTreeMap::<String, Instant>::new();
    loop {
        sleep(LOOK_INTERVAL).await;
        let map = shared.map();
        let is_pending = |target: &BackupTarget| visible_part(&target.password).is_some();
        failures.retain(|name, _| map.backup_targets.get(name).is_some_and(|target| is_pending(target)));

        for (name, target) in map.backup_targets.iter() {
            let is_due = failures.get(name).is_none_or(|failed| failed.elapsed() >= RETRY_INTERVAL);
            if !is_pending(target) || !is_due || !has_duty(&shared, &map) {
                continue;
            }
            if let Err(error) = mend(&shared, name).await
                && failures.insert(name.clone(), Instant::now()).is_none()
            {
                shared
                    .events
                    .record(BackupAction::KeyMissing { target: name.clone(), reason: error.message });
            }
        }
    }
}

fn has_duty(shared: &Shared, map: &ClusterMap) -> bool {
    hosts_up(map).first() == Some(&shared.host)
}

/// Adds the visible password to a target's repository, and records it in the map.
async fn mend(shared: &Arc<Shared>, name: &str) -> Result<(), ApiError> {
    let map = shared.wait_for_newest_map().await;
    let Some(old) = map.backup_targets.get(name).filter(|_| has_duty(shared, &map)) else { return Ok(()) };
    let password = Repository::new(shared, name, old).add_visible_password().await?;

    // The command replaces all settings, so it must keep those that a request has changed meanwhile.
    loop {
        let map = shared.wait_for_newest_map().await;
        let is_same = |it: &BackupTarget| it.location == old.location && it.password == old.password;
        let Some(latest) = map.backup_targets.get(name).filter(|it| is_same(it)) else { return Ok(()) };

        let new = BackupTarget {
            location: latest.location.clone(),
            password: password.clone(),
            credentials: latest.credentials.clone(),
            is_append_only: latest.is_append_only,
            bytes_per_second: latest.bytes_per_second,
            check_bytes: latest.check_bytes,
            repository: old.repository.clone(),
            ..BackupTarget::default()
        };
        let commands =
            vec![SingleCommand::Backup(BackupCommand::SetTarget { name: name.into(), new: new.into() })];
        match shared.control.propose(Command::AtVersion { version: map.version, commands }).await {
            Err(ProposeError::Rejected(CommandError::MapChanged)) => sleep(holdfast_host::RETRY_DELAY).await,
            Err(ProposeError::Rejected(error)) => return Err(holdfast_host::rejection::rejected(error)),
            // The next look shows whether the map has it.
            _ => return Ok(()),
        }
    }
}
