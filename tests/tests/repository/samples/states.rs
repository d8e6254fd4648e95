//! Opens the data directories that each release has written, and runs this tree's daemons on them.
//!
//! A sample is an archive, and a dump of the cluster map that its release made of the archive's Raft log. A script in
//! `tests/samples` writes and checks each kind of archive.

use super::{ADVICE, assert_same_meaning, format_of, in_tree, read, releases, write};
use holdfast_cluster::ClusterMap;
use holdfast_consensus::StoppedControl;
use holdfast_sim::released::Schema;
use holdfast_tests::namespaces::isolated;
use holdfast_tests::process::binary;
use holdfast_tests::succeed;
use holdfast_types::HostId;
use std::path::Path;

/// A kind of sample.
struct Sample {
    script: &'static str,
    archive: &'static str,
    dump: &'static str,
    /// The first host's data directory in the archive.
    folder: &'static str,
}

impl Sample {
    fn run(&self, step: &str, release: &str) {
        let script = in_tree(&format!("tests/samples/{}", self.script));
        let archive = format!("{release}/{}", self.archive);
        let namespaces = ["--uts", "--pid", "--fork", "--kill-child", "--mount-proc"];
        let program = binary().to_string_lossy();
        let command = [script.as_str(), step, &*program, archive.as_str()];
        succeed("unshare", &[&namespaces[..], &command].concat());
    }

    fn unpacked_map(&self, release: &str) -> ClusterMap {
        self.run("unpack", release);
        let database = format!("/run/sample/{}/control", self.folder);
        StoppedControl::open(Path::new(&database), HostId(1)).expect("the database is read").map().clone()
    }

    fn check_all_releases(&self) {
        let text = |map: &ClusterMap| format!("{map:#?}\n").replace("    ", " ");
        let all = releases(|release| {
            self.run("write", release);
            write(&format!("{release}/{}", self.dump), &text(&self.unpacked_map(release)));
        });

        // Version 0.1 has only the sample of one host.
        for release in all.iter().filter(|it| self.script == "state.sh" || !it.ends_with("/0.1.0")) {
            let map = self.unpacked_map(release);
            assert_same_meaning(&format!("{release}/{}", self.dump), &text(&map));
            assert_known_to_releases(&map, &all);
            self.run("check", release);
        }
    }
}

/// Asserts that the map sets no field which is unknown to a release with the map's format. Such a release would make
/// another map of the same log.
fn assert_known_to_releases(map: &ClusterMap, releases: &[String]) {
    let encoded = postcard::to_vec(map).expect("memory can be written");
    for release in releases {
        let types = read(&format!("{release}/types.txt"));
        if format_of(&types) >= map.format {
            let verdict = Schema::new(&types, "map").shape("ClusterMap").check(&encoded);
            assert_eq!(verdict, Ok(()), "{release} makes another map of this log; {ADVICE}");
        }
    }
}

#[test]
fn the_data_directory_disk_backups_and_guard_history_of_each_release_are_read() {
    let sample = Sample { script: "state.sh", archive: "state.tar.gz", dump: "map.txt", folder: "crashed" };
    isolated(|| sample.check_all_releases());
}

#[test]
fn three_hosts_of_each_release_keep_their_data_objects_and_secrets() {
    let sample = Sample { script: "hosts.sh", archive: "hosts.tar.xz", dump: "hosts.txt", folder: "host" };
    isolated(|| sample.check_all_releases());
}

/// The second sample is written from the first.
#[test]
fn a_cluster_that_each_release_has_upgraded_opens_before_and_after_the_confirmation() {
    isolated(|| {
        for (archive, dump) in
            [("unconfirmed.tar.xz", "unconfirmed.txt"), ("confirmed.tar.xz", "confirmed.txt")]
        {
            Sample { script: "upgrade.sh", archive, dump, folder: "host" }.check_all_releases();
        }
    });
}
