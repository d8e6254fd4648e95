//! Tests that this tree reads what each release has written, and with the same meaning (docs/decisions/0141).
//!
//! `tests/samples/` has a folder for each release. With `HOLDFAST_WRITE_SAMPLES=1`, each test first writes its
//! files into the folder of this tree's version.

mod api;
mod gates;
mod messages;
mod source;
mod types;

use holdfast_cluster::ClusterMap;
use holdfast_consensus::StoppedControl;
use holdfast_sim::released::Schema;
use holdfast_tests::namespaces::isolated;
use holdfast_tests::process::binary;
use holdfast_tests::succeed;
use holdfast_types::HostId;
use std::path::Path;

const ADVICE: &str = "see \"Change a format\" in CONTRIBUTING.md";

/// Returns the full path of a file in the source tree.
fn in_tree(path: &str) -> String {
    format!("{}/../{path}", std::env::var("CARGO_MANIFEST_DIR").expect("the test runner sets it"))
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn write(path: &str, text: &str) {
    std::fs::write(path, text).unwrap_or_else(|error| panic!("{path}: {error}"));
}

/// Returns the folder of each release. Calls `write_new` first, if new samples are wanted.
fn releases(write_new: impl FnOnce(&str)) -> Vec<String> {
    let samples = in_tree("tests/samples");
    if std::env::var_os("HOLDFAST_WRITE_SAMPLES").is_some() {
        let own = format!("{samples}/{}", env!("CARGO_PKG_VERSION"));
        std::fs::create_dir_all(&own).expect("the tree can be written");
        write_new(&own);
    }
    let paths = std::fs::read_dir(samples).expect("the tree can be read").flatten().map(|it| it.path());
    let folders = Vec::from_iter(paths.filter(|it| it.is_dir()).map(|it| it.display().to_string()));
    assert!(!folders.is_empty(), "found nothing to judge");
    folders
}

/// Asserts that `now` has all lines of the file, in their order. New fields may add lines.
fn assert_same_meaning(file: &str, now: &str) {
    let mut lines = now.lines();
    for (number, line) in (1..).zip(read(file).lines()) {
        assert!(
            lines.any(|it| it == line),
            "{file}:{number}: this line or an earlier one is misread; {ADVICE}"
        );
    }
}

/// Each release has an archive of a host's state, and a dump of its cluster map. The current program must read the same
/// map from that archive, in a form that the types of that release describe. `write_new` creates these samples for a new
/// release.
#[test]
fn the_data_directory_disk_backups_and_guard_history_of_each_release_are_read() {
    isolated(|| {
        let script = |step: &str, release: &str| {
            let program = binary().to_string_lossy();
            let archive = format!("{release}/state.tar.gz");
            succeed("unshare", &["--uts", &in_tree("tests/samples/state.sh"), step, &program, &archive]);
        };

        let unpacked_map = |release: &str| {
            script("unpack", release);
            let stopped = StoppedControl::open(Path::new("/run/sample/crashed/control"), HostId(1));
            stopped.expect("the database is read").map().clone()
        };
        let text = |map: &ClusterMap| format!("{map:#?}\n").replace("    ", " ");

        let write_new = |release: &str| {
            script("write", release);
            write(&format!("{release}/map.txt"), &text(&unpacked_map(release)));
        };

        for release in releases(write_new) {
            let map = unpacked_map(&release);
            assert_same_meaning(&format!("{release}/map.txt"), &text(&map));

            let released = Schema::new(&read(&format!("{release}/types.txt")), "map").shape("ClusterMap");
            let encoded = postcard::to_vec(&map).expect("memory can be written");
            assert_eq!(released.check(&encoded), Ok(()), "{release} makes another map of its log; {ADVICE}");

            script("check", &release);
        }
    });
}
