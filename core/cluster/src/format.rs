//! Format versions, which define the commands and map fields that a build of Holdfast supports.
//!
//! Hosts are upgraded one at a time, so the control plane temporarily runs two builds. Commands of a new
//! format are proposed only after every node has reported support for it. The map then records the agreed
//! format, and an older build rejects the map with an explicit error (docs/decisions/0036).

use core::fmt;
use holdfast_alarm::Code;
use serde::{Deserialize, Serialize};

/// A format version of the control plane's commands and map. Each version is a superset of the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Format(pub u16);

impl Format {
    /// The initial format, implied when a map records none.
    pub const FIRST: Format = Format(0);
    /// Adds `RaiseFormat`, with which the cluster agrees on a format.
    pub const AGREED: Format = Format(1);
    /// Adds VMs.
    pub const VMS: Format = Format(2);
    /// Adds live migration and networks.
    pub const MIGRATION: Format = Format(3);
    /// Adds VM device changes, CD-ROMs, UEFI, and disks imported from files.
    pub const DEVICES: Format = Format(4);
    /// Adds named API tokens, idempotent requests, and the requester of a task.
    pub const ACCESS: Format = Format(5);
    /// Adds reports of damaged copies and unreadable blocks, and the evacuation of disks.
    pub const REPAIR: Format = Format(6);
    /// Adds the writer generation of a task that fills volumes, and the mark on volumes that outlive their VM.
    pub const TASK_WRITERS: Format = Format(7);
    /// Adds the balancing of pools, and the automatic evacuation of failing disks.
    pub const BALANCE: Format = Format(8);
    /// Adds snapshots, clones, schedules, the bin and backups.
    pub const SNAPSHOTS: Format = Format(9);
    /// Adds stalled VMs, Windows guests, stops that a start cannot undo, and unique MAC addresses.
    pub const VM_HEALTH: Format = Format(10);
    /// The latest format that this build supports.
    pub const KNOWN: Format = Format::VM_HEALTH;

    /// Returns the first format that has an alarm code. Builds with an older format cannot decode the code.
    pub fn of_alarm(code: Code) -> Format {
        let last_codes = [
            (Code::NotificationsFailing, Format::ACCESS),
            (Code::BlocksUnreadable, Format::REPAIR),
            (Code::DiskFailing, Format::BALANCE),
            (Code::BackupUnverified, Format::SNAPSHOTS),
            (Code::HostWithoutKvm, Format::VM_HEALTH),
        ];
        // A code that is not listed yet must not reach the map at all.
        last_codes.into_iter().find(|(last, _)| code <= *last).map_or(Format(u16::MAX), |(_, format)| format)
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, UnixSeconds};
    use alloc::{string::String, vec};
    use holdfast_alarm::{AlarmChange, Mute, Problem, Subject};

    #[test]
    fn raising_the_format_locks_out_builds_that_lack_it() {
        assert_eq!(Command::RaiseFormat { to: Format::KNOWN }.format(), Format::KNOWN);
    }

    #[test]
    fn every_alarm_code_has_a_format_and_so_has_every_command_that_names_it() {
        for code in Code::ALL {
            let format = Format::of_alarm(code);
            assert!(format <= Format::KNOWN, "{code:?} needs a new format: list it in `Format::of_alarm`");
            let (problem, now) = (Problem::new(code, Subject::cluster(), String::new()), UnixSeconds(0));
            let (reason, actor) = (String::new(), String::new());
            for change in [
                AlarmChange::Evaluated { raised: vec![problem.clone()], changed: vec![], ended: vec![], now },
                AlarmChange::Evaluated { raised: vec![], changed: vec![(1, problem)], ended: vec![], now },
                AlarmChange::Mute(Mute { id: 0, code: Some(code), subject: None, until: now, reason, actor }),
            ] {
                assert_eq!(Command::Alarm(change.into()).format(), format, "{code:?}");
            }
        }
        assert_eq!(Format::of_alarm(Code::CopiesDamaged), Format::REPAIR);
    }
}
