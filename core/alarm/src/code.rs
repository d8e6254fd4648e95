//! Problem codes, and the table that describes each of them.
//!
//! Codes are stored and sent by name, so a new code needs no new format. A name must never change.

use crate::{Severity, UnknownCode};

/// The type of a problem. Scripts, mutes and rules can rely on these codes: new codes may be added, but
/// existing ones never change their meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename_all = "kebab-case"))]
pub enum Code {
    /// A code of a later version.
    #[cfg_attr(feature = "schema", schemars(skip))]
    Unknown(UnknownCode),
    NoQuorum,
    ControlSlow,
    NodeRejected,
    ControlStateLost,
    WritesBlocked,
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
    CopiesUnplaceable,
    CopiesMissing,
    PacketsLost,
    PathBroken,
    ControlWriteFailed,
    ControlWritesSlow,
    VmCrashing,
    VmPending,
    HaNoCapacity,
    HaDisarmed,
    ClockSkew,
    CertificateExpiring,
    DiskFilling,
    SpaceReclaimable,
    NotificationsFailing,
    CopiesDamaged,
    BlocksUnreadable,
    DiskFailing,
    SnapshotOverdue,
    RollbackUnfinished,
    BackupOverdue,
    BackupUnverified,
    VmUnresponsive,
    VmPaused,
    HostWithoutKvm,
    HostFileDamaged,
    HostChanged,
    HostSuspicious,
    HostExposed,
    GuardSilent,
    GuardOverruled,
    NodeStuck,
    NodeCrashing,
    MtuMismatch,
    PathOneWay,
    AddressDuplicate,
    LinkFlapping,
    BondDegraded,
    NetworkUnreachable,
    SwitchPortRaised,
    SwitchUnresponsive,
    ConsoleCertificateExpiring,
    ManagementAddressUnusable,
}

