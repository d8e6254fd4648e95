//! `holdfast backup restore`.

use super::{TargetOption, describe};
use crate::failure::Failure;
use crate::{output, task, value};
use clap::Args;
use holdfast_api::backups::{LostRange, RESTORE_BACKUP, RestoreBackup, RestoreReport};
use holdfast_api::size::show;
use holdfast_api::snapshots::SubjectType;
use holdfast_api::{Client, ErrorKind};

/// Restore a backup as a new volume, as a new, stopped virtual machine, or in place
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast backup restore web
  holdfast backup restore 4f2a9c1e --as web-monday --network test
  holdfast backup restore web --disk web-2 --as old-data
  holdfast backup restore web --in-place

A virtual machine keeps its MAC addresses, UUID and cloud-init ID, unless the original still exists in this cluster.")]
pub struct Restore {
    /// ID from `holdfast backup ls`, or a name for its latest backup
    backup: String,
    /// Name of the object to create or overwrite [default: the name in the backup]
    #[arg(long = "as", value_name = "NAME", value_parser = value::name)]
    name: Option<String>,
    /// Pool for the volumes [default: each original's pool; outside `default` also its copies]
    #[arg(long, value_parser = value::name)]
    pool: Option<String>,
    /// Number of copies of each volume [default: 3, or the number of nodes if smaller]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
    copies: Option<u8>,
    /// Network for all interfaces [default: the networks that they had]
    #[arg(long, value_parser = value::name)]
    network: Option<String>,
    #[command(flatten)]
    target: TargetOption,
    /// Restore only the disk with this name, as a volume
    #[arg(long, conflicts_with_all = ["network", "new_identity"])]
    disk: Option<String>,
    /// Overwrite the existing disks, after taking a snapshot of them
    #[arg(long, conflicts_with_all = ["pool", "copies", "network", "new_identity"])]
    in_place: bool,
    /// Give the virtual machine new MAC addresses, a new UUID and a new cloud-init ID
    #[arg(long)]
    new_identity: bool,
    /// Write zeros for data that cannot be read, and list those ranges
    #[arg(long)]
    accept_loss: bool,
}

impl Restore {
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let Self { backup, name, pool, copies, network, target, disk, in_place, new_identity, accept_loss } =
            self;
        let backup = target.find(client, &backup, true).await?;
        let name = name.or(disk.clone()).unwrap_or(backup.name.clone());
        let mut text = format!("{} is restored as {name}.", describe(&backup));
        if in_place {
            text += " The snapshot `before-restore-...` has the former content.";
        }
        if backup.subject_type == SubjectType::Vm && disk.is_none() {
            text += &format!(" `holdfast vm start {name}` starts it.");
        }
        let request =
            RestoreBackup { name, pool, copies, network, new_identity, accept_loss, disk, in_place };
        let begun = client.send(&RESTORE_BACKUP, (backup.target, backup.id), &request).await?;
        let done = task::follow(client, begun.id, json).await.map_err(|failure| match failure {
            Failure::Api(error) if in_place && error.kind == ErrorKind::Refused => error
                .hint(
                    "a half-restored disk is read-only; restore again, or roll back to `before-restore-...`",
                )
                .into(),
            other => other,
        })?;
        let report: RestoreReport =
            done.result.clone().and_then(|result| serde_json::from_value(result).ok()).unwrap_or_default();
        if !report.excluded_disks.is_empty() {
            let names = output::printable(&report.excluded_disks.join(", "));
            text += &format!("\nThese disks were excluded from the backup, and are not restored: {names}.");
        }
        if report.lost_bytes > 0 {
            text += &format!("\n{} could not be read, and became zeros:", show(report.lost_bytes));
        }
        for LostRange { volume, offset, length } in report.lost {
            text += &format!("\n  volume {volume}: {length} bytes at offset {offset}");
        }
        output::done(json, &done, &text)
    }
}
