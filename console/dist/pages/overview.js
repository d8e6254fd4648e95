import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { ActionMenu, Creations } from "../shared/action.js";
import { alarms, isMuted, isShutDown, urgentAlarms } from "../shared/alarms.js";
import { useList } from "../shared/answer.js";
import { Charts } from "../shared/charts.js";
import { bytes, count, minute, now, span } from "../shared/format.js";
import { Icon } from "../shared/icons.js";
import { lazy } from "../shared/lazy.js";
import { useCurrent } from "../shared/load.js";
import { Age, Section, State, Text, UsageBar } from "../shared/parts.js";
import { all, cluster, hostName, lastMessageAt, link, may } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { AlarmList } from "./alarm.js";
import { Progress } from "./frame.js";
import { diskState, hostColumns } from "./host-parts.js";
import { Figures, Restarted } from "./summary.js";
const shutdownView = lazy(() => import("../actions/shutdown.js"));
const setupView = lazy(() => import("./setup.js"));
/** Share of its CPU or memory from which a host counts as saturated. The bars of the load turn red there. */
const SATURATED_PERCENT = 90;
const isSaturated = ({ live, memory }) => !!live?.load && Math.max(live.load.cpu_percent, memory && (100 * live.load.memory_used) / memory) >= SATURATED_PERCENT;
/** Returns a link for each fact that raises no urgent alarm, and yet contradicts "All is well". */
function concerns({ hosts, backups, ha }) {
    const saturated = hosts.filter(isSaturated);
    const lacking = backups.filter(({ state }) => ["failed", "overdue", "unscheduled"].includes(state));
    const unprotected = lacking.reduce((sum, { vms }) => sum + vms, 0);
    const resting = all("host").filter((host) => host.maintenance);
    const found = [];
    if (resting.length === 1)
        found.push(_jsxs("a", { href: `/hosts/${resting[0].id}`, children: [resting[0].name, " is in maintenance"] }));
    if (resting.length > 1)
        found.push(_jsxs("a", { href: "/hosts", children: [resting.length, " hosts are in maintenance"] }));
    if (saturated.length === 1)
        found.push(_jsxs("a", { href: `/hosts/${saturated[0].host}`, children: [hostName(saturated[0].host), " is saturated"] }));
    if (saturated.length > 1)
        found.push(_jsxs("a", { href: "/hosts", children: [saturated.length, " hosts are saturated"] }));
    if (unprotected)
        found.push(_jsxs("a", { href: "/backups?tab=status", children: [count(unprotected, "VM lacks", "VMs lack"), " regular backups"] }));
    if (ha.disarmed_until_ms)
        found.push(_jsx("a", { href: "/hosts", children: "failover is disarmed" }));
    return found;
}
/** Summarises the cluster's health in one line. The health is unknown while the connection is lost. */
function verdict(summary) {
    const { health = "healthy" } = cluster.value ?? {};
    if (link.value !== "live")
        return ["unknown", "Status unknown", `No updates for ${span(now.value - lastMessageAt.value)}`];
    if (isShutDown())
        return ["warning", "The cluster is out of service", "A shutdown was requested"];
    const served = { healthy: "All data is available", degraded: "All data is available, but the cluster is degraded", stalled: "Some reads and writes are blocked" }[health];
    const critical = urgentAlarms.value.filter((alarm) => alarm.severity === "critical").length;
    const lesser = urgentAlarms.value.length - critical;
    if (critical)
        return ["critical", `${count(critical, "alarm needs", "alarms need")} attention now${lesser ? `, and ${lesser} within days` : ""}`, served];
    const found = summary ? concerns(summary) : [];
    const separator = (at) => (at === 0 ? "" : at === found.length - 1 ? " and " : ", ");
    const listed = found.map((concern, at) => _jsxs(_Fragment, { children: [separator(at), concern] }));
    if (urgentAlarms.value.length) {
        const needs = `${count(urgentAlarms.value.length, "alarm needs", "alarms need")} attention within days`;
        return ["warning", _jsxs(_Fragment, { children: [needs, found.length > 0 && _jsxs(_Fragment, { children: ["; ", listed] })] }), served];
    }
    const muted = alarms.value.filter(isMuted).length;
    const details = muted ? `${served}; ${muted} muted` : served;
    if (found.length)
        return ["info", _jsxs(_Fragment, { children: ["No urgent alarms, but ", listed] }), details];
    if (!summary?.total)
        return ["unknown", "No urgent alarms", details];
    return health === "healthy" ? ["ok", "All is well", details] : ["info", "No urgent alarms", details];
}
function outlook({ remaining_seconds: left, stalled_seconds: stalled, waiting }) {
    if (left)
        return left < 60 ? "less than a minute left" : `about ${span(left * 1000)} left`;
    if (stalled)
        return `no copy was finished for ${span(stalled * 1000)}`;
    if (waiting && cluster.value?.problems.some(({ code }) => code === "domain-down"))
        return "waiting for a failure domain";
    return waiting ? "waiting for a host or a disk" : "no estimate yet";
}
/** Returns the alarms that get a banner. Restarts get none if the banners of dead hosts and the table of restarts tell it all. */
function banners(restarts = []) {
    const deadHosts = all("host").filter(({ state }) => state === "down");
    const isExplained = restarts.length > 0 && restarts.every(({ host_failed, host_name }) => host_failed && deadHosts.some(({ name }) => name === host_name));
    // The banner of a host in maintenance tells of its missing copies.
    const isPlanned = ({ code, severity }) => severity === "info" && code.startsWith("copies-") && deadHosts.some((host) => host.maintenance);
    return alarms.value.filter((alarm) => !(isExplained && alarm.code === "vm-restarted") && !isPlanned(alarm));
}
export function Overview() {
    const rebuild = link.value === "live" && cluster.value?.rebuild;
    const summary = useCurrent("/summary");
    const [shape, headline, served] = verdict(summary);
    const [hosts, vms, volumes] = [all("host"), all("vm"), all("volume")];
    const share = (part, of, noun) => (part === of ? "" : `${part} of `) + count(of, noun);
    const running = vms.filter((vm) => vm.state === "running").length;
    const wanted = vms.filter((vm) => vm.state !== "stopped").length;
    // The watch stream does not contain the forecasts.
    const forecasts = useList("/pools", minute.value).is;
    const fullAt = (pool) => forecasts?.find(({ name }) => name === pool.name)?.full_ms ?? 0;
    const absentDisks = all("disk").filter((disk) => diskState(disk) === "unknown").length;
    // An emergency goes before the setup.
    const Setup = may("admin") && shape !== "critical" && setupView.value?.Setup;
    const ShutdownProgress = isShutDown() && shutdownView.value?.ShutdownProgress;
    const tasks = all("task").sort((a, b) => b.id - a.id).slice(0, 6);
    return (_jsxs(_Fragment, { children: [_jsxs("header", { class: `verdict ${shape}`, children: [_jsx(Icon, { of: shape }), _jsxs("div", { children: [_jsx("h1", { children: headline }), _jsxs("p", { children: [served, " \u00B7 ", _jsxs("a", { href: "/hosts", children: [share(hosts.filter((host) => host.state === "up").length, hosts.length, "host"), " up"] }), " \u00B7", " ", _jsxs("a", { href: "/vms", children: [share(running, wanted, "VM"), " running"] }), " \u00B7", " ", _jsxs("a", { href: "/volumes", children: [share(volumes.filter((volume) => volume.health === "healthy").length, volumes.length, "volume"), " healthy"] })] }), rebuild && _jsxs("p", { children: ["Rebuild of ", count(rebuild.copies, "copy", "copies"), !rebuild.waiting && `, up to ${bytes(rebuild.bytes)}`, ": ", outlook(rebuild)] })] })] }), ShutdownProgress && _jsx(ShutdownProgress, {}), alarms.value.length > 0 && _jsx(AlarmList, { of: banners(summary?.restarts) }), _jsx(Restarted, { of: summary?.restarts }), Setup && _jsx(Setup, {}), _jsx(Figures, { of: summary }), _jsx(Section, { title: "Hosts and disks", children: _jsx(Table, { rows: hosts, id: (host) => host.id, empty: "", sort: "host", columns: hostColumns(summary) }) }), _jsx(Charts, {}), _jsxs(Section, { title: "Space", tools: _jsx(Creations, { of: "pool" }), children: [_jsx(Table, { rows: all("pool"), id: (pool) => pool.name, empty: "No pools.", sort: "pool", texts: true, act: (pool) => _jsx(ActionMenu, { of: "pool", it: pool, name: pool.name }), columns: [
                            { title: "Pool", by: (pool) => pool.name },
                            { title: "Usage", by: (pool) => pool.free, show: (pool) => _jsx(UsageBar, { free: pool.free, size: pool.size }) },
                            { title: "Used", by: (pool) => pool.used ?? 0, show: (pool) => bytes(pool.used ?? 0), right: true, wide: true },
                            { title: "Free", by: (pool) => pool.free, show: (pool) => bytes(pool.free), right: true },
                            { title: "Full in", by: fullAt, show: (pool) => fullAt(pool) > 0 && span(fullAt(pool) - now.value), right: true, wide: true, rare: true },
                            { title: "Size", by: (pool) => pool.size, show: (pool) => bytes(pool.size), right: true, wide: true },
                            { title: "Balance", by: (pool) => pool.balance ?? "", show: (pool) => _jsx(State, { of: pool.balance ?? "unknown" }) },
                            { title: "Provisioned", by: (pool) => pool.provisioned, show: (pool) => bytes(pool.provisioned), right: true, wide: true },
                        ] }), _jsx("p", { class: "dim", children: "Used space counts all copies, and each disk's journal and metadata." }), absentDisks > 0 && _jsxs("p", { class: "reason", children: ["These figures include ", count(absentDisks, "disk"), " on a host that is down."] })] }), _jsx(Section, { title: "Tasks", tools: _jsx("a", { href: "/tasks", children: "all" }), children: _jsx(Table, { rows: tasks, id: (task) => task.id, empty: "No tasks yet.", sort: "-started", texts: true, columns: [
                        { title: "Description", by: (task) => task.description, show: (task) => _jsx(Text, { of: task.description }) },
                        { title: "State", by: (task) => task.state, show: (task) => (task.state === "running" ? _jsx(Progress, { of: task }) : _jsx(State, { of: task.cancelled ? "cancelled" : task.state })) },
                        { title: "Started", by: (task) => task.started_ms, show: (task) => _jsx(Age, { at: task.started_ms }), right: true },
                    ] }) })] }));
}
