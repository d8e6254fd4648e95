import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The list of VMs, with their load and their backups.
import { useMemo } from "preact/hooks";
import { BatchButtons, BatchProgress } from "../actions/vm-batch.js";
import { pendingChanges } from "../actions/vm-settings.js";
import { ActionMenu, Creations, SelectedVms } from "../shared/action.js";
import { bytes, now, roughSpan, time } from "../shared/format.js";
import { Icon } from "../shared/icons.js";
import { BACKUP_TONES, BACKUP_WORDS, Unknown, latencyText, limitsText, useCurrent } from "../shared/load.js";
import { Section, State, Text, HostLink } from "../shared/parts.js";
import { param, setParam } from "../shared/place.js";
import { all, hostName, one, may } from "../shared/store.js";
import { Table } from "../shared/table.js";
const addresses = (vm) => vm.interfaces.flatMap((one) => one.addresses);
const tags = (vm) => vm.tags ?? [];
/** Returns true if some of the VM's settings take effect only at its next start. */
const hasPendingChanges = (vm) => !!vm.pending_config || pendingChanges(vm).length > 0;
const PENDING = "Changes take effect at the next start";
/** Shows a VM's name. A narrow screen has no column for pending changes, so their mark stands here. */
const Name = ({ of: vm }) => (_jsxs(_Fragment, { children: [hasPendingChanges(vm) && _jsxs("span", { class: "narrow info", role: "img", "aria-label": PENDING, children: [_jsx(Icon, { of: "info" }), " "] }), _jsx("a", { href: `/vms/${vm.name}`, title: vm.note || vm.name, children: vm.name })] }));
/** Returns a MAC address as Linux, Windows and switches write it. */
function spellings(mac) {
    const digits = mac.replaceAll(":", "");
    return [mac, mac.replaceAll(":", "-"), digits, digits.replace(/(.{4})(?=.)/g, "$1.")];
}
/** Returns the start of a VM's uptime. A VM on a host that does not answer has none. */
const upSince = (vm) => (vm.state === "unknown" || vm.state === "pending" ? undefined : vm.started_ms);
const Since = ({ at }) => _jsx("time", { title: time(at), children: roughSpan(now.value - at) });
/** Shows the age of the last backup. A backup that is not current also shows why. */
const Backup = ({ of: { backup, last_backup_ms } }) => (_jsx(State, { of: backup, tone: BACKUP_TONES[backup], children: _jsx("span", { children: last_backup_ms ? _jsxs(_Fragment, { children: [_jsx(Since, { at: last_backup_ms }), backup === "current" ? " ago" : `, ${BACKUP_WORDS[backup]}`] }) : BACKUP_WORDS[backup] }) }));
const showsDisks = () => param("show") === "disks";
/** Returns the columns that rank VMs by the load of their disks. */
function diskColumns(load) {
    const figure = (title, by, show, wide = true) => ({
        title, right: true, wide, by: (vm) => (load(vm) ? by(load(vm)) : -1), show: (vm) => vm.host != null && (load(vm) ? show(load(vm)) : _jsx(Unknown, {})),
    });
    const limits = (vm) => vm.disks.filter(limitsText).map((disk) => `${disk.volume}: ${limitsText(disk)}`).join("; ");
    return [
        figure("IOPS", (of) => of.iops, (of) => of.iops, false),
        figure("Bandwidth", (of) => of.bandwidth, (of) => `${bytes(of.bandwidth)}/s`),
        figure("Latency", (of) => of.latency_us ?? 0, latencyText),
        {
            title: "Limits", by: limits, wide: true, shrinks: true,
            show: (vm) => _jsxs(_Fragment, { children: [load(vm)?.at_limit && _jsx(State, { of: "warning", children: "reached" }), " ", _jsx("a", { href: `/vms/${vm.name}?tab=hardware`, title: limits(vm), children: limits(vm) || "none" })] }),
        },
    ];
}
function ColumnPicker() {
    const choose = (value) => {
        setParam("show", value);
        setParam("sort", value && "-iops");
    };
    return (_jsxs("select", { class: "grouping", "aria-label": "Columns", value: showsDisks() ? "disks" : "", onChange: (event) => choose(event.currentTarget.value), children: [_jsx("option", { value: "", children: "General" }), _jsx("option", { value: "disks", children: "Disk load" })] }));
}
function useColumns() {
    const answer = useCurrent("/summary/vms");
    const summaries = useMemo(() => new Map(answer?.vms.map((it) => [it.id, it])), [answer]);
    const summary = (vm) => summaries.get(vm.id);
    const load = (vm) => (upSince(vm) ? summary(vm)?.load : undefined);
    const use = (vm, used, size) => vm.host == null || vm.state === "unknown" ? _jsx("small", { children: size }) : _jsxs(_Fragment, { children: [used ?? _jsx(Unknown, {}), " ", _jsxs("small", { children: ["of ", size] })] });
    // A short name such as `db` would also match the digits of many MAC addresses.
    const seeksMac = /\b[\da-f]{2}:[\da-f]{2}|([\da-f][-.]?){6}/i.test(param("q"));
    const first = [
        {
            title: "VM", by: (vm) => vm.name, show: (vm) => _jsx(Name, { of: vm }), short: true,
            keywords: (vm) => [vm.note ?? "", vm.image ?? "", vm.windows ? "windows" : "", ...vm.interfaces.flatMap((one) => [one.network, ...(seeksMac ? spellings(one.mac) : [])])],
        },
        { title: "State", by: (vm) => vm.state, show: (vm) => _jsx(State, { of: vm.state, children: vm.migration_target ? `migrating to ${hostName(vm.migration_target)}` : undefined }), pick: true, short: true },
        {
            title: "Changes", by: (vm) => (hasPendingChanges(vm) ? -1 : 0), keywords: (vm) => (hasPendingChanges(vm) ? ["changes:pending"] : []), wide: true, rare: true,
            show: (vm) => hasPendingChanges(vm) && _jsx("a", { href: "/vms?q=changes:pending", title: PENDING, children: _jsx(State, { of: "pending", tone: "info" }) }),
        },
        { title: "Host", by: (vm) => hostName(vm.host), show: (vm) => vm.host && _jsx(HostLink, { id: vm.host }), short: true },
    ];
    const general = [
        { title: "CPU", by: (vm) => load(vm)?.cpu_percent ?? -1, show: (vm) => use(vm, load(vm) && `${load(vm).cpu_percent} %`, vm.cpus), right: true, wide: true },
        { title: "Memory on host", by: (vm) => load(vm)?.memory_used ?? -1, show: (vm) => use(vm, load(vm) && bytes(Math.min(load(vm).memory_used, vm.memory)), bytes(vm.memory)), right: true, wide: true },
        { title: "Uptime", by: (vm) => -(upSince(vm) ?? Number.MAX_SAFE_INTEGER), show: (vm) => upSince(vm) && _jsx(Since, { at: upSince(vm) }), right: true, wide: true },
        {
            title: "Addresses", by: (vm) => addresses(vm).join(" "), wide: true, rare: true, short: true,
            show: (vm) => _jsxs("span", { title: addresses(vm).join("\n"), children: [addresses(vm)[0], addresses(vm).length > 1 && _jsxs("small", { children: [" +", addresses(vm).length - 1] })] }),
        },
        {
            title: "Tags", by: (vm) => tags(vm).join(" "), keywords: (vm) => tags(vm).map((tag) => `tag:${tag}`), wide: true, rare: true, short: true,
            show: (vm) => _jsx("span", { title: tags(vm).join(", "), children: tags(vm).map((tag) => _jsx("a", { class: "tag", href: `/vms?q=tag:${encodeURIComponent(tag)}`, children: tag }, tag)) }),
        },
        {
            title: "Backup", by: (vm) => summary(vm)?.last_backup_ms ?? 0, keywords: (vm) => [`backup:${summary(vm)?.backup ?? "unknown"}`], wide: true,
            show: (vm) => (summary(vm) ? _jsx(Backup, { of: summary(vm) }) : _jsx(Unknown, {})),
        },
        { title: "Reason", by: (vm) => vm.reason ?? "", show: (vm) => _jsx("span", { title: vm.reason ?? "", children: _jsx(Text, { of: vm.reason ?? "" }) }), wide: true, rare: true, shrinks: true },
    ];
    return [...first, ...(showsDisks() ? diskColumns((vm) => (load(vm) && summary(vm)?.disk_load) ?? undefined) : general)];
}
const menu = (vm) => _jsx(ActionMenu, { of: "vm", it: vm, name: vm.name });
function groupings() {
    const domains = (vm) => [one("host", vm.host ?? "")?.failure_domain ?? []].flat();
    const hasDomains = all("host").some((host) => host.failure_domain);
    return [
        { title: "tag", of: tags, rest: "No tag" },
        { title: "host", of: (vm) => (vm.host == null ? [] : [hostName(vm.host)]), rest: "On no host" },
        ...(hasDomains ? [{ title: "failure domain", of: domains, rest: "In no failure domain" }] : []),
    ];
}
export const Machines = () => (_jsx(Table, { title: "VMs", rows: all("vm"), id: (vm) => vm.name, identity: (vm) => vm.id, sort: "vm", columns: useColumns(), tools: _jsx(Creations, { of: "vm" }), groupings: groupings(), views: _jsx(ColumnPicker, {}), selected: (vms) => _jsxs(_Fragment, { children: [_jsx(SelectedVms, { them: vms }), _jsx(BatchButtons, { them: vms })] }), footer: _jsx(BatchProgress, {}), act: menu, empty: may("viewer") ? "No VMs yet." : "No VM has a tag on which you have a role." }));
export const HostedVms = ({ host }) => (_jsx(Table, { rows: all("vm").filter((vm) => vm.host === host), id: (vm) => vm.name, empty: "No VMs run on this host.", sort: "vm", columns: useColumns().filter((column) => column.title !== "Host"), act: menu }));
/** Lists the VMs that use an image or a network. */
export const UsedBy = ({ title, names }) => (_jsx(Section, { title: title, children: _jsx(Table, { rows: names.flatMap((name) => one("vm", name) ?? []), id: (vm) => vm.name, empty: "There are none.", sort: "vm", columns: useColumns(), act: menu }) }));
