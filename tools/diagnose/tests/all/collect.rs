//! Command-line tests of how `collect` reports missing directories and data.

use std::path::Path;
use std::process::{Command, Output};

fn collect(dir: &Path, args: &[&str]) -> (Output, bool) {
    let bundle = dir.join("b.tar.gz");
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-diagnose"));
    command.current_dir(dir).args(["collect", "-o"]).arg(&bundle).args(args);
    (command.output().expect("it runs"), bundle.exists())
}

#[test]
fn a_folder_that_is_not_there_is_named_and_no_bundle_is_made() {
    let dir = tempfile::tempdir().expect("a folder");
    std::fs::create_dir(dir.path().join("tree")).expect("made");
    for (args, said) in [
        (
            ["--root", "tree", "--dir", "absent"],
            "holdfast: cannot read --dir absent: No such file or directory (os error 2); it is the folder that `holdfast host run --dir` got\n",
        ),
        (
            ["--root", "absent", "--dir", "tree"],
            "holdfast: cannot read --root absent: No such file or directory (os error 2); it is the root of the tree to read\n",
        ),
    ] {
        let (output, made) = collect(dir.path(), &args);
        assert_eq!(String::from_utf8_lossy(&output.stderr), said);
        assert_eq!((output.status.code(), made), (Some(2), false), "{args:?}");
    }
}

#[test]
fn a_folder_without_a_hosts_events_is_named_and_the_rest_is_collected() {
    let dir = tempfile::tempdir().expect("a folder");
    std::fs::create_dir_all(dir.path().join("tree/etc")).expect("made");
    std::fs::write(dir.path().join("tree/etc/hostname"), "n7\n").expect("written");
    let (output, made) = collect(dir.path(), &["--root", "tree", "--dir", "tree/etc"]);
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(
        said.ends_with("left out: tree/etc: no events of a host in it; is it a host's data folder?\n"),
        "{said}"
    );
    assert_eq!((output.status.code(), made), (Some(0), true));
    // Without `--dir`, a missing Holdfast event log must not be reported, because most hosts run no Holdfast.
    std::fs::remove_file(dir.path().join("b.tar.gz")).expect("removed");
    let (output, _) = collect(dir.path(), &["--root", "tree"]);
    assert!(!String::from_utf8_lossy(&output.stdout).contains("left out"));
}

#[test]
fn a_program_that_is_not_installed_is_no_read_error() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-diagnose"));
    command.current_dir(&dir).env("PATH", dir.path()).args(["collect", "--max-kib", "256", "-o", "b.tar.gz"]);
    let output = command.output().expect("it runs");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && !said.contains("not read: dmesg"), "{said}");
}
