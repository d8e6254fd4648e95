import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// Entry point: renders either a VM's window or the normal pages.
import { render } from "preact";
import { Frame } from "./frame.js";
import { Alarms } from "./pages/alarms.js";
import { Backups } from "./pages/lazy-backups.js";
import { Bin } from "./pages/bin.js";
import { Diagnosis } from "./pages/diagnosis.js";
import { Events } from "./pages/events.js";
import { Host, Hosts } from "./pages/hosts.js";
import { Overview } from "./pages/overview.js";
import { Settings } from "./pages/settings.js";
import { Tasks } from "./pages/tasks.js";
import { Machine, Machines } from "./pages/vms.js";
import { Volume, Volumes } from "./pages/volumes.js";
import { place } from "./place.js";
import { cluster, link, listen } from "./store.js";
function Page() {
    const [, first, second] = place.value.path.split("/");
    const name = second ?? "";
    switch (first) {
        case "hosts":
            return name ? _jsx(Host, { id: name }) : _jsx(Hosts, {});
        case "vms":
            return name ? _jsx(Machine, { name: name }) : _jsx(Machines, {});
        case "volumes":
            return name ? _jsx(Volume, { name: name }) : _jsx(Volumes, {});
        case "backups":
            return _jsx(Backups, {});
        case "bin":
            return _jsx(Bin, {});
        case "alarms":
            return _jsx(Alarms, {});
        case "diagnosis":
            return _jsx(Diagnosis, {});
        case "tasks":
            return _jsx(Tasks, {});
        case "events":
            return _jsx(Events, {});
        case "settings":
            return _jsx(Settings, {});
        default:
            return _jsx(Overview, {});
    }
}
function App() {
    if (link.value === "logged-out") {
        return (_jsxs("main", { class: "plain", children: [_jsx("h1", { children: "Holdfast" }), _jsx("p", { children: "You are not logged in, or your session has ended." }), _jsxs("p", { children: ["Run ", _jsx("code", { children: "holdfast console" }), " on a host, and open the link that it prints."] })] }));
    }
    if (!cluster.value)
        return _jsx("main", { class: "plain", children: _jsx("p", { class: "dim", children: "Connecting\u2026" }) });
    return _jsx(Frame, { children: _jsx(Page, {}) });
}
const root = document.getElementById("app");
const [, machine, which] = /^\/vms\/([^/]+)\/(console|screen)$/.exec(place.value.path) ?? [];
if (machine && which) {
    void import("./machine/window.js").then(({ open }) => open(root, machine, which));
}
else {
    render(_jsx(App, {}), root);
    void listen();
}
