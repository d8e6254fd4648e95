//! `holdfast backup rehearse`, `holdfast backup screen`, and the options of a policy for rehearsals.

use super::{TargetOption, report};
use crate::failure::Failure;
use crate::{output, value};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use holdfast_api::rehearsals::{
    self as api, REHEARSAL_SCREEN, REHEARSE, Rehearsal, RehearsalPlan, RehearsalStatus,
};
use holdfast_api::{ApiError, Client, ErrorKind};
use std::{io, path::PathBuf, time::Duration};

/// Prove the last backup of a virtual machine: boot a temporary copy without a network
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast backup rehearse web
  holdfast backup rehearse erp --wait 15m --target offsite

`holdfast backup policy set nightly --rehearse weekly` does this regularly.")]
pub struct Rehearse {
    /// Name of the virtual machine
    #[arg(value_parser = value::name)]
    vm: String,
    /// Time that the guest gets to boot [default: that of its policy, or $boot_time]
    #[arg(long, value_name = "TIME", value_parser = value::duration)]
    wait: Option<Duration>,
    #[command(flatten)]
    target: TargetOption,
}

impl Rehearse {
    pub async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let vm = self.vm;
        let target = self.target.one(client).await?;
        let request = api::Rehearse { wait_seconds: self.wait.map(|wait| wait.as_secs()) };
        let task = client.send(&REHEARSE, (vm.clone(), target.clone()), &request).await?;

        let look = format!("`holdfast backup screen {vm} {vm}.png --target {target}` saves the last screen");
        let done: Rehearsal =
            report(client, task.id, json, &format!("the copy is removed; if its guest ran, {look}")).await?;

        let time = output::time(done.backup_ms);
        let restore = done.restore_seconds;
        let boot = done.boot_seconds;
        let seen = match done.confirmed {
            true => format!("Its guest agent answered after {boot} s."),
            false => format!(
                "It began to load a system and ran for {boot} s, but no guest agent confirms the boot; {look}."
            ),
        };
        output::done(
            json,
            &done,
            &format!(
                "The backup of {vm} from {time} was restored in {restore} s. {seen} The copy is removed."
            ),
        )
    }
}

/// Save the picture of the screen from a virtual machine's last rehearsal
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast backup screen web web.png")]
pub struct Screen {
    /// Name of the virtual machine
    #[arg(value_parser = value::name)]
    vm: String,
    /// The PNG file to write
    file: PathBuf,
    #[command(flatten)]
    target: TargetOption,
}

impl Screen {
    pub async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let screen = client.ask(&REHEARSAL_SCREEN, (self.vm, self.target.one(client).await?)).await?;
        let png = STANDARD.decode(screen.base64).map_err(io::Error::other);
        let file = self.file.display().to_string();
        png.and_then(|png| std::fs::write(&self.file, png)).map_err(|error| {
            ApiError::new(ErrorKind::Invalid, format!("cannot write {file}: {error}"))
                .hint("choose another file")
        })?;
        output::done(json, &serde_json::json!({ "file": file }), &format!("The screen is saved in {file}."))
    }
}

/// The options of a policy for rehearsals.
#[derive(Args, Clone, Copy)]
pub struct PlanOptions {
    /// Boot each virtual machine from its last backup: daily, weekly, monthly, an interval such as 14d, or off
    #[arg(long, value_name = "WHEN", value_parser = interval)]
    rehearse: Option<Duration>,
    /// With --rehearse: time that a guest gets to boot [default: $boot_time]
    #[arg(long, value_name = "TIME", value_parser = value::duration, requires = "rehearse")]
    rehearse_wait: Option<Duration>,
}

/// Parses the interval of rehearsals. Zero turns them off.
fn interval(text: &str) -> Result<Duration, &'static str> {
    let text = match text {
        "off" => return Ok(Duration::ZERO),
        "daily" => "1d",
        "weekly" => "7d",
        "monthly" => "30d",
        other => other,
    };
    value::duration(text).map_err(|_| "give daily, weekly, monthly, an interval such as 14d, or off")
}

impl PlanOptions {
    pub fn applied_to(self, old: Option<RehearsalPlan>) -> Option<RehearsalPlan> {
        let Some(every) = self.rehearse else { return old };
        let wait_seconds =
            self.rehearse_wait.map(|wait| wait.as_secs()).or(old.and_then(|old| old.wait_seconds));
        (!every.is_zero()).then_some(RehearsalPlan { every_seconds: every.as_secs(), wait_seconds })
    }
}

/// Returns the words that follow the schedule of a policy.
pub fn plan_text(plan: Option<RehearsalPlan>) -> String {
    plan.map(|plan| format!(", and rehearses every {}", value::duration_text(plan.every_seconds)))
        .unwrap_or_default()
}

/// Says when a VM last booted from its backup.
pub fn booted_text(status: &RehearsalStatus) -> String {
    let Some(passed) = &status.passed else { return output::or_dash(status.planned.then_some("not yet")) };
    let how = match passed.confirmed {
        true => format!("in {} s", passed.restore_seconds + passed.boot_seconds),
        false => "unconfirmed".into(),
    };
    format!("{} ({how})", output::time(passed.ended_ms))
}

pub fn errors(status: &RehearsalStatus) -> impl Iterator<Item = String> {
    let failed =
        status.last.iter().flat_map(|last| &last.error).map(|error| format!("rehearsal failed: {error}"));
    failed.chain(status.postponed.iter().map(|error| format!("rehearsal unfinished: {error}")))
}
