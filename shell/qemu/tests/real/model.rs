//! Runs the other tests of this program against the model of QEMU in `tests/cluster-sim`, so that it stays true.

use std::process::Command;

/// The tests that need more than the model has.
const REAL_ONLY: [&str; 4] = [
    // The model has no handler for SIGTERM.
    "a_process_that_is_killed_has_crashed",
    // The model has no machine types, memory or firmware.
    "an_invalid_launch_reports_why",
    // The model has no disk controllers.
    "a_failed_pvscsi_request",
    // The model accepts limits, but does not keep them.
    "disks_on_all_buses_get_their_limits",
];

#[test]
fn the_model_of_qemu_passes_the_same_tests() {
    let tests = std::env::current_exe().unwrap();
    let mut candidates = tests.ancestors().map(|folder| folder.join("qemu-model"));
    let model = candidates.find(|path| path.exists()).expect("build the program qemu-model first");
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(model, folder.path().join("qemu-system-x86_64")).unwrap();

    let mut command = Command::new(tests);
    command.env("PATH", format!("{}:{}", folder.path().display(), std::env::var("PATH").unwrap()));
    command.args(["--test-threads=1", "--skip=model::"]).args(REAL_ONLY.map(|name| format!("--skip={name}")));
    assert!(command.status().unwrap().success());
}
