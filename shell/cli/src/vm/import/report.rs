//! The report of an import as text: the hardware of one VM or a table of many, and then each piece of advice once.

use crate::output::{self, api_name, or_dash};
use holdfast_api::imports::{ImportState, ImportedVm};
use holdfast_api::size::show;
use holdfast_api::vms::{BootDevice, CreateVm};
use holdfast_api::{ApiError, ErrorKind};

/// Returns the VM's name, or the path of a description that could not be read.
pub fn label(vm: &ImportedVm) -> &str {
    if vm.name.is_empty() { &vm.key } else { &vm.name }
}

pub fn state(vm: &ImportedVm) -> String {
    api_name(&vm.state).replace('-', " ")
}

fn time_text(ms: u64) -> String {
    match ms.div_ceil(1000) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

fn system(vm: &CreateVm) -> String {
    let it = &vm.settings;
    let firmware = if it.uefi == Some(true) { "UEFI" } else { "BIOS" };
    let parts =
        [(it.windows, "Windows"), (Some(true), firmware), (it.secure_boot, "Secure Boot"), (it.tpm, "TPM")];
    Vec::from_iter(parts.iter().filter(|(is_on, _)| *is_on == Some(true)).map(|(_, name)| *name)).join(", ")
}

/// Returns the boot order, and the disk that boots if that is not the first.
fn boot_order(vm: &CreateVm, boot_disk: Option<&str>) -> String {
    let order = vm.settings.boot.as_deref().filter(|order| !order.is_empty()).unwrap_or(&[BootDevice::Disk]);
    let name = |device: &BootDevice| match boot_disk.filter(|_| *device == BootDevice::Disk) {
        Some(disk) => format!("disk {disk}"),
        None => api_name(device),
    };
    Vec::from_iter(order.iter().map(name)).join(", then ")
}

fn details(found: &ImportedVm) -> String {
    let mut rows = vec![
        ("name", found.name.clone()),
        ("original", found.original_name.clone()),
        ("file", found.key.clone()),
    ];

    let kept = found.devices.iter().filter(|device| !device.is_left_out);
    rows.push(("devices", Vec::from_iter(kept.map(|it| format!("{} ({})", it.name, it.detail))).join(", ")));

    if let Some(vm) = &found.vm {
        rows.push(("cpus", or_dash(vm.settings.cpus)));
        rows.push(("memory", or_dash(vm.settings.memory.map(show))));
        rows.push(("system", system(vm)));
        rows.extend(vm.uuid.clone().map(|uuid| ("uuid", uuid)));

        for disk in &vm.disks {
            let source = disk.source.as_ref().map(|file| format!("from {file}"));
            let parts = [disk.size.map(show), Some(api_name(&disk.bus)), source];
            rows.push(("disk", Vec::from_iter(parts.into_iter().flatten()).join(", ")));
        }
        rows.push(("boots", format!("from {}", boot_order(vm, found.boot_disk.as_deref()))));

        for (interface, old) in vm.interfaces.iter().flatten().zip(&found.source_networks) {
            let mac = interface.mac.as_deref().unwrap_or("a new MAC address");
            let link = if interface.down { ", link down" } else { "" };
            rows.push((
                "network",
                format!("{} (was {old}), {mac}, {}{link}", interface.network, api_name(&interface.model)),
            ));
        }
    }

    if found.is_continued {
        rows.push(("earlier", "the data of an earlier run is kept".into()));
    }
    rows.push(("result", state(found)));
    rows.retain(|(_, value)| !value.is_empty());
    output::fields(10, &rows)
}

fn table(vms: &[ImportedVm]) -> String {
    let row = |found: &ImportedVm| {
        let vm = found.vm.as_ref();
        let networks =
            |vm: &CreateVm| Vec::from_iter(vm.interfaces.iter().flatten().map(|it| &*it.network)).join(",");
        let size = vm.and_then(|vm| vm.disks.iter().try_fold(0_u64, |sum, disk| sum.checked_add(disk.size?)));
        [
            label(found).to_owned(),
            found.original_name.clone(),
            state(found),
            or_dash(found.elapsed_ms.or(found.estimated_ms).map(time_text)),
            or_dash(vm.and_then(|vm| vm.settings.cpus)),
            or_dash(vm.and_then(|vm| vm.settings.memory).map(show)),
            or_dash(size.map(show)),
            or_dash(vm.map(networks)),
            or_dash(vm.map(system)),
            found.key.clone(),
        ]
    };
    let head =
        ["NAME", "ORIGINAL", "RESULT", "TIME", "CPUS", "MEMORY", "DISKS", "NETWORKS", "SYSTEM", "FILE"];
    output::table_text(head, vms.iter().map(row).collect())
}

/// Collects the values of equal keys, in the order of their first appearance.
fn grouped<K: PartialEq, V: PartialEq>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.iter_mut().find(|(other, _)| *other == key) {
            Some((_, values)) if values.contains(&value) => {}
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}

/// Lists each line once, below the names of the VMs that it concerns.
fn section(title: &str, vms: &[ImportedVm], lines: fn(&ImportedVm) -> Vec<String>) -> Option<String> {
    // Find the VMs that each line concerns, then group the lines that concern the same VMs.
    let pending = vms.iter().enumerate().filter(|(_, vm)| vm.state != ImportState::AlreadyImported);
    let by_line = grouped(pending.flat_map(|(at, vm)| lines(vm).into_iter().map(move |line| (line, at))));
    let mut groups = grouped(by_line.into_iter().map(|(line, concerned)| (concerned, line)));
    groups.sort_by_key(|(concerned, _)| std::cmp::Reverse(concerned.len()));

    let mut text = vec![format!("{title}:")];
    for (concerned, lines) in &groups {
        let names_where_concerned_is = |are_concerned: bool| {
            let chosen = (0..vms.len()).filter(|at| concerned.contains(at) == are_concerned);
            Vec::from_iter(chosen.map(|at| label(&vms[at]))).join(", ")
        };
        let are_all_with_windows_set_to = |windows| {
            let is_such =
                |at: &usize| vms[*at].vm.as_ref().is_some_and(|vm| vm.settings.windows == Some(windows));
            concerned.len() > 2 && (0..vms.len()).filter(is_such).eq(concerned.iter().copied())
        };

        // Choose a short heading by the number of VMs that are not concerned. "All but" is used if the concerned VMs are
        // more than three times as many.
        let unconcerned_count = vms.len() - concerned.len();
        if unconcerned_count == 0 {
            // A single VM needs no heading.
            if vms.len() != 1 {
                text.push("  All:".into());
            }
        } else if are_all_with_windows_set_to(true) {
            text.push("  All with Windows:".into());
        } else if are_all_with_windows_set_to(false) {
            text.push("  All without Windows:".into());
        } else if unconcerned_count * 3 < concerned.len() {
            text.push(format!("  All but {}:", names_where_concerned_is(false)));
        } else {
            text.push(format!("  {}:", names_where_concerned_is(true)));
        }
        text.extend(lines.iter().map(|line| format!("  - {line}")));
    }

    (!groups.is_empty()).then(|| Vec::from_iter(text.iter().map(|line| output::printable(line))).join("\n"))
}

fn summary(vms: &[ImportedVm]) -> Option<String> {
    let in_state = |state| Vec::from_iter(vms.iter().filter(|vm| vm.state == state));
    let ready = in_state(ImportState::Ready);
    let imported = in_state(ImportState::Imported);
    let mut lines = Vec::new();
    if vms.len() > 1 {
        let counts = grouped(vms.iter().map(state).zip(0_usize..));
        let counts = Vec::from_iter(counts.iter().map(|(state, all)| format!("{} {state}", all.len())));
        lines.push(format!("{} virtual machines: {}.", vms.len(), counts.join(", ")));
    }
    if !ready.is_empty() {
        let bytes = show(ready.iter().map(|vm| vm.read_bytes).sum());
        let ms = ready.iter().filter_map(|vm| vm.estimated_ms).reduce(u64::saturating_add);
        let time = ms.map(|ms| format!(", in about {}", time_text(ms))).unwrap_or_default();
        lines.push(format!("Nothing was imported. Without --dry-run, the import reads {bytes}{time}."));
    }
    if !in_state(ImportState::Unprepared).is_empty() {
        lines.push("An unprepared guest may not boot. Repeat the command before you start it.".into());
    }
    if let Some(first) = imported.first() {
        let name = if imported.len() == 1 { &first.name } else { "NAME" };
        lines
            .push(format!("Nothing was started. Keep the original off, and run `holdfast vm start {name}`."));
    }
    if !in_state(ImportState::AwaitsLastRun).is_empty() {
        let next = "Keep its snapshots. To finish it, shut its original down, and import it without --warm.";
        lines.push(format!("A VM that awaits its last run cannot start. {next}"));
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Returns all obstacles of a refused VM, or the error of one that has failed.
fn obstacles(vm: &ImportedVm) -> Vec<String> {
    let all = if vm.obstacles.is_empty() { vm.error.as_slice() } else { &vm.obstacles };
    all.iter().map(ToString::to_string).collect()
}

/// Renders the report. The most important parts come last, where a terminal still shows them.
pub fn text(vms: &[ImportedVm]) -> String {
    let prepare = match vms.iter().any(|vm| vm.state == ImportState::Imported) {
        true => "If the guest was not prepared as follows, it may lack its disks or its network",
        false => "Prepare the guest",
    };
    let mut parts = vec![
        section("Left out", vms, |vm| vm.left_out.clone()),
        section("Changed", vms, |vm| vm.changed.clone()),
        section("Port filter", vms, |vm| vm.filtered.clone()),
        section(prepare, vms, |vm| vm.preparations.clone()),
        section("Warnings", vms, |vm| vm.warnings.clone()),
    ];
    match vms {
        [only] => parts.insert(0, Some(details(only))),
        _ => parts.extend([
            section("Boot order", vms, |found| {
                let order = found.vm.iter().map(|vm| boot_order(vm, found.boot_disk.as_deref()));
                order.filter(|order| *order != api_name(&BootDevice::Disk)).collect()
            }),
            Some(table(vms)),
        ]),
    }
    // The only obstacle of the only VM is the command's error.
    if !matches!(vms, [only] if only.obstacles.len() <= 1) {
        parts.push(section("Obstacles", vms, obstacles));
    }
    Vec::from_iter(parts.into_iter().chain([summary(vms)]).flatten()).join("\n\n")
}

/// Returns the command's error if a VM was refused or has failed.
pub fn refusal(vms: &[ImportedVm]) -> Option<ApiError> {
    if let [only] = vms {
        return only.error.clone();
    }
    let count = vms.iter().filter(|vm| vm.error.is_some()).count();
    let or_prepared =
        if vms.iter().any(|vm| vm.state == ImportState::Unprepared) { " or prepared" } else { "" };
    let what = format!("{count} of {} virtual machines cannot be imported{or_prepared}", vms.len());
    let next = "remove the obstacles and repeat the command, which skips what is imported already";
    (count > 0).then(|| ApiError::new(ErrorKind::Refused, what).hint(next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eighty_vms_get_a_row_each_and_shared_advice_once() {
        let mut vms = Vec::from_iter((0..80).map(|number| ImportedVm {
            name: format!("vm{number}"),
            state: ImportState::Ready,
            filtered: vec!["No DHCP.".into()],
            preparations: vec![if number < 2 { "Suspend BitLocker." } else { "Add drivers." }.into()],
            read_bytes: 1 << 30,
            estimated_ms: Some(120_000),
            ..ImportedVm::default()
        }));
        assert_eq!(refusal(&vms), None);

        vms[7].state = ImportState::Refused;
        vms[7].error = Some(ApiError::new(ErrorKind::Refused, "it runs\x1b").hint("shut it down"));
        let text = text(&vms);

        for expected in [
            "  All:\n  - No DHCP.\n\n",
            "  All but vm0, vm1:\n  - Add drivers.\n  vm0, vm1:\n  - Suspend BitLocker.\n\n",
            "  vm7:\n  - it runs\u{fffd}; shut it down\n",
            "79 ready, 1 refused",
            "reads 79 GiB, in about 2 h 38 min",
        ] {
            assert!(text.contains(expected), "{expected} is not in {text}");
        }
        assert!(text.lines().count() < 100, "{text}");
        assert!(refusal(&vms).is_some_and(|error| error.message.starts_with("1 of 80")));
    }
}
