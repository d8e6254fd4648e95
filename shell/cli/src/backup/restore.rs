//! `holdfast backup restore`.

use super::{TargetOption, describe};
use crate::failure::Failure;
use crate::global::Context;
use crate::{output, task, value};
use clap::Args;
use holdfast_api::backups::{RESTORE_BACKUP, RestoreBackup, RestoreReport};
use holdfast_api::site_restore::RestoreSite;
use holdfast_api::size::show;
use holdfast_api::snapshots::SubjectType;
use holdfast_api::{ApiError, Client, ErrorKind};

/// Restore a backup as a new volume or image, as a new, stopped virtual machine, or in place; or restore a whole site
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast backup restore web
  holdfast backup restore 4f2a9c1e --as web-monday --network test
  holdfast backup restore firewall --network office=lan --network dmz=outer
  holdfast backup restore web --disk web-2 --as old-data
  holdfast backup restore web --in-place
  holdfast backup restore --all --dry-run

A virtual machine keeps its MAC addresses, UUID and cloud-init ID, unless the original still exists in this cluster.")]
pub struct Restore {
    /// ID from `holdfast backup ls`, or a name for its latest backup
    #[arg(required_unless_present = "all")]
    backup: Option<String>,
    /// Name of the object to create or overwrite [default: that of the original]
    #[arg(long = "as", value_name = "NAME", value_parser = value::name)]
    name: Option<String>,
    /// Pool for the volumes [default: each original's pool; outside `default` also its copies]
    #[arg(long, value_parser = value::name)]
    pool: Option<String>,
    /// Number of copies of each volume [default: $copies]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
    copies: Option<u8>,
    /// Use network NEW in place of OLD; repeat it for several. NEW alone is for a machine with one network
    #[arg(long, value_name = "[OLD=]NEW", value_parser = value::replacement)]
    network: Vec<value::Replacement>,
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
    /// Write zeros for data that cannot be read or that the backup lacks, and list those ranges
    #[arg(long)]
    accept_loss: bool,
    /// Restore even if retention then deletes backups; in place, even if initiators are connected or a host does not answer;
    /// with --all, as much as possible despite obstacles
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    site: super::site::SiteOptions,
}

/// Returns a line for each part of the original that the restored object `name` lacks.
fn omissions(report: &RestoreReport, name: &str) -> Vec<String> {
    let disks = [
        (
            "These disks were excluded from the backup, so their content is not restored",
            &report.excluded_disks,
        ),
        ("These empty disks are in their slots, and need new file systems", &report.empty_disks),
    ];
    let disks = disks
        .iter()
        .filter(|(_, all)| !all.is_empty())
        .map(|(what, all)| format!("{what}: {}.", all.join(", ")));
    let cdroms = report.missing_cdroms.iter().map(|image| {
        format!(
            "The CD-ROM {image} is left out, because this cluster lacks that image. Add the image, \
             and insert it with `holdfast vm set {name} --cdrom IMAGE`."
        )
    });
    disks.chain(cdroms).map(|line| output::printable(&line)).collect()
}

impl Restore {
    /// Restores a backup, and waits for the task. If no backup is named, restores the whole site, which is everything that
    /// a cluster has backed up.
    pub(super) async fn run(self, context: &Context, client: &Client) -> Result<(), Failure> {
        let json = context.json();
        let Self { name, pool, copies, disk, in_place, new_identity, accept_loss, force, .. } = self;

        // `--network` takes at most one plain name, and any number of `OLD=NEW` pairs.
        let (mut plain, networks) = value::separate(self.network, "network", 1)?;
        let network = plain.pop();

        let Some(backup) = self.backup else {
            if let Some(new) = network {
                let what = format!("network {new} would join all networks of the site");
                return Err(ApiError::new(ErrorKind::Invalid, what).hint("give --network OLD=NEW").into());
            }
            let shared = RestoreSite { networks, pool, copies, accept_loss, force, ..RestoreSite::default() };
            return self.site.run(context, client, &self.target.one(client).await?, shared).await;
        };

        let asked = backup;
        let backup = self.target.find_to_read(client, &asked, disk.as_ref()).await?;
        if in_place && name.is_none() && backup.name_reused && super::has_name(&backup, &asked) {
            let noun = backup.subject_type.object_type();
            let what = format!("the backups named {} belong to an earlier {noun}", backup.name);
            return Err(ApiError::new(ErrorKind::Conflict, what)
                .hint(match backup.subject_type {
                    SubjectType::Vm => "to overwrite that machine, give the backup's ID",
                    _ => "restore it as a new object, or name the volume to overwrite with `name`",
                })
                .into());
        }

        let what = describe(&backup);
        let is_vm = backup.subject_type == SubjectType::Vm && disk.is_none();
        if !json {
            let disks = if is_vm && !backup.disks.is_empty() {
                format!(" Its disks: {}.", backup.disks.join(", "))
            } else {
                String::new()
            };
            output::line(&output::printable(&format!(
                "{what} in target {} is chosen.{disks}",
                backup.target
            )))?;
        }

        // The host finds the original of a restore in place, because another object may have its name now.
        let default_name = if in_place { None } else { Some(disk.clone().unwrap_or(backup.name)) };
        let name = name.or(default_name);
        let request = RestoreBackup {
            name,
            pool,
            copies,
            network,
            networks,
            new_identity,
            accept_loss,
            disk,
            in_place,
            force,
        };

        let begun = client.send(&RESTORE_BACKUP, (backup.target, backup.id), &request).await?;
        output::warnings(&begun.warnings)?;
        let done = task::follow(client, begun.id, json).await.map_err(|failure| match failure {
            Failure::Api(error) if in_place && error.kind == ErrorKind::Refused => {
                error.hint("remove the cause, and restore again").into()
            }
            other => other,
        })?;

        let report: RestoreReport =
            done.result.clone().and_then(|result| serde_json::from_value(result).ok()).unwrap_or_default();
        let name = report.name.clone().or(request.name).unwrap_or_default();

        output::done(json, &done, &restored_text(&what, &name, is_vm, &report))
    }
}

/// Describes the result of restoring the backup `what` as the object `name`.
fn restored_text(what: &str, name: &str, is_vm: bool, report: &RestoreReport) -> String {
    let mut text = format!("{what} is restored as {name}.");
    if let Some(snapshot) = &report.snapshot {
        text += &format!(" The snapshot {snapshot} has the former content.");
    }
    if is_vm {
        text += &format!(" `holdfast vm start {name}` starts it.");
    }

    match report.plans.as_deref() {
        Some([]) => text += "\nNo policy backs it up; see `holdfast backup policy`.",
        Some(plans) => text += &format!("\nIt is backed up by {}.", plans.join(", ")),
        None => {}
    }

    for line in omissions(report, name) {
        text += &format!("\n{line}");
    }
    if report.lost_bytes > 0 {
        text += &format!("\n{} could not be read, and became zeros:", show(report.lost_bytes));
    }
    text += &crate::volume::lost_text(&report.lost);
    text
}
