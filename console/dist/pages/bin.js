import { jsx as _jsx, Fragment as _Fragment, jsxs as _jsxs } from "preact/jsx-runtime";
// The bin: deleted volumes and VMs that can be restored.
import { ActionButtons } from "../actions.js";
import { useList } from "../answer.js";
import { callApi } from "../api.js";
import { openDialog } from "../dialog.js";
import { bytes, minute, time } from "../format.js";
import { Age, Text } from "../parts.js";
import { noun, pathOf } from "../protection.js";
import { all } from "../store.js";
import { Table } from "../table.js";
const entryActions = [
    {
        label: "Restore…", role: "admin",
        run: ({ id, type, name }) => openDialog({
            title: `Restore ${name}`,
            about: `The ${noun(type)} returns with its snapshots, but without its schedules.${type === "vm" ? " It is stopped." : ""}`,
            fields: [{ name: "name", label: "Name", value: name, required: true }],
            verb: "Restore",
            act: async (values) => {
                const restored = await callApi("POST", `/bin/${id}/restore`, values);
                return _jsxs(_Fragment, { children: [_jsx("a", { href: pathOf(restored), children: restored.name }), " is restored"] });
            },
        }),
    },
    {
        label: "Delete permanently…", role: "admin", isDangerous: true,
        run: ({ id, name }) => openDialog({
            title: `Delete ${name} permanently?`, about: "This deletes all its data and snapshots, and cannot be undone.",
            typed: name, verb: "Delete", isDangerous: true,
            act: async () => {
                await callApi("DELETE", `/bin/${id}`);
                return `${name} is deleted permanently`;
            },
        }),
    },
];
export function Bin() {
    // Also reload each minute: the watch stream does not report that an entry has expired.
    const entries = useList("/bin", [all("volume").length, all("vm").length, minute.value]);
    return (_jsxs(_Fragment, { children: [_jsx(Table, { title: "Bin", rows: entries.is ?? [], id: (entry) => entry.id, sort: "-deleted", empty: entries.is ? "The bin is empty." : _jsx(Text, { of: entries.wrong?.message ?? "Loading…" }), act: (entry) => _jsx(ActionButtons, { of: entryActions, it: entry, name: entry.name }), columns: [
                    { title: "Name", by: (entry) => entry.name },
                    { title: "Type", by: (entry) => noun(entry.type), pick: true },
                    { title: "Size", by: (entry) => entry.size, show: (entry) => bytes(entry.size), right: true, wide: true },
                    { title: "Deleted", by: (entry) => entry.deleted_ms, show: (entry) => _jsx(Age, { at: entry.deleted_ms }), right: true },
                    { title: "Expires", by: (entry) => entry.expires_ms, show: (entry) => time(entry.expires_ms), right: true, wide: true },
                ] }), _jsx("p", { class: "empty", children: "Deleted volumes and VMs stay here for 7 days." })] }));
}
