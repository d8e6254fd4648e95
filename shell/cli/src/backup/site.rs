//! `holdfast backup restore --all`, `holdfast backup adopt` and `holdfast backup describe`.

use super::TargetOption;
use super::consent::{Change, Consent};
use crate::failure::Failure;
use crate::global::Context;
use crate::{output, task, value};
use clap::Args;
use holdfast_api::site_restore::{
    ADOPT_BACKUPS, AdoptBackups, Adoption, DESCRIBE_SITE, PLAN_SITE_RESTORE, RESTORE_SITE, RestoreSite,
    SiteObject, SitePlan, SiteReport, SiteStep,
};
use holdfast_api::size::show;
use holdfast_api::tasks::{Task, TaskState};
use holdfast_api::{ApiError, Client, ErrorKind};
use holdfast_text::shell_word;
use serde_json::json;

/// The options of `backup restore` for a whole site.
#[derive(Args)]
#[command(next_help_heading = "Whole site")]
#[group(conflicts_with_all = ["backup", "name", "disk", "in_place", "new_identity"])]
pub struct SiteOptions {
    /// Restore the networks, pools, virtual machines, volumes and images that the target describes; repeat it to continue
    #[arg(long)]
    all: bool,
    /// Only show the plan, the space that it needs, and everything that is missing
    #[arg(long)]
    dry_run: bool,
    /// Start the virtual machines that ran; make sure that the old site is off
    #[arg(long)]
    start: bool,
    /// Drop the options of the last restore, which otherwise stay; bring back what was deleted here since
    #[arg(long)]
    afresh: bool,
    /// Leave out these virtual machines, volumes and images, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = value::name)]
    except: Vec<String>,
    /// Restore the site as it was before this time: '2026-12-20 03:12' in UTC, or an age such as 3d
    #[arg(long, value_name = "TIME", value_parser = value::since)]
    before: Option<u64>,
    /// Name or ID of the old cluster; needed only if the target describes several
    #[arg(long)]
    cluster: Option<String>,
}

fn plan_text(plan: &SitePlan) -> String {
    let row = |object: &SiteObject| {
        let step = match object.step {
            SiteStep::Restore => "restore",
            SiteStep::Restoring => "is being restored",
            SiteStep::Exists => "is here",
            SiteStep::Differs => "IS HERE FROM ANOTHER BACKUP",
            SiteStep::DeletedHere => "was deleted here",
            SiteStep::Excepted => "left out",
            SiteStep::NoBackup => "NO BACKUP",
            SiteStep::Deleted => "stays deleted",
        };
        [
            object.name.clone(),
            object.subject_type.command().into(),
            output::or_dash(object.priority),
            output::or_dash(object.priority.map(|_| if object.ran { "running" } else { "stopped" })),
            output::or_dash(object.backup_ms.map(output::time)),
            output::or_dash(object.backup_ms.map(|_| show(object.data_bytes))),
            step.into(),
        ]
    };

    let SitePlan { cluster, cluster_id, .. } = plan;
    let head = format!(
        "Cluster {cluster} ({cluster_id:.8}), as of its change at {}:",
        output::time(plan.described_ms)
    );
    let columns = ["NAME", "TYPE", "PRIORITY", "WAS", "BACKUP", "DATA", "PLAN"];
    let table = output::table_text(columns, plan.objects.iter().map(row).collect());

    let space = plan.space.iter().map(|it| {
        format!(
            "Pool {} needs up to {} for all copies, and has {} free.",
            it.pool,
            show(it.needed_bytes),
            show(it.free_bytes)
        )
    });

    let sections = [
        ("Options, which later runs keep unless you give --afresh", &options(&plan.request)),
        ("Space", &space.collect()),
        ("To be created", &plan.settings),
        ("Warnings", &plan.warnings),
        ("Obstacles", &plan.obstacles),
    ];
    let sections: String = sections.iter().map(|(title, lines)| section(title, lines)).collect();
    format!("{}\n\n{}\n{sections}", output::printable(&head), table.trim_end())
}

fn options(request: &RestoreSite) -> Vec<String> {
    let single = [
        request.before_ms.map(|ms| format!("--before {}", output::time(ms))),
        request.pool.as_ref().map(|pool| format!("--pool {pool}")),
        request.copies.map(|copies| format!("--copies {copies}")),
        (!request.except.is_empty()).then(|| format!("--except {}", request.except.join(","))),
    ];
    single
        .into_iter()
        .flatten()
        .chain(
            request
                .networks
                .iter()
                .map(|(old, new)| format!("--network {}", shell_word(&format!("{old}={new}")))),
        )
        .collect()
}

fn section(title: &str, lines: &[String]) -> String {
    let text: String = lines.iter().map(|line| format!("  {}\n", output::printable(line))).collect();
    if text.is_empty() { text } else { format!("\n{title}:\n{text}") }
}

