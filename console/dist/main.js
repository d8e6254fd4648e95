import { jsx as _jsx } from "preact/jsx-runtime";
// Entry point: renders either a VM's window or the normal pages.
import { effect } from "@preact/signals";
import { render } from "preact";
import { Frame } from "./pages/frame.js";
import { Overview } from "./pages/overview.js";
import { registry } from "./shared/action.js";
import { lazy } from "./shared/lazy.js";
import { Login } from "./shared/login.js";
import { place } from "./shared/place.js";
import { cluster, link, listen, may, me } from "./shared/store.js";
const pages = lazy(() => import("./pages/index.js"));
const actions = lazy(() => import("./actions/index.js"));
effect(() => void (registry.value = actions.value));
function Page() {
    if (place.value.path === "/" && may("viewer"))
        return _jsx(Overview, {});
    const Other = pages.value?.Page;
    return Other ? _jsx(Other, {}) : _jsx("p", { class: "dim", children: "Loading\u2026" });
}
function App() {
    if (link.value === "logged-out")
        return _jsx(Login, { hasEnded: !!me.value });
    const Enrolment = link.value === "enrolling" && pages.value?.Enrolment;
    if (Enrolment)
        return _jsx(Enrolment, {});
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
