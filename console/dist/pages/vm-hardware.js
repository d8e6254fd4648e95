import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { startOrderFacts } from "../actions/start-order.js";
import { busField, modelField, settingFacts } from "../actions/vm-settings.js";
import { changeSettings } from "../actions/vms.js";
import { resize } from "../actions/volumes.js";
import { Buttons, offered, startAction } from "../shared/action.js";
import { Refused, objectPath, objectSegment } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { bytes, exactBytes } from "../shared/format.js";
import { Icon } from "../shared/icons.js";
import { limitsText } from "../shared/load.js";
import { Section, State } from "../shared/parts.js";
import { mayOn, permits } from "../shared/rights.js";
import { all, readOnlyReason, may, one } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { Card, unlessReadOnly } from "./object.js";
/** Shows a value. It is a button that starts `action`, if the user may change it. */
function Changeable({ what, action, it, children }) {
    const isOffered = action && it && permits(action, it) && (action.fits?.(it) ?? true);
    if (!isOffered)
        return _jsx(_Fragment, { children: children });
    return (_jsxs("button", { class: "changeable", "data-setting": what, ...unlessReadOnly(), onClick: () => startAction(action, it), children: [_jsxs("span", { class: "hidden", children: ["Change ", what, ": "] }), children, _jsx(Icon, { of: "edit" })] }));
}
const DiskSize = ({ of: { volume, size } }) => (_jsx(Changeable, { what: `size of ${volume}`, action: resize, it: one("volume", volume), children: bytes(size) }));
const FIRMWARE = ["uefi", "secure_boot", "tpm"];
/** The cards of settings. Each row has its name in `settingFacts`, the title of its form, and the form's fields. */
const SETTINGS = {
    "CPU and memory": [
        ["CPUs", "CPUs", ["cpus", "cores_per_socket"]],
        ["Memory", "Memory", ["memory", "overcommit"]],
        ["Cores per socket", "CPUs", ["cpus", "cores_per_socket"]],
        ["CPU model", "CPU model", ["cpu"]],
    ],
    Boot: [
        ["Boot order", "Boot order", ["boot"]],
        ["CD-ROMs", "CD-ROMs", ["cdrom", "second_cdrom"]],
        ["Boots with", "Firmware", FIRMWARE],
        ["Secure Boot", "Firmware", FIRMWARE],
        ["TPM", "Firmware", FIRMWARE],
    ],
    Guest: [
        ["Guest", "Guest", ["windows"]],
        ["Freeze for backups", "Freeze for backups", ["freeze"]],
        ["Physical block size", "Block size", ["physical_block_size"]],
    ],
    Failover: [
        ["If its host fails", "Failover", ["high_availability", "overcommit"]],
        ["Priority", "Priority", ["priority"]],
    ],
};
/** The texts for the settings that `settingFacts` leaves empty. */
const UNSET = { "Cores per socket": "all in one", "CD-ROMs": "none", Guest: "not Windows" };
function Settings({ vm }) {
    const text = (of, fact) => String(new Map(settingFacts(of)).get(fact) ?? "") || UNSET[fact];
    const row = ([fact, title, fields]) => {
        const current = text(vm, fact);
        const next = text(vm.pending_config ?? vm, fact);
        return [fact, _jsxs(_Fragment, { children: [_jsx(Changeable, { what: fact, action: changeSettings(title, fields), it: vm, children: current }), next !== current && _jsxs("small", { class: "reason", children: [next, " at next start"] })] })];
    };
    const startOrder = startOrderFacts(vm);
    const changeStartOrder = offered("vm", vm).find(({ part }) => part === "start-order");
    return (_jsxs("div", { class: "cards settings", children: [Object.entries(SETTINGS).map(([title, rows]) => _jsx(Card, { title: title, of: rows.map(row) }, title)), _jsx(Card, { title: "Start order", of: [
                    ["Order", _jsx(Changeable, { what: "start order", action: changeStartOrder, it: vm, children: startOrder.some(([, value]) => value) ? "set" : "none" })],
                    ...startOrder,
                ] }), vm.host != null && (_jsx(Card, { title: "On its host", of: [
                    ["Running CPU", vm.running_cpu && `${vm.running_cpu}${vm.emulated ? ", emulated without KVM" : ""}`],
                    ["Local data", vm.local_data_percent != null && `${vm.local_data_percent} % has a copy on this host`],
                ] }))] }));
}
const diskPath = ({ volume }) => `disks/${objectSegment(one("volume", volume) ?? { name: volume })}`;
/** Button that detaches a disk or an interface once the guest releases it. */
const Remove = ({ vm, what, path }) => mayOn("admin", vm.name) && (_jsx("button", { class: "bare", disabled: !!readOnlyReason.value, "aria-label": `Detach ${what}`, onClick: () => openDialog({
        title: `Detach ${what} from ${vm.name}?`, about: "The device is detached when the guest releases it. No data is deleted.",
        verb: "Detach", request: () => ["DELETE", `${objectPath("vms", vm)}/${path}`],
    }), children: _jsx(Icon, { of: "close" }) }));
