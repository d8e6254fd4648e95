//! Problem codes, and the table that describes each of them.

use crate::Severity;
use serde::{Deserialize, Serialize};

/// The type of a problem. Scripts, mutes and rules can rely on these codes: new codes may be added, but
/// existing ones never change their meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Code {
    NoQuorum,
    ControlSlow,
    NodeCastOut,
    ControlForgotten,
    WritesWait,
    WritesInDoubt,
    DataLost,
    NodeDown,
    NodeStopping,
    NodeStopped,
    NodeRemoved,
    DiskFull,
    DiskNearlyFull,
    DiskFailed,
    DiskMissing,
    DiskSilent,
    DiskSlow,
    DiskPreparing,
    CopiesHomeless,
    CopiesMissing,
    PacketsLost,
    PathBroken,
    ControlUnwritten,
    ControlWritesSlow,
    VmCrashes,
    VmWaits,
    HaNoRoom,
    HaDisarmed,
    ClockOff,
    CertificateEnds,
    DiskFillsUp,
    AlarmsUntold,
}

/// The description and defaults of a problem code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CodeInfo {
    /// The code as text, such as `node-down`.
    pub word: &'static str,
    /// Default severity.
    pub severity: Severity,
    /// Short heading.
    pub title: &'static str,
    /// The effect on VMs and data.
    pub impact: &'static str,
    /// Recommended action. Empty if there is none.
    pub advice: &'static str,
    /// Time that the problem must last before it becomes an alarm. A problem that ends sooner causes no
    /// notification.
    pub hold_seconds: u64,
}

impl Code {
    pub const ALL: [Code; 32] = [
        Code::NoQuorum,
        Code::ControlSlow,
        Code::NodeCastOut,
        Code::ControlForgotten,
        Code::WritesWait,
        Code::WritesInDoubt,
        Code::DataLost,
        Code::NodeDown,
        Code::NodeStopping,
        Code::NodeStopped,
        Code::NodeRemoved,
        Code::DiskFull,
        Code::DiskNearlyFull,
        Code::DiskFailed,
        Code::DiskMissing,
        Code::DiskSilent,
        Code::DiskSlow,
        Code::DiskPreparing,
        Code::CopiesHomeless,
        Code::CopiesMissing,
        Code::PacketsLost,
        Code::PathBroken,
        Code::ControlUnwritten,
        Code::ControlWritesSlow,
        Code::VmCrashes,
        Code::VmWaits,
        Code::HaNoRoom,
        Code::HaDisarmed,
        Code::ClockOff,
        Code::CertificateEnds,
        Code::DiskFillsUp,
        Code::AlarmsUntold,
    ];

