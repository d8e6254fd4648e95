//! The question before a change that deletes backups or leaves something out. The server's dry run has the facts.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use crate::volume::require_confirmation;
use clap::Args;
use holdfast_api::backup_policies::BackupChange;
use holdfast_api::backups::ChangedBackupTarget;
use holdfast_api::{ApiError, ErrorKind};
use serde::Serialize;
use std::io::{IsTerminal, Write, stderr, stdin};

/// The options of a command that may give up backups.
#[derive(Args, Clone, Copy)]
pub struct Consent {
    /// Do not ask before backups are deleted or left out; such a change needs this without a terminal
    #[arg(long, short)]
    yes: bool,
    /// Only say what would be deleted or left out
    #[arg(long)]
    dry_run: bool,
}

/// An answer whose dry run lists the losses.
pub trait Change: Serialize {
    fn losses(&mut self) -> &mut Vec<String>;
}

impl Change for BackupChange {
    fn losses(&mut self) -> &mut Vec<String> {
        &mut self.losses
    }
}

impl Change for ChangedBackupTarget {
    fn losses(&mut self) -> &mut Vec<String> {
        &mut self.losses
    }
}

impl Consent {
    /// Sends a change to the object `name` as a dry run, asks about its losses, sends it again and prints `text`.
    pub fn change<T: Change>(
        self,
        context: &Context,
        name: &str,
        send: impl Fn(&Context) -> Result<T, Failure>,
        text: impl FnOnce(&T) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        let mut planned = send(&context.dry_run(true))?;
        let losses: String = planned.losses().iter().map(|loss| output::printable(loss) + "\n").collect();
        if self.dry_run {
            let said = if losses.is_empty() {
                "The change deletes nothing and leaves nothing out.\n"
            } else {
                &losses
            };
            return output::done(context.json(), &planned, &format!("{said}Nothing was changed."));
        }
        if !losses.is_empty() {
            if !self.yes && !stdin().is_terminal() {
                let what = format!("{} Nothing was changed", planned.losses().join(" "));
                return Err(ApiError::new(ErrorKind::Refused, what).hint("add --yes to accept this").into());
            }
            // With --json, the error stream is for programs, unless the command must ask.
            if !(context.json() && self.yes) {
                write!(stderr(), "{losses}").map_err(Failure::Output)?;
            }
            require_confirmation(self.yes, name, &format!("The change concerns {name}."))?;
        }
        let mut done = send(context)?;
        done.losses().append(planned.losses());
        output::done(context.json(), &done, &text(&done)?)
    }
}
