//! `holdfast cluster`.

mod shutdown;
pub mod update;

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, task, value};
use clap::Subcommand;
use holdfast_api::cluster_settings::{
    CHANGE_CLUSTER_SETTINGS, CLUSTER_SETTINGS, ChangeClusterSettings, ClusterSettings,
};
use holdfast_api::cluster_test::{TEST_CLUSTER, TestCluster, TestReport, TestRow, Verdict};
use holdfast_api::shutdown::RESUME_CLUSTER;
use holdfast_api::tasks::{CANCEL_TASK, Task, TaskState};
use holdfast_api::{ApiError, Client, ErrorKind};
use holdfast_settings::Rate;
use std::io::Write;

/// Act on the cluster as a whole
#[derive(Subcommand)]
pub enum Cluster {
    /// Show the settings of the cluster
    #[command(after_help = "Examples:
  holdfast cluster show")]
    Show,
    /// Limit the network traffic of live migrations
    #[command(after_help = "Examples:
  holdfast cluster set --migration-rate 4G
  holdfast cluster set --migration-rate auto

The limit also applies to migrations in progress.")]
    Set {
        /// Bits per second for all migrations from or to one host, or `auto` for half of its link's speed
        #[arg(long, value_name = "RATE", value_parser = migration_rate)]
        migration_rate: u64,
    },
    /// Prove hosts, disks, links, live migration, rollback and notifications on your hardware
    #[command(after_help = "Examples:
  holdfast cluster test debian-13
  holdfast --json cluster test debian-13 | jq '.rows[] | select(.verdict != \"ok\")'

The test takes a few minutes. It touches no existing VM, and deletes its temporary VM and volumes, also if
you interrupt it. The exit code is 1 if a check failed.")]
    Test {
        /// Image from `holdfast image ls` for the temporary VM, which gets no network
        #[arg(value_parser = value::name)]
        image: String,
        /// Memory of the temporary VM [default: $memory]
        #[arg(long, value_parser = value::memory)]
        memory: Option<u64>,
        /// Boot the image with UEFI instead of BIOS
        #[arg(long)]
        uefi: bool,
    },
    /// Shut down all VMs in reverse start order, and then stop all daemons, within a deadline
    #[command(after_help = "Examples:
  holdfast cluster shutdown --dry-run
  holdfast cluster shutdown --deadline 4m

The shutdown continues if you interrupt the command, and needs no majority. When the hosts are back, the VMs
that ran start again on their hosts. `holdfast cluster resume` cancels it. The hosts stay on.")]
    Shutdown(shutdown::Shutdown),
    /// Cancel a shutdown, or start the VMs after one without waiting for missing hosts
    #[command(after_help = "Examples:
  holdfast cluster resume")]
    Resume,
    /// Install the updates of each host, one host after the other, and reboot those that need it
    #[command(after_help = "Examples:
  holdfast cluster update --dry-run
  holdfast cluster update
  holdfast cluster update --host beta --reboot always
  holdfast cluster update --resume

Each host uses its own apt sources. Its VMs migrate away before a reboot, and return afterwards. The update
stops at the first failure. It continues if you interrupt the command.")]
    Update(update::Update),
    /// Turn on the formats and abilities of a new version of Holdfast, which ends all downgrades
    #[command(after_help = "Examples:
  holdfast cluster confirm-upgrade --dry-run
  holdfast cluster confirm-upgrade

Every host must run the new version. Until the confirmation, any host can go back to the earlier one.")]
    ConfirmUpgrade {
        /// Check the hosts and list the abilities that wait, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
}

impl Cluster {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let request = match self {
            Cluster::Show => return show_settings(context, context.ask(&CLUSTER_SETTINGS, ())?),
            Cluster::Set { migration_rate } => {
                let change = ChangeClusterSettings { migration_rate };
                return show_settings(context, context.send(&CHANGE_CLUSTER_SETTINGS, (), &change)?);
            }
            Cluster::Test { image, memory, uefi } => TestCluster { image, memory, uefi },
            Cluster::Shutdown(shutdown) => return shutdown.run(context),
            Cluster::Update(update) => return update.run(context),
            Cluster::ConfirmUpgrade { dry_run } => return update::confirm_upgrade(context, dry_run),
            Cluster::Resume => {
                let text = "The cluster is in service. VMs that a shutdown has stopped start again.";
                return output::done(context.json(), &context.ask(&RESUME_CLUSTER, ())?, text);
            }
        };

