import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The plan and the progress of a shutdown of the whole cluster.
import { Creations } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { now, span } from "../shared/format.js";
import { Facts, Section, State } from "../shared/parts.js";
import { link } from "../shared/store.js";
import { Table } from "../shared/table.js";
const POLL_MS = 2000;
const TONES = { running: "ok", "shutting-down": "info", off: "off", "forced-off": "warning", unknown: "unknown" };
const TITLES = { "stopping-vms": "The VMs shut down", "stopping-hosts": "The daemons stop", "awaiting-hosts": "The cluster waits for its hosts" };
export const ShutdownPlan = ({ of }) => (_jsxs(_Fragment, { children: [_jsx(Facts, { of: [
                ["Time left", span(of.seconds_left * 1000)], ["Missing hosts", of.missing_hosts.join(", ")],
                ["Volumes with clients", of.volumes_in_use.join(", ")], ["Tasks to be interrupted", of.tasks.join("; ")],
            ] }), of.vms.length > 0 && (_jsx(Table, { rows: of.vms, id: (vm) => vm.name, empty: "", sort: "asked", texts: true, columns: [
                { title: "VM", by: (vm) => vm.name },
                { title: "Host", by: (vm) => vm.host_name, wide: true },
                { title: "State", by: (vm) => vm.step, show: (vm) => _jsx(State, { of: vm.step, tone: TONES[vm.step] }) },
                { title: "Asked", by: (vm) => vm.ask_seconds, show: (vm) => (vm.ask_seconds ? `by ${vm.ask_seconds} s` : "at once"), right: true },
                { title: "Forced off", by: (vm) => vm.force_seconds, show: (vm) => `at ${vm.force_seconds} s`, right: true },
            ] }))] }));
export function ShutdownProgress() {
    const isLive = link.value === "live";
    const { is } = useAnswer(isLive ? "/cluster/shutdown" : undefined, Math.floor(now.value / POLL_MS));
    if (!isLive)
        return _jsx("p", { children: "The host went away during a shutdown of the cluster. This page continues when it is back." });
    return is && is.state !== "running" ? _jsx(Section, { title: TITLES[is.state], tools: _jsx(Creations, { of: "resume" }), children: _jsx(ShutdownPlan, { of: is }) }) : null;
}
