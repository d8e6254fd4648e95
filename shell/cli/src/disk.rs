//! `holdfast disk`.

use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::{output, value};
use clap::Subcommand;
use holdfast_api::disk_spec::{DiskSpec, DiskSpecError};
use holdfast_api::disks::{
    self, ADD_DISK, AddDisk, DISK, DISKS, DiskState, EVACUATE_DISK, LOSE_DISK, REMOVE_DISK, SetEvacuation,
};
use holdfast_api::hosts::{DeclareLost, HOSTS};
use holdfast_api::size::show;

/// Add, remove and inspect disks
#[derive(Subcommand)]
pub enum Disk {
    /// Add a disk to the local host, or to the host selected with --connect
    #[command(after_help = "Examples:
  holdfast disk add /dev/sdc
  holdfast disk add /srv/disk1:100G --pool default

If the device or file is a missing disk of this host, the host takes it back with its data.")]
    Add {
        /// A block device, or a file and the size to create it with
        #[arg(value_name = "PATH[:SIZE]", value_parser = disk)]
        disk: DiskSpec,
        /// Pool to add the disk to
        #[arg(long, value_parser = value::name)]
        pool: Option<String>,
        /// Destroy any existing data on the disk
        #[arg(long)]
        wipe_disk: bool,
    },
    /// Move all copies off a working disk, so that it can be removed
    #[command(after_help = "Examples:
  holdfast disk evacuate 3fa2
  holdfast disk evacuate /dev/sdb --cancel

The disk keeps serving and receives no new copies. Each copy is rebuilt on another disk before it
is dropped, so no volume has fewer copies meanwhile. The command returns at once. When
`holdfast disk ls` shows the disk as evacuated, remove it with `holdfast disk rm`.")]
    Evacuate {
        /// Disk ID, ID prefix or path
        disk: String,
        /// Stop the evacuation and use the disk normally again; a failing disk is then never evacuated
        /// automatically
        #[arg(long)]
        cancel: bool,
        /// Check whether other disks can take the copies, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Declare an out-of-service disk permanently lost
    #[command(after_help = "Examples:
  holdfast disk lost 3fa2
  holdfast disk lost /dev/sdb --accept-loss

Use this for a disk that is failed, missing, silent or slow, that has a damaged copy, whose key is
lost, or whose host does not answer. If the disk comes back, it starts empty. While a volume still
needs its data, it is left unchanged instead, and `holdfast disk add PATH` takes it back.

The command refuses if a segment would have too few in-sync copies left, because its last writes
may exist nowhere else. With --accept-loss, that segment waits for `holdfast volume salvage`.")]
    Lost {
        /// Disk ID, ID prefix or path
        disk: String,
        /// Proceed even if this disk may hold the only copy of acknowledged writes
        #[arg(long)]
        accept_loss: bool,
        /// Check whether the command would succeed, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove an evacuated or permanently lost disk from the cluster
    #[command(after_help = "Examples:
  holdfast disk rm 3fa2
  holdfast disk rm /dev/sdb

The disk must be evacuated, failed or missing, or its host must be down. Its copies must already be
on other disks, so no data is lost. A removed disk is not opened if it comes back.")]
    Rm {
        /// Disk ID, ID prefix or path
        disk: String,
    },
    /// List the disks of all hosts
    #[command(after_help = "Examples:
  holdfast disk ls
  holdfast --json disk ls | jq '.[] | select(.state != \"ok\")'")]
    Ls,
    /// Show one disk
    #[command(after_help = "Examples:
  holdfast disk show 3fa2
  holdfast disk show /dev/sdb")]
    Show {
        /// Disk ID, ID prefix or path
        disk: String,
    },
}

fn disk(text: &str) -> Result<DiskSpec, String> {
    text.parse().map_err(|e: DiskSpecError| e.to_string())
}

impl Disk {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Disk::Add { disk, pool, wipe_disk } => {
                context.require_specific_host()?;
                let path = std::path::absolute(&disk.path)
                    .map_err(|source| Failure::File { path: disk.path.clone(), source })?;
                let path = path.display().to_string();
                let request = AddDisk { path, size: disk.size, pool, wipe: wipe_disk };
                let disk = context.about(&request.path, "").send(&ADD_DISK, (), &request)?;

                if context.json() {
                    return output::json(&disk);
                }
                let has_data = disk.free < disk.size && disk.copies > 0;
                let outcome = if has_data { "is back with its data" } else { "is added" };
                output::line(&format!(
                    "Disk {} {outcome}: {} in pool {}.",
                    disk.id,
                    show(disk.size),
                    disk.pool
                ))
            }

            Disk::Evacuate { disk, cancel, dry_run } => {
                let disk =
                    context.dry_run(dry_run).send(&EVACUATE_DISK, &disk, &SetEvacuation { on: !cancel })?;
                output::done(
                    context.json(),
                    &disk,
                    &(evacuation_text(&disk, dry_run) + &unmovable_text(context, &disk)),
                )
            }

            Disk::Lost { disk, accept_loss, dry_run } => {
                let done = context.dry_run(dry_run).send(&LOSE_DISK, &disk, &DeclareLost { accept_loss })?;
                let what = if dry_run {
                    let losses: String = done.losses.iter().map(|loss| format!("{loss} ")).collect();
                    format!("would be marked as lost. {losses}Nothing was changed")
                } else {
                    "is marked as lost".into()
                };
                output::done(context.json(), &done, &format!("Disk {disk} {what}."))
            }

            Disk::Rm { disk } => {
                let done = context.ask(&REMOVE_DISK, &disk)?;
                output::done(context.json(), &done, &format!("Disk {disk} is removed."))
            }

            Disk::Ls => {
                let disks = context.all_pages(&DISKS, ())?;
                if context.json() {
                    return output::json(&disks);
                }
                output::table(
                    COLUMNS,
                    rows(&disks, &context.host_names()?),
                    "No disks; `holdfast disk add PATH` adds one.",
                )
            }

            Disk::Show { disk } => {
                let disk = context.ask(&DISK, &disk)?;
                if context.json() {
                    return output::json(&disk);
                }
                output::line(&(text(&disk, &context.host_names()?) + &unmovable_text(context, &disk)))
            }
        }
    }
}

