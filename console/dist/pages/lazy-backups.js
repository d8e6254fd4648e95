import { jsx as _jsx } from "preact/jsx-runtime";
// Loads the backups page at its first use, which keeps the first view small.
import { signal } from "@preact/signals";
const page = signal(undefined);
const Failed = () => _jsx("p", { class: "wrong", role: "alert", children: "The host did not send this page. Reload the console." });
export function Backups() {
    const Page = page.value;
    if (Page)
        return _jsx(Page, {});
    import("./backups.js").then((loaded) => (page.value = loaded.Backups), () => (page.value = Failed));
    return _jsx("p", { class: "dim", children: "Loading\u2026" });
}