    /// Looks up a code by its text form.
    pub fn named(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|code| code.entry().word == word)
    }

    /// Returns the description and defaults of this code.
    pub const fn entry(self) -> CodeInfo {
        use Severity::{Critical, Info, Warning};
        let (word, severity, title, impact, advice) = match self {
            Code::NoQuorum => (
                "no-quorum",
                Critical,
                "The control plane has no majority",
                "Reads and writes go on where enough copies answer. Nothing can be changed, no lost owner is replaced, and no virtual \
                 machine is started on another host.",
                "I/O goes on where enough copies answer, changes wait: bring back hosts or the network between them; if a majority \
                 of them is gone for good, see `holdfast recover`",
            ),
            Code::ControlSlow => (
                "control-slow",
                Warning,
                "The control plane did not answer in time",
                "What is shown may be some seconds old. Changes take long or fail.",
                "what is said here is as this node knows it; look at the disks of the data folders and at the network",
            ),
            Code::NodeCastOut => (
                "node-cast-out",
                Critical,
                "This node is no part of the cluster any more",
                "It serves nothing. Initiators that are connected to it wait.",
                "",
            ),
            Code::ControlForgotten => (
                "control-forgotten",
                Critical,
                "This node has lost its record of the control plane",
                "It takes no part in control until the others have let it in again. Its disks and their copies are untouched.",
                "",
            ),
            Code::WritesWait => (
                "writes-wait",
                Critical,
                "Some I/O waits",
                "Requests to parts of volumes get no answer, and no error: virtual machines that use them stand still, and go on as soon \
                 as enough copies are back.",
                "bring back the hosts and disks that hold their copies",
            ),
            Code::WritesInDoubt => (
                "writes-in-doubt",
                Critical,
                "Acknowledged writes may be lost",
                "Part of a volume waits: too few of its copies are left, and the last writes may have been on the others only.",
                "bring back a disk that has them, if at all possible",
            ),
            Code::DataLost => (
                "data-lost",
                Critical,
                "Part of a volume is lost",
                "No copy is left that was in sync. Requests to that part wait for ever.",
                "restore it",
            ),
            Code::NodeDown => (
                "node-down",
                Critical,
                "A node does not answer",
                "Others own what it owned, and its virtual machines are started elsewhere. Its copies are missing: another fault may \
                 make writes wait.",
                "look at its host; if it is gone for good, `holdfast node lost` has its copies placed anew at once",
            ),
            Code::NodeStopping => (
                "node-stopping",
                Info,
                "A node is stopping",
                "It hands over what it owns. Nobody waits for it.",
                "",
            ),
            Code::NodeStopped => (
                "node-stopped",
                Info,
                "A node is stopped",
                "It was asked to. Its copies are missing until its daemon runs again.",
                "start its daemon when its host is ready",
            ),
            Code::NodeRemoved => (
                "node-removed",
                Info,
                "A removed node has a vote still",
                "None: the leader takes the vote away as soon as it can.",
                "",
            ),
            Code::DiskFull => (
                "disk-full",
                Critical,
                "A disk is full",
                "Writes of new data to volumes with copies there fail with \"no space\". Overwrites and reads go on.",
                "writes of new data fail with \"no space\" and go on by themselves once data on it is discarded (fstrim in the guest, \
                 blkdiscard) or a volume with copies there is deleted",
            ),
            Code::DiskNearlyFull => (
                "disk-nearly-full",
                Warning,
                "A disk is nearly full",
                "It takes no new volumes. Once it is full, writes of new data fail.",
                "discard data before its writes fail",
            ),
            Code::DiskFailed => (
                "disk-failed",
                Warning,
                "A disk has failed",
                "Its copies are placed anew on other disks, if there is room. Nothing stands still.",
                "replace it, and add the new one with `holdfast disk add`",
            ),
            Code::DiskMissing => (
                "disk-missing",
                Warning,
                "A disk is not found",
                "Its copies are placed anew on other disks, if there is room. Nothing stands still.",
                "the events of its node say why it is not used; once it is there, restart that daemon",
            ),
            Code::DiskSilent => (
                "disk-silent",
                Warning,
                "A disk does not answer",
                "Nobody waits for it: other copies serve what it holds.",
                "its host's kernel log may say why; if it is not coming back, `holdfast disk lost` has its copies placed anew at once",
            ),
            Code::DiskSlow => (
                "disk-slow",
                Warning,
                "A disk is slow",
                "Others own what it holds where they can. Writes that need it take longer.",
                "its SMART data and its host's kernel log may say why; `holdfast disk lost` has its copies placed anew at once",
            ),
            Code::DiskPreparing => (
                "disk-preparing",
                Info,
                "A disk is being prepared",
                "Nothing counts on it before it was written once.",
                "",
            ),
            Code::CopiesHomeless => (
                "copies-homeless",
                Warning,
                "Lost copies have no other place",
                "Parts of volumes have fewer copies than they should, and that stays so.",
                "add a disk",
            ),
            Code::CopiesMissing => (
                "copies-missing",
                Warning,
                "Some data has fewer copies than it should",
                "Everything is served. Another fault may make writes wait.",
                "it mends itself as soon as the missing hosts and disks are back, or their copies have another place",
            ),
            Code::PacketsLost => (
                "packets-lost",
                Warning,
                "Packets get lost between two nodes",
                "Each lost packet costs whoever waits for it 200 ms or more. Where another way is better, it is taken.",
                "look at the cables, transceivers and ports on the way",
            ),
            Code::PathBroken => (
                "path-broken",
                Warning,
                "Two nodes do not reach one another",
                "What they say goes through another node. If that one stops, one of the two is cut off.",
                "look at the network between these two",
            ),
            Code::ControlUnwritten => (
                "control-unwritten",
                Warning,
                "A node cannot write what control decides",
                "It goes on by what the leader tells it, and counts for no majority of control until it can.",
                "its data folder is full, read-only or does not answer: it goes on by what the leader tells it, and counts for no \
                 majority of control until it can",
            ),
            Code::ControlWritesSlow => (
                "control-writes-slow",
                Warning,
                "A node takes long to write what control decides",
                "Another node leads if it can. Changes may take longer.",
                "the disk of its data folder is slow",
            ),
            Code::VmCrashes => (
                "vm-crashes",
                Critical,
                "A virtual machine crashes again and again",
                "It is started anew, after longer and longer pauses.",
                "`holdfast why` and its serial console say more; `holdfast vm stop` ends the attempts",
            ),
            Code::VmWaits => (
                "vm-waits",
                Critical,
                "A virtual machine cannot be started",
                "It is to run, and does not.",
                "`holdfast vm show` says what it waits for",
            ),
            Code::HaNoRoom => (
                "ha-no-room",
                Warning,
                "Not every virtual machine would find a place if a host died",
                "Those with the lowest priority would wait for room.",
                "add a host or memory, or stop what is not needed; `holdfast ha status` names them",
            ),
            Code::HaDisarmed => (
                "ha-disarmed",
                Info,
                "High availability is disarmed",
                "The virtual machines of a host that dies are started nowhere else.",
                "`holdfast ha arm` arms it before its time",
            ),
            Code::ClockOff => (
                "clock-off",
                Warning,
                "A host's clock is off",
                "Events of several hosts are in the wrong order, certificates and tokens may be taken for old, and guests get a wrong time.",
                "let chrony or systemd-timesyncd set it on each host",
            ),
            Code::CertificateEnds => (
                "certificate-ends",
                Critical,
                "A node's certificate ends soon",
                "Once it has ended, the others let the node in no more, and its copies are missing.",
                "a node renews it by itself while it runs and can write its data folder: its log says why it did not",
            ),
            Code::DiskFillsUp => (
                "disk-fills-up",
                Warning,
                "A disk is full within a week if it goes on like this",
                "Once it is full, writes of new data fail.",
                "add a disk, or discard what is not needed (fstrim in the guest)",
            ),
            Code::AlarmsUntold => (
                "alarms-untold",
                Warning,
                "Alarms reach nobody",
                "A target of alarms does not take them. They are tried again.",
                "`holdfast alarm target test` says what is wrong",
            ),
        };
        CodeInfo { word, severity, title, impact, advice, hold_seconds: self.hold_seconds() }
    }

    const fn hold_seconds(self) -> u64 {
        match self {
            Code::NodeCastOut
            | Code::NodeStopping
            | Code::NodeStopped
            | Code::DiskPreparing
            | Code::VmCrashes
            | Code::HaDisarmed
            | Code::CertificateEnds
            | Code::DiskFillsUp
            | Code::AlarmsUntold => 0,
            Code::WritesInDoubt | Code::DataLost | Code::DiskFull | Code::DiskFailed => 5,
            Code::ControlForgotten | Code::DiskSilent => 10,
            Code::NoQuorum | Code::WritesWait => 15,
            // Wait longer than a daemon restart takes, so that a restart raises no alarm.
            Code::NodeDown => 20,
            Code::DiskMissing | Code::ControlUnwritten => 30,
            Code::ControlSlow
            | Code::DiskNearlyFull
            | Code::DiskSlow
            | Code::CopiesHomeless
            | Code::PacketsLost
            | Code::PathBroken
            | Code::VmWaits
            | Code::ClockOff => 60,
            // Allow time for the resync that follows every restart.
            Code::CopiesMissing | Code::ControlWritesSlow | Code::HaNoRoom => 120,
            Code::NodeRemoved => 300,
        }
    }

    /// Returns true if a problem with this code can be the sole cause of `effect`. The effect then gets no
    /// notification of its own.
    pub const fn explains(self, effect: Code) -> bool {
        match self {
            Code::NodeDown | Code::NodeStopping | Code::NodeStopped => matches!(
                effect,
                Code::CopiesMissing
                    | Code::CopiesHomeless
                    | Code::WritesWait
                    | Code::HaNoRoom
                    | Code::VmWaits
                    | Code::PathBroken
                    | Code::PacketsLost
                    | Code::ControlSlow
            ),
            Code::DiskFailed | Code::DiskMissing | Code::DiskSilent | Code::DiskFull => {
                matches!(effect, Code::CopiesMissing | Code::CopiesHomeless | Code::WritesWait)
            }
            Code::NoQuorum => {
                matches!(effect, Code::NodeDown | Code::ControlSlow) || Code::NodeDown.explains(effect)
            }
            Code::DiskSlow => matches!(effect, Code::ControlWritesSlow),
            Code::DiskNearlyFull => matches!(effect, Code::DiskFillsUp),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::string::ToString;

    #[test]
    fn each_code_has_one_word_and_is_found_by_it() {
        let mut all = Code::ALL.to_vec();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), Code::ALL.len());
        for code in all {
            // The API's names come from serde, while the table's names are written by hand. They must match.
            let written = serde_json::to_value(code).expect("it can be written");
            assert_eq!(written, code.entry().word.to_string());
            assert_eq!(Code::named(code.entry().word), Some(code));
        }
    }
}
