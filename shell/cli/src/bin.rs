//! `holdfast bin`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Subcommand;
use holdfast_api::ApiError;
use holdfast_api::bin::{
    BIN, BinEntry, DELETE_FROM_BIN, Deleted, HELD_SPACE, HeldSpace, Holder, RESTORE_FROM_BIN, RestoreFromBin,
};
use holdfast_api::cluster::ObjectType;
use holdfast_api::size::show;
use holdfast_api::snapshots::SnapshotQuery;

/// List and restore deleted volumes, virtual machines and images
#[derive(Subcommand)]
pub enum Bin {
    /// List the deleted objects; each stays for 7 days
    #[command(after_help = "Examples:
  holdfast bin ls")]
    Ls,
    /// Show one deleted object
    #[command(after_help = "Examples:
  holdfast bin show 412")]
    Show {
        /// ID from `holdfast bin ls`, or a name for the object that was deleted last
        entry: String,
    },
    /// List the space of deleted volumes, images and snapshots that clones keep in use
    #[command(after_help = "Examples:
  holdfast bin held

SPACE is for one copy. It is freed when nothing under HELD BY is left: flatten a clone with
`holdfast volume flatten`, and delete a snapshot or a bin entry.")]
    Held,
    /// Restore a deleted object with its snapshots; a virtual machine is stopped afterwards
    #[command(after_help = "Examples:
  holdfast bin restore web
  holdfast bin restore 412 --as web-old

The object returns to its backup policies, and gets its schedules of snapshots back.")]
    Restore {
        /// Name or ID from `holdfast bin ls`
        entry: String,
        /// New name [default: the old one]
        #[arg(long = "as", value_name = "NAME", value_parser = value::name)]
        name: Option<String>,
        /// Give a virtual machine a new UUID and new MAC addresses, if another one has its old ones
        #[arg(long)]
        new_identity: bool,
        /// Restore it even if its policies then delete some of its backups, or if their target does not answer
        #[arg(long)]
        force: bool,
    },
    /// Delete an object permanently, and free its space unless clones hold it
    #[command(after_help = "Examples:
  holdfast bin rm scratch --yes")]
    Rm {
        /// Name or ID from `holdfast bin ls`
        entry: String,
    },
}

impl Bin {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Bin::Ls => {
                let all = context.all_pages(&BIN, ())?;
                if context.json() {
                    return output::json(&all);
                }
                output::table(COLUMNS, all.iter().map(row).collect(), "The bin is empty.")?;
                let held = context.query(&HELD_SPACE, (), &SnapshotQuery { sizes: false })?;
                if held.items.is_empty() {
                    return Ok(());
                }
                output::line("\nClones hold further space; `holdfast bin held` lists it.")
            }

            Bin::Show { entry } => {
                let all = context.all_pages(&BIN, ())?;
                let newest_with_name = all.iter().filter(|it| it.name == entry).max_by_key(|it| it.id);
                let with_id = all.iter().find(|it| it.id.to_string() == entry);
                let found = with_id.or(newest_with_name);
                let found = found.ok_or_else(|| ApiError::not_found(ObjectType::BinEntry, &entry))?;
                output::record(context.json(), found, COLUMNS, row(found), &[])
            }

            Bin::Held => held(context),
            Bin::Restore { entry, name, new_identity, force } => {
                let done =
                    context.send(&RESTORE_FROM_BIN, &entry, &RestoreFromBin { name, new_identity, force })?;
                output::warnings(&done.warnings)?;
                output::done(
                    context.json(),
                    &done,
                    &format!("The {} {} is restored.", done.subject_type.object_type(), done.name),
                )
            }

            Bin::Rm { entry } => {
                // Another entry may get the name while the question is open. The host explains any other count.
                let all = context.all_pages(&BIN, ())?;
                let chosen = match Vec::from_iter(
                    all.iter().filter(|it| it.name == entry || it.id.to_string() == entry),
                )[..]
                {
                    [only] => only.id.to_string(),
                    _ => entry.clone(),
                };
                let done = context.about(&entry, "").ask(&DELETE_FROM_BIN, chosen)?;
                output::done(
                    context.json(),
                    &done,
                    &format!("{entry} is deleted permanently.{}", deleted_text(&done)),
                )
            }
        }
    }
}

fn held(context: &Context) -> Result<(), Failure> {
    let list = context.query(&HELD_SPACE, (), &SnapshotQuery { sizes: true })?;
    if context.json() {
        return output::json(&list);
    }
    let row = |held: &HeldSpace| {
        let kept = if held.deleted { "deleted volume" } else { "nameless snapshots" };
        let bytes = output::or_dash(held.bytes.map(show));
        [
            held.volume.clone(),
            kept.into(),
            held.pool.clone(),
            bytes,
            held.copies.to_string(),
            Holder::list(&held.held_by),
        ]
    };
    let head = ["VOLUME", "KEPT", "POOL", "SPACE", "COPIES", "HELD BY"];
    output::table(head, list.items.iter().map(row).collect(), "Clones hold no deleted data.")
}

/// Returns the sentences that tell how to undo a deletion, and what holds its space. They begin with a space.
pub fn deleted_text(deleted: &Deleted) -> String {
    let undo = |id| {
        let command = format!("`holdfast bin restore {id}`");
        let way_back = match deleted.restore_needs_admin {
            true => format!("to get it back, ask an admin of the whole cluster to run {command}"),
            false => format!("{command} brings it back"),
        };
        format!(" It stays in the bin for up to 7 days: {way_back}.")
    };
    let mut text = deleted.bin_entry.map(undo).unwrap_or_default();
    if !deleted.held_by.is_empty() {
        let even = if deleted.bin_entry.is_some() { ", not even after that" } else { "" };
        text += &format!(
            " Its space is not freed{even}: it is held by {}. `holdfast bin held --help` tells how to free it.",
            Holder::list(&deleted.held_by)
        );
    }
    text
}

/// Returns a line for each object that loses a deleted one. Each begins with a line break.
pub fn losses_text(losses: &[holdfast_api::losses::Loss]) -> String {
    losses.iter().flat_map(|loss| ["\n", &loss.text]).collect()
}

/// Reports the dry run of a deletion.
pub fn print_planned_deletion(context: &Context, what: &str, deleted: &Deleted) -> Result<(), Failure> {
    let text = format!("{what} would be deleted. Nothing was changed.{}", losses_text(&deleted.losses));
    output::done(context.json(), deleted, &text)
}

const COLUMNS: [&str; 7] = ["ID", "TYPE", "NAME", "SIZE", "DELETED", "EXPIRES", "HELD BY"];

fn row(e: &BinEntry) -> [String; 7] {
    let [deleted, expires] = [e.deleted_ms, e.expires_ms].map(output::time);
    [
        e.id.to_string(),
        e.subject_type.command().into(),
        e.name.clone(),
        show(e.size),
        deleted,
        expires,
        output::or_dash((!e.held_by.is_empty()).then(|| Holder::list(&e.held_by))),
    ]
}
