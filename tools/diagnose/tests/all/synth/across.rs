//! Incident scenarios (stories) in which one host fails and other hosts show the damage.
//!
//! All messages come from the program sources cited above each story, not from the analyser's rules. A story
//! may expect a fact that no rule detects yet. The score then counts that fact as missed.

use super::World;

/// Simulates an NFS server whose kernel panics after an oops and leaves a dump. The clients hang until the
/// server is back.
///
/// Sources: Linux 5.10 arch/x86/mm/fault.c, arch/x86/kernel/dumpstack.c, kernel/panic.c, kernel/hung_task.c
/// and net/sunrpc/clnt.c (a mount with timeo=600,retrans=2 logs after 180 s); kexec-tools vmcore-dmesg.
///
/// Times are seconds from the panic. Each line comes with the rule that must match it, or an empty name if none has to.
pub(super) fn nfs_server_panics(world: &mut World) {
    let failed = world.below(world.hosts.len() as u64) as usize;
    let cpu = world.below(16);
    let address = 0xffff_b2c8_c0a4_1000 + (world.below(256) << 12);
    let dump = [
        (format!("BUG: unable to handle page fault for address: {address:016x}"), "kernel.oops"),
        ("#PF: supervisor write access in kernel mode".to_owned(), ""),
        ("#PF: error_code(0x0002) - not-present page".to_owned(), ""),
        ("Oops: 0002 [#1] SMP NOPTI".to_owned(), "kernel.oops"),
        (format!("CPU: {cpu} PID: 2211 Comm: nfsd Not tainted 5.10.0-28-amd64 #1 Debian 5.10.209-2"), ""),
        ("RIP: 0010:nfsd_splice_actor+0x5a/0x120 [nfsd]".to_owned(), "kernel.stood-in"),
        ("Kernel panic - not syncing: Fatal exception".to_owned(), "kernel.panic"),
    ];

    world.crash_dump(failed, 0, &dump);
    world.reset(failed, 0, 420);

    for client in world.peers(failed) {
        let pid = 2213 + world.below(4000);
        for (at, after) in [(124, 120), (245, 241)] {
            world.kernel(
                client,
                at,
                &format!("INFO: task qemu-system-x86:{pid} blocked for more than {after} seconds."),
                "kernel.hung-task",
            );
            world.kernel(client, at, "      Not tainted 5.10.0-28-amd64 #1 Debian 5.10.209-2", "");
        }
        let server = format!("nfs: server 10.30.0.{}", failed + 1);
        world.kernel(client, 181, &format!("{server} not responding, still trying"), "nfs.no-reply");
        world.kernel(client, 433, &format!("{server} OK"), "");
    }
}

/// Simulates an iSCSI target whose RAID controller faults twice. The first controller reset succeeds, but the
/// second fails. The initiators' file systems shut down.
///
/// Sources: Linux 5.10 drivers/scsi/megaraid/megaraid_sas_fusion.c, drivers/scsi/scsi_logging.c and
/// constants.c, block/blk-core.c, drivers/target/target_core_tmr.c and target_core_transport.c (a failed read
/// of the backing disk returns "not ready, logical unit communication failure"), fs/xfs/xfs_log.c and
/// xfs_fsops.c.
///
/// Times are seconds from the second fault. Each line comes with the rule that must match it, or an empty name if none has
/// to.
pub(super) fn controller_faults(world: &mut World) {
    let target = world.below(world.hosts.len() as u64) as usize;
    let card = "megaraid_sas 0000:18:00.0";
    let fault = "hw.controller-fault";
    for (at, text, rule) in [
        (-1500, "Found FW in FAULT state, will reset adapter scsi0.", fault),
        (-1500, "resetting fusion adapter scsi0.", ""),
        (-1499, "Waiting for FW to come to ready state", ""),
        (-1462, "FW now in Ready state", ""),
        (-1460, "Reset successful for scsi0.", ""),
        (0, "Found FW in FAULT state, will reset adapter scsi0.", fault),
        (0, "resetting fusion adapter scsi0.", ""),
        (1, "Waiting for FW to come to ready state", ""),
        (61, "Reset failed, killing adapter scsi0.", fault),
    ] {
        world.kernel(target, at, &format!("{card}: {text}"), rule);
    }

    for n in 0..3u64 {
        let sector = 81_920 + 8 * world.below(100_000);
        let tag = 12 + n;
        world.kernel(target, 62, &format!("sd 0:2:1:0: [sdb] tag#{tag} FAILED Result: hostbyte=DID_BAD_TARGET driverbyte=DRIVER_OK cmd_age=62s"), "");
        world.kernel(target, 62, &format!("blk_update_request: I/O error, dev sdb, sector {sector} op 0x1:(WRITE) flags 0x8800 phys_seg 1 prio class 0"), "disk.io-error");
    }

    for initiator in world.peers(target) {
        let task = 90 + world.below(4000);
        world.kernel(target, 31, &format!("ABORT_TASK: Found referenced iSCSI task_tag: {task}"), "");
        for (text, rule) in [
            (
                "sd 3:0:0:0: [sdc] tag#7 FAILED Result: hostbyte=DID_OK driverbyte=DRIVER_SENSE cmd_age=63s",
                "",
            ),
            ("sd 3:0:0:0: [sdc] tag#7 Sense Key : Not Ready [current] ", ""),
            ("sd 3:0:0:0: [sdc] tag#7 Add. Sense: Logical unit communication failure", "scsi.target-error"),
            (
                "blk_update_request: I/O error, dev sdc, sector 31457664 op 0x1:(WRITE) flags 0x29800 phys_seg 1 prio class 0",
                "disk.io-error",
            ),
            ("XFS (sdc1): log I/O error -5", ""),
            (
                "XFS (sdc1): xfs_do_force_shutdown(0x2) called from line 1196 of file fs/xfs/xfs_log.c. Return address = 00000000a4f1c6d2",
                "",
            ),
            ("XFS (sdc1): Log I/O Error Detected. Shutting down filesystem", "fs.aborted"),
            ("XFS (sdc1): Please unmount the filesystem and rectify the problem(s)", ""),
        ] {
            world.kernel(initiator, 63, text, rule);
        }
    }
}
