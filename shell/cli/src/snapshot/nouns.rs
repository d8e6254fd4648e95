//! The nouns `snapshot` and `snapshot-schedule`. Those of a VM and of a volume differ only in their help.

use super::{List, One, Owner, SetSchedule, Take};
use crate::failure::Failure;
use crate::global::Context;
use clap::Subcommand;
use holdfast_api::snapshots::SubjectType;

/// Defines both nouns below the command `$word`. The examples use the object `$name`.
macro_rules! nouns {
    ($snapshot:ident, $schedule:ident, $of:expr, $word:literal, $name:literal, $note:literal) => {
        /// Take, list and delete snapshots
        #[derive(Subcommand)]
        pub enum $snapshot {
            /// Take a snapshot, without stopping the writes
            #[command(after_help = examples($word, "snapshot create", $name, &["before-update", "v2 --description 'Old database'"], $note))]
            Create(Take),
            /// List the snapshots, and the space that each takes
            #[command(after_help = examples($word, "snapshot ls", $name, &[""], SIZES))]
            Ls(List),
            /// Show one snapshot
            #[command(after_help = examples($word, "snapshot show", $name, &["before-update"], SIZES))]
            Show(One),
            /// Delete a snapshot; its clones stay
            #[command(after_help = examples($word, "snapshot rm", $name, &["before-update"], ""))]
            Rm(One),
        }

        impl $snapshot {
            pub fn run(self, context: &Context) -> Result<(), Failure> {
                match self {
                    Self::Create(take) => take.run(context, $of),
                    Self::Ls(list) => list.run(context, $of),
                    Self::Show(one) => one.show(context, $of),
                    Self::Rm(one) => one.remove(context, $of),
                }
            }
        }

        /// Take snapshots regularly, and delete the old ones
        #[derive(Subcommand)]
        pub enum $schedule {
            /// Begin or change the schedule; the settings that are not given stay
            #[command(after_help = examples($word, "snapshot-schedule set", $name, &["--every 4h --keep 12 --keep-daily 7"], RULES))]
            Set(SetSchedule),
            /// Show the schedule
            #[command(after_help = examples($word, "snapshot-schedule show", $name, &[""], ""))]
            Show(Owner),
            /// End the schedule; its snapshots stay
            #[command(after_help = examples($word, "snapshot-schedule rm", $name, &[""], ""))]
            Rm(Owner),
        }

        impl $schedule {
            pub fn run(self, context: &Context) -> Result<(), Failure> {
                match self {
                    Self::Set(set) => set.run(context, $of),
                    Self::Show(owner) => owner.show_schedule(context, $of),
                    Self::Rm(owner) => owner.end_schedule(context, $of),
                }
            }
        }
    };
}

const SIZES: &str = "Deleting a snapshot frees its exclusive bytes. Sizes are for one copy.";
const RULES: &str = "The number 0 ends a rule of the retention.";

fn examples(word: &str, command: &str, name: &str, endings: &[&str], note: &str) -> String {
    let line = |ending| format!("\n  holdfast {word} {command} {name} {ending}").trim_end().to_owned();
    format!("Examples:{}\n\n{note}", String::from_iter(endings.iter().map(line)))
}

nouns!(
    VmSnapshot,
    VmSchedule,
    SubjectType::Vm,
    "vm",
    "web",
    "The snapshot has all disks at one instant, but neither the memory nor the settings of the machine.
If the guest runs qemu-guest-agent, its file systems are frozen for at most 2 s."
);
nouns!(
    VolumeSnapshot,
    VolumeSchedule,
    SubjectType::Volume,
    "volume",
    "demo",
    "Every host serves the snapshot read-only, as demo@before-update over NBD and as demo.before-update
over iSCSI."
);
