import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The list of hosts, and the detail page of a host.
import { EvacuationPlan } from "../actions/hosts.js";
import { UpdateProgress, UpgradeReminder } from "../actions/update.js";
import { Creations, BulkActions, ActionMenu, offeredCreations } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { Charts } from "../shared/charts.js";
import { bytes, count, minute, time } from "../shared/format.js";
import { LoadBar, Unknown, useCurrent } from "../shared/load.js";
import { Age, NotFound, Section, SeverityMark, State, Text, UsageBar } from "../shared/parts.js";
import { all, cluster, link } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { FailureDomains } from "./domains.js";
import { HighAvailability } from "./failover.js";
import { History } from "./history.js";
import { ClusterTest, CpuModels } from "./host-hardware.js";
import { diskState, file, hostColumns, hostState, summaryOf } from "./host-parts.js";
import { Card, Menu, Notice, ObjectPage } from "./object.js";
import { HostedVms } from "./vm-list.js";
/** Describes a drive from its SMART data. */
const drive = ({ smart }) => !smart ? "" : [`${smart.model} ${smart.serial}`, smart.wear_percent != null && `${smart.wear_percent} % worn`, smart.celsius != null && `${smart.celsius} °C`, ...smart.warnings].filter(Boolean).join(", ");
const encryption = (isEncrypted) => (isEncrypted ? "encrypted" : "not encrypted");
const memory = (host) => all("vm").filter((vm) => vm.host === host.id).reduce((sum, vm) => sum + vm.memory, 0);
export const Hosts = () => _jsxs(_Fragment, { children: [_jsx(HostTable, { summary: useCurrent("/summary") }), _jsx(HighAvailability, {}), _jsx(FailureDomains, {}), _jsx(UpgradeReminder, {}), _jsx(UpdateProgress, {}), _jsx(CpuModels, {}), _jsx(ClusterTest, {})] });
const HostTable = ({ summary }) => (_jsx(Table, { title: "Hosts", rows: all("host"), id: (host) => host.id, sort: "host", empty: "No hosts.", tools: _jsxs(_Fragment, { children: [_jsx(Creations, { of: "host" }), offeredCreations("all-hosts").length > 0 && _jsx(Menu, { label: "All hosts", of: offeredCreations("all-hosts"), it: undefined })] }), many: (hosts) => _jsx(BulkActions, { of: "host", them: hosts, name: (host) => host.name }), act: (host) => _jsx(ActionMenu, { of: "host", it: host, name: host.name }), columns: [
        ...hostColumns(summary),
        { title: "Domain", by: (host) => host.failure_domain ?? "", wide: true, rare: true },
        { title: "Given to VMs", by: memory, show: (host) => bytes(memory(host)), right: true, wide: true },
        { title: "Version", by: (host) => summaryOf(host, summary)?.live?.version ?? "unknown", wide: true },
        { title: "Address", by: (host) => host.address, wide: true },
    ] }));
