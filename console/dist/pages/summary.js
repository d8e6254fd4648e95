import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The overview's summary of what matters for VMs: CPU, memory, failover capacity, backups and restarts.
import { Creations } from "../shared/action.js";
import { bytes, count, time } from "../shared/format.js";
import { BACKUP_TONES, BACKUP_WORDS, LoadBar, Unknown } from "../shared/load.js";
import { Age, Section, State, Text } from "../shared/parts.js";
import { all, cluster, hostName, link } from "../shared/store.js";
import { Table } from "../shared/table.js";
export function Failover({ of: { disarmed_until_ms, failure_loses_majority, is_shut_down, unprotected_vms } }) {
    if (disarmed_until_ms)
        return _jsxs(_Fragment, { children: [_jsx(State, { of: "warning", children: "disarmed" }), _jsxs("small", { children: ["No VM restarts elsewhere until ", time(disarmed_until_ms), "."] })] });
    if (is_shut_down)
        return _jsxs(_Fragment, { children: [_jsx(State, { of: "warning", children: "none" }), _jsx("small", { children: "No VM restarts until the cluster resumes." })] });
    if (failure_loses_majority)
        return _jsxs(_Fragment, { children: [_jsx(State, { of: "warning", children: "no host to spare" }), _jsx("small", { children: "Too few hosts would be left if one of the running ones failed." })] });
    const [worst] = [...unprotected_vms].sort((a, b) => b.vms.length - a.vms.length);
    if (!worst)
        return _jsxs(_Fragment, { children: [_jsx(State, { of: "ok", children: "ready" }), _jsx("small", { children: "Any one host may fail." })] });
    return (_jsxs(_Fragment, { children: [_jsx(State, { of: "warning", children: "incomplete" }), _jsxs("small", { children: ["If ", hostName(worst.host), " fails, ", count(worst.vms.length, "VM"), " cannot restart: ", _jsx(Text, { of: worst.vms[0]?.reason ?? "" }), "."] })] }));
}
function Domains({ of: { any_may_fail, exempt, obstacles: [first], spread } }) {
    if (link.value !== "live")
        return _jsx(Unknown, {});
    if (any_may_fail)
        return _jsxs(_Fragment, { children: [_jsx("a", { href: "/hosts", children: _jsx(State, { of: "ok", children: "ready" }) }), _jsxs("small", { children: ["Any one failure domain may fail", exempt && `; ${exempt}`, "."] })] });
    return _jsxs(_Fragment, { children: [_jsx("a", { href: "/hosts", children: _jsx(State, { of: spread ? "warning" : "off", children: spread ? "incomplete" : "only named" }) }), _jsxs("small", { children: [_jsx(Text, { of: `Reason: ${first.text}` }), "."] })] });
}
const Backups = ({ of }) => (_jsxs(_Fragment, { children: [of.map(({ state, vms }) => _jsx("a", { href: `/vms?q=backup:${state}`, children: _jsxs(State, { of: state, tone: BACKUP_TONES[state], children: [count(vms, "VM"), " ", BACKUP_WORDS[state]] }) }, state)), of.length === 0 && _jsx("span", { class: "dim", children: "no VMs yet" })] }));
export function Figures({ of }) {
    const total = of?.total ?? undefined;
    const placed = all("vm").filter((vm) => vm.host != null);
    const given = (size) => placed.reduce((sum, vm) => sum + vm[size], 0);
    const gap = of && total && total.hosts < of.hosts.length && _jsxs("small", { class: "reason", children: ["measured on ", total.hosts, " of ", of.hosts.length, " hosts"] });
    return (_jsxs("dl", { class: "figures", children: [_jsxs("div", { children: [_jsx("dt", { children: "CPU" }), _jsxs("dd", { children: [_jsx(LoadBar, { percent: total?.load.cpu_percent, label: "CPU in use" }), total && _jsxs("small", { children: ["of ", count(total.cpus, "CPU")] }), _jsxs("small", { children: [given("cpus"), " given to VMs"] }), gap] })] }), _jsxs("div", { children: [_jsx("dt", { children: "Memory" }), _jsxs("dd", { children: [_jsx(LoadBar, { percent: total && (100 * total.load.memory_used) / total.memory, label: "memory in use" }), total && _jsxs("small", { children: [bytes(total.load.memory_used), " of ", bytes(total.memory)] }), _jsxs("small", { children: [bytes(given("memory")), " given to VMs"] }), gap] })] }), _jsxs("div", { children: [_jsx("dt", { children: "Failover" }), _jsxs("dd", { children: [of ? _jsx(Failover, { of: of.ha }) : _jsx(Unknown, {}), of?.ha.disarmed_until_ms && _jsx(Creations, { of: "arm" })] })] }), cluster.value?.domains && _jsxs("div", { children: [_jsx("dt", { children: "Failure domains" }), _jsx("dd", { children: _jsx(Domains, { of: cluster.value.domains }) })] }), _jsxs("div", { children: [_jsx("dt", { children: "Backups" }), _jsx("dd", { children: of ? _jsx(Backups, { of: of.backups }) : _jsx(Unknown, {}) })] })] }));
}
/** Number of VMs that a row names before the user unfolds it. */
const NAMED = 12;
const links = (names) => _jsx("span", { class: "copies", children: names.map((name) => _jsx("a", { href: `/vms/${name}`, children: name }, name)) });
const cause = ({ host_failed, host_name }) => (host_failed ? `${host_name} failed` : `crash on ${host_name}`);
export const Restarted = ({ of = [] }) => of.length > 0 && (_jsx(Section, { title: "VMs that restarted", children: _jsx(Table, { rows: of, id: (group) => `${cause(group)} ${group.at_ms}`, empty: "", texts: true, columns: [
            { title: "Cause", by: cause },
            {
                title: "VMs", by: ({ vms }) => vms.length, grow: true,
                show: ({ vms }) => _jsxs(_Fragment, { children: [links(vms.slice(0, NAMED)), vms.length > NAMED && _jsxs("details", { children: [_jsxs("summary", { children: [vms.length - NAMED, " more"] }), links(vms.slice(NAMED))] })] }),
            },
            { title: "Restarted", by: (group) => group.at_ms, show: (group) => _jsx(Age, { at: group.at_ms }), right: true },
        ] }) }));
