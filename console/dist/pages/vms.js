import { jsx as _jsx, jsxs as _jsxs, Fragment as _Fragment } from "preact/jsx-runtime";
// The detail page of a VM.
import { ActionButtons, Buttons } from "../actions.js";
import { restart } from "../actions/vms.js";
import { Refused, callApi, objectPath, objectSegment } from "../api.js";
import { Charts } from "../charts.js";
import { openDialog } from "../dialog.js";
import { bytes, time } from "../format.js";
import { History } from "../history.js";
import { Icon } from "../icons.js";
import { Age, Facts, NotFound, Section, State, Text, HostLink } from "../parts.js";
import { mayOn } from "../rights.js";
import { BackupSummary, Origin, Snapshots } from "../snapshots.js";
import { all, readOnlyReason, may, hostName, one } from "../store.js";
import { Table } from "../table.js";
import { startOrderFacts } from "../start-order.js";
import { busField, modelField, pendingText, settingFacts } from "../vm-settings.js";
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
        act: async (values) => void (await callApi("PATCH", `${objectPath("vms", vm)}/${path}`, values, vm)),
    }), children: _jsx(Icon, { of: "settings" }) }));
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
        act: async ({ network, model, rate: text, allow, down }) => {
            const rate = Math.round(Number(text ?? 0) * 1e6);
            if (!Number.isSafeInteger(rate) || rate < 0)
                throw new Refused(0, "Rate limit: enter a number, like 100", "", "rate");
            const deny = ALLOWANCES.map(([name]) => name).filter((name) => !allow.includes(name));
            await callApi("PATCH", `${objectPath("vms", vm)}/interfaces/${it.mac}`, { network: network === it.network ? undefined : network, model, rate, allow, deny, down }, vm);
        },
    }), children: _jsx(Icon, { of: "settings" }) }));
const interfaceNotes = (it) => [it.attaching && "changing", it.model !== "virtio" && it.model, it.pending_model && `${it.pending_model} at next start`, it.down && "link down", it.rate && `${it.rate / 1e6} Mbit/s`, it.allowed.length > 0 && `allows ${it.allowed.join(", ")}`,
    ...Object.entries(it.dropped_frames ?? {}).map(([rule, frames]) => `${frames} frames dropped (${rule})`)].filter(Boolean);
export function Machine({ name }) {
    const vm = one("vm", name);
    if (!vm)
        return _jsx(NotFound, { what: "VM", name: name, list: "/vms" });
    const { pending_config: next, ended } = vm;
    const origins = vm.disks.flatMap((disk) => one("volume", disk.volume)?.origin ?? []);
    return (_jsxs(_Fragment, { children: [_jsxs("header", { class: "page one", children: [_jsx("h1", { children: vm.name }), _jsx(State, { of: vm.state }), _jsx(Buttons, { of: "vm", it: vm })] }), vm.reason && _jsx("p", { class: "reason", children: _jsx(Text, { of: vm.reason }) }), _jsx(Facts, { of: [
                    ["Host", vm.host && _jsx(HostLink, { id: vm.host })],
                    ["Local data", vm.local_data_percent != null && `${vm.local_data_percent} % has a copy on this host`],
                    ["Tags", vm.tags?.join(", ") || undefined], ["Note", !!vm.note && vm.note.split("\n").map((line) => _jsx("div", { children: line }))],
                    ["Migrating to", vm.migration_target && hostName(vm.migration_target)],
                    ...startOrderFacts(vm), ...settingFacts(vm), ["Running CPU", vm.running_cpu && `${vm.running_cpu}${vm.emulated ? ", emulated without KVM" : ""}`], ["CD-ROM change", vm.changing_cdroms ? "not in effect yet" : undefined], ["At next start", next && _jsxs(_Fragment, { children: [pendingText(vm, next), " ", _jsx(ActionButtons, { of: [restart], it: vm })] })], ["Image", vm.image],
                    ["Clone of", origins.length > 0 && origins.map((origin) => _jsx("div", { children: _jsx(Origin, { of: origin }) }, origin))],
                    ["Started", vm.started_ms && _jsx(Age, { at: vm.started_ms })], ["Created", _jsx(Age, { at: vm.created_ms })],
                    ["Last stopped", ended && `${time(ended.at_ms)} on ${hostName(ended.host)}: ${ended.cause.replaceAll("-", " ")}${ended.reason && ended.reason !== ended.cause ? ` (${ended.reason})` : ""}`],
                ] }), _jsxs("div", { class: "beside", children: [_jsx(Section, { title: "Disks", tools: _jsx(Buttons, { of: "vm", it: vm, part: "disks" }), children: _jsx(Table, { rows: vm.disks, id: (disk) => disk.volume, empty: "No disks.", act: (disk) => _jsxs(_Fragment, { children: [_jsx(ChangeDisk, { vm: vm, it: disk, path: diskPath(disk) }), _jsx(Remove, { vm: vm, what: `disk ${disk.volume}`, path: diskPath(disk) })] }), columns: [
                                { title: "Volume", by: (disk) => disk.volume, show: (disk) => _jsx("a", { href: `/volumes/${disk.volume}`, children: disk.volume }) },
                                { title: "State", by: (disk) => one("volume", disk.volume)?.health ?? "", show: (disk) => _jsx(State, { of: disk.detaching ? "stopping" : (one("volume", disk.volume)?.health ?? "unknown"), children: disk.deleting ? "detaching, then deleted" : disk.detaching ? "detaching" : undefined }) },
                                { title: "Size", by: (disk) => disk.size, show: (disk) => bytes(disk.size), right: true },
                                { title: "Bus", by: (disk) => disk.bus, show: (disk) => _jsxs(_Fragment, { children: [disk.bus, disk.pending_bus && _jsxs("div", { class: "dim", children: [disk.pending_bus, " at next start"] })] }), wide: true },
                            ] }) }), _jsx(Section, { title: "Networks", tools: _jsx(Buttons, { of: "vm", it: vm, part: "networks" }), children: _jsx(Table, { rows: vm.interfaces, id: (one) => one.mac, empty: "No network interfaces.", act: (one) => may("admin") && _jsxs(_Fragment, { children: [_jsx(ChangeInterface, { vm: vm, it: one }), _jsx(Remove, { vm: vm, what: `interface ${one.mac}`, path: `interfaces/${one.mac}` })] }), columns: [
                                { title: "Network", by: (one) => one.network, show: (one) => _jsxs(_Fragment, { children: [one.network, interfaceNotes(one).map((note) => _jsx("div", { class: "dim", children: note }))] }) },
                                { title: "Addresses", by: (one) => one.addresses.join(" "), show: (one) => one.addresses.join(", ") || _jsx("span", { class: "dim", children: one.static_address ? `created with ${one.static_address}` : "not reported by a guest agent" }) },
                                { title: "MAC address", by: (one) => one.mac, show: (one) => _jsx("code", { children: one.mac }), wide: true },
                            ] }) })] }), _jsx(Snapshots, { of: { type: "vm", name, id: vm.id }, volumes: vm.disks.map((disk) => disk.volume), tools: _jsx(Buttons, { of: "vm", it: vm, part: "snapshots" }) }), _jsx(BackupSummary, { of: { type: "vm", name, id: vm.id }, tools: _jsx(Buttons, { of: "vm", it: vm, part: "backups" }) }), _jsx(Charts, { of: `vm:${vm.name}` }), _jsx(History, { type: "vm", id: vm.name, again: `${vm.state} ${vm.host}` })] }));
}
