import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The frame around every page: navigation, cluster health and running tasks.
import { effect } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { Buttons, notifyFinishedTasks, palette } from "../shared/action.js";
import { isShutDown, urgentAlarms } from "../shared/alarms.js";
import { Dialog, Notes } from "../shared/dialog.js";
import { count, now, span } from "../shared/format.js";
import { Icon } from "../shared/icons.js";
import { isIncomplete } from "../shared/lazy.js";
import { logOut } from "../shared/login.js";
import { Text } from "../shared/parts.js";
import { place } from "../shared/place.js";
import { places, sectionOf } from "../shared/places.js";
import { ownRoles } from "../shared/rights.js";
import { all, cluster, transfers, readOnlyReason, lastMessageAt, link, me, hostName } from "../shared/store.js";
import { Palette } from "./palette.js";
export function Frame({ children }) {
    useEffect(() => {
        addEventListener("keydown", shortcut);
        return () => removeEventListener("keydown", shortcut);
    }, []);
    return (_jsxs("div", { class: link.value === "live" ? "frame" : "frame stale", children: [_jsxs("nav", { "aria-label": "Pages", children: [_jsxs("a", { class: "brand", href: "/", children: [_jsx("b", { children: "Holdfast" }), " ", _jsx("span", { children: cluster.value?.name })] }), places().map(({ path, name, icon }) => (_jsxs("a", { href: path, "aria-current": isHere(path) ? "page" : undefined, children: [_jsx(Icon, { of: icon }), _jsx("span", { children: name }), _jsx(Count, { of: path })] }, path))), _jsxs("button", { class: "bare search", title: "Go to\u2026", onClick: () => (palette.value = "all"), children: [_jsx(Icon, { of: "search" }), _jsx("span", { children: "Go to\u2026" }), _jsx("kbd", { children: "Ctrl K" })] }), _jsx(CurrentUser, {})] }), _jsxs("main", { children: [_jsx(Banner, {}), isShutDown() && sectionOf(place.value.path) !== "" && _jsx("p", { class: "banner", role: "status", children: "The cluster shuts down, or waits for its hosts. No VM starts meanwhile." }), isIncomplete.value && _jsx("p", { class: "banner", role: "alert", children: "The host did not send all pages and forms. Reload the console when the host answers." }), children] }), _jsx(Running, {}), _jsx(Notes, {}), _jsx(Palette, {}), _jsx(Dialog, {})] }));
}
const isHere = (path) => sectionOf(place.value.path) === sectionOf(path);
function shortcut(event) {
    const isTyping = event.target.matches?.("input, textarea, select");
    if (document.querySelector("dialog"))
        return;
    if ((event.ctrlKey || event.metaKey) && event.key === "k")
        palette.value = "all";
    else if (event.key !== "/" || isTyping)
        return;
    else {
        const search = document.querySelector("input[type=search]");
        if (search)
            search.focus();
        else
            palette.value = "all";
    }
    event.preventDefault();
}
function Count({ of }) {
    const running = () => all("task").filter((task) => task.state === "running").length;
    const counts = {
        "/hosts": () => all("host").length, "/vms": () => all("vm").length, "/volumes": () => all("volume").length,
        "/alarms": () => urgentAlarms.value.length, "/tasks": running,
    };
    const number = counts[of]?.();
    const gravest = of === "/alarms" ? urgentAlarms.value[0]?.severity : "";
    return number ? _jsx("small", { class: `count ${gravest}`, children: number }) : null;
}
function CurrentUser() {
    const { actor = "", session_user, until_ms } = me.value ?? {};
    const left = until_ms ? until_ms - now.value : Infinity;
    return (_jsxs("p", { class: "visitor", children: [_jsx("a", { href: "/settings?tab=account", title: "Your account", children: session_user ?? actor }), " ", _jsx("small", { children: ownRoles() }), _jsx("button", { class: "bare", onClick: () => logOut("/"), children: "Log out" }), left < 600_000 && _jsxs("small", { class: "soon", children: ["session expires in ", span(left)] })] }));
}
/** Warns that the data on the page may be out of date. */
function Banner() {
    if (link.value === "lost") {
        const age = lastMessageAt.value ? ` for ${span(now.value - lastMessageAt.value)}` : "";
        return (_jsxs("p", { class: "banner", role: "alert", children: [_jsx(Icon, { of: "unknown" }), _jsxs("span", { children: [_jsxs("b", { children: [hostName(cluster.value?.answered_by), " has not answered", age, "."] }), " This page may be out of date. You can log in to the console of any other host."] })] }));
    }
    const { control_quorum = true, map_age_ms } = cluster.value ?? {};
    if (control_quorum && me.value?.is_read_only) {
        return (_jsxs("p", { class: "banner", role: "status", children: [_jsx(Icon, { of: "info" }), _jsxs("span", { children: [_jsx("b", { children: "This session is read-only," }), " because the cluster had no majority when you logged in. It has one now."] }), _jsx("button", { onClick: () => logOut(location.pathname + location.search), children: "Log in again" })] }));
    }
    return control_quorum ? null : (_jsxs("p", { class: "banner critical", role: "alert", children: [_jsx(Icon, { of: "critical" }), _jsxs("span", { children: [_jsxs("b", { children: ["The control plane has no majority", map_age_ms ? ` (for ${span(map_age_ms)})` : "", "."] }), " Changes are blocked. Reads and writes continue where enough copies answer."] })] }));
}
export const Progress = ({ of }) => {
    const { done_bytes = 0, total_bytes = 0, remaining_seconds } = of.progress ?? {};
    const share = total_bytes ? done_bytes / total_bytes : undefined;
    // A task's host estimates its time. Only this tab knows an upload.
    const uploadLeft = () => (share && share > 0.02 ? ((now.value - of.started_ms) * (1 - share)) / share : 0);
    const left = "cancel" in of ? uploadLeft() : (remaining_seconds ?? 0) * 1000;
    return (_jsxs("span", { class: "progress", children: [_jsx("progress", { max: 1, value: share, "aria-label": of.description }), share !== undefined && `${Math.floor(share * 100)} %`, " ", left > 5000 && _jsxs("small", { children: [span(left), " left"] })] }));
};
/** Lists the running tasks, on every page. */
function Running() {
    const running = all("task").filter((task) => task.state === "running");
    const uploads = Object.entries(transfers.value);
    if (!running.length && !uploads.length)
        return null;
    const row = (task) => (_jsxs("li", { children: [_jsx(Progress, { of: task }), _jsx("span", { class: "what", children: _jsx(Text, { of: task.description }) }), _jsx("small", { children: task.actor ?? "the cluster" }), _jsx(Buttons, { of: "task", it: task })] }, task.id));
    return (_jsxs("aside", { class: "running", "aria-label": "Running tasks", children: [_jsx("ul", { children: uploads.map(([id, upload]) => (_jsxs("li", { children: [_jsx(Progress, { of: upload }), _jsx("span", { class: "what", children: upload.description }), _jsx("small", { children: "keep this tab open" }), _jsx("span", { class: "buttons", children: _jsx("button", { onClick: upload.cancel, children: "Cancel" }) })] }, id))) }), running.length <= 1 ? (_jsx("ul", { children: running.map(row) })) : (_jsxs("details", { children: [_jsxs("summary", { children: [count(running.length, "task"), " under way"] }), _jsx("ul", { children: running.map(row) })] }))] }));
}
let before = new Map();
effect(() => {
    notifyFinishedTasks(before, me.value?.actor ?? "");
    before = new Map(all("task").map((task) => [task.id, task]));
});
effect(() => {
    const { name = "" } = cluster.value ?? {};
    const here = places().find(({ path }) => isHere(path))?.name ?? "";
    const news = readOnlyReason.value ? "? " : urgentAlarms.value.length ? `(${urgentAlarms.value.length}) ` : "";
    document.title = link.value === "logged-out" ? "Log in – Holdfast" : `${news}${here} – ${name || "Holdfast"}`;
});
