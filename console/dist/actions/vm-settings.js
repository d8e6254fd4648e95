import { bytes, exactBytes } from "../shared/format.js";
import { DEFAULTS } from "../shared/rules.js";
import { all } from "../shared/store.js";
export { NEW_SETTINGS } from "../shared/rules.js";
const BOOT_ORDERS = ["disk,cdrom", "cdrom,disk", "network,disk", "disk,network", "disk"];
const bootText = (order) => order.replace("cdrom", "CD-ROM").replaceAll(",", ", then ");
export const busField = (value) => ({ name: "bus", label: "Disk bus", kind: "choice", options: ["virtio", "sata", "virtio-scsi", "pvscsi", "lsi-sas"], value, fallback: value ? undefined : DEFAULTS.bus, hint: "virtio is fast; sata needs no extra driver; the others suit imported guests" });
export const modelField = (value) => ({ name: "model", label: "Network adapter", kind: "choice", options: ["virtio", "e1000e", "vmxnet3", "e1000", "pcnet", "rtl8139"], value, fallback: value ? undefined : DEFAULTS.model, hint: "virtio is fast; e1000e needs no extra driver; the others suit imported guests" });
/** Returns the fields for all settings. `isRare` hides all but the size at first. */
export function settingFields(now, isRare = false) {
    const media = [["", "none"], ...all("image").filter((image) => !image.task).map((image) => image.name)];
    const orders = [...new Set([...BOOT_ORDERS, now.boot.join()])].map((order) => [order, bootText(order)]);
    return [
        { name: "cpus", label: "CPUs", kind: "number", value: now.cpus },
        { name: "memory", label: "Memory", kind: "size", value: exactBytes(now.memory) },
        { name: "cores_per_socket", label: "Cores per socket", kind: "number", value: now.cores_per_socket, hint: "0 puts all CPUs in one socket", isRare },
        { name: "cpu", label: "CPU model", value: now.cpu, hint: "cluster migrates to all hosts; host has all features; or a model from a host's page", isRare },
        { name: "physical_block_size", label: "Physical block size", kind: "choice", options: ["4096", "512"], value: String(now.physical_block_size), isRare },
        { name: "cdrom", sentAs: "cdroms", label: "CD-ROM", kind: "choice", options: media, value: now.cdroms[0], isRare },
        { name: "second_cdrom", label: "Second CD-ROM", kind: "choice", options: media, value: now.cdroms[1], isRare },
        { name: "boot", label: "Boot order", kind: "choice", options: orders, value: now.boot.join(), isRare },
        { name: "priority", label: "Priority", kind: "number", value: now.priority, hint: "higher values start first if not all VMs fit", isRare },
        { name: "uefi", label: "Boot with UEFI", kind: "check", value: now.uefi, isRare },
        { name: "secure_boot", label: "Secure Boot (needs UEFI)", kind: "check", value: now.secure_boot, isRare },
        { name: "tpm", label: "TPM 2.0 (needs UEFI)", kind: "check", value: now.tpm, isRare },
        { name: "windows", label: "The guest is Windows", kind: "check", value: now.windows, isRare },
        { name: "freeze", label: "Freeze the file systems for snapshots and backups", kind: "check", value: now.freeze, hint: "a freeze can disturb SQL Server's own backups", isRare },
        { name: "high_availability", label: "Restart on another host if its host fails", kind: "check", value: now.high_availability, isRare },
    ];
}
/** Converts the values of `settingFields` to the API's format, and keeps all others. */
export const withSettings = ({ cdrom, second_cdrom, boot, physical_block_size, ...rest }) => ({ ...rest, cdroms: [cdrom, second_cdrom].filter(Boolean), boot: String(boot).split(","), physical_block_size: Number(physical_block_size) });
/** Returns the values that differ from `now`. An unchanged CD-ROM must not be sent, because it would be inserted again. */
export const changedSettings = (now, values) => Object.fromEntries(Object.entries(withSettings(values)).filter(([name, value]) => String(value) !== String(now[name])));
export const settingFacts = (it) => [
    ["CPUs", it.cpus], ["Cores per socket", it.cores_per_socket || undefined], ["CPU model", it.cpu], ["Memory", bytes(it.memory)], ["Physical block size", it.physical_block_size],
    ["If its host fails", it.high_availability ? "restarts on another host" : "waits for the host"], ["Priority", it.priority],
    ["Boots with", it.uefi ? "UEFI" : "BIOS"], ["Secure Boot", it.secure_boot ? "on" : "off"], ["TPM", it.tpm ? "2.0" : "none"],
    ["Freeze for backups", it.freeze ? "on" : "off"], ["Boot order", bootText(it.boot.join())], ["Guest", it.windows ? "Windows" : undefined], ["CD-ROMs", it.cdroms.join(", ")],
];
/** Describes each change that takes effect at the VM's next start. */
export function pendingChanges(vm) {
    const current = new Map(settingFacts(vm));
    const settings = vm.pending_config ? settingFacts(vm.pending_config).filter(([name, value]) => value !== current.get(name)) : [];
    return [
        ...settings.map(([name, value]) => `${name}: ${value ?? "default"}`),
        ...vm.disks.filter((disk) => disk.pending_boot).map((disk) => `Boot disk: ${disk.volume}`),
        ...vm.disks.filter((disk) => disk.pending_bus).map((disk) => `Bus of ${disk.volume}: ${disk.pending_bus}`),
        ...vm.interfaces.filter((one) => one.pending_model).map((one) => `Model of ${one.mac}: ${one.pending_model}`),
        ...(vm.upgrade_hardware ? ["Virtual hardware: the newest"] : []),
    ];
}