        let client = context.client()?;
        let id = context.send(&TEST_CLUSTER, (), &request)?.id;
        let task = context.block_on(async {
            tokio::select! {
                task = follow(&client, id, context.json()) => task,
                Ok(()) = tokio::signal::ctrl_c() => Ok(client.ask(&CANCEL_TASK, id).await?),
            }
        })?;
        show(context, report_of(&task).unwrap_or_default(), task.error)
    }
}

fn migration_rate(text: &str) -> Result<u64, String> {
    match text {
        "auto" => Ok(0),
        _ => text.parse().map(Rate::bits_per_second).map_err(|error| format!("{error}, or `auto`")),
    }
}

fn show_settings(context: &Context, settings: ClusterSettings) -> Result<(), Failure> {
    let rate = settings.migration_rate.and_then(|bits| Rate::try_from(bits).ok());
    let rate =
        rate.map_or("half of its link's speed, if its network card reports one".into(), |it| it.to_string());
    output::done(context.json(), &settings, &format!("The migrations of each host are limited to {rate}."))
}

/// Prints the report of a test that has ended, and fails unless the cluster has passed.
pub fn show(context: &Context, report: TestReport, error: Option<String>) -> Result<(), Failure> {
    output::done(context.json(), &report, &text(&report))?;
    let (what, next) = match error {
        Some(error) => (format!("the test did not end: {error}"), "its temporary VM and volumes are deleted"),
        None if report.rows.iter().any(|row| row.verdict == Verdict::Failed) => {
            ("the cluster did not pass its test".into(), "take the next steps, and test again")
        }
        None => return Ok(()),
    };
    Err(ApiError::new(ErrorKind::Refused, what).hint(next).into())
}

/// Returns the report of a cluster test, or `None` unless the task is a test that has begun.
pub fn report_of(task: &Task) -> Option<TestReport> {
    task.result.clone().and_then(|result| serde_json::from_value(result).ok())
}

/// Prints each step to standard error, until the task has ended.
async fn follow(client: &Client, id: u64, quiet: bool) -> Result<Task, Failure> {
    let mut shown = String::new();
    loop {
        let task = task::poll(client, id).await?;
        if task.state != TaskState::Running {
            return Ok(task);
        }
        if let Some(step) =
            report_of(&task).and_then(|report| report.step).filter(|step| !quiet && *step != shown)
        {
            writeln!(std::io::stderr(), "Task {id} is {}.", output::printable(&step))
                .map_err(Failure::Output)?;
            shown = step;
        }
    }
}

fn text(report: &TestReport) -> String {
    let row = |TestRow { check, subject, verdict, result, advice }| {
        [
            check,
            subject,
            output::api_name(&verdict),
            result,
            if advice.is_empty() { "none".into() } else { advice },
        ]
    };
    let table = output::table_text(
        ["CHECK", "SUBJECT", "VERDICT", "RESULT", "NEXT STEP"],
        report.rows.iter().cloned().map(row).collect(),
    );
    let [ok, warnings, failed, skipped] = [Verdict::Ok, Verdict::Warning, Verdict::Failed, Verdict::Skipped]
        .map(|verdict| report.rows.iter().filter(|row| row.verdict == verdict).count());
    format!("{table}\n\n{ok} ok, {warnings} with a warning, {failed} failed, {skipped} skipped")
}