/** Says how many of a host's VMs would restart if it failed, and why the first of the others would not. */
function failover({ vms }) {
    const stay = vms.filter((vm) => !vm.to);
    const share = `${vms.length - stay.length} of ${count(vms.length, "VM")} would restart`;
    if (!stay[0])
        return vms.length > 0 && `${share} elsewhere`;
    return _jsxs(_Fragment, { children: [_jsx(State, { of: "warning", children: share }), _jsxs("small", { children: [stay[0].vm, stay.length > 1 && ` and ${stay.length - 1} more`, " would not; ", stay[0].vm, ": ", stay[0].reason] })] });
}
/** Lists the open findings of a host's guard. */
function Guard({ of: { guard, name } }) {
    if (!guard)
        return _jsx("p", { class: "dim", children: _jsx(Text, { of: "No guard has run on this host. Start it there with `systemctl start holdfast-guard`." }) });
    const unlisted = guard.total - guard.findings.length;
    const witnesses = guard.witnesses.map((id) => all("host").find((host) => host.id === id)?.name ?? `host ${id}`);
    return (_jsxs(_Fragment, { children: [!guard.running && _jsx("p", { children: _jsx(State, { of: "silent", children: "The guard is not running. This is its last report." }) }), guard.total === 0 && _jsx("p", { class: "dim", children: "No open findings." }), guard.total > 0 && (_jsx("ul", { class: "alarms", children: guard.findings.map(({ id, severity, text, advice, since_ms }) => (_jsxs("li", { class: severity, children: [_jsx(SeverityMark, { of: severity }), _jsxs("div", { children: [_jsx("p", { children: text }), _jsxs("p", { class: "advice", children: [_jsx("b", { children: "To do" }), " ", _jsx(Text, { of: `on this host, ${advice}` })] })] }), _jsxs("span", { class: "since", children: [_jsx(Age, { at: since_ms, isOngoing: true }), _jsx("code", { children: id })] })] }, id))) })), unlisted > 0 && _jsx("p", { class: "dim", children: _jsx(Text, { of: `${unlisted} more: run \`holdfast guard check\` on this host.` }) }), guard.approvals.map(({ id, text, until_ms }) => _jsxs("p", { children: [_jsx("b", { children: "Planned work" }), " is approved until ", time(until_ms), " for ", text, " ", _jsx("code", { children: id })] }, id)), guard.not_checked.map((what) => _jsxs("p", { class: "dim", children: ["Not checked: ", what] }, what)), _jsx("p", { class: "dim", children: _jsx(Text, { of: `Witnessed by ${witnesses.join(" and ") || "nobody"}. To read this host's journal there, run \`holdfast guard changes --host ${name}\`.` }) })] }));
}
const Disks = ({ host }) => (_jsx(Section, { title: "Disks", tools: cluster.value?.answered_by === host.id && _jsx(Creations, { of: "disk" }), children: _jsx(Table, { rows: all("disk").filter((disk) => disk.host === host.id), id: (disk) => disk.id, empty: "No disks.", sort: "path", act: (disk) => _jsx(ActionMenu, { of: "disk", it: disk, name: file(disk.path) }), columns: [
            { title: "Path", by: (disk) => disk.path, show: (disk) => _jsx("span", { title: disk.path, children: disk.path }), shrinks: true },
            { title: "State", by: diskState, show: (disk) => _jsx(State, { of: diskState(disk) }) },
            { title: "Used", by: (disk) => disk.free, show: (disk) => _jsx(UsageBar, { free: disk.free, size: disk.size }) },
            { title: "Free", by: (disk) => disk.free, show: (disk) => bytes(disk.free), right: true, wide: true },
            { title: "Size", by: (disk) => disk.size, show: (disk) => bytes(disk.size), right: true, wide: true },
            { title: "Copies", by: (disk) => disk.copies, right: true, wide: true },
            { title: "Journal", by: (disk) => disk.journal?.fill_percent ?? -1, show: ({ journal }) => journal && _jsxs("span", { title: `The share that copies and snapshots fill. The journal has ${bytes(journal.size)}.`, children: [journal.fill_percent, " %"] }), right: true, wide: true },
            { title: "Encrypted", by: ({ encrypted }) => (encrypted == null ? "" : encrypted ? "yes" : "no"), wide: true },
            { title: "Drive", by: drive, show: (disk) => _jsx("span", { title: drive(disk), children: drive(disk) }), wide: true, rare: true, short: true },
            { title: "Pool", by: (disk) => disk.pool, wide: true },
            { title: "ID", by: (disk) => disk.id, show: (disk) => _jsx("code", { children: disk.id.slice(0, 8) }), wide: true },
        ] }) }));
