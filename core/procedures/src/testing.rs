//! The map on which the unit tests run their procedures.

use holdfast_cluster::{
    ClusterMap, Command, DiskCommand, Format, HostCommand, NewHost, UnixSeconds, VolumeCommand, apply,
};
use holdfast_types::{
    ClusterId, DiskId, HostId, KeyHash, LogPosition, Lsn, SegmentCommand, SegmentId, VolumeId,
};

pub(crate) const HOST: HostId = HostId(1);
pub(crate) const VOLUME: VolumeId = VolumeId(1);

/// Returns a cluster of one host, whose volume has one active segment.
pub(crate) fn cluster() -> ClusterMap {
    let mut map = ClusterMap::default();
    let first = NewHost { name: "n1".into(), address: "n1".into(), key: KeyHash([1; 32]) };
    apply(&mut map, Command::Bootstrap { cluster: ClusterId(7), name: "c".into(), first })
        .expect("it is allowed");
    map.format = Format::KNOWN;

    let started = HostCommand::Started { host: HOST, boot_nonce: 1, address: "n1".into() };
    let disk = DiskCommand::Add {
        disk: DiskId(1),
        host: HOST,
        size: 10 << 30,
        path: "/dev/sdb".into(),
        pool: "default".into(),
        boot_nonce: 1,
    };
    let volume = VolumeCommand::Create {
        name: "demo".into(),
        size: 1 << 30,
        copies: 1,
        pool: "default".into(),
        created: UnixSeconds(1),
    };
    for command in [Command::Host(started), Command::Disk(disk), Command::Volume(volume)] {
        apply(&mut map, command).expect("it is allowed");
    }

    let info = &map.segments[&SegmentId { volume: VOLUME, index: 0 }];
    let epoch = info.granted.epoch;
    let activated =
        SegmentCommand::Activated { segment: info.key, epoch, tail: LogPosition::new(epoch, Lsn(1)) };
    apply(&mut map, Command::Segment(activated)).expect("it is allowed");
    map
}
