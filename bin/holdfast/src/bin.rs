//! `holdfast bin`.

use crate::failure::Failure;
use crate::global::Context;
use crate::volume::require_confirmation;
use crate::{output, value};
use clap::Subcommand;
use holdfast_api::bin::{BinEntry, Deleted};
use holdfast_api::size::show;

/// List and restore deleted volumes and virtual machines
#[derive(Subcommand)]
pub enum Bin {
    /// List the deleted objects; each stays for 7 days
    #[command(after_help = "Examples:
  holdfast bin ls")]
    Ls,
    /// Restore a deleted object with its snapshots; a virtual machine is stopped afterwards
    #[command(after_help = "Examples:
  holdfast bin restore web
  holdfast bin restore 412 --as web-old

Schedules of snapshots and backups are not restored.")]
    Restore {
        /// Name or ID from `holdfast bin ls`
        entry: String,
        /// New name [default: the old one]
        #[arg(long = "as", value_name = "NAME", value_parser = value::name)]
        name: Option<String>,
    },
    /// Delete an object permanently, and free its space
    #[command(after_help = "Examples:
  holdfast bin rm scratch --yes")]
    Rm {
        /// Name or ID from `holdfast bin ls`
        entry: String,
        /// Skip the confirmation prompt; required without a terminal
        #[arg(long, short)]
        yes: bool,
    },
}

impl Bin {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Bin::Ls => {
                let all = context.call(|c| async move { c.bin().await })?;
                if context.json() {
                    return output::json(&all);
                }
                let row = |e: &BinEntry| {
                    let [deleted, expires] = [e.deleted_ms, e.expires_ms].map(output::time);
                    [
                        e.id.to_string(),
                        e.subject_type.command().into(),
                        e.name.clone(),
                        show(e.size),
                        deleted,
                        expires,
                    ]
                };
                let head = ["ID", "TYPE", "NAME", "SIZE", "DELETED", "EXPIRES"];
                output::table(head, all.iter().map(row).collect(), "The bin is empty.")
            }
            Bin::Restore { entry, name } => {
                let done = context.call(|c| async move { c.restore_from_bin(&entry, name).await })?;
                output::done(
                    context.json(),
                    &done,
                    &format!("The {} {} is restored.", done.subject_type.noun(), done.name),
                )
            }
            Bin::Rm { entry, yes } => {
                let entry = &entry;
                require_confirmation(
                    yes,
                    entry,
                    &format!("This deletes {entry} from the bin, with all its data."),
                )?;
                let done = context.call(|c| async move { c.delete_from_bin(entry).await })?;
                output::done(context.json(), &done, &format!("{entry} is deleted permanently."))
            }
        }
    }
}

/// Returns the sentence that tells how to undo a deletion, or an empty string.
pub fn undo_text(deleted: Deleted) -> String {
    let text =
        |id| format!(" It stays in the bin for up to 7 days: `holdfast bin restore {id}` brings it back.");
    deleted.bin_entry.map(text).unwrap_or_default()
}
