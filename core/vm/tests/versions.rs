//! Checks that every build reads the files that an earlier daemon left beside a running QEMU. A daemon that cannot
//! read `launch.json` ends the guest, so an upgrade would restart every VM. Never edit these samples.

use holdfast_vm::{Boot, ExitReason, Firmware, Launch};

#[test]
fn the_first_launch_parameters_are_read() {
    let launch: Launch = serde_json::from_str(include_str!("first-release/launch.json")).expect("it is read");
    assert_eq!((launch.process, launch.uuid), (7, 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff));
    assert_eq!((launch.disks[0].export.as_str(), launch.interfaces.len()), ("web@web.7", 2));
    assert_eq!(launch.boot, [Boot::Disk(0), Boot::Interface(1)]);
    assert_eq!(serde_json::from_str(r#""Bios""#).ok(), Some(Firmware::Bios));
}

#[test]
fn the_first_exit_reasons_are_read() {
    let all = r#"["Stopped", "ShutDownByGuest", "GuestPanicked", {"Crashed": {"how": "killed"}}]"#;
    serde_json::from_str::<Vec<ExitReason>>(all).expect("they are read");
}
