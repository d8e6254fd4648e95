//! Runs third-party initiators against every host over both protocols. Data written with one protocol is
//! verified with the other.

use holdfast_tests::cluster::VOLUME;
use holdfast_tests::qemu_io::QemuIo;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{Cluster, pattern, run, succeed};
use std::path::{Path, PathBuf};

const SIZE: u64 = 1 << 30;
const IMAGE_BLOCKS: u64 = 4096;

/// Creates an image file in which every block has different content.
fn image(folder: &Path, version: u64) -> PathBuf {
    let path = folder.join(format!("image{version}"));
    std::fs::write(&path, pattern::run(0, IMAGE_BLOCKS, version)).expect("the image can be written");
    path
}

#[test]
fn qemu_img_copies_in_through_one_protocol_and_out_through_the_other_on_every_host() {
    let cluster = Cluster::start(3);
    for host in 1..=3 {
        let image = image(cluster.folder(), host as u64);
        let image = image.to_string_lossy();
        let (to, from) = match host % 2 {
            0 => (cluster.iscsi(host), cluster.nbd(host % 3 + 1)),
            _ => (cluster.nbd(host), cluster.iscsi(host % 3 + 1)),
        };
        succeed("qemu-img", &["convert", "-n", "-f", "raw", "-O", "raw", &image, &to]);
        succeed("qemu-img", &["compare", "-f", "raw", "-F", "raw", &image, &from]);
        let copy = cluster.folder().join("copy");
        succeed("qemu-img", &["convert", "-f", "raw", "-O", "raw", &from, &copy.to_string_lossy()]);
        assert_eq!(copy.metadata().expect("it is there").len(), SIZE);
        // `qemu-img compare` also requires the rest of the longer image to be zeros.
        succeed("qemu-img", &["compare", "-f", "raw", "-F", "raw", &image, &copy.to_string_lossy()]);
    }
    cluster.assert_copies_equal();
}

#[test]
fn qemu_io_patterns_written_over_nbd_read_over_iscsi_and_the_other_way_round() {
    let cluster = Cluster::start(3);
    for host in 1..=3 {
        let mut nbd = QemuIo::open(&cluster.nbd(host));
        let mut iscsi = QemuIo::open(&cluster.iscsi(host % 3 + 1));

        // Test whole blocks, a sector within a block, and a range that crosses block and extent boundaries.
        for (pattern, range) in [("0x11", "0 64k"), ("0x22", "70144 512"), ("0x33", "1045504 6656")] {
            nbd.run(&format!("write -P {pattern} {range}"), LIMIT).expect("NBD writes");
            iscsi.run(&format!("read -P {pattern} {range}"), LIMIT).expect("iSCSI reads what NBD wrote");
        }

        iscsi.run("write -P 0x44 2M 1M", LIMIT).expect("iSCSI writes");
        nbd.run("read -P 0x44 2M 1M", LIMIT).expect("NBD reads what iSCSI wrote");
        nbd.run("write -z 2M 512k", LIMIT).expect("NBD writes zeroes");
        iscsi.run("read -P 0 2M 512k", LIMIT).expect("iSCSI reads zeroes");
        iscsi.run("discard 2560k 512k", LIMIT).expect("iSCSI discards");
        nbd.run("read -P 0 2560k 512k", LIMIT).expect("what was discarded reads as zeroes");
        drop((nbd, iscsi));

        for image in [cluster.nbd(host), cluster.iscsi(host)] {
            succeed(
                "qemu-io",
                &[
                    "-f",
                    "raw",
                    "-c",
                    "write -P 0x55 4M 4k",
                    "-c",
                    "flush",
                    "-c",
                    "read -P 0x55 4M 4k",
                    &image,
                ],
            );
        }
    }
}

#[test]
fn iscsi_tools_find_the_volume_on_every_host_with_its_size() {
    let cluster = Cluster::start(3);
    let mut serials = Vec::new();
    for host in 1..=3 {
        let portal = format!("iscsi://{}:3260", cluster.address(host));
        let listed = succeed("iscsi-ls", &["-s", &portal]);
        assert!(listed.contains(&format!("iqn.2026-11.io.holdfast:{VOLUME}")), "{listed}");
        let capacity = succeed("iscsi-readcapacity16", &[&cluster.iscsi(host)]);
        assert!(capacity.contains(&SIZE.to_string()), "{capacity}");
        let inquiry = succeed("iscsi-inq", &[&cluster.iscsi(host)]);
        assert!(inquiry.to_lowercase().contains("holdfast"), "{inquiry}");
        serials.push(succeed("iscsi-inq", &["-e", "1", "-c", "0x83", &cluster.iscsi(host)]));
    }
    // Multipath groups paths by the device identification page, so the page must be identical on all hosts.
    let naa = |text: &String| {
        text.lines().filter(|l| l.contains("Designator:")).map(str::to_owned).collect::<Vec<_>>()
    };
    assert!(serials.iter().all(|s| naa(s) == naa(&serials[0])), "identities differ: {serials:?}");
}

#[test]
fn nbdinfo_and_nbdcopy_work_against_every_host() {
    let cluster = Cluster::start(3);
    let image = image(cluster.folder(), 9);
    for host in 1..=3 {
        let info = succeed("nbdinfo", &[&cluster.nbd(host)]);
        assert!(info.contains(&SIZE.to_string()) && info.contains("can_multi_conn: true"), "{info}");
        let list = succeed("nbdinfo", &["--list", &format!("nbd://{}:10809", cluster.address(host))]);
        assert!(list.contains(VOLUME), "{list}");
        let copy = cluster.folder().join(format!("copy{host}"));
        succeed("nbdcopy", &[&image.to_string_lossy(), &cluster.nbd(host)]);
        succeed("nbdcopy", &[&cluster.nbd(host % 3 + 1), &copy.to_string_lossy()]);
        let wrote = std::fs::read(&image).expect("readable");
        let read = std::fs::read(&copy).expect("readable");
        assert_eq!(read.len() as u64, SIZE);
        assert!(read.starts_with(&wrote), "the copy through host {host} differs");
        std::fs::remove_file(&copy).expect("the copy is ours");
    }
    let map = succeed("nbdinfo", &["--map", &cluster.nbd(1)]);
    assert!(map.contains("hole"), "what was never written is a hole: {map}");
}

#[test]
fn fio_verifies_what_it_wrote_at_depth_against_every_host() {
    let cluster = Cluster::start(3);
    for host in 1..=3 {
        let name = format!("--name=host{host}");
        let uri = format!("--uri={}", cluster.nbd(host));
        let offset = format!("--offset={}M", host * 100);
        let job = [
            "--ioengine=nbd",
            "--rw=randrw",
            "--bssplit=4k/60:512/20:64k/20",
            "--iodepth=16",
            "--size=24M",
            "--verify=crc32c",
            "--verify_fatal=1",
            "--do_verify=1",
            "--randrepeat=1",
            "--verify_state_save=0",
            "--output-format=terse",
        ];
        // Pass `--uri` last, because fio accepts engine options only after `--ioengine`.
        succeed("fio", &[&[name.as_str(), &offset], &job[..], &[uri.as_str()]].concat());
    }
    cluster.assert_copies_equal();
}

#[test]
fn a_volume_that_does_not_exist_is_refused_over_both_protocols() {
    let cluster = Cluster::start(1);
    let nbd = cluster.nbd(1).replace(VOLUME, "nothing");
    assert!(run("nbdinfo", &[&nbd]).is_err());
    let iscsi = cluster.iscsi(1).replace(VOLUME, "nothing");
    assert!(run("iscsi-inq", &[&iscsi]).is_err());
}
