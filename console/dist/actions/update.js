import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The plan and the progress of an update of the hosts.
import { Creations } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { now, time } from "../shared/format.js";
import { Section, State, Text } from "../shared/parts.js";
import { link } from "../shared/store.js";
import { Table } from "../shared/table.js";
const POLL_MS = 3000;
const TONES = { pending: "off", running: "info", stopped: "warning", cancelled: "off", skipped: "warning", done: "ok" };
export const UpdatePlan = ({ of }) => (_jsxs(_Fragment, { children: [of.reason && _jsxs("p", { children: [_jsx("b", { children: of.state === "stopped" ? "Cause:" : of.state === "done" ? "Next:" : "Waiting:" }), " ", _jsx(Text, { of: of.reason })] }), _jsx(Table, { rows: of.hosts, id: (host) => host.name, empty: "", sort: "turn", texts: true, columns: [
                { title: "Turn", by: (host) => of.hosts.indexOf(host) + 1 },
                { title: "Host", by: (host) => host.name },
                { title: "State", by: (host) => host.state, show: (host) => _jsx(State, { of: host.state, tone: TONES[host.state] }) },
                {
                    title: "Details", by: (host) => host.summary,
                    show: (host) => _jsxs(_Fragment, { children: [host.summary, host.downtime.map((loss) => _jsxs("div", { children: [_jsx("b", { children: "Downtime if it reboots:" }), " ", _jsx(Text, { of: loss })] }, loss))] }),
                },
            ] })] }));
export function UpdateProgress() {
    const { is } = useAnswer(link.value === "live" ? "/cluster/update" : undefined, Math.floor(now.value / POLL_MS));
    if (is?.state !== "running" && is?.state !== "stopped") {
        return is?.number ? _jsx(Section, { title: `Last update, ${time(is.started_ms)}`, children: _jsx(UpdatePlan, { of: is }) }) : null;
    }
    const tools = _jsxs(_Fragment, { children: [is.state === "stopped" && _jsx(Creations, { of: "stopped-update" }), _jsx(Creations, { of: "update" })] });
    return _jsx(Section, { title: is.state === "stopped" ? "The update has stopped" : "The hosts are being updated", tools: tools, children: _jsx(UpdatePlan, { of: is }) });
}
/** Offers the confirmation of an upgrade of Holdfast, or names the hosts that it waits for. */
export function UpgradeReminder() {
    const { is } = useAnswer(link.value === "live" ? "/cluster/upgrade" : undefined, Math.floor(now.value / POLL_MS));
    if (!is || is.state === "confirmed")
        return null;
    return (_jsxs(Section, { title: "The upgrade is not confirmed", tools: is.state === "ready" && _jsx(Creations, { of: "upgrade" }), children: [is.state === "ready" && _jsx("p", { children: "Every running host has the new version. Until you confirm it, any host can go back to the earlier one." }), is.earlier_hosts.length > 0 && _jsxs("p", { children: ["An earlier version still runs on ", is.earlier_hosts.join(", "), "."] }), is.silent_hosts.length > 0 && _jsxs("p", { children: ["No heartbeat shows the version of ", is.silent_hosts.join(", "), "."] }), is.missing_abilities.length > 0 && _jsxs("p", { children: ["The cluster still lacks: ", is.missing_abilities.join(", "), "."] })] }));
}
