import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { bytes, count, now, span, time } from "./format.js";
import { Icon } from "./icons.js";
import { hostName, may } from "./store.js";
const TONES = {
    // hosts, disks
    up: "ok", ok: "ok", down: "critical", expelled: "critical", stopping: "busy", maintenance: "info",
    cancelled: "off", full: "critical", "nearly-full": "warning", failed: "critical", missing: "critical", silent: "warning", locked: "warning", slow: "warning",
    preparing: "busy", evacuating: "busy", evacuated: "off",
    // pools
    balanced: "ok", rebalancing: "busy", waiting: "info", uneven: "info",
    // volumes and their copies
    healthy: "ok", degraded: "warning", stalled: "critical", "in-sync": "ok", unavailable: "warning", resyncing: "busy", behind: "warning",
    // VMs and tasks
    running: "ok", creating: "busy", unfinished: "warning", starting: "busy", "shutting-down": "busy", restarting: "busy", paused: "warning", frozen: "critical", pending: "warning",
    stopped: "off", unknown: "unknown", done: "ok", info: "info", warning: "warning", critical: "critical", error: "critical",
};
/** Shows a state as shape, colour and word, so that nobody depends on colour alone. */
export function State({ of, tone = TONES[of] ?? "unknown", children }) {
    return (_jsxs("span", { class: `state ${tone}`, children: [_jsx(Icon, { of: tone }), children ?? of.replaceAll("-", " ")] }));
}
export const SeverityMark = ({ of }) => _jsx(State, { of: of });
/** Shows an age, with the exact time as a tooltip. For an ongoing state, it is a duration. */
export const Age = ({ at, isOngoing }) => at ? _jsxs("time", { title: time(at), children: [span(now.value - at), !isOngoing && " ago"] }) : _jsx("span", { class: "dim", children: "\u2013" });
/** Renders a text from the API, with the parts in backticks as code. */
export const Text = ({ of }) => (_jsx(_Fragment, { children: of.split("`").map((part, at) => (at % 2 ? _jsx("code", { children: part }, at) : part)) }));
/** Shows the outcome of a backup, a verification or a pruning. */
export const Attempt = ({ of }) => of ? (_jsxs("div", { children: [_jsxs(State, { of: of.error ? "failed" : "done", children: [of.error ? "failed" : "succeeded", " ", time(of.ended_ms)] }), of.error && _jsx("p", { children: _jsx(Text, { of: of.error }) })] })) : (_jsx("span", { class: "dim", children: "none yet" }));
/** Shows the damage that pauses a backup target's retention and pruning, if there is any. */
export const Paused = ({ by }) => by ? _jsxs("div", { children: [_jsx(State, { of: "critical", children: "retention and pruning are paused" }), _jsx("p", { children: _jsx(Text, { of: by }) })] }) : null;
/** The name of a host, with a link if the user may see its page. */
export const HostLink = ({ id }) => (may("viewer") ? _jsx("a", { href: `/hosts/${id}`, children: hostName(id) }) : _jsx(_Fragment, { children: hostName(id) }));
/** A usage bar. */
export function UsageBar({ free, size }) {
    const share = size ? 1 - free / size : 0;
    return (_jsxs("span", { class: "used", title: `${bytes(size - free)} of ${bytes(size)} used`, children: [_jsx("meter", { min: 0, max: 1, low: 0.8, high: 0.9, optimum: 0, value: share, "aria-label": "used" }), Math.round(share * 100), " %"] }));
}
export function Facts({ of }) {
    const known = of.filter(([, value]) => value !== undefined && value !== null && value !== "" && value !== false);
    return (_jsx("dl", { class: "facts", children: known.map(([name, value]) => (_jsxs("div", { children: [_jsx("dt", { children: name }), _jsx("dd", { children: value })] }, name))) }));
}
/** Summarises a task's result. Returns an empty string if it has none. */
export function outcome(task) {
    const { excluded_disks, empty_disks, missing_cdroms } = (task.result ?? {});
    const named = (what, names) => names?.length && `${what} ${names.join(", ")}`;
    const omissions = [named("without the content of the excluded disks", excluded_disks), named("with the empty disks", empty_disks), named("without the CD-ROMs", missing_cdroms)];
    return [findings(task), ...omissions].filter(Boolean).join("; ");
}
function findings(task) {
    // A backup reports its bytes, and a verification whether it compared the content.
    const { added_bytes, read_bytes = 0, compared } = (task.result ?? {});
    if (added_bytes !== undefined)
        return `${bytes(read_bytes)} read, ${bytes(added_bytes)} added`;
    if (compared !== undefined)
        return compared ? "the backup equals the cluster's snapshot" : "all checksums are right";
    const { lost, lost_bytes } = (task.result ?? {});
    if (lost && lost_bytes)
        return `${bytes(lost_bytes)} lost: ${lost.map((range) => `${bytes(range.length)} of ${range.volume} at byte ${range.offset}`).join(", ")}`;
    // The result of a volume check is a report.
    const report = task.result;
    if (!report?.findings)
        return "";
    const wrong = report.findings.length + (report.omitted_blocks ?? 0);
    const skipped = report.skipped?.length ? `; ${count(report.skipped.length, "copy", "copies")} did not answer` : "";
    return (wrong ? `${count(wrong, "problem")} found` : "all copies are equal") + skipped;
}
/** A section of a page, with a heading. */
export const Section = ({ title, tools, children }) => (_jsxs("section", { children: [_jsxs("header", { children: [_jsx("h2", { children: title }), tools] }), children] }));
/** The tabs of a page. `titles` replaces the names that are not shown as they are. */
export const Tabs = ({ page, label, tabs, current, titles }) => (_jsx("nav", { class: "tabs", "aria-label": label, children: tabs.map((name) => (_jsx("a", { href: `${page}?tab=${name}`, "aria-current": name === current ? "page" : undefined, children: titles?.[name] ?? name }, name))) }));
/** The page for an object that does not exist. */
export const NotFound = ({ what, name, list }) => (_jsxs("div", { class: "gone", children: [_jsxs("h1", { children: ["There is no ", what, " ", name] }), _jsxs("p", { children: ["It may have been deleted", !may("viewer") && ", or your role does not cover it", ". ", _jsx("a", { href: list, children: "Back to the list" })] })] }));
