//! The dry run of a change that deletes backups or leaves something out.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Args;
use holdfast_api::backup_policies::BackupChange;
use holdfast_api::backups::ChangedBackupTarget;
use serde::Serialize;

/// The options of a command that may give up backups.
#[derive(Args, Clone, Copy)]
pub struct Consent {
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
    /// Sends a change to the object `name` and prints `text`. A dry run prints the losses instead.
    pub fn change<T: Change>(
        self,
        context: &Context,
        name: &str,
        send: impl Fn(&Context) -> Result<T, Failure>,
        text: impl FnOnce(&T) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        let mut done = send(&context.about(name, "").dry_run(self.dry_run))?;
        let said = match (self.dry_run, done.losses().is_empty()) {
            (false, _) => text(&done)?,
            (true, true) => "The change deletes nothing and leaves nothing out.\nNothing was changed.".into(),
            (true, false) => {
                done.losses().iter().map(|loss| output::printable(loss) + "\n").collect::<String>()
                    + "Nothing was changed."
            }
        };
        output::done(context.json(), &done, &said)
    }
}