impl SiteOptions {
    /// Restores a site. `shared` has the options that a single restore has too.
    pub(super) async fn run(
        self,
        context: &Context,
        client: &Client,
        target: &str,
        shared: RestoreSite,
    ) -> Result<(), Failure> {
        let json = context.json();
        let Self { start, afresh, except, before, cluster, .. } = self;
        let request = RestoreSite { start, afresh, except, before_ms: before, cluster, ..shared };

        let mut plan = client.send(&PLAN_SITE_RESTORE, target, &request).await?;
        for text in plan.warnings.iter_mut().chain(&mut plan.obstacles) {
            *text = context.flags.word(text);
        }

        if self.dry_run || !json {
            output::done(json, &plan, &plan_text(&plan))?;
        }
        if self.dry_run {
            if !plan.obstacles.is_empty() && !request.force {
                return Err(ApiError::new(ErrorKind::Refused, "the restore would be refused")
                    .hint("remove the obstacles, or add --force to restore as much as possible")
                    .into());
            }
            return if json {
                Ok(())
            } else {
                output::line("Nothing was changed. Omit --dry-run to restore.")
            };
        }

        let (task, report) =
            follow(client, client.send(&RESTORE_SITE, target, &request).await?.id, json).await?;

        let mut text = section("Failures", &report.failures) + &section("Lost data", &report.losses);
        let absent = plan.objects.iter().filter(|it| it.step == SiteStep::NoBackup).count();
        text += &format!(
            "\n{} of {} virtual machines, volumes and images are here.",
            report.restored, report.total
        );
        if absent > 0 {
            text += &format!(" The site had {absent} more without a backup in this target.");
        }
        let restores_vms_that_ran = plan
            .objects
            .iter()
            .any(|it| it.ran && matches!(it.step, SiteStep::Restore | SiteStep::Restoring));
        if start {
            text += &format!(
                "\nVirtual machines that were told to start: {}. `holdfast vm ls` shows them.",
                report.started
            );
        } else if restores_vms_that_ran {
            text += "\nNothing was started. Once the old site is off, repeat the command with --start.";
        }
        if !plan.adopted {
            text +=
                "\nThe site's backup policies are not active here. `holdfast backup adopt` takes them over.";
        }

        output::done(json, &json!({ "plan": plan, "task": task }), &text)?;
        task.error.map_or(Ok(()), |error| {
            Err(ApiError::new(ErrorKind::Refused, error)
                .hint("repeat the command to restore the rest")
                .into())
        })
    }
}

/// Shows the progress of a restore until it ends.
async fn follow(client: &Client, id: u64, quiet: bool) -> Result<(Task, SiteReport), Failure> {
    if !quiet {
        output::line(&format!(
            "Task {id} restores the site. It continues after Ctrl-C; `holdfast task cancel {id}` ends it."
        ))?;
    }

    let bar = output::progress(0, quiet);
    let mut last_restored = 0;
    loop {
        let task = task::poll(client, id).await?;
        let report: SiteReport =
            task.result.clone().and_then(|it| serde_json::from_value(it).ok()).unwrap_or_default();
        if task.state != TaskState::Running {
            bar.finish_and_clear();
            return Ok((task, report));
        }

        let count = format!("{} of {} restored", report.restored, report.total);
        let has_advanced = report.restored != last_restored;
        last_restored = report.restored;
        if has_advanced && bar.is_hidden() && !quiet {
            output::line(&count)?;
        }
        if let Some(progress) = task.progress {
            bar.set_message(count);
            bar.set_length(progress.total_bytes);
            bar.set_position(progress.done_bytes);
        }
    }
}

/// Take over the backups and the policies of the cluster that this one replaces
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast backup adopt --dry-run
  holdfast backup adopt --target offsite

Run it after `holdfast backup restore --all`, once the old site is off for good. Backups start at once, and the old
ones expire as the policies say.")]
pub struct Adopt {
    /// Adopt although objects here came from older backups, or this cluster has another policy of the same name
    #[arg(long)]
    force: bool,
    /// Name or ID of the old cluster; needed only if the target describes several
    #[arg(long)]
    cluster: Option<String>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    target: TargetOption,
}

impl Change for Adoption {
    fn losses(&mut self) -> &mut Vec<String> {
        &mut self.losses
    }
}

impl Adopt {
    pub(super) fn run(self, context: &Context, client: &Client) -> Result<(), Failure> {
        let target = context.block_on(async { Ok(self.target.one(client).await?) })?;
        let request = AdoptBackups { cluster: self.cluster, force: self.force };
        let text = |done: &Adoption| {
            if let Some(task) = done.task {
                let hint = "the backups are adopted, but the old site cannot see that until `holdfast backup describe` succeeds";
                context.block_on(super::report::<()>(client, task, context.json(), hint))?;
            }
            let policies = if done.policies.is_empty() { "none".into() } else { done.policies.join(", ") };
            Ok(output::printable(&format!(
                "Target {target} is taken over from cluster {}. Added policies: {policies}. `holdfast backup status` shows what is covered.",
                done.cluster
            )))
        };
        self.consent.change(context, &target, |context| context.send(&ADOPT_BACKUPS, &target, &request), text)
    }
}

pub(super) async fn describe(client: &Client, target: TargetOption, json: bool) -> Result<(), Failure> {
    let target = target.one(client).await?;
    let done = task::follow(client, client.ask(&DESCRIBE_SITE, &target).await?.id, json).await?;
    output::done(json, &done, &format!("Backup target {target} has the current description of the cluster."))
}