function SummaryTab({ host, detail }) {
    const live = useCurrent(`/hosts/${host.id}`)?.live;
    const placement = [...all("host").map((host) => host.state), ...all("vm").map((vm) => vm.host)];
    const loss = useAnswer(`/ha/what-if/${host.id}`, placement).is;
    const vms = all("vm").filter((vm) => vm.host === host.id).length;
    const hardware = detail?.hardware;
    const load = live?.load ?? undefined;
    return (_jsxs(_Fragment, { children: [_jsxs("div", { class: "cards", children: [_jsx(Card, { title: "Now", of: [
                            ["CPU", hardware && _jsxs(_Fragment, { children: [_jsx(LoadBar, { percent: load?.cpu_percent, label: "CPU in use" }), " ", _jsxs("small", { children: ["of ", count(hardware.cpus, "CPU")] })] })],
                            ["Memory", hardware && _jsxs(_Fragment, { children: [_jsx(LoadBar, { percent: load && (100 * load.memory_used) / hardware.memory, label: "memory in use" }), " ", _jsxs("small", { children: ["of ", bytes(hardware.memory)] })] })],
                            ["VMs", vms ? _jsxs("a", { href: `/hosts/${host.id}?tab=vms`, children: [vms, ", with ", bytes(memory(host)), " of memory"] }) : "none"],
                        ] }), _jsx(Card, { title: "In the cluster", of: [
                            ["If it fails", host.state === "up" && loss && failover(loss)], ["Votes", host.voter ? (host.state === "up" ? "yes" : "not now") : "no"], ["Domain", host.failure_domain], ["Address", host.address],
                        ] }), _jsx(Card, { title: "Software", of: [["Version", live ? `Holdfast ${live.version}` : _jsx(Unknown, {})], ["Kernel", live?.kernel]] })] }), _jsx(Disks, { host: host }), _jsx(Charts, { of: `host:${host.id}` })] }));
}
function HardwareTab({ host, detail }) {
    const { hardware, encryption: files } = detail ?? {};
    return (_jsxs("div", { class: "cards settings", children: [_jsx(Card, { title: "Processor", of: [
                    ["Model", hardware?.processor ?? _jsx(Unknown, {})], ["CPU models", hardware?.models.join(", ")],
                    ["QEMU", hardware && (hardware.qemu ? `${hardware.qemu}, ${hardware.kvm ? "with" : "without"} KVM` : "not installed")],
                ] }), _jsx(Card, { title: "Storage", of: [
                    ["Owns", count(host.owned_segments, "segment")], ["Copies", host.copies],
                    ["Data directory", files && encryption(files.data_directory)], ["Swap space", files && (files.swap == null ? "none" : encryption(files.swap))],
                ] }), _jsx(Card, { title: "Network", of: [
                    ["Host ID", host.id], ["API and console", detail?.api], ["iSCSI", detail?.iscsi], ["NBD", detail?.nbd], ["Client sessions", detail?.sessions.length],
                ] })] }));
}
/** Says whether a host in maintenance may be switched off now. */
function MaintenanceNotice({ host }) {
    const again = [all("vm").filter((vm) => vm.host === host.id).length, cluster.value?.health, ...all("host").map(({ state }) => state), minute.value];
    const { is: now, wrong } = useAnswer(`/hosts/${host.id}/maintenance`, again);
    if (!now || wrong || link.value !== "live")
        return null;
    const isReady = !now.vms.length && !now.stop_blocks_writes && !now.stop_loses_majority;
    if (!isReady)
        return _jsxs(Notice, { children: [_jsx("b", { children: "Do not switch this host off yet." }), " ", _jsx(EvacuationPlan, { of: now })] });
    return _jsxs(Notice, { tone: "info", children: [_jsx("b", { children: "You can switch this host off." }), " It runs no VMs, and all volumes keep working without it. ", now.warnings?.map((warning) => _jsx(Text, { of: `${warning} ` }))] });
}
export function HostPage({ id }) {
    const host = all("host").find((host) => String(host.id) === id || host.name === id);
    const detail = useAnswer(`/hosts/${encodeURIComponent(id)}`, `${host?.state} ${host?.incarnation}`).is;
    if (!host)
        return _jsx(NotFound, { what: "host", name: id, list: "/hosts" });
    const notices = (_jsxs(_Fragment, { children: [host.fault && _jsxs(Notice, { tone: "critical", children: [_jsx("b", { children: "Fault" }), " ", _jsx(Text, { of: host.fault })] }), host.maintenance && host.state === "up" && _jsx(MaintenanceNotice, { host: host }), host.quarantine_reason && _jsxs(Notice, { children: ["The host is the last choice for VMs, because ", host.quarantine_reason, "."] }), !!host.guard?.total && _jsxs(Notice, { children: ["The guard has ", _jsx("a", { href: `/hosts/${host.id}?tab=guard`, children: count(host.guard.total, "open finding") }), "."] })] }));
    return (_jsx(ObjectPage, { type: "host", it: host, name: host.name, state: hostState(host), notices: notices, alarmsOf: [`/hosts/${host.id}`], tabs: {
            summary: _jsx(SummaryTab, { host: host, detail: detail }),
            vms: _jsx(HostedVms, { host: host.id }),
            hardware: _jsx(HardwareTab, { host: host, detail: detail }),
            guard: _jsxs(Section, { title: "Guard", children: [_jsx("p", { class: "dim", children: "The guard watches this host's files and processes for tampering." }), _jsx(Guard, { of: host })] }),
            events: _jsx(History, { type: "host", id: String(host.id), again: host.state }),
        } }));
}
