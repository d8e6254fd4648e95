//! Checks that every build can open the first release's control plane databases, stored in `first-release/`.
//! Never regenerate these files.
//!
//! Three daemons at commit 6bee0e8 created them, with the volumes `web` and `db` and one deleted volume. Node
//! 3 has its whole log. Node 1 has a snapshot created by `holdfast recover --lost 2,3`.

use flate2::read::GzDecoder;
use holdfast_cluster::{ClusterMap, Format};
use holdfast_consensus::StoppedControl;
use holdfast_types::NodeId;
use std::fs::File;
use std::path::Path;

/// Returns the map in a fixture database. Opens it twice, because the first open may upgrade the file.
fn map_in(file: &str, node: u16) -> ClusterMap {
    let dir = tempfile::tempdir().expect("a folder");
    let packed = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/first-release").join(file);
    let mut packed = GzDecoder::new(File::open(packed).expect("it is in the tree"));
    let mut database = File::create(dir.path().join("control.redb")).expect("a file");
    std::io::copy(&mut packed, &mut database).expect("it is unpacked");
    let open = || StoppedControl::open(dir.path(), NodeId(node)).expect("it opens").map().clone();
    let first = open();
    assert_eq!(first, open());
    first
}

fn assert_is_that_cluster(map: &ClusterMap) {
    assert_eq!(map.name, "first-release");
    let volumes: Vec<_> = map.volumes.values().map(|v| (v.name.as_str(), v.size >> 30, v.copies)).collect();
    assert_eq!(volumes, [("web", 2, 3), ("db", 3, 2)]);
    assert_eq!((map.nodes.len(), map.disks.len(), map.segments.len()), (3, 3, 5));
    assert!(map.segments.values().all(|s| s.active.epoch.0 > 0 && !s.members.is_empty()));
    assert_eq!(map.format, Format::FIRST);
}

#[test]
fn the_log_of_the_first_release_is_read() {
    let map = map_in("log-of-node-3.redb.gz", 3);
    assert_is_that_cluster(&map);
    assert_eq!((map.next_node, map.next_volume, map.tokens.len()), (4, 4, 4));
}

#[test]
fn the_snapshot_of_the_first_release_is_read() {
    assert_is_that_cluster(&map_in("snapshot-of-node-1.redb.gz", 1));
}
