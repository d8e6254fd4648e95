//! The table of problem codes. A row has all that is known of a code; `CodeInfo` explains its columns.
//!
//! Codes are stored and sent by name, so a new code needs no new format. A name must never change.

use crate::code::{CodeInfo, Family, Health, codes};
use crate::{Severity, UnknownCode};
use Code::*;

const HOST_EFFECTS: &[Code] = &[
    CopiesMissing,
    CopiesUnplaceable,
    WritesBlocked,
    HaNoCapacity,
    DomainUnprotected,
    RuleBroken,
    VmPending,
    VmDown,
    VmFrozen,
    PathBroken,
    PacketsLost,
    ControlSlow,
];
const DISK_EFFECTS: &[Code] = &[CopiesMissing, CopiesUnplaceable, WritesBlocked];

const JOURNAL_ADVICE: &str = "delete snapshots, clones, volumes or entries of the bin, or add a disk; a disk that has \
    grown keeps its small journal until you format it again: run `holdfast disk evacuate DISK`, `holdfast disk rm DISK` \
    and `holdfast disk add PATH --wipe-disk`, or see \"Give a disk a larger journal\" in the manual";

codes! {
    NoQuorum = "no-quorum", Critical after 15 s, Degraded {
        title: "The control plane has no majority",
        impact: "Reads and writes continue where enough copies are reachable. The configuration cannot be \
            changed, and neither segment owners nor VMs fail over.",
        advice: "I/O continues where enough copies are reachable, but changes are blocked; bring back the \
            hosts or repair the network; if a majority is permanently lost, see `holdfast recover`",
        family: Presence,
        explains: [&[DomainDown, HostDown], HOST_EFFECTS],
    }
    ControlSlow = "control-slow", Warning after 60 s, Degraded {
        title: "The control plane did not answer in time",
        impact: "The status may be several seconds old. Changes are slow or fail.",
        advice: "this status may be out of date; check the network and the disks that hold the data \
            directories",
    }
    HostRejected = "host-rejected", Critical after 0 s, Degraded {
        title: "This host is no longer a member of the cluster",
        impact: "The host serves no I/O. Clients that are connected to it are blocked.",
        advice: "",
    }
    ControlStateLost = "control-state-lost", Critical after 10 s, Degraded {
        title: "This host has lost its control plane state",
        impact: "The host cannot vote until the other hosts readmit it. Its disks and their copies are not \
            affected.",
        advice: "",
    }
    WritesBlocked = "writes-blocked", Critical after 15 s, Stalled {
        title: "Some I/O is blocked",
        impact: "Requests to some segments wait without an error. VMs that use them hang, and resume as soon \
            as enough copies are back.",
        advice: "bring back the hosts and disks that hold their copies",
        explains: [&[IoWaiting]],
    }
    CopiesStale = "copies-stale", Critical after 15 s, Stalled {
        title: "Only stale copies are reachable",
        impact: "The last in-sync copy failed before another one had caught up. Requests wait without an error, \
            and never get stale data.",
        advice: "bring back the host or the disk with the latest writes",
        explains: [&[WritesBlocked, IoWaiting]],
    }
    WritesInDoubt = "writes-in-doubt", Critical after 5 s, Stalled {
        title: "Acknowledged writes may be lost",
        impact: "Part of a volume is blocked: too few copies are left, and the latest writes may exist only \
            on the lost copies.",
        advice: "if possible, bring back a disk that holds these writes",
        explains: [&[IoWaiting]],
    }
    DataLost = "data-lost", Critical after 5 s, Stalled {
        title: "Part of a volume is lost",
        impact: "No in-sync copy is left. Requests to that part are blocked indefinitely.",
        advice: "if no disk can be brought back, `holdfast volume salvage VOLUME` gives up that part and keeps the rest",
        explains: [&[IoWaiting]],
    }
    // Wait longer than a daemon restart takes, so that a restart raises no alarm.
    HostDown = "host-down", Critical after 20 s, Degraded {
        title: "A host does not answer",
        impact: "Its segments and VMs fail over to other hosts. Its copies are unavailable, so another fault \
            may block writes.",
        advice: "check the host; if it is permanently lost, `holdfast host lost HOST` starts rebuilding its \
            copies immediately",
        family: Presence,
        explains: [HOST_EFFECTS],
    }
    // It waits as long as `host-down`, so that both begin within one message.
    DomainDown = "domain-down", Critical after 20 s, Degraded {
        title: "A failure domain does not answer",
        impact: "Its segments and VMs fail over to the other domains. Its copies are unavailable and are not rebuilt, \
            so another fault may block writes. The alarm lasts until all its hosts are back.",
        advice: "check the power and the network of DOMAIN; its copies are not rebuilt elsewhere until you run \
            `holdfast domain lost DOMAIN`, which is only for a domain that will not return",
        family: Presence,
        explains: [&[HostDown]],
    }
    HostStopping = "host-stopping", Info after 0 s, Degraded {
        title: "A host is stopping",
        impact: "The host is handing its segments over to other owners.",
        advice: "",
        explains: [HOST_EFFECTS],
    }
    HostStopped = "host-stopped", Info after 0 s, Degraded {
        title: "A host is stopped",
        impact: "The host was stopped on request. Its copies are unavailable until its daemon runs again.",
        advice: "start its daemon when the host is ready; if it does not start, `journalctl -u holdfast` on that host \
            says why",
        explains: [HOST_EFFECTS],
    }
    HostRemoved = "host-removed", Info after 300 s, Healthy {
        title: "A removed host is still a voter",
        impact: "None. The leader removes the vote as soon as it can.",
        advice: "",
    }
    DiskFull = "disk-full", Critical after 5 s, Degraded {
        title: "A disk is full",
        impact: "Writes of new data to volumes with copies on this disk fail with \"no space\". Reads \
            continue. Overwrites and discards continue only in volumes without snapshots or clones.",
        advice: "writes of new data fail with \"no space\" until you free space; delete snapshots, entries \
            of the bin or volumes (`holdfast volume rm --now`) with copies on this disk; fstrim in a guest \
            helps only if its volume has no snapshots or clones; if the file system or thin pool under the \
            disk is full, free space there instead",
        explains: [DISK_EFFECTS],
    }
    DiskNearlyFull = "disk-nearly-full", Warning after 60 s, Healthy {
        title: "A disk is nearly full",
        impact: "No new volumes are placed on the disk. Once it is full, writes of new data fail.",
        advice: "before writes fail, add a disk, or delete snapshots, entries of the bin or volumes; fstrim \
            in a guest helps only if its volume has no snapshots or clones",
        explains: [&[DiskFilling]],
    }
    JournalFull = "journal-full", Critical after 5 s, Degraded {
        title: "Copies and snapshots fill the journal of a disk",
        impact: "The disk takes no new copies. Rebuilds, snapshots and backups are refused too, or soon will be. \
            Far above 100 %, writes to the disk stop too, the large ones first. The records that recognise \
            retried writes count towards the fill.",
        advice: JOURNAL_ADVICE,
    }
    JournalNearlyFull = "journal-nearly-full", Warning after 60 s, Healthy {
        title: "Copies and snapshots nearly fill the journal of a disk",
        impact: "From 80 % the disk takes new copies only to replace lost ones. At 100 % that ends too, and \
            its volumes get no snapshots, and thus no backups.",
        advice: JOURNAL_ADVICE,
    }
    HostManyCopies = "host-many-copies", Warning after 60 s, Healthy {
        title: "The copies on a host take much of its memory",
        impact: "The daemon needs memory that is meant for VMs. At a quarter of the memory, the host gets no copies of \
            new volumes.",
        advice: "delete large clones, volumes or entries of the bin, or add memory or hosts",
    }
    DiskFailed = "disk-failed", Warning after 5 s, Healthy {
        title: "A disk has failed",
        impact: "Its copies are rebuilt on other disks if there is space. I/O continues where enough copies \
            are left.",
        advice: "if `holdfast events` blames an internal check, keep the disk and restart its host's daemon; otherwise \
            add a replacement with `holdfast disk add`, then remove the failed disk with `holdfast disk rm`",
        explains: [DISK_EFFECTS],
    }
    DiskMissing = "disk-missing", Warning after 30 s, Healthy {
        title: "A disk is missing",
        impact: "Its copies are rebuilt on other disks if there is space. I/O continues where enough copies \
            are left.",
        advice: "a disk that reappears is reopened automatically, and `holdfast disk add PATH` takes back a \
            moved file; `holdfast events` shows why a disk is refused; once it has no copies, `holdfast disk rm DISK` removes it",
        explains: [DISK_EFFECTS],
    }
    DiskSilent = "disk-silent", Warning after 10 s, Healthy {
        title: "A disk does not answer",
        impact: "I/O continues where enough other copies are available.",
        advice: "check its host's kernel log; if the disk is permanently lost, `holdfast disk lost DISK` \
            starts rebuilding its copies immediately",
        explains: [DISK_EFFECTS],
    }
    DiskLocked = "disk-locked", Warning after 30 s, Healthy {
        title: "An encrypted disk is locked",
        impact: "Its data is intact. I/O continues where enough other copies are available, and waits elsewhere.",
        advice: "on its host, `systemctl --failed` names the unit that could not unlock it; see \"Unlock a host\" in \
            the manual; the disk returns by itself once it is unlocked",
        explains: [DISK_EFFECTS],
    }
    DiskSlow = "disk-slow", Warning after 60 s, Degraded {
        title: "A disk is slow",
        impact: "Its segments move to other owners where possible. Writes that need this disk take longer.",
        advice: "check its SMART data and its host's kernel log; to stop using the disk and rebuild its \
            copies elsewhere, run `holdfast disk lost DISK`",
        explains: [&[ControlWritesSlow]],
    }
    DiskPreparing = "disk-preparing", Info after 0 s, Healthy {
        title: "A disk is being prepared",
        impact: "The disk is not used until it has been written once in full.",
        advice: "",
    }
    CopiesUnplaceable = "copies-unplaceable", Warning after 60 s, Healthy {
        title: "Copies cannot be rebuilt or moved",
        impact: "Lost copies stay missing, and evacuations wait, until a suitable disk is available.",
        advice: "add a disk",
    }
    // Allow time for the resync that follows every restart.
    CopiesMissing = "copies-missing", Warning after 120 s, Degraded {
        title: "Some data has fewer copies than it should",
        impact: "The data is available, but another fault may block writes.",
        advice: "copies are built automatically; lost ones need their hosts and disks back, or space on other \
            disks",
    }
    // Wait longer than the detector remembers a single burst of losses.
    PacketsLost = "packets-lost", Warning after 35 s, Degraded {
        title: "Packet loss between two hosts",
        impact: "Each lost packet can delay a request by 200 ms or more. Traffic takes a better path if \
            there is one.",
        advice: "check the cables, transceivers and switch ports on this path",
        family: Path,
    }
    // A rolling restart must wait, because the next host may be relaying the traffic.
    PathBroken = "path-broken", Warning after 60 s, Degraded {
        title: "Two hosts cannot reach each other",
        impact: "Their traffic is relayed through another host. If that host stops, one of the two is cut \
            off.",
        advice: "check the network between these two hosts",
        family: Path,
    }
    ControlWriteFailed = "control-write-failed", Warning after 30 s, Degraded {
        title: "A host cannot write its control plane state",
        impact: "The host still follows the leader, but does not count towards the control plane majority.",
        advice: "check whether its data directory is full, read-only or unresponsive; until it can write, \
            the host does not count towards the majority",
    }
    // Allow time for the resync that follows every restart.
    ControlWritesSlow = "control-writes-slow", Warning after 120 s, Degraded {
        title: "A host is slow to write its control plane state",
        impact: "Another host becomes the leader if possible. Changes may take longer.",
        advice: "check the disk that holds its data directory",
    }
    VmCrashing = "vm-crashing", Critical after 0 s, Degraded {
        title: "A virtual machine crashes repeatedly",
        impact: "The VM is restarted with increasing delays.",
        advice: "check `holdfast why VM` and its serial console; `holdfast vm stop VM` ends the retries",
    }
    VmPending = "vm-pending", Critical after 60 s, Degraded {
        title: "A virtual machine cannot be started",
        impact: "The VM should be running, but is pending.",
        advice: "`holdfast vm show VM` shows the reason",
    }
    // Allow time for the resync that follows every restart.
    HaNoCapacity = "ha-no-capacity", Warning after 120 s, Healthy {
        title: "Failover capacity is reduced",
        impact: "After a host failure, the VMs with the lowest priority may stay pending.",
        advice: "add a host or memory, or stop unneeded VMs; `holdfast ha show` lists the affected VMs",
    }
    // Allow time for a reboot, and for the pauses between moves.
    DomainUnprotected = "domain-unprotected", Warning after 900 s, Healthy {
        title: "Not every failure domain may fail",
        impact: "The loss of one rack or room may stop volumes or VMs, and may lose acknowledged writes.",
        advice: "`holdfast domain ls` lists what is missing",
    }
    HaDisarmed = "ha-disarmed", Info after 0 s, Healthy {
        title: "High availability is disarmed",
        impact: "If a host fails, its VMs are not restarted on other hosts.",
        advice: "run `holdfast ha arm` to arm it now",
    }
    ClusterShutdown = "cluster-shutdown", Info after 0 s, Degraded {
        title: "The cluster shuts down, or waits for its hosts",
        impact: "No VM starts or moves. Absent hosts and stopped VMs raise no alarm meanwhile.",
        advice: "`holdfast cluster resume` cancels the shutdown, or ends the wait",
    }
    UpdateStopped = "update-stopped", Warning after 0 s, Healthy {
        title: "An update of the cluster has stopped",
        impact: "The remaining hosts are not updated. The host at which it stopped may still be in maintenance.",
        advice: "remove the cause, then run `holdfast cluster update --resume`; `holdfast cluster update --cancel` \
            ends the update",
    }
    EvacuationFailed = "evacuation-failed", Warning after 0 s, Healthy {
        title: "Virtual machines cannot leave a host in maintenance",
        impact: "The VMs keep running there, and their migrations are no longer retried. Stopping the host stops them.",
        advice: "`holdfast task ls` shows the errors; remove the cause, and run `holdfast vm migrate VM`",
    }
    UpgradeUnconfirmed = "upgrade-unconfirmed", Info after 0 s, Healthy {
        title: "An upgrade waits for its confirmation",
        impact: "The cluster keeps the formats of the earlier version, so any host can still go back to it. The \
            abilities that need the new formats are off.",
        advice: "run `holdfast cluster confirm-upgrade` once you no longer want to go back to the earlier version",
    }
    VmForcedOff = "vm-forced-off", Warning after 0 s, Healthy {
        title: "A guest was forced off when the cluster shut down",
        impact: "The guest has lost what it had not written to its disks, as in a power cut.",
        advice: "check the guest's data; make it react to the power button, or give the next shutdown more time",
    }
    ClockSkew = "clock-skew", Warning after 60 s, Healthy {
        title: "A host's clock is out of sync",
        impact: "Events from different hosts appear in the wrong order, certificates and tokens may be \
            treated as expired, and guests get the wrong time.",
        advice: "run chrony or systemd-timesyncd on every host",
        is_leader_only: true,
    }
    CertificateExpiring = "certificate-expiring", Critical after 0 s, Degraded {
        title: "A host's certificate expires soon",
        impact: "After it expires, the other hosts reject this host and its copies are unavailable.",
        advice: "a running host renews it automatically if its data directory is writable; check the host's \
            log for the error",
        is_leader_only: true,
    }
    LoginsFailing = "logins-failing", Warning after 0 s, Healthy {
        title: "Suspicious logins or joins are failing",
        impact: "Somebody may be guessing passwords, or may have a leaked join token. Guesses are slowed down, and \
            no user is locked.",
        advice: "find the `login-failed` or `token-misused` entries in `holdfast events`, and block the address if \
            you do not know it; expel a host that you have not added",
        is_leader_only: true,
    }
    DiskFilling = "disk-filling", Warning after 0 s, Healthy {
        title: "A disk will be full within a week at the current rate",
        impact: "Once it is full, writes of new data fail.",
        advice: "add a disk, or delete snapshots, entries of the bin or volumes; fstrim in a guest helps \
            only if its volume has no snapshots or clones",
        is_leader_only: true,
    }
    SpaceReclaimable = "space-reclaimable", Warning after 0 s, Healthy {
        title: "A disk is short of space, and snapshots or the bin hold some of it",
        impact: "Once the disk is full, writes of new data fail, and so do all writes to volumes with \
            snapshots.",
        advice: "add a disk, or delete what you no longer need with `holdfast bin rm` or `holdfast volume \
            snapshot rm VOLUME NAME`; if a guest suddenly rewrites its whole disk, examine it before you \
            delete its snapshots",
    }
    NotificationsFailing = "notifications-failing", Warning after 0 s, Healthy {
        title: "Alarm notifications are failing",
        impact: "Notifications cannot be delivered to an alarm target. Delivery is retried.",
        advice: "run `holdfast alarm target test` to see the error",
        is_leader_only: true,
    }
    CopiesDamaged = "copies-damaged", Critical after 10 s, Stalled {
        title: "Part of a volume has only damaged copies",
        impact: "Requests to that part wait. No usable copy is left from which the damage could be \
            repaired.",
        advice: "`holdfast volume salvage VOLUME` resumes I/O, and the damaged parts may then read as \
            zeros",
        explains: [&[IoWaiting]],
    }
    BlocksUnreadable = "blocks-unreadable", Critical after 5 s, Degraded {
        title: "Some blocks are damaged on every copy",
        impact: "Reads of these blocks fail until the blocks are overwritten. The rest of the volume is not \
            affected.",
        advice: "`holdfast volume check VOLUME` lists the blocks; restore the affected files from a backup, \
            and delete the snapshots that it names",
    }
    CopiesDiffer = "copies-differ", Critical after 5 s, Degraded {
        title: "The copies of a volume hold different data",
        impact: "Reads of some blocks may return wrong data. Lost copies of that part are not rebuilt, \
            because they could inherit it.",
        advice: "`holdfast volume check VOLUME` lists the blocks; choose the copy to keep with `holdfast \
            volume resolve VOLUME --keep HOST`",
    }
    DiskFailing = "disk-failing", Warning after 0 s, Healthy {
        title: "A disk seems about to fail",
        impact: "The disk is evacuated automatically when that is safe. It serves its copies until then.",
        advice: "replace the disk, or keep using it with `holdfast disk evacuate DISK --cancel`",
    }
    SnapshotOverdue = "snapshot-overdue", Warning after 60 s, Healthy {
        title: "A scheduled snapshot is overdue",
        impact: "Recent changes cannot be undone by a rollback.",
        advice: "`holdfast events` shows why the snapshot failed",
    }
    RollbackUnfinished = "rollback-unfinished", Critical after 0 s, Degraded {
        title: "A rollback, restore or creation was interrupted",
        impact: "The volume may be half-written. It is read-only, and its VM does not start.",
        advice: "repeat a rollback or a restore in place; if the volume is new, copy what you need from it, \
            delete it or its VM, and repeat the command that created it",
    }
    BackupOverdue = "backup-overdue", Warning after 0 s, Healthy {
        title: "A scheduled backup is overdue",
        impact: "Recent changes exist only in this cluster.",
        advice: "`holdfast backup status` shows why the last attempt failed",
    }
    BackupMissing = "backup-missing", Warning after 0 s, Healthy {
        title: "Virtual machines, volumes or images have no verified backup",
        impact: "Their data may exist only in this cluster.",
        advice: "see `holdfast backup status`; cover them with `holdfast backup policy add NAME --all`, and give \
            the policy exceptions for those that need no backup",
    }
    BackupUnverified = "backup-unverified", Critical after 0 s, Degraded {
        title: "A backup could not be read back",
        impact: "The backups of this target may be impossible to restore.",
        advice: "remove the cause, then run `holdfast backup verify`",
    }
    BackupPasswordUnconfirmed = "backup-password-unconfirmed", Warning after 0 s, Healthy {
        title: "The password of a backup target may exist only in this cluster",
        impact: "If the cluster is lost, no backup in this target can be restored.",
        advice: "`holdfast backup target password TARGET` shows it; store it outside the cluster, then run \
            `holdfast backup target password TARGET --stored`",
    }
    BackupDescriptionFailed = "backup-description-failed", Warning after 900 s, Healthy {
        title: "A backup target lacks the current description of the cluster",
        impact: "A restore of the whole site would miss the latest changes, and may bring back deleted VMs.",
        advice: "remove the cause, then run `holdfast backup describe`",
    }
    RehearsalFailed = "rehearsal-failed", Warning after 0 s, Healthy {
        title: "A virtual machine did not boot from its backup",
        impact: "A restore may not bring this VM back. The original may not survive its next restart either.",
        advice: "`holdfast backup screen VM FILE` saves its screen; remove the cause, back it up, and run \
            `holdfast backup rehearse VM`",
    }
    RehearsalOverdue = "rehearsal-overdue", Warning after 0 s, Healthy {
        title: "The rehearsal of a backup is overdue",
        impact: "Nobody knows whether the recent backups of this VM boot.",
        advice: "make room for a copy of the VM, or rehearse less often; `holdfast backup rehearse VM` tries it now",
    }
    BackupPruneFailed = "backup-prune-failed", Warning after 0 s, Healthy {
        title: "A backup target could not be pruned",
        impact: "Deleted backups keep their space, so the target fills up.",
        advice: "remove the cause, then run `holdfast backup prune`, or `holdfast backup prune --now` if the target is full",
    }
    // Wait longer than a daemon restart takes, so that a restart raises no alarm.
    VmUnresponsive = "vm-unresponsive", Critical after 20 s, Stalled {
        title: "The QEMU of a virtual machine does not answer",
        impact: "The guest has probably stopped. The VM cannot migrate, and is not restarted \
            automatically.",
        advice: "QEMU may be waiting for a disk or its TPM, so check `holdfast status` first; `holdfast vm reset VM` \
            restarts the VM like a power cut",
    }
    TpmUnresponsive = "tpm-unresponsive", Critical after 5 s, Degraded {
        title: "The TPM of a virtual machine does not answer",
        impact: "The guest cannot use the keys in its TPM, and the VM cannot migrate.",
        advice: "the TPM may be waiting for its volume, so check `holdfast status` first; otherwise run \
            `holdfast vm stop VM` and `holdfast vm start VM`, which keeps the keys",
    }
    VmPaused = "vm-paused", Critical after 5 s, Stalled {
        title: "A virtual machine is paused by a disk error",
        impact: "The guest does not run, and sees no error. Its request is retried every 10 s.",
        advice: "free space or add a disk if one is full; the VM then continues by itself",
    }
    HostWithoutKvm = "host-without-kvm", Warning after 60 s, Healthy {
        title: "A host has no KVM",
        impact: "Emulated guests are many times slower. The host starts none while another host has KVM.",
        advice: "enable VT-x or AMD-V in the host's firmware, and check that /dev/kvm exists",
    }
    HostUnusable = "host-unusable", Warning after 60 s, Healthy {
        title: "A host's QEMU cannot run guests",
        impact: "The host serves its disks, but starts no VMs.",
        advice: "repair QEMU on that host, or remove it if the host should only store data",
    }
    CpuBelowBaseline = "cpu-below-baseline", Warning after 60 s, Healthy {
        title: "A host cannot run the cluster's CPU model",
        impact: "Guests with that model cannot migrate to the host. It starts only the VMs that no other host can take, \
            and gives them an older model.",
        advice: "update its microcode and kernel, or lower the baseline with `holdfast cpu update` and restart the VMs",
    }
    // A clock needs some minutes to synchronise after a boot.
    ClockUnsynchronised = "clock-unsynchronised", Warning after 600 s, Healthy {
        title: "A host's clock follows no time server",
        impact: "The clock drifts. Events get wrong times, and so do schedules and guests.",
        advice: "run chrony or systemd-timesyncd there, and check with `timedatectl` that it reaches a server",
        is_leader_only: true,
    }
    DataThreadsMissing = "data-threads-missing", Warning after 60 s, Healthy {
        title: "A host's new disks share the data threads of its older ones",
        impact: "The disks work, but the host cannot use their full speed.",
        advice: "run `systemctl restart holdfast` on that host; its guests keep running",
        is_leader_only: true,
    }
    SmartUnreadable = "smart-unreadable", Warning after 600 s, Healthy {
        title: "A drive no longer reports its health",
        impact: "A failure that the drive announces would go unnoticed.",
        advice: "run `smartctl --health` for that device on its host",
    }
    DiskHot = "disk-hot", Warning after 60 s, Healthy {
        title: "A disk warns of its temperature",
        impact: "The disk may slow down, and ages faster.",
        advice: "check the cooling of its host",
    }
    DiskWorn = "disk-worn", Warning after 60 s, Healthy {
        title: "A disk has used most of its endurance",
        impact: "A worn-out SSD may fail or turn read-only. The disks with its other copies have probably worn as much.",
        advice: "order replacements, and exchange one disk at a time with `holdfast disk evacuate DISK`",
    }
    HostFileDamaged = "host-file-damaged", Critical after 0 s, Degraded {
        title: "A configuration file of a host is damaged",
        impact: "The program that reads the file may ignore it or fail, at the latest after a reboot.",
        advice: "run `holdfast guard check` on that host, and then `holdfast guard restore PATH`",
        family: Guard,
    }
    HostChanged = "host-changed", Warning after 0 s, Healthy {
        title: "A host has an unexplained change",
        impact: "No package explains the change, and nobody has accepted it. An intruder may have made it.",
        advice: "run `holdfast guard check` on that host, and restore the file or accept the change",
        family: Guard,
    }
    HostSuspicious = "host-suspicious", Critical after 0 s, Degraded {
        title: "A host shows signs of a break-in",
        impact: "An intruder with root's rights on one host can read and change every volume.",
        advice: "run `holdfast guard check` on that host; if you cannot explain it, run `holdfast host expel \
            HOST` on another host, and follow \"After a break-in\" in the manual",
        family: Guard,
    }
    HostExposed = "host-exposed", Warning after 0 s, Healthy {
        title: "A host is easy to break into",
        impact: "A password can be guessed, or a storage port can be reached from the internet.",
        advice: "run `holdfast guard check` on that host, and follow its advice",
        family: Guard,
    }
    GuardSilent = "guard-silent", Critical after 0 s, Degraded {
        title: "A host's guard is stopped, blind or tampered with",
        impact: "Changes of that host may go unnoticed. An intruder silences the guard first.",
        advice: "run `systemctl status holdfast-guard` on that host, and `holdfast guard changes --host \
            NAME` on a witness",
        family: Guard,
    }
    GuardOverruled = "guard-overruled", Warning after 0 s, Healthy {
        title: "Somebody has accepted or approved a change, or has reduced notifications",
        impact: "You are no longer told about it. This is a notice, and never an open alarm.",
        advice: "if none of your operators did this, treat it as a break-in",
    }
    HostStuck = "host-stuck", Critical after 5 s, Degraded {
        title: "A host answers but does not serve",
        impact: "Its segments and VMs fail over to other hosts, unless too few others are left.",
        advice: "look for a hanging disk in `dmesg` on that host, keep `holdfast collect -o FILE`, and \
            restart its daemon",
        family: Presence,
        explains: [HOST_EFFECTS],
    }
    HostCrashing = "host-crashing", Critical after 5 s, Degraded {
        title: "A host's daemon keeps restarting",
        impact: "Its VMs stall at each restart. They fail over if the daemon never gets to serve.",
        advice: "`journalctl -u holdfast` on that host shows why the daemon exits",
        explains: [HOST_EFFECTS],
    }
    MtuMismatch = "mtu-mismatch", Warning after 5 s, Healthy {
        title: "A network path drops large packets",
        impact: "Small packets pass, so ping works, but large transfers hang. New VMs avoid the affected \
            host.",
        advice: "give every device and switch port of this network the same MTU",
        family: NetworkCheck,
        may_cut_off: true,
    }
    PathOneWay = "path-one-way", Warning after 5 s, Degraded {
        title: "A network path works in only one direction",
        impact: "The traffic is relayed if a third host reaches both ends. Otherwise a host counts as \
            down.",
        advice: "check the firewalls, fibres and switch ports on this path",
        family: NetworkCheck,
        may_cut_off: true,
    }
    AddressDuplicate = "address-duplicate", Critical after 5 s, Degraded {
        title: "Another machine uses a host's address",
        impact: "Traffic for the host reaches the other machine at times. The host may then count as down.",
        advice: "find the MAC address in the switch's table, and give that machine another address",
        family: NetworkCheck,
        may_cut_off: true,
    }
    LinkFlapping = "link-flapping", Warning after 5 s, Healthy {
        title: "A network link keeps going down",
        impact: "Each change loses packets. New VMs avoid the host.",
        advice: "check the cable, the transceiver and the switch port; in a bond, keep the member down until \
            then",
        family: NetworkCheck,
        may_cut_off: true,
    }
    BondDegraded = "bond-degraded", Warning after 5 s, Healthy {
        title: "A bond has lost its redundancy",
        impact: "The networks on this bond fail with its last member.",
        advice: "check the cables and switch ports of the failed members",
        family: NetworkCheck,
    }
    NetworkUnreachable = "network-unreachable", Warning after 5 s, Healthy {
        title: "A guest network does not reach the other hosts",
        impact: "VMs on the affected host cannot reach VMs on other hosts. New VMs of this network avoid the \
            host.",
        advice: "check the cable and the VLANs of the host's switch port; `holdfast network check` tests \
            again",
        family: NetworkCheck,
    }
    SwitchPortRaised = "switch-port-raised", Warning after 5 s, Healthy {
        title: "An internal port of Open vSwitch was raised",
        impact: "The host now takes part in the traffic of this switch, which can disturb it and exposes the \
            host.",
        advice: "lower the port with `ip link set PORT down`; if no operator raised it, run `holdfast guard \
            check`",
        family: NetworkCheck,
    }
    // Wait longer than a restart of Open vSwitch takes.
    SwitchUnresponsive = "switch-unresponsive", Critical after 15 s, Degraded {
        title: "Open vSwitch does not answer",
        impact: "VMs cannot be connected to this host's Open vSwitch bridges, and running VMs may lose their \
            network.",
        advice: "read the logs in /var/log/openvswitch on that host, then `systemctl restart \
            openvswitch-switch`",
        family: NetworkCheck,
    }
    ConsoleCertificateExpiring = "console-certificate-expiring", Warning after 0 s, Healthy {
        title: "The console's certificate needs renewal",
        impact: "Browsers and scripts reject an expired certificate. Storage and VMs are not affected.",
        advice: "install a renewed certificate with `holdfast certificate set`",
    }
    LoginProviderFailing = "login-provider-failing", Warning after 120 s, Healthy {
        title: "A login provider fails",
        impact: "Its people cannot log in. Open sessions, tokens and local users are not affected.",
        advice: "repair the provider, or give its new secret or authority to `holdfast login-provider set`",
        is_leader_only: true,
    }
    AddressUnusable = "address-unusable", Warning after 60 s, Healthy {
        title: "A host cannot listen on one of its addresses",
        impact: "Clients of this address cannot reach the host. Its VMs and local clients are not affected.",
        advice: "free the port, give the host this address, or correct `[listen]` in holdfast.toml",
        is_leader_only: true,
    }
    TrustResetUnfinished = "trust-reset-unfinished", Warning after 120 s, Healthy {
        title: "A trust reset has not finished",
        impact: "Stolen keys of hosts may still be valid, and nobody can create a token.",
        advice: "see `holdfast trust show`; if a host stays away, give it up with \
            `holdfast trust reset --lock-out HOST`",
    }
    HostExpelled = "host-expelled", Warning after 0 s, Healthy {
        title: "A host was expelled",
        impact: "Its copies are rebuilt on other hosts, and its VMs restart there. It knows every \
            secret that the cluster had at that time.",
        advice: "follow \"After a break-in\" in the manual",
        explains: [&[CopiesMissing, PathBroken, PacketsLost]],
    }
    IoWaiting = "io-waiting", Critical after 0 s, Stalled {
        title: "Requests have waited for 30 s",
        impact: "The VMs and clients of these volumes hang, and their own timeouts may expire.",
        advice: "look for the cause in the other problems and in `holdfast why volume:NAME`; if there is none \
            and the wait lasts, keep `holdfast collect -o FILE`, and restart the daemons one at a time",
        explains: [&[VmUnresponsive, TpmUnresponsive, VmThawOverdue]],
    }
    VmFrozen = "vm-frozen", Critical after 15 s, Stalled {
        title: "Guests are frozen",
        impact: "The guests stand still, because their host cannot rule out that they are started elsewhere.",
        advice: "they continue when their host reaches a majority; check the network and the other hosts",
        explains: [&[VmUnresponsive, TpmUnresponsive, VmThawOverdue]],
    }
    // Wait longer than a failover takes by default.
    VmDown = "vm-down", Critical after 25 s, Degraded {
        title: "Virtual machines should run, but do not",
        impact: "The guests are off, or cannot use their disks.",
        advice: "`holdfast vm ls` shows what each one waits for",
    }
    FailoverUnconfirmed = "failover-unconfirmed", Critical after 25 s, Degraded {
        title: "A failover waits for an operator",
        impact: "The guests may still run on their silent host, so they are not started elsewhere.",
        advice: "restart that host's daemon, or power the host off and run `holdfast host confirm-off HOST`",
    }
    HostQuarantined = "host-quarantined", Warning after 60 s, Healthy {
        title: "A host was reset repeatedly",
        impact: "For 30 minutes, the host gets only the VMs that no other host can take.",
        advice: "find the cause with `holdfast why host:HOST`; `holdfast host end-quarantine HOST` ends the \
            quarantine early",
    }
    // Allow time for a migration that mends the rule.
    RuleBroken = "rule-broken", Warning after 60 s, Healthy {
        title: "A placement rule is broken",
        impact: "The VMs keep running, but not on the hosts that the rule asks for.",
        advice: "start the hosts that are down, end their maintenance or free memory; `holdfast rule show RULE` says \
            what the repair waits for",
    }
    // A guest may install updates while it shuts down.
    VmStartedEarly = "vm-started-early", Warning after 0 s, Healthy {
        title: "A virtual machine has started out of order",
        impact: "The limit of its wait has passed. Its programs may have failed without the VMs that they need.",
        advice: "`holdfast vm show VM` lists its predecessors; once these work, check its programs or run \
            `holdfast vm restart VM`",
    }
    // No alarm explains this one, because it would then stay unsent.
    VmRestarted = "vm-restarted", Warning after 0 s, Healthy {
        title: "Virtual machines were restarted after a failure",
        impact: "The guests have lost what they had not written to their disks, as in a power cut.",
        advice: "check the guests' programs; `holdfast why VM` shows the cause",
    }
    // Any guest can cause this alarm, so an acknowledgement must let an update continue. A stall would not allow that.
    VmThawOverdue = "vm-thaw-overdue", Critical after 15 s, Degraded {
        title: "A guest's file systems may still be frozen",
        impact: "Programs in the guest cannot write to frozen file systems. The thaw is repeated until the guest \
            confirms it.",
        advice: "check qemu-guest-agent and its freeze hooks in the guest; `holdfast vm reset VM` ends the \
            freeze like a power cut",
    }
    // Most guests release their adapter within seconds, and then get a new one.
    VmDisconnected = "vm-disconnected", Warning after 30 s, Healthy {
        title: "A guest has lost a network",
        impact: "The interface passes no frames. Holdfast replaces its adapter as soon as the guest releases it.",
        advice: "`holdfast vm migrate VM` or `holdfast vm restart VM` connects it again",
    }
    VmShutdownWaiting = "vm-shutdown-waiting", Warning after 600 s, Healthy {
        title: "A guest has not obeyed a request to shut down",
        impact: "The guest keeps running, but it cannot migrate, and is not restarted after a failure.",
        advice: "`holdfast vm start VM` cancels the shutdown, and `holdfast vm stop VM` cuts the power",
    }
    VmRestartWaiting = "vm-restart-waiting", Warning after 600 s, Healthy {
        title: "A restart waits for its guest to shut down",
        impact: "The guest keeps running with its old settings. The VM restarts whenever the guest shuts down.",
        advice: "`holdfast vm start VM` cancels the restart, and `holdfast vm stop VM` cuts the power",
    }
}