/// The description and defaults of a problem code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CodeInfo<'a> {
    /// The code as text, such as `node-down`.
    pub word: &'a str,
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
    pub const ALL: [Code; 61] = [
        Code::NoQuorum,
        Code::ControlSlow,
        Code::NodeRejected,
        Code::ControlStateLost,
        Code::WritesBlocked,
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
        Code::CopiesUnplaceable,
        Code::CopiesMissing,
        Code::PacketsLost,
        Code::PathBroken,
        Code::ControlWriteFailed,
        Code::ControlWritesSlow,
        Code::VmCrashing,
        Code::VmPending,
        Code::HaNoCapacity,
        Code::HaDisarmed,
        Code::ClockSkew,
        Code::CertificateExpiring,
        Code::DiskFilling,
        Code::SpaceReclaimable,
        Code::NotificationsFailing,
        Code::CopiesDamaged,
        Code::BlocksUnreadable,
        Code::DiskFailing,
        Code::SnapshotOverdue,
        Code::RollbackUnfinished,
        Code::BackupOverdue,
        Code::BackupUnverified,
        Code::VmUnresponsive,
        Code::VmPaused,
        Code::HostWithoutKvm,
        Code::HostFileDamaged,
        Code::HostChanged,
        Code::HostSuspicious,
        Code::HostExposed,
        Code::GuardSilent,
        Code::GuardOverruled,
        Code::NodeStuck,
        Code::NodeCrashing,
        Code::MtuMismatch,
        Code::PathOneWay,
        Code::AddressDuplicate,
        Code::LinkFlapping,
        Code::BondDegraded,
        Code::NetworkUnreachable,
        Code::SwitchPortRaised,
        Code::SwitchUnresponsive,
        Code::ConsoleCertificateExpiring,
        Code::ManagementAddressUnusable,
    ];

    /// Looks up a code by its text form.
    pub fn named(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|code| code.entry().word == word)
    }

    /// Returns the description and defaults of this code.
    pub fn entry(&self) -> CodeInfo<'_> {
        use Severity::{Critical, Info, Warning};
        let (word, severity, title, impact, advice) = match self {
            Code::Unknown(unknown) => (
                unknown.name(),
                Warning,
                "A later version of Holdfast found a problem",
                "This version of Holdfast does not know the problem. Ask an upgraded node.",
                "",
            ),
            Code::NoQuorum => (
                "no-quorum",
                Critical,
                "The control plane has no majority",
                "Reads and writes continue where enough copies are reachable. The configuration cannot be \
                 changed, and neither segment owners nor VMs fail over.",
                "I/O continues where enough copies are reachable, but changes are blocked; bring back the \
                 hosts or repair the network; if a majority is permanently lost, see `holdfast recover`",
            ),
            Code::ControlSlow => (
                "control-slow",
                Warning,
                "The control plane did not answer in time",
                "The status may be several seconds old. Changes are slow or fail.",
                "this status may be out of date; check the network and the disks that hold the data \
                 directories",
            ),
            Code::NodeRejected => (
                "node-rejected",
                Critical,
                "This node is no longer a member of the cluster",
                "The node serves no I/O. Clients that are connected to it are blocked.",
                "",
            ),
            Code::ControlStateLost => (
                "control-state-lost",
                Critical,
                "This node has lost its control plane state",
                "The node cannot vote until the other nodes readmit it. Its disks and their copies are not \
                 affected.",
                "",
            ),
            Code::WritesBlocked => (
                "writes-blocked",
                Critical,
                "Some I/O is blocked",
                "Requests to some segments wait without an error. VMs that use them hang, and resume as soon \
                 as enough copies are back.",
                "bring back the hosts and disks that hold their copies",
            ),
            Code::WritesInDoubt => (
                "writes-in-doubt",
                Critical,
                "Acknowledged writes may be lost",
                "Part of a volume is blocked: too few copies are left, and the latest writes may exist only \
                 on the lost copies.",
                "if possible, bring back a disk that holds these writes",
            ),
            Code::DataLost => (
                "data-lost",
                Critical,
                "Part of a volume is lost",
                "No in-sync copy is left. Requests to that part are blocked indefinitely.",
                "restore the volume from a backup",
            ),
            Code::NodeDown => (
                "node-down",
                Critical,
                "A node does not answer",
                "Its segments and VMs fail over to other nodes. Its copies are unavailable, so another fault \
                 may block writes.",
                "check its host; if it is permanently lost, `holdfast node lost NODE` starts rebuilding its \
                 copies immediately",
            ),
            Code::NodeStuck => (
                "node-stuck",
                Critical,
                "A node answers but does not serve",
                "Its segments and VMs fail over to other nodes, unless too few others are left.",
                "look for a hanging disk in `dmesg` on its host, keep `holdfast collect -o FILE`, and restart its daemon",
            ),
            Code::NodeCrashing => (
                "node-crashing",
                Critical,
                "A node's daemon keeps restarting",
                "Its VMs stall at each restart. They fail over if the daemon never gets to serve.",
                "`journalctl -u holdfast` on its host shows why the daemon exits",
            ),
            Code::NodeStopping => (
                "node-stopping",
                Info,
                "A node is stopping",
                "The node is handing its segments over to other owners.",
                "",
            ),
            Code::NodeStopped => (
                "node-stopped",
                Info,
                "A node is stopped",
                "The node was stopped on request. Its copies are unavailable until its daemon runs again.",
                "start its daemon when its host is ready",
            ),
            Code::NodeRemoved => (
                "node-removed",
                Info,
                "A removed node is still a voter",
                "None. The leader removes the vote as soon as it can.",
                "",
            ),
            Code::DiskFull => (
                "disk-full",
                Critical,
                "A disk is full",
                "Writes of new data to volumes with copies on this disk fail with \"no space\". Reads continue. \
                 Overwrites and discards continue only in volumes without snapshots or clones.",
                "writes of new data fail with \"no space\" until you free space; delete snapshots, entries of the \
                 bin or volumes (`holdfast volume rm --now`) with copies on this disk; fstrim in a guest helps \
                 only if its volume has no snapshots or clones; if the file system or thin pool under the disk \
                 is full, free space there instead",
            ),
            Code::DiskNearlyFull => (
                "disk-nearly-full",
                Warning,
                "A disk is nearly full",
                "No new volumes are placed on the disk. Once it is full, writes of new data fail.",
                "before writes fail, add a disk, or delete snapshots, entries of the bin or volumes; fstrim in a \
                 guest helps only if its volume has no snapshots or clones",
            ),
            Code::DiskFailed => (
                "disk-failed",
                Warning,
                "A disk has failed",
                "Its copies are rebuilt on other disks if there is space. I/O continues where enough copies \
                 are left.",
                "add a replacement with `holdfast disk add`, then remove the failed disk with `holdfast disk \
                 rm`",
            ),
            Code::DiskMissing => (
                "disk-missing",
                Warning,
                "A disk is missing",
                "Its copies are rebuilt on other disks if there is space. I/O continues where enough copies \
                 are left.",
                "a disk that reappears is reopened automatically; if it is present but refused, \
                 `holdfast events` shows the reason; once it has no copies, `holdfast disk rm DISK` removes it",
            ),
            Code::DiskSilent => (
                "disk-silent",
                Warning,
                "A disk does not answer",
                "I/O continues where enough other copies are available.",
                "check its host's kernel log; if the disk is permanently lost, `holdfast disk lost DISK` \
                 starts rebuilding its copies immediately",
            ),
            Code::DiskSlow => (
                "disk-slow",
                Warning,
                "A disk is slow",
                "Its segments move to other owners where possible. Writes that need this disk take longer.",
                "check its SMART data and its host's kernel log; to stop using the disk and rebuild its \
                 copies elsewhere, run `holdfast disk lost DISK`",
            ),
            Code::DiskPreparing => (
                "disk-preparing",
                Info,
                "A disk is being prepared",
                "The disk is not used until it has been written once in full.",
                "",
            ),
            Code::CopiesUnplaceable => (
                "copies-unplaceable",
                Warning,
                "Copies cannot be rebuilt or moved",
                "Lost copies stay missing, and evacuations wait, until a suitable disk is available.",
                "add a disk",
            ),
            Code::CopiesMissing => (
                "copies-missing",
                Warning,
                "Some data has fewer copies than it should",
                "The data is available, but another fault may block writes.",
                "repair is automatic once the missing hosts and disks are back, or other disks can take \
                 their copies",
            ),
            Code::PacketsLost => (
                "packets-lost",
                Warning,
                "Packet loss between two nodes",
                "Each lost packet can delay a request by 200 ms or more. Traffic takes a better path if \
                 there is one.",
                "check the cables, transceivers and switch ports on this path",
            ),
            Code::PathBroken => (
                "path-broken",
                Warning,
                "Two nodes cannot reach each other",
                "Their traffic is relayed through another node. If that node stops, one of the two is cut off.",
                "check the network between these two nodes",
            ),
            Code::MtuMismatch => (
                "mtu-mismatch",
                Warning,
                "A network path drops large packets",
                "Small packets pass, so ping works, but large transfers hang. New VMs avoid the affected host.",
                "give every device and switch port of this network the same MTU",
            ),
            Code::PathOneWay => (
                "path-one-way",
                Warning,
                "A network path works in only one direction",
                "The traffic is relayed if a third node reaches both ends. Otherwise a node counts as down.",
                "check the firewalls, fibres and switch ports on this path",
            ),
            Code::AddressDuplicate => (
                "address-duplicate",
                Critical,
                "Another machine uses a host's address",
                "Traffic for the node reaches the other machine at times. The node may then count as down.",
                "find the MAC address in the switch's table, and give that machine another address",
            ),
            Code::LinkFlapping => (
                "link-flapping",
                Warning,
                "A network link keeps going down",
                "Each change loses packets. New VMs avoid the host.",
                "check the cable, the transceiver and the switch port; in a bond, keep the member down until then",
            ),
            Code::BondDegraded => (
                "bond-degraded",
                Warning,
                "A bond has lost its redundancy",
                "The networks on this bond fail with its last member.",
                "check the cables and switch ports of the failed members",
            ),
            Code::NetworkUnreachable => (
                "network-unreachable",
                Warning,
                "A guest network does not reach the other hosts",
                "VMs on the affected host cannot reach VMs on other hosts. New VMs of this network avoid the host.",
                "check the cable and the VLANs of the host's switch port; `holdfast network check` tests again",
            ),
            Code::SwitchPortRaised => (
                "switch-port-raised",
                Warning,
                "An internal port of Open vSwitch was raised",
                "The host now takes part in the traffic of this switch, which can disturb it and exposes the host.",
                "lower the port with `ip link set PORT down`; if no operator raised it, run `holdfast guard check`",
            ),
            Code::SwitchUnresponsive => (
                "switch-unresponsive",
                Critical,
                "Open vSwitch does not answer",
                "VMs cannot be connected to this host's Open vSwitch bridges, and running VMs may lose their network.",
                "read the logs in /var/log/openvswitch on that host, then `systemctl restart openvswitch-switch`",
            ),
            Code::ControlWriteFailed => (
                "control-write-failed",
                Warning,
                "A node cannot write its control plane state",
                "The node still follows the leader, but does not count towards the control plane majority.",
                "check whether its data directory is full, read-only or unresponsive; until it can write, \
                 the node does not count towards the majority",
            ),
            Code::ControlWritesSlow => (
                "control-writes-slow",
                Warning,
                "A node is slow to write its control plane state",
                "Another node becomes the leader if possible. Changes may take longer.",
                "check the disk that holds its data directory",
            ),
            Code::VmCrashing => (
                "vm-crashing",
                Critical,
                "A virtual machine crashes repeatedly",
                "The VM is restarted with increasing delays.",
                "check `holdfast why VM` and its serial console; `holdfast vm stop VM` ends the retries",
            ),
            Code::VmPending => (
                "vm-pending",
                Critical,
                "A virtual machine cannot be started",
                "The VM should be running, but is pending.",
                "`holdfast vm show VM` shows the reason",
            ),
            Code::HaNoCapacity => (
                "ha-no-capacity",
                Warning,
                "Failover capacity is reduced",
                "After a host failure, the VMs with the lowest priority may stay pending.",
                "add a host or memory, or stop unneeded VMs; `holdfast ha status` lists the affected VMs",
            ),
            Code::HaDisarmed => (
                "ha-disarmed",
                Info,
                "High availability is disarmed",
                "If a host fails, its VMs are not restarted on other hosts.",
                "run `holdfast ha arm` to arm it now",
            ),
            Code::ClockSkew => (
                "clock-skew",
                Warning,
                "A host's clock is out of sync",
                "Events from different hosts appear in the wrong order, certificates and tokens may be \
                 treated as expired, and guests get the wrong time.",
                "run chrony or systemd-timesyncd on every host",
            ),
            Code::CertificateExpiring => (
                "certificate-expiring",
                Critical,
                "A node's certificate expires soon",
                "After it expires, the other nodes reject this node and its copies are unavailable.",
                "a running node renews it automatically if its data directory is writable; check the node's \
                 log for the error",
            ),
            Code::ConsoleCertificateExpiring => (
                "console-certificate-expiring",
                Warning,
                "The console's certificate needs renewal",
                "Browsers and scripts reject an expired certificate. Storage and VMs are not affected.",
                "install a renewed certificate with `holdfast certificate set`",
            ),
            Code::ManagementAddressUnusable => (
                "management-address-unusable",
                Warning,
                "A node cannot listen on its management address",
                "The node's console and remote API are unavailable. Storage and VMs are not affected.",
                "give the host this address, or correct `api` under `[listen]` in holdfast.toml",
            ),
            Code::DiskFilling => (
                "disk-filling",
                Warning,
                "A disk will be full within a week at the current rate",
                "Once it is full, writes of new data fail.",
                "add a disk, or delete snapshots, entries of the bin or volumes; fstrim in a guest helps only if \
                 its volume has no snapshots or clones",
            ),
            Code::SpaceReclaimable => (
                "space-reclaimable",
                Warning,
                "A disk is short of space, and snapshots or the bin hold some of it",
                "Once the disk is full, writes of new data fail, and so do all writes to volumes with snapshots.",
                "add a disk, or delete what you no longer need with `holdfast bin rm` or `holdfast volume snapshot \
                 VOLUME NAME --rm`; if a guest suddenly rewrites its whole disk, examine it before you delete its \
                 snapshots",
            ),
            Code::NotificationsFailing => (
                "notifications-failing",
                Warning,
                "Alarm notifications are failing",
                "Notifications cannot be delivered to an alarm target. Delivery is retried.",
                "run `holdfast alarm test` to see the error",
            ),
            Code::CopiesDamaged => (
                "copies-damaged",
                Critical,
                "Part of a volume has only damaged copies",
                "Requests to that part wait. No usable copy is left from which the damage could be repaired.",
                "`holdfast volume salvage VOLUME` resumes I/O, and the damaged parts may then read as zeros",
            ),
            Code::BlocksUnreadable => (
                "blocks-unreadable",
                Critical,
                "Some blocks are damaged on every copy",
                "Reads of these blocks fail until the blocks are overwritten. The rest of the volume is not \
                 affected.",
                "`holdfast volume check VOLUME` lists the blocks; restore the affected files from a backup",
            ),
            Code::DiskFailing => (
                "disk-failing",
                Warning,
                "A disk seems about to fail",
                "The disk is evacuated automatically when that is safe. It serves its copies until then.",
                "replace the disk, or keep using it with `holdfast disk evacuate DISK --cancel`",
            ),
            Code::SnapshotOverdue => (
                "snapshot-overdue",
                Warning,
                "A scheduled snapshot is overdue",
                "Recent changes cannot be undone by a rollback.",
                "`holdfast events` shows why the snapshot failed",
            ),
            Code::RollbackUnfinished => (
                "rollback-unfinished",
                Critical,
                "A rollback was interrupted",
                "The volume mixes two states. It is read-only, and its VM does not start.",
                "run the rollback again",
            ),
            Code::BackupOverdue => (
                "backup-overdue",
                Warning,
                "A scheduled backup is overdue",
                "Recent changes exist only in this cluster.",
                "`holdfast backup status` shows why the last attempt failed",
            ),
            Code::BackupUnverified => (
                "backup-unverified",
                Critical,
                "A backup could not be read back",
                "The backups of this target may be impossible to restore.",
                "remove the cause, then run `holdfast backup verify`",
            ),
            Code::VmUnresponsive => (
                "vm-unresponsive",
                Critical,
                "The QEMU of a virtual machine does not answer",
                "The guest has probably stopped. The VM cannot migrate, and is not restarted automatically.",
                "QEMU may be waiting for a disk, so check `holdfast status` first; `holdfast vm reset VM` \
                 restarts the VM like a power cut",
            ),
            Code::VmPaused => (
                "vm-paused",
                Critical,
                "A virtual machine is paused by a disk error",
                "The guest does not run, and sees no error. Its request is retried every 10 s.",
                "free space or add a disk if one is full; the VM then continues by itself",
            ),
            Code::HostWithoutKvm => (
                "host-without-kvm",
                Warning,
                "A host has no KVM",
                "The host starts no VMs, because it would emulate them, which is many times slower.",
                "enable VT-x or AMD-V in the host's firmware, check that /dev/kvm exists, and restart its daemon",
            ),
            Code::HostFileDamaged => (
                "host-file-damaged",
                Critical,
                "A configuration file of a host is damaged",
                "The program that reads the file may ignore it or fail, at the latest after a reboot.",
                "run `holdfast guard check` on that host, and then `holdfast guard restore PATH`",
            ),
            Code::HostChanged => (
                "host-changed",
                Warning,
                "A host has an unexplained change",
                "No package explains the change, and nobody has accepted it. An intruder may have made it.",
                "run `holdfast guard check` on that host, and restore the file or accept the change",
            ),
            Code::HostSuspicious => (
                "host-suspicious",
                Critical,
                "A host shows signs of a break-in",
                "An intruder with root's rights on one host can read and change every volume.",
                "run `holdfast guard check` on that host; if you cannot explain it, evacuate and reinstall the host",
            ),
            Code::HostExposed => (
                "host-exposed",
                Warning,
                "A host is easy to break into",
                "A password can be guessed, or a storage port can be reached from the internet.",
                "run `holdfast guard check` on that host, and follow its advice",
            ),
            Code::GuardSilent => (
                "guard-silent",
                Critical,
                "A host's guard is stopped, blind or tampered with",
                "Changes of that host may go unnoticed. An intruder silences the guard first.",
                "run `systemctl status holdfast-guard` on that host, and `holdfast guard changes --host NAME` on a witness",
            ),
            Code::GuardOverruled => (
                "guard-overruled",
                Warning,
                "Somebody has accepted a finding, or has reduced notifications",
                "You are no longer told about it. This is a notice, and never an open alarm.",
                "if none of your operators did this, treat it as a break-in",
            ),
        };
        CodeInfo { word, severity, title, impact, advice, hold_seconds: self.hold_seconds() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_has_a_unique_name() {
        let mut all = Code::ALL.to_vec();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), Code::ALL.len());
        for code in all {
            // The API's schema derives its names from the variants, so they must match the table.
            assert_eq!(code.entry().word.replace('-', ""), std::format!("{code:?}").to_lowercase());
            assert_eq!(Code::named(code.entry().word), Some(code));
        }
    }
}
