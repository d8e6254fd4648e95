import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The current load of hosts and VMs. The watch stream does not contain it, so a visible page asks for it at intervals.
import { computed } from "@preact/signals";
import { useFetched } from "./answer.js";
import { callApi } from "./api.js";
import { bytes, now } from "./format.js";
import { all, link } from "./store.js";
/** Time between two requests: 10 s for each 1,000 VMs, so that the bytes per second do not grow with the cluster. */
const intervalMs = computed(() => Math.max(1, Math.ceil(all("vm").length / 1000)) * 10_000);
const intervalStart = computed(() => now.value - (now.value % intervalMs.value));
const hostStates = computed(() => all("host").map((host) => host.state).join());
/** Fetches `path` in each interval, and when a host changes its state. Returns nothing rather than an old answer. */
export function useCurrent(path) {
    const [at, hosts] = [intervalStart.value, hostStates.value];
    const load = async (path) => ({ at, hosts, answer: await callApi("GET", path) });
    const { is, wrong } = useFetched(link.value === "live" ? path : undefined, load, [at, hosts]);
    return is && !wrong && is.hosts === hosts && at - is.at <= intervalMs.value ? is.answer : undefined;
}
export const Unknown = () => _jsx("span", { class: "dim", title: "There is no current figure", children: "unknown" });
/** Describes the limits of a disk. The text is empty if it has none. */
export function limitsText({ iops_limit, bandwidth_limit, pending_limits }) {
    const limits = [iops_limit && `${iops_limit} IOPS`, bandwidth_limit && `${bytes(bandwidth_limit)}/s`].filter(Boolean).join(" and ");
    return pending_limits ? `${limits || "none"} (not in effect yet)` : limits;
}
export const latencyText = ({ latency_us }) => (latency_us == null ? "" : `${(latency_us / 1000).toFixed(1)} ms`);
/** A bar for a share of CPU or memory. Its colour warns of a high share. */
export const LoadBar = ({ percent, label }) => percent === undefined ? _jsx(Unknown, {}) : (_jsxs("span", { class: "used load", title: label, children: [_jsx("meter", { min: 0, max: 100, low: 80, high: 90, optimum: 0, value: percent, "aria-label": label }), _jsxs("span", { children: [Math.round(percent), " %"] })] }));
export const BACKUP_TONES = {
    failed: "critical", overdue: "warning", unscheduled: "warning", awaited: "info", current: "ok", excepted: "off",
};
export const BACKUP_WORDS = {
    failed: "failed", overdue: "overdue", unscheduled: "without policy", awaited: "awaited", current: "current", excepted: "excepted",
};