/** Button that changes a disk's bus, or makes it the boot disk. */
const ChangeDisk = ({ vm, it, path }) => mayOn("admin", vm.name) && (_jsx("button", { class: "bare", disabled: !!readOnlyReason.value, "aria-label": `Change disk ${it.volume}`, onClick: () => openDialog({
        title: `Change disk ${it.volume} of ${vm.name}`, about: "The change takes effect at the next start. The guest needs a driver for the bus.",
        fields: [
            busField(it.pending_bus ?? it.bus),
            ...(vm.disks[0]?.volume === it.volume ? [] : [{ name: "boot_first", label: "Boot from this disk before the other disks", kind: "check" }]),
        ],
        verb: "Change",
        request: (values) => ["PATCH", `${objectPath("vms", vm)}/${path}`, values, vm],
    }), children: _jsx(Icon, { of: "settings" }) }));
/** Returns the action that changes a disk's limits. An admin on a tag must not lift them. */
const changeLimits = (vm) => ({
    label: "Limit…", role: "admin", fits: (disk) => !disk.detaching,
    run: (disk) => openDialog({
        title: `Limit disk ${disk.volume} of ${vm.name}`, about: "The limits count reads and writes together, and take effect at once. The guest's further requests wait.",
        fields: [
            { name: "iops_limit", label: "IOPS", kind: "number", value: disk.iops_limit ?? undefined, hint: "requests per second, at least 10; empty for no limit" },
            { name: "bandwidth_limit", label: "Bandwidth", kind: "size", value: disk.bandwidth_limit ? exactBytes(disk.bandwidth_limit) : "", hint: "per second, like 50M; empty for no limit" },
        ],
        verb: "Change",
        request: (values) => ["PATCH", `${objectPath("vms", vm)}/${diskPath(disk)}`, { iops_limit: 0, bandwidth_limit: 0, ...values }, vm],
    }),
});
const DiskLimits = ({ vm, of }) => (_jsx(Changeable, { what: `limits of ${of.volume}`, action: changeLimits(vm), it: of, children: limitsText(of) || "none" }));
const ALLOWANCES = [["mac-spoofing", "other MAC addresses"], ["dhcp-server", "DHCP answers"], ["spanning-tree", "spanning tree frames"]];
/** Button that changes an interface's network, model, link, rate limit and filter. */
const ChangeInterface = ({ vm, it }) => may("admin") && (_jsx("button", { class: "bare", disabled: !!readOnlyReason.value, "aria-label": `Change interface ${it.mac}`, onClick: () => openDialog({
        title: `Change interface ${it.mac} of ${vm.name}`, about: "The change takes effect at once. Only another network adapter waits for the next start.",
        fields: [
            { name: "network", label: "Network", kind: "choice", options: ["user", ...all("network").map((network) => network.name)], value: it.network },
            modelField(it.pending_model ?? it.model),
            { name: "rate", label: "Rate limit", value: it.rate ? it.rate / 1e6 : undefined, hint: "Mbit/s in each direction; empty for no limit" },
            { name: "allow", label: "The guest may send", kind: "several", options: ALLOWANCES, value: it.allowed },
            { name: "down", label: "Take the link down, as if the cable were pulled", kind: "check", value: it.down },
        ],
        verb: "Change",
        request: ({ network, model, rate: text, allow, down }) => {
            const rate = Math.round(Number(text ?? 0) * 1e6);
            if (!Number.isSafeInteger(rate) || rate < 0)
                throw new Refused(0, "Rate limit: enter a number, like 100", "", "rate");
            const deny = ALLOWANCES.map(([name]) => name).filter((name) => !allow.includes(name));
            return ["PATCH", `${objectPath("vms", vm)}/interfaces/${it.mac}`, { network: network === it.network ? undefined : network, model, rate, allow, deny, down }, vm];
        },
    }), children: _jsx(Icon, { of: "settings" }) }));
