//! The preparation of imported guests, with a script in place of the tool. The suite `preparation` runs the real one.

use crate::import_sources::shell;
use holdfast_tests::cluster::Options;
use holdfast_tests::esxi::write_vm;
use holdfast_tests::process::{ChildGuard, binary};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{Cluster, run, until};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// The start of the tool. It fails if it has rights, a network or the host's files, and then changes the disk.
const TOOL: &str = r#"#!/bin/sh -e
[ "$(id -u)" != 0 ] && grep -q 'CapBnd:.0*$' /proc/self/status || { echo has rights; exit 1; }
[ "$(grep -c : /proc/net/dev)" = 1 ] || { echo has a network; exit 1; }
[ ! -e /var/log ] && [ ! -e /proc/1/cwd/disks ] || { echo sees the host; exit 1; }
qemu-io -f raw -c 'write -P 7 0 64k' nbd:unix:/disks/0
"#;
const SUCCESS: &str = r#"echo '{ "type": "info", "message": "This guest has virtio drivers installed." }'
echo '{ "type": "warning", "message": "no X11" }'"#;

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert_eq!(parts.iter().find(|part| !text.contains(**part)), None, "{text}");
}

#[test]
fn a_preparation_is_confined_and_ends_with_virtio_or_with_the_copied_disk() {
    if shell("/".as_ref(), "id -u").trim() != "0" {
        return holdfast_tests::record::record_skipped("the preparation of guests", "run the tests as root");
    }

    // The daemon finds all programs of this machine, except the real tool.
    let programs = tempfile::tempdir().unwrap();
    shell(
        programs.path(),
        "for path in /usr/bin /usr/sbin; do ln -sf $path/* .; done; rm -f virt-v2v* nbdkit",
    );
    let install = |name: &str, text: &str| {
        fs::write(programs.path().join(name), text).unwrap();
        fs::set_permissions(programs.path().join(name), fs::Permissions::from_mode(0o755)).unwrap();
    };
    let tool_ends_with = |end: &str| install("virt-v2v-in-place", &format!("{TOOL}{end}\n"));

    let environment = vec![("PATH".into(), programs.path().display().to_string())];
    let mut cluster = Cluster::with(Options { environment, ..Options::new(1) });
    let folder = cluster.folder().join("erp");
    write_vm(&folder, "erp", 1, 1);
    let import = ["vm", "import", folder.to_str().unwrap(), "--prepare"];
    let plan = [&import[..], &["--dry-run"]].concat();
    let export = format!("nbd://{}/erp", cluster.address(1));
    let is_as_copied = || {
        shell(&folder, &format!("nbdcopy {export} ../read"));
        fs::read(folder.join("../read")).unwrap() == fs::read(folder.join("vm-flat.vmdk")).unwrap()
    };

    assert_has(&cluster.refused(1, &plan), &["--no-install-recommends virt-v2v nbdkit`"]);
    install("nbdkit", "");
    tool_ends_with(r#"echo '{ "type": "error", "message": "no root device" }'; exit 1"#);
    until("the plan has no obstacle", LIMIT, || cluster.try_cli(1, &plan).is_ok());

    assert_has(&cluster.refused(1, &import), &["unprepared", "no root device", "now as they were copied"]);
    assert!(is_as_copied());

    // The daemon dies while the tool hangs. A repeated import has begun that preparation.
    let hang = format!("sleep 9{}", std::process::id());
    let hangs = || run("pgrep", &["-xf", &hang]).is_ok();
    tool_ends_with(&hang);
    let command =
        ChildGuard::spawn_quiet(Command::new(binary()).args(import).arg("--dir").arg(cluster.dir(1)));
    until("the tool has written", LIMIT, hangs);
    assert_has(&cluster.run(1, "vm show erp"), &["is preparing its guest"]);
    drop(command);
    cluster.kill(1);
    until("the tool has ended", LIMIT, || !hangs());

    cluster.start_host(1);
    until("the rollback has ended", LIMIT, || {
        let tasks = cluster.try_json(1, &["task", "ls"]).unwrap_or_default();
        tasks.as_array().is_some_and(|all| all.iter().all(|task| task["state"] != "running"))
    });
    assert!(is_as_copied());
    assert_eq!(cluster.vm("erp")["disks"][0]["bus"], "sata");

    tool_ends_with(SUCCESS);
    assert_has(&cluster.cli(1, &import), &["warns: no X11", "vm start erp"]);
    assert!(!is_as_copied());
    assert_eq!(cluster.vm("erp")["disks"][0]["bus"], "virtio");
    assert_has(&cluster.cli(1, &import), &["already imported"]);
}
