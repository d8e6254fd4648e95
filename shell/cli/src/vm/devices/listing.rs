//! The verbs `ls` and `show` of a VM's disks and network interfaces.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use crate::vm::pending_text;
use holdfast_api::size::show;
use holdfast_api::vms::{VM, VmDisk, VmInterface};
use holdfast_api::{ApiError, ErrorKind};

const DISK_COLUMNS: [&str; 6] = ["VOLUME", "SIZE", "BUS", "STATE", "DELETED WITH VM", "SERIAL"];
const INTERFACE_COLUMNS: [&str; 5] = ["MAC", "NETWORK", "MODEL", "STATE", "ADDRESSES"];

pub fn disks(context: &Context, vm: &str) -> Result<(), Failure> {
    let all = context.ask(&VM, vm)?.disks;
    output::done(context.json(), &all, &output::table_text(DISK_COLUMNS, all.iter().map(disk_row).collect()))
}

pub fn disk(context: &Context, vm: &str, volume: &str) -> Result<(), Failure> {
    let found = context.ask(&VM, vm)?.disks.into_iter().find(|disk| disk.volume == volume);
    let disk = found.ok_or_else(|| missing(vm, "disk", volume))?;
    output::record(context.json(), &disk, DISK_COLUMNS, disk_row(&disk), &[])
}

pub fn interfaces(context: &Context, vm: &str) -> Result<(), Failure> {
    let all = context.ask(&VM, vm)?.interfaces;
    output::done(
        context.json(),
        &all,
        &output::table_text(INTERFACE_COLUMNS, all.iter().map(interface_row).collect()),
    )
}

pub fn interface(context: &Context, vm: &str, mac: &str) -> Result<(), Failure> {
    let found = context.ask(&VM, vm)?.interfaces.into_iter().find(|it| it.mac.eq_ignore_ascii_case(mac));
    let interface = found.ok_or_else(|| missing(vm, "interface", mac))?;
    let dropped =
        interface.dropped_frames.iter().map(|(rule, count)| ("dropped", format!("{count} frames ({rule})")));
    output::record(
        context.json(),
        &interface,
        INTERFACE_COLUMNS,
        interface_row(&interface),
        &Vec::from_iter(dropped),
    )
}

fn missing(vm: &str, noun: &str, name: &str) -> ApiError {
    ApiError::new(ErrorKind::NotFound, format!("virtual machine {vm} has no {noun} {name:?}"))
        .hint(format!("list them with `holdfast vm {noun} ls {vm}`"))
}

fn state_text(attaching: bool, detaching: bool) -> String {
    String::from(match (attaching, detaching) {
        (_, true) => "detaching",
        (true, _) => "attaching",
        _ => "attached",
    })
}

fn disk_row(disk: &VmDisk) -> [String; 6] {
    [
        disk.volume.clone(),
        show(disk.size),
        output::api_name(&disk.settings.bus) + &pending_text(disk.pending_bus),
        state_text(disk.attaching, disk.detaching)
            + disk.pending_boot_text()
            + if disk.deleting { ", then deleted" } else { "" }
            + if disk.settings.read_only { ", read-only" } else { "" }
            + &disk.limits_text().map(|limits| format!(", {limits}")).unwrap_or_default(),
        if disk.outlives_vm { "no" } else { "yes" }.into(),
        disk.settings.serial.clone().unwrap_or_default(),
    ]
}

fn interface_row(interface: &VmInterface) -> [String; 5] {
    [
        interface.mac.clone(),
        interface.network.clone(),
        output::api_name(&interface.settings.model) + &pending_text(interface.pending_model),
        state_text(interface.attaching, interface.detaching) + &interface.settings.port_text(),
        interface.addresses.join(", "),
    ]
}
