//! The builder of new VMs.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_director::fit::NoRoom;
use holdfast_director::new_vm::{FirstBoot, build, check_memory};
use holdfast_types::DiskRole::{Disk, Seed, Uefi};

fn web(first_boot: Option<&FirstBoot>) -> (NewVm, Vec<Option<u16>>) {
    let disks = [(Uefi, None), (Disk, None), (Seed, None), (Disk, Some(2)), (Disk, Some(1))];
    let disks = disks.map(|(role, rank)| (NewDisk { role, ..NewDisk::default() }, rank));
    let spec = VmSpec { interfaces: vec![Interface::default().into()], ..VmSpec::default() }.into();
    build(
        &ClusterMap::default(),
        NewVm { name: "web".into(), spec, ..NewVm::default() },
        disks.into(),
        first_boot,
    )
    .expect("it is valid")
}

#[test]
fn volumes_are_named_in_the_given_order_and_attached_in_boot_order() {
    let (new, positions) = web(None);
    let names = Vec::from_iter(new.disks.iter().map(|disk| disk.name.as_str()));
    assert_eq!(names, ["web-3", "web-2", "web", "web-seed", "web-uefi"]);
    assert_eq!(positions, [4, 3, 1, 2, 0].map(Some));
}

#[test]
fn a_new_seed_takes_nothing_from_the_original() {
    let (new, positions) = web(Some(&FirstBoot::default()));
    assert_eq!(positions, [Some(4), Some(3), Some(1), None, Some(0)]);
    assert!(
        matches!(&new.disks[3].content, Some(DiskContent::Seed(text)) if text.contains(r#""hostname":"web""#))
    );
}

#[test]
fn a_vm_must_fit_the_largest_host() {
    let mut map = cluster(3, 3, 3);
    assert_eq!(check_memory(&map, 1 << 28), Err(NoRoom::NoReport));
    vms(&mut map, &[], 0);
    assert_eq!(check_memory(&map, 1 << 28), Ok(()));
    assert!(matches!(check_memory(&map, 1 << 32), Err(NoRoom::Memory { .. })));
}

#[test]
fn a_static_address_reaches_the_seed_of_a_guest_with_one_interface() {
    let address =
        holdfast_vm::SeedAddress::Static { address: [192, 0, 2, 10].into(), prefix: 24, gateway: None };
    let (new, _) = web(Some(&FirstBoot { address, ..FirstBoot::default() }));
    assert!(matches!(&new.disks[3].content, Some(DiskContent::Seed(text)) if text.contains("192.0.2.10")));
}