const interfaceNotes = (it) => [it.attaching && "changing", it.model !== "virtio" && it.model, it.pending_model && `${it.pending_model} at next start`, it.down && "link down", it.rate && `${it.rate / 1e6} Mbit/s`, it.allowed.length > 0 && `allows ${it.allowed.join(", ")}`,
    ...Object.entries(it.dropped_frames ?? {}).map(([rule, frames]) => `${frames} frames dropped (${rule})`)].filter(Boolean);
export const VmHardwareTab = ({ vm }) => (_jsxs(_Fragment, { children: [_jsx(Section, { title: "Disks", tools: _jsx(Buttons, { of: "vm", it: vm, part: "disks" }), children: _jsx(Table, { rows: vm.disks, id: (disk) => disk.volume, empty: "No disks.", act: (disk) => _jsxs(_Fragment, { children: [_jsx(ChangeDisk, { vm: vm, it: disk, path: diskPath(disk) }), _jsx(Remove, { vm: vm, what: `disk ${disk.volume}`, path: diskPath(disk) })] }), columns: [
                    { title: "Volume", by: (disk) => disk.volume, show: (disk) => _jsxs(_Fragment, { children: [_jsx("a", { href: `/volumes/${disk.volume}`, children: disk.volume }), disk.cloud_init && _jsx("div", { class: "dim", children: "name and data for the first boot" })] }) },
                    { title: "State", by: (disk) => one("volume", disk.volume)?.health ?? "", show: (disk) => _jsx(State, { of: disk.detaching ? "stopping" : (one("volume", disk.volume)?.health ?? "unknown"), children: disk.deleting ? "detaching, then deleted" : disk.detaching ? "detaching" : undefined }), wide: true },
                    { title: "Size", by: (disk) => disk.size, show: (disk) => _jsx(DiskSize, { of: disk }), right: true },
                    { title: "Bus", by: (disk) => disk.bus, show: (disk) => _jsxs(_Fragment, { children: [disk.bus, disk.pending_bus && _jsxs("div", { class: "dim", children: [disk.pending_bus, " at next start"] })] }), wide: true },
                    { title: "Serial number", by: (disk) => disk.serial ?? "", show: (disk) => disk.serial, wide: true },
                    { title: "Limits", by: limitsText, show: (disk) => !disk.cloud_init && _jsx(DiskLimits, { vm: vm, of: disk }) },
                ] }) }), _jsx(Section, { title: "Networks", tools: _jsx(Buttons, { of: "vm", it: vm, part: "networks" }), children: _jsx(Table, { rows: vm.interfaces, id: (one) => one.mac, empty: "No network interfaces.", act: (one) => may("admin") && _jsxs(_Fragment, { children: [_jsx(ChangeInterface, { vm: vm, it: one }), _jsx(Remove, { vm: vm, what: `interface ${one.mac}`, path: `interfaces/${one.mac}` })] }), columns: [
                    { title: "Network", by: (one) => one.network, show: (one) => _jsxs(_Fragment, { children: [one.network, interfaceNotes(one).map((note) => _jsx("div", { class: "dim", children: note }))] }) },
                    { title: "Addresses", by: (one) => one.addresses.join(" "), show: (one) => one.addresses.join(", ") || _jsx("span", { class: "dim", children: one.static_address ? `created with ${one.static_address}` : "not reported by a guest agent" }) },
                    { title: "MAC address", by: (one) => one.mac, show: (one) => _jsx("code", { children: one.mac }), wide: true },
                ] }) }), _jsx(Settings, { vm: vm })] }));
