import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The parts of a host's row that the overview and the pages of the hosts share.
import { computed } from "@preact/signals";
import { bytes } from "../shared/format.js";
import { LoadBar } from "../shared/load.js";
import { State, UsageBar } from "../shared/parts.js";
import { all, one } from "../shared/store.js";
export const hostState = (host) => (_jsxs(_Fragment, { children: [_jsx(State, { of: host.state }), host.maintenance && _jsx(State, { of: "maintenance" }), host.tie_breaker && _jsx("small", { class: "tag", title: "This host only votes. It has no disks and runs no VMs.", children: "tie-breaker" }), host.leader && _jsx("small", { class: "tag", title: "Control plane leader", children: "leader" })] }));
export const file = (path) => path.split("/").at(-1) ?? path;
/** Returns a disk's last reported state, or "unknown" while its host is down. A failed disk stays failed. */
export const diskState = (disk) => (disk.state !== "failed" && one("host", disk.host)?.state === "down" ? "unknown" : disk.state);
/** Shows a disk in its host's row. Any state but "ok" takes the place of the usage. */
const DiskMark = ({ of: disk }) => (_jsxs("span", { class: `disk ${diskState(disk)}`, title: `${disk.path}: ${diskState(disk)}, ${bytes(disk.free)} of ${bytes(disk.size)} free`, children: [file(disk.path), " ", diskState(disk) === "ok" ? _jsx(UsageBar, { free: disk.free, size: disk.size }) : _jsx(State, { of: diskState(disk) })] }));
const vmCounts = computed(() => all("vm").reduce((counts, { host }) => counts.set(host, (counts.get(host) ?? 0) + 1), new Map()));
export const summaryOf = (host, summary) => summary?.hosts.find((it) => it.host === host.id);
/** Returns the columns with which each table of hosts begins. */
export function hostColumns(summary) {
    const cpu = (host) => summaryOf(host, summary)?.live?.load?.cpu_percent;
    const memory = (host) => {
        const { live, memory } = summaryOf(host, summary) ?? {};
        return live?.load && memory ? (100 * live.load.memory_used) / memory : undefined;
    };
    return [
        { title: "Host", by: (host) => host.name, show: (host) => _jsx("a", { href: `/hosts/${host.id}`, children: host.name }) },
        { title: "State", by: (host) => host.state, show: hostState, pick: true },
        { title: "VMs", by: (host) => vmCounts.value.get(host.id) ?? 0, right: true, wide: true },
        { title: "CPU", by: (host) => cpu(host) ?? -1, show: (host) => _jsx(LoadBar, { percent: cpu(host), label: "CPU in use" }), right: true },
        { title: "Memory", by: (host) => memory(host) ?? -1, show: (host) => _jsx(LoadBar, { percent: memory(host), label: "memory in use" }), right: true },
        { title: "Disks", by: (host) => host.disks, show: (host) => _jsx("span", { class: "disks", children: all("disk").filter((disk) => disk.host === host.id).map((disk) => _jsx(DiskMark, { of: disk }, disk.id)) }), grow: true, wide: true },
    ];
}