fn evacuation_text(d: &disks::Disk, dry_run: bool) -> String {
    let id = &d.id;
    let copies = d.copies;
    let outcome = match (d.evacuation, dry_run) {
        (None, true) => "would accept new copies. Nothing was changed.".to_owned(),
        (None, false) => "is not being evacuated, and accepts new copies.".to_owned(),
        (Some(_), true) => format!("would be evacuated; copies to move: {copies}. Nothing was changed."),
        (Some(_), false) if copies == 0 => format!("is evacuated. Remove it with `holdfast disk rm {id}`."),
        (Some(_), false) => {
            format!("is being evacuated; copies to move: {copies}. `holdfast disk ls` shows the progress.")
        }
    };
    format!("Disk {id} {outcome}")
}

/// Returns a line that explains why an evacuation cannot finish, or nothing if it can.
fn unmovable_text(context: &Context, d: &disks::Disk) -> String {
    let Some(evacuation) = d.evacuation.filter(|e| e.unmovable_copies > 0) else { return String::new() };
    if let Some(domain) = confining_domain(context, d) {
        return confined_text(evacuation, &d.pool, &domain);
    }

    format!(
        "\nNo other disk can take {} of its copies. {} A copy needs a disk \
         in pool {}, on the same host or on a running host without a copy of its segment. Free space on such a disk, or \
         add one with `holdfast disk add`; the evacuation then continues by itself.",
        evacuation.unmovable_copies,
        space_text(evacuation.unmovable_bytes, evacuation.available_bytes),
        d.pool
    )
}

/// Returns the disk's failure domain, if the cluster spreads over domains.
fn confining_domain(context: &Context, d: &disks::Disk) -> Option<String> {
    crate::domain::promise_if_spreading(context)?;
    context.all_pages(&HOSTS, ()).ok()?.into_iter().find(|host| host.id == d.host)?.failure_domain
}

