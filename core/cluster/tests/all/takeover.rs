//! Tests the order and the pace of the grants after the death of a host that owns many segments.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;
use std::collections::BTreeSet;

/// Commits one plan, and returns its number of grants.
fn grant(map: &mut ClusterMap) -> usize {
    let grants = plan_grants(map, &BTreeSet::new()).grants;
    let count = grants.len();
    apply_all(map, grants);
    count
}

/// Applies the commands in batches, because a test build checks the whole map after each proposal.
fn apply_all(map: &mut ClusterMap, commands: Vec<SingleCommand>) {
    for batch in commands.chunks(MAX_BATCH) {
        apply(map, Command::Batch(batch.to_vec())).expect("a batch");
    }
}

fn activate_all(map: &mut ClusterMap) {
    let activated = |info: &SegmentInfo| {
        let epoch = info.granted.epoch;
        let tail = LogPosition::new(epoch, Lsn(1));
        SingleCommand::Segment(SegmentCommand::Activated { segment: info.key, epoch, tail })
    };
    let commands = map.segments.values().map(|info| activated(info)).collect();
    apply_all(map, commands);
}

fn is_granted(map: &ClusterMap, volume: VolumeId) -> bool {
    map.segments_of(volume).all(|info| map.owner_lives(info))
}

/// The owner of segments of both volumes goes down. `grant` commits one plan, and returns its number of grants. The first
/// plan covers the small volume. Later plans cover the large one, although the test activates none of the grants.
#[test]
fn a_small_volume_is_granted_first_and_a_large_one_waits_for_no_activation() {
    let mut map = cluster(3, 3, 1);

    // Grow each disk to 16 TiB, so that the large volume fits.
    for host in 1..=3 {
        let size = 16 << 40;
        let grown = Command::Disk(DiskCommand::Free { disk: disk_of(host, 0), size, free: size });
        apply(&mut map, grown).expect("the disk exists");
    }
    for (name, segments) in [("large", 4096u64), ("small", 16)] {
        let create = Command::Volume(VolumeCommand::Create {
            name: name.into(),
            size: segments << 30,
            copies: 3,
            pool: "default".into(),
            created: UnixSeconds(1),
        });
        apply(&mut map, create).expect("a volume");
    }
    activate_all(&mut map);

    let large = VolumeId(2);
    let small = VolumeId(3);
    let owner = map.segments_of(small).next().expect("a segment").granted.owner;
    down(&mut map, owner.0);

    grant(&mut map);
    assert!(is_granted(&map, small));
    assert!(!is_granted(&map, large));

    while grant(&mut map) > 0 {}
    assert!(is_granted(&map, large));
}
