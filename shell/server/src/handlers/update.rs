//! API handlers for the update of the hosts. They only record the request; the leader takes the steps.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::update::{
    CANCEL_UPDATE, RESUME_UPDATE, ResumeUpdate, UPDATE, UPDATE_CLUSTER, UpdateCluster, UpdateReboot,
    UpdateStatus,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Command, RebootPolicy, UpdateCommand, UpdatePhase, UpdateTerms};
use holdfast_control::update::{preview, status};
use holdfast_control::{defaults, unix_seconds};
use holdfast_events::UpdateEvent;
use holdfast_health::{update_delay, warnings_before_update};
use std::ops::RangeInclusive;

/// The possible times for a reboot. They also limit the time for which a dead host's copies are not rebuilt.
const BOOT_SECONDS: RangeInclusive<u64> = 60..=4 * 3600;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&UPDATE, |ask| ask.host.update_status())
        .on(&UPDATE_CLUSTER, |ask| ask.host.update_cluster(ask.body))
        .on(&RESUME_UPDATE, |ask| ask.host.resume_update(ask.body))
        .on(&CANCEL_UPDATE, |ask| ask.host.cancel_update())
}

impl Context {
    async fn update_status(self) -> Result<UpdateStatus, ApiError> {
        // `holdfast status` asks this too, so it must not wait for a majority.
        Ok(status(&self.shared.map()))
    }

    async fn update_cluster(self, request: UpdateCluster) -> Result<UpdateStatus, ApiError> {
        let boot_seconds = request.boot_timeout_seconds.unwrap_or(defaults::REBOOT_SECONDS);
        if !BOOT_SECONDS.contains(&boot_seconds) {
            let error = ApiError::new(
                ErrorKind::Invalid,
                format!("a boot timeout of {boot_seconds} s is not possible"),
            );
            let hint = format!("choose {} to {} s", BOOT_SECONDS.start(), BOOT_SECONDS.end());
            return Err(error.field("boot_timeout_seconds").hint(hint));
        }
        let (map, mut hosts) = (self.confirmed_map().await?, Vec::new());
        for name in &request.hosts {
            let host = self.find_host(name)?;
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        let includes_maintenance = !hosts.is_empty();
        if hosts.is_empty() {
            hosts.extend(map.members().map(|host| host.id));
            // This host comes last, so that the caller can watch for as long as possible.
            hosts.sort_by_key(|host| *host == self.shared.host);
        }
        let problems = self.services.findings.problems(&self.shared, &map, None);
        let terms = UpdateTerms {
            includes_maintenance,
            reboot: match request.reboot {
                UpdateReboot::IfNeeded => RebootPolicy::IfNeeded,
                UpdateReboot::Always => RebootPolicy::Always,
                UpdateReboot::Never => RebootPolicy::Never,
            },
            boot_seconds,
            allows_downtime: request.allow_downtime,
            known_warnings: warnings_before_update(&problems),
        };
        let event = UpdateEvent::Requested { hosts: hosts.len(), allows_downtime: terms.allows_downtime };
        let (number, now) = (map.update.number + 1, unix_seconds());
        self.propose(Command::Update(UpdateCommand::Begin { number, hosts, terms: terms.into(), now }))
            .await?;
        self.audit(event);
        if self.caller().dry_run {
            let map = self.newest_map().await;
            return Ok(preview(&self.shared, &map, update_delay(&map, &problems)).await);
        }
        self.changed_update().await
    }

    async fn resume_update(self, ResumeUpdate { skip_host }: ResumeUpdate) -> Result<UpdateStatus, ApiError> {
        let update = self.confirmed_map().await?.update.clone();
        match (update.phase, update.turn()) {
            (UpdatePhase::Running, _) if !skip_host => {}
            (UpdatePhase::Stopped, Some(turn)) => {
                let command = UpdateCommand::Resume { attempt: update.attempt, skips_host: skip_host };
                self.propose(Command::Update(command)).await?;
                self.audit(UpdateEvent::Resumed { host: turn.host, skips_host: skip_host });
            }
            _ => {
                let error = ApiError::new(ErrorKind::Refused, "no update has stopped");
                return Err(error.hint("`holdfast cluster update --status` shows the last one"));
            }
        }
        self.changed_update().await
    }

    async fn cancel_update(self) -> Result<UpdateStatus, ApiError> {
        let update = self.confirmed_map().await?.update.clone();
        if update.is_open() {
            self.propose(Command::Update(UpdateCommand::Cancel { number: update.number })).await?;
            self.audit(UpdateEvent::Cancelled);
        }
        self.changed_update().await
    }

    /// Returns the status after a change. A stale map would pass the previous update's result off as the new one's.
    async fn changed_update(self) -> Result<UpdateStatus, ApiError> {
        self.confirmed_map().await.map(|map| status(&map)).map_err(|_| {
            ApiError::new(
                ErrorKind::Unknown,
                "the request was accepted, but this host cannot read its result",
            )
            .hint("`holdfast cluster update --status` shows it")
        })
    }
}