/// Explains why copies cannot leave a disk in `domain`. The disks of other domains may well have space.
fn confined_text(evacuation: disks::Evacuation, pool: &str, domain: &str) -> String {
    let figures = match evacuation.available_bytes {
        0 => String::new(),
        available => format!(" {}", space_text(evacuation.unmovable_bytes, available)),
    };
    format!(
        "\nNo other disk can take {} of its copies. Copies are kept apart by failure domain, so these need another disk \
         of pool {pool} in {domain}, or in a domain without a copy of their segments.{figures} Add such a disk with \
         `holdfast disk add`, or free space on one; the evacuation then continues by itself.",
        evacuation.unmovable_copies
    )
}

/// Returns the figures of copies that cannot move. Hosts do not report small sizes, so zero does not mean empty.
fn space_text(held: u64, available: u64) -> String {
    let room = match available {
        0 => "No suitable disk has space left.".to_owned(),
        bytes => format!("The roomiest suitable disk has {} available.", show(bytes)),
    };
    match held {
        0 => room,
        bytes => format!("They hold about {}. {room}", show(bytes)),
    }
}

pub const COLUMNS: [&str; 9] =
    ["DISK", "HOST", "STATE", "POOL", "SIZE", "FREE", "COPIES", "ENCRYPTED", "PATH"];

pub fn rows(disks: &[disks::Disk], names: &HostNames) -> Vec<[String; 9]> {
    let row = |d: &disks::Disk| {
        let known = |text: String| output::or_dash((d.state != DiskState::Preparing).then_some(text));
        let id = known(d.id.chars().take(8).collect());
        let [size, free, copies] = [show(d.size), show(d.free), d.copies.to_string()].map(known);
        let state = output::api_name(&d.state);
        [id, names.of(d.host), state, d.pool.clone(), size, free, copies, encrypted_text(d), d.path.clone()]
    };
    disks.iter().map(row).collect()
}

fn encrypted_text(disk: &disks::Disk) -> String {
    output::or_dash(disk.encrypted.map(|is_encrypted| if is_encrypted { "yes" } else { "no" }))
}

fn journal_text(journal: disks::Journal) -> String {
    format!("{}; copies and snapshots fill {} % of their room", show(journal.size), journal.fill_percent)
}

fn text(disk: &disks::Disk, names: &HostNames) -> String {
    let mut rows = vec![
        ("disk", disk.id.clone()),
        ("host", names.of(disk.host)),
        ("path", disk.path.clone()),
        ("state", output::api_name(&disk.state)),
        ("incarnation", disk.incarnation.to_string()),
        ("pool", disk.pool.clone()),
        ("size", show(disk.size)),
        ("free", show(disk.free)),
        ("copies", disk.copies.to_string()),
        ("encrypted", encrypted_text(disk)),
        ("journal", output::or_dash(disk.journal.map(journal_text))),
    ];

    match &disk.smart {
        None => rows.push(("smart", "unknown; it needs smartmontools, and a drive that answers it".into())),
        Some(smart) => rows.extend([
            ("model", smart.model.clone()),
            ("serial", smart.serial.clone()),
            ("wear", output::or_dash(smart.wear_percent.map(|used| format!("{used} %")))),
            ("temperature", output::or_dash(smart.celsius.map(|celsius| format!("{celsius} °C")))),
            (
                "smart",
                // Warnings are shown even if the SMART data is outdated.
                if !smart.warnings.is_empty() {
                    smart.warnings.join(", ")
                } else if smart.outdated {
                    "no longer readable".into()
                } else {
                    "no failure announced".into()
                },
            ),
        ]),
    }
    output::fields(13, &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evacuation_names_its_domain_and_speaks_of_space_only_if_a_disk_is_there() {
        for (available_bytes, has_figures) in [(0, false), (1 << 30, true)] {
            let evacuation = disks::Evacuation { unmovable_copies: 2, unmovable_bytes: 0, available_bytes };
            let text = confined_text(evacuation, "default", "rack1");
            assert!(text.contains("of pool default in rack1"), "{text}");
            assert_eq!(text.contains("suitable disk"), has_figures, "{text}");
        }
    }

    #[test]
    fn an_evacuation_names_no_size_that_it_does_not_know() {
        assert_eq!(space_text(0, 0), "No suitable disk has space left.");
        assert_eq!(
            space_text(2 << 30, 1 << 30),
            "They hold about 2 GiB. The roomiest suitable disk has 1 GiB available."
        );
    }
}
