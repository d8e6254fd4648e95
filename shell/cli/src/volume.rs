//! `holdfast volume`.

mod check;
mod settings;

use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::{bin, host, output, snapshot, value};
use clap::Subcommand;
use holdfast_api::backups::LostRange;
use holdfast_api::endpoint::{Empty, Endpoint};
use holdfast_api::reservations::{Reservations, UNRESERVE_VOLUME};
use holdfast_api::size::show;
use holdfast_api::snapshots::{CLONE_VOLUME, SubjectType};
use holdfast_api::volumes::{
    self, CREATE_VOLUME, ChangedCopies, CreateVolume, DELETE_VOLUME, DeleteVolume, LossQuery, Losses,
    RESIZE_VOLUME, RESOLVE_VOLUME, ResizeVolume, ResolveVolume, RollbackState, SALVAGE_VOLUME, SET_VM_COPIES,
    SET_VOLUME_COPIES, SetCopies, VOLUME, VOLUME_LOSSES, VOLUMES,
};
use holdfast_types::text::copies_text;

/// Create, resize, snapshot, check and delete volumes
#[derive(Subcommand)]
pub enum Volume {
    /// Create a thin volume; every host immediately serves it to root, over iSCSI and NBD
    #[command(after_help = "Examples:
  holdfast volume create demo --size 4G
  holdfast volume create scratch --size 512MiB --copies 2")]
    Create {
        /// Volume name: 1 to 63 characters from a-z, 0-9 and inner hyphens
        #[arg(value_parser = value::name)]
        name: String,
        /// Volume size: a whole number with K, M, G, T or P (or KiB, MiB …)
        #[arg(long, value_parser = value::volume_size)]
        size: u64,
        /// Number of copies, on separate hosts [default: $copies]
        #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
        copies: Option<u8>,
        /// Pool to store the volume in [default: $pool]
        #[arg(long, value_parser = value::name)]
        pool: Option<String>,
    },
    /// List the volumes
    #[command(after_help = "Examples:
  holdfast volume ls
  holdfast --json volume ls | jq -r '.[].name'")]
    Ls,
    /// Show one volume: its URLs, segments, copies, sessions and SCSI reservations
    #[command(after_help = "Examples:
  holdfast volume show demo
  holdfast --json volume show demo | jq '.segments[].owner'")]
    Show {
        /// Volume name
        #[arg(value_parser = value::stored_volume)]
        name: String,
    },
    /// Change the size of a volume
    #[command(after_help = "Examples:
  holdfast volume resize demo --size 8G")]
    Resize {
        /// Volume name
        #[arg(value_parser = value::object)]
        name: String,
        /// New size of the volume; a volume can only grow
        #[arg(long, value_parser = value::volume_size)]
        size: u64,
    },
    /// Change the clients or the number of copies of a volume; it may be in use
    #[command(after_help = "Examples:
  holdfast volume set demo --add-clients chap:vmhost,nbd:192.0.2.7,local:libvirt-qemu
  holdfast volume set demo --copies 3
  holdfast volume set scratch --copies 1 --yes

A client is chap:USER for an account of `holdfast chap set`, nbd:ADDRESS or nbd:NETWORK/PREFIX for
NBD from another host, or local:ACCOUNT for an account in a host's `local_users`. It can read and
write the volume, and read its snapshots. Root on a host needs no entry.

New copies are built in the background, with all snapshots. The origins of a clone get as many
copies as the clone. Lowering the number needs that many in-sync copies of every segment, and
first checks them, which reads the whole volume.")]
    Set(settings::Set),
    #[command(subcommand)]
    Snapshot(snapshot::VolumeSnapshot),
    #[command(subcommand)]
    SnapshotSchedule(snapshot::VolumeSchedule),
    /// Return a volume to a snapshot; its current state is kept as a new snapshot
    #[command(after_help = "Examples:
  holdfast volume rollback demo before-update")]
    Rollback(snapshot::Rollback),
    /// Create a volume that shares its blocks with another one until it writes them
    #[command(after_help = "Examples:
  holdfast volume clone demo@before-update test
  holdfast volume clone demo test
  holdfast volume clone demo scratch --copies 1")]
    Clone(snapshot::Clone),
    /// Copy the blocks that a clone inherits, so that it no longer needs its origin; it may be in use
    #[command(after_help = "Examples:
  holdfast volume flatten test

After an interruption, run the command again; it continues with the remaining blocks. Snapshots
that the clone already has keep reading the origin until they are deleted. While a copy of the clone
is away, the clone keeps its origin, and the command fails.")]
    Flatten {
        /// Name of the clone
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Read all copies of a volume from disk and compare them; the volume may be in use
    #[command(after_help = "Examples:
  holdfast volume check demo
  holdfast --json volume check demo | jq '.findings | length'

Exit code 1 when copies differ or a checksum is wrong.")]
    Check {
        /// Volume name
        #[arg(value_parser = value::stored_volume)]
        name: String,
    },
    /// Choose between copies that hold different data; the other copies are discarded and rebuilt
    #[command(after_help = "Examples:
  holdfast volume resolve demo --keep host-2

Use this when the alarm copies-differ is open. It affects only the segments (1 GiB each) whose
copies differ. `holdfast volume check` lists their blocks. Afterwards, check the guest's file
systems, or restore a backup. The command checks these segments first, so that the other copies
can repair the one that stays.")]
    Resolve {
        /// Volume name
        #[arg(value_parser = value::stored_volume)]
        name: String,
        /// The host whose copies stay, by ID or name
        #[arg(long, value_name = "HOST")]
        keep: String,
    },
    /// Resume I/O on a volume that lost too many in-sync copies, using the remaining copies; recent writes
    /// may be lost
    #[command(after_help = "Examples:
  holdfast volume salvage demo
  holdfast volume salvage demo --yes
  holdfast volume salvage --all --dry-run

Use this for segments that wait because too many of their in-sync copies were on failed disks or
lost hosts. The last writes may be missing afterwards: check the file systems, or restore a
backup. Holdfast keeps waiting for copies that are only unreachable; see `holdfast host lost`.

If a segment has only copies with damaged metadata, it continues with the most recent of them. The
damaged parts (1 MiB each) may then read as zeros. If all its copies are older than the cluster
map, it also continues with the most recent one, which may be empty.

If no in-sync copy is left, a segment continues with a stale copy, and loses the writes that this
copy has missed. Its virtual machines restart. Disconnect other clients first.

If all its copies are declared lost, the segment is given up, and the command lists its bytes. Reads
of them fail until they are written again. The rest of the volume works.")]
    Salvage {
        /// Volume name
        #[arg(value_parser = value::stored_volume, required_unless_present = "all")]
        name: Option<String>,
        /// Salvage all volumes that wait for it
        #[arg(long, conflicts_with = "name")]
        all: bool,
        /// Show what would be lost, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// List the bytes that a salvage has given up, and that cannot be read until they are written again
    #[command(after_help = "Examples:
  holdfast volume losses demo
  holdfast volume losses demo@nightly
  holdfast --json volume losses demo | jq '[.lost[].length] | add'

The list includes what a clone inherits. A write of whole 4 KiB blocks, or a discard, makes them
readable again. For blocks that are damaged on every copy, see `holdfast volume check`.")]
    Losses {
        /// NAME for the current state, or NAME@SNAPSHOT
        #[arg(value_parser = snapshot::origin)]
        name: (String, Option<String>),
    },
    /// Remove the SCSI reservation and all keys of a volume, so that every client may write again
    #[command(after_help = "Examples:
  holdfast volume unreserve demo
  holdfast volume unreserve demo --yes

Use this when the cluster that shared the volume is stopped or gone. A member that it has fenced
can write again afterwards, so turn that member off first. `holdfast volume show` lists the keys.")]
    Unreserve {
        /// Volume name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Delete a volume and its snapshots; its clones stay
    #[command(after_help = "Examples:
  holdfast volume rm scratch
  holdfast volume rm scratch --now --yes

The command refuses while initiators are connected, and lists them, as `holdfast volume show`
does. It also refuses while a host is down or does not answer, because that host may have clients.
A volume with SCSI reservations needs `holdfast volume unreserve` first.")]
    Rm {
        /// Volume name
        #[arg(value_parser = value::stored_volume)]
        name: String,
        /// Delete the volume even if initiators are connected or a host does not respond; all its sessions
        /// are closed
        #[arg(long)]
        force: bool,
        /// Delete permanently, instead of keeping it in the bin for 7 days
        #[arg(long)]
        now: bool,
        /// Show which policies and schedules would lose it, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
}

impl Volume {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Volume::Create { name, size, copies, pool } => {
                let request = CreateVolume { name, size, pool, copies };
                let volume = context.send(&CREATE_VOLUME, (), &request)?;
                changed(context, &volume, "is created")
            }

            Volume::Ls => {
                let volumes = context.all_pages(&VOLUMES, ())?;
                if context.json() {
                    return output::json(&volumes);
                }
                let empty = "No volumes; `holdfast volume create demo --size 4G` creates one.";
                output::table(COLUMNS, rows(&volumes), empty)
            }

            Volume::Show { name } => {
                let detail = context.ask(&VOLUME, &name)?;
                if context.json() {
                    return output::json(&detail);
                }
                let losses = losses_line(context, &detail.volume);
                output::line(&text(&detail, &losses, &context.host_names()?))
            }

            Volume::Resize { name, size } => {
                let volume = context.send(&RESIZE_VOLUME, &name, &ResizeVolume { size })?;
                changed(context, &volume, "is resized")
            }

            Volume::Set(set) => set.run(context),
            Volume::Snapshot(command) => command.run(context),
            Volume::SnapshotSchedule(command) => command.run(context),

            // A volume needs neither `restart` nor `partial`, which are options for VMs.
            Volume::Rollback(rollback) => rollback.run(context, SubjectType::Volume, (false, false)),
            Volume::Clone(clone) => {
                let partial = false;
                let (name, request) = clone.into_request(partial);
                let volume = context.send(&CLONE_VOLUME, &name, &request)?;
                if volume.lost_segments > 0 {
                    let name = &volume.name;
                    output::warnings(&[format!(
                        "{name} may inherit lost blocks; `holdfast volume losses {name}` lists them."
                    )])?;
                }
                changed(context, &volume, "is created")
            }
            Volume::Flatten { name } => snapshot::flatten(context, &name),
            Volume::Check { name } => check::run(context, &name),

            Volume::Resolve { name, keep } => {
                let text =
                    format!("The other copies of volume {name} are being rebuilt from those on {keep}.");
                let request = ResolveVolume { keep };

                // Try the request first, and show the differences before any copy is overwritten.
                context.dry_run(true).send(&RESOLVE_VOLUME, &name, &request)?;
                check::differences(context, &name)?;
                let done = context.send(&RESOLVE_VOLUME, &name, &request)?;
                output::done(context.json(), &done, &text)
            }

            Volume::Salvage { name, dry_run, .. } => salvage(context, name, dry_run),
            Volume::Losses { name: (name, snapshot) } => losses(context, &name, snapshot),

            Volume::Unreserve { name } => {
                let reservations = context.ask(&VOLUME, &name)?.reservations;
                // This host's view may be old, so the request is made in any case.
                let none = || {
                    "This host knows of no reservation and no keys, but a client may have just registered."
                        .into()
                };
                let facts = reservations.as_ref().map_or_else(none, reservations_text);
                let done = context.about(&name, &facts).ask(&UNRESERVE_VOLUME, &name)?;
                output::done(
                    context.json(),
                    &done,
                    &format!("Volume {name} has no reservation and no keys now."),
                )
            }

            Volume::Rm { name, force, now, dry_run: true } => {
                let planned =
                    context.dry_run(true).query(&DELETE_VOLUME, &name, &DeleteVolume { force, now })?;
                bin::print_planned_deletion(context, &format!("Volume {name}"), &planned)
            }
            Volume::Rm { name, force, now, dry_run: false } => {
                let done = context.query(&DELETE_VOLUME, &name, &DeleteVolume { force, now })?;
                output::done(
                    context.json(),
                    &done,
                    &format!(
                        "Volume {name} is deleted.{}{}",
                        bin::deleted_text(&done),
                        bin::losses_text(&done.losses)
                    ),
                )
            }
        }
    }
}

fn changed(context: &Context, volume: &volumes::Volume, what: &str) -> Result<(), Failure> {
    if context.json() {
        return output::json(volume);
    }
    let name = &volume.name;
    let size = show(volume.size);
    let copies = copies_text(volume.copies);
    output::line(&format!(
        "Volume {name} {what}: {size}, {copies}. `holdfast volume show {name}` lists its URLs."
    ))
}

/// Salvages a volume, or all volumes if `name` is `None`.
fn salvage(context: &Context, name: Option<String>, dry_run: bool) -> Result<(), Failure> {
    let done = match name {
        Some(name) => context.dry_run(dry_run).ask(&SALVAGE_VOLUME, &name)?,
        None => context.dry_run(dry_run).ask(&volumes::SALVAGE_ALL, ())?,
    };
    let continues = if dry_run { "would continue" } else { "continues" };
    let mut lines = Vec::from_iter(done.volumes.iter().map(|name| {
        let mixed = if done.mixed.contains(name) { " Old and new blocks may be mixed." } else { "" };
        format!("Volume {name} {continues} with its remaining copies.{mixed}")
    }));
    if !done.lost.is_empty() {
        lines.push(format!(
            "Reads of these bytes fail until they are written again:{}",
            lost_text(&done.lost)
        ));
    }
    if dry_run {
        lines.extend(done.losses.iter().cloned().chain(["Nothing was changed.".into()]));
    }
    output::done(context.json(), &done, &lines.join("\n"))
}

fn losses(context: &Context, name: &str, snapshot: Option<String>) -> Result<(), Failure> {
    let mut all = Losses { lost: Vec::new(), next: Some(0) };
    while let Some(from) = all.next {
        let page = context.query(&VOLUME_LOSSES, name, &LossQuery { snapshot: snapshot.clone(), from })?;
        all.lost.extend(page.lost);
        all.next = page.next;
    }

    let text = match all.lost.iter().map(|range| range.length).sum() {
        0 => "No blocks are lost.".into(),
        bytes => format!("{} cannot be read:{}", show(bytes), lost_text(&all.lost)),
    };
    output::done(context.json(), &all, &text)
}

/// Returns an indented line for each range. Each begins with a line break.
pub fn lost_text(ranges: &[LostRange]) -> String {
    let line = |LostRange { volume, offset, length }: &LostRange| {
        format!("\n  volume {volume}: {length} bytes at offset {offset}")
    };
    ranges.iter().map(line).collect()
}

/// Changes the number of copies of a volume or of a VM's disks. If that lowers it, checks the volumes first.
pub fn set_copies(
    context: &Context,
    of: SubjectType,
    name: &str,
    copies: u8,
) -> Result<ChangedCopies, Failure> {
    let endpoint = if of == SubjectType::Vm { &SET_VM_COPIES } else { &SET_VOLUME_COPIES };
    let request = |lower| SetCopies { copies, lower };
    match context.send(endpoint, name, &request(false)) {
        Err(Failure::Api(refusal)) if refusal.field.as_deref() == Some("lower") => {
            let volumes = context.dry_run(true).send(endpoint, name, &request(true))?.volumes;
            let context = context.about(name, &format!("The {}.", refusal.message));
            lower_copies(&context, endpoint, name, &request(true), &volumes)
        }
        result => result,
    }
}

/// Asks the question of a request that drops copies of `volumes`, checks these volumes, and sends the request.
pub fn lower_copies<B: serde::Serialize, A: serde::de::DeserializeOwned>(
    context: &Context,
    endpoint: &Endpoint<String, Empty, B, A>,
    name: &str,
    request: &B,
    volumes: &[String],
) -> Result<A, Failure> {
    let client = context.client()?.confirm_ahead(endpoint, name, request)?;
    volumes.iter().try_for_each(|volume| check::require_intact(context, volume))?;
    context.block_on(async { Ok(client.send(endpoint, name, request).await?) })
}

pub fn changed_copies_text(changed: &ChangedCopies, copies: u8) -> String {
    match &changed.volumes[..] {
        [] => format!("The number of copies is {copies} already."),
        volumes @ [first, ..] => format!(
            "The number of copies is now {copies} for {}. `holdfast volume show {first}` shows the progress.",
            volumes.join(", ")
        ),
    }
}

pub const COLUMNS: [&str; 5] = ["VOLUME", "SIZE", "COPIES", "POOL", "HEALTH"];

pub fn rows(volumes: &[volumes::Volume]) -> Vec<[String; 5]> {
    let row = |v: &volumes::Volume| {
        [v.name.clone(), show(v.size), v.copies.to_string(), v.pool.clone(), health_text(v)]
    };
    volumes.iter().map(row).collect()
}

/// Returns the health of the copies, and the state of an unfinished rollback.
fn health_text(volume: &volumes::Volume) -> String {
    let health = output::api_name(&volume.health);
    match volume.rollback {
        None => health,
        Some(RollbackState::Running) => format!("{health}, rolling back"),
        Some(RollbackState::Interrupted) => format!("{health}, read-only (task interrupted)"),
    }
}

/// Returns the line about lost blocks, or nothing if none remain. Only the copies know which lost blocks were rewritten.
fn losses_line(context: &Context, volume: &volumes::Volume) -> String {
    if volume.lost_segments == 0 {
        return String::new();
    }

    let name = volume.name.as_str();
    let state = match context.query(&VOLUME_LOSSES, name, &LossQuery { snapshot: None, from: 0 }) {
        Ok(page) if page.lost.is_empty() => return String::new(),
        Ok(_) => "are lost",
        Err(_) => "may still be lost",
    };
    format!("losses   some blocks {state}; `holdfast volume losses {name}` lists them\n")
}

fn text(detail: &volumes::VolumeDetail, losses: &str, names: &HostNames) -> String {
    let volume = &detail.volume;
    let mut text = format!(
        "volume   {} (ID {})\nsize     {}\ncopies   {} in pool {}\nhealth   {}\ncreated  {}\niqn      {}\n",
        volume.name,
        volume.id,
        show(volume.size),
        volume.copies,
        volume.pool,
        health_text(volume),
        output::time(volume.created_ms),
        volume.iqn
    );
    text.extend(volume.origin.iter().map(|origin| format!("clone of {origin}\n")));
    if detail.is_open_to_all {
        text.push_str("clients  all that a host admits, until `holdfast cluster confirm-upgrade`\n");
    } else {
        text.push_str(&format!("clients  {}\n", settings::clients_text(volume)));
    }
    text.push_str(losses);
    text.push('\n');

    let urls = detail.urls.iter().map(|u| [names.of(u.host), u.iscsi.clone(), u.nbd.clone()]).collect();
    text.push_str(&format!("{}\n\n", output::table_text(["HOST", "ISCSI", "NBD"], urls)));
    let segments = detail.segments.iter().map(|segment| segment_row(segment, names)).collect();
    text.push_str(&output::table_text(["SEGMENT", "OWNER", "EPOCH", "COPIES"], segments));

    if !detail.sessions.is_empty() {
        let sessions = host::session_rows(&detail.sessions, names);
        text.push_str(&format!("\n\n{}", output::table_text(host::SESSION_COLUMNS, sessions)));
    }
    text.extend(detail.reservations.iter().map(|it| format!("\n\n{}", reservations_text(it))));
    text
}

fn reservations_text(reservations: &Reservations) -> String {
    let rows = reservations.initiators.iter().map(|it| {
        let held = reservations.kind.filter(|_| it.is_holder).map(|kind| output::api_name(&kind));
        [it.key.clone().unwrap_or("-".into()), it.port.clone(), held.unwrap_or("-".into())]
    });
    output::table_text(["KEY", "INITIATOR PORT", "RESERVATION"], rows.collect())
}

fn segment_row(s: &volumes::Segment, names: &HostNames) -> [String; 4] {
    let epoch = match s.active_epoch == s.granted_epoch {
        true => s.active_epoch.to_string(),
        false => format!("{} (granted {})", s.active_epoch, s.granted_epoch),
    };
    let copies: Vec<String> = s.copies.iter().map(|copy| copy_text(copy, names)).collect();
    [s.index.to_string(), names.of(s.owner), epoch, copies.join(", ")]
}

fn copy_text(copy: &volumes::SegmentCopy, names: &HostNames) -> String {
    let state = output::api_name(&copy.state);
    match &copy.resync {
        Some(r) => format!(
            "{} {state} ({}, {} of {})",
            names.of(copy.host),
            r.kind,
            show(r.done_bytes),
            show(r.total_bytes)
        ),
        None => format!("{} {state}", names.of(copy.host)),
    }
}
