import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { Refused, callApi } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { bytes, time } from "../shared/format.js";
import { State, Text } from "../shared/parts.js";
import { targetPath } from "./protection.js";
import { poolField } from "./shared.js";
export const networksField = { name: "networks", label: "Replace several networks", kind: "lines", hint: "One OLD=NEW on each line, such as dmz=outer." };
/** Turns the lines of `networksField` into the API's object. */
export function replacements(lines = []) {
    const pairs = lines.map((line) => line.split("=").map((name) => name.trim()));
    const all = Object.fromEntries(pairs.filter((pair) => pair.length === 2 && pair.every(Boolean)));
    if (Object.keys(all).length < lines.length)
        throw new Refused(0, "write OLD=NEW on each line, and name each old network once", "", networksField.name);
    return all;
}
const clusterField = { name: "cluster", label: "Old cluster", hint: "Its name or ID, if the target describes several." };
const beforeField = { name: "before", label: "As it was before", hint: "A time in UTC, such as 2026-12-20 03:12. Use it after a break-in." };
function withTime({ before, ...rest }) {
    if (!before)
        return rest;
    const before_ms = Date.parse(`${String(before).replace(" ", "T")}Z`);
    if (Number.isNaN(before_ms))
        throw new Refused(0, "enter a time like 2026-12-20 03:12", "", "before");
    return { ...rest, before_ms };
}
const request = (values) => ({ ...withTime(values), networks: replacements(values.networks) });
const STEPS = {
    restore: "To be restored", restoring: "Being restored", exists: "Here already", differs: "Here from another backup",
    "deleted-here": "Deleted here", excepted: "Left out", "no-backup": "Without a backup", deleted: "Staying deleted",
};
function Plan({ of: plan }) {
    const groups = Object.entries(STEPS).map(([step, title]) => ({ title, objects: plan.objects.filter((it) => it.step === step) }));
    return (_jsxs(_Fragment, { children: [_jsxs("p", { children: ["Cluster ", _jsx("b", { children: plan.cluster }), ", as of ", time(plan.described_ms), plan.request.before_ms && `, with backups from before ${time(plan.request.before_ms)}`] }), groups.filter(({ objects }) => objects.length).map(({ title, objects }) => (_jsxs("details", { children: [_jsxs("summary", { children: [title, ": ", objects.length] }), _jsx("ul", { children: objects.map((it) => _jsxs("li", { children: [it.name, it.backup_ms && `, ${bytes(it.data_bytes)} from ${time(it.backup_ms)}`] }, it.backup ?? it.name)) })] }, title))), _jsxs("ul", { children: [plan.obstacles.map((text) => _jsxs("li", { children: [_jsx(State, { of: "critical", children: "Obstacle" }), " ", _jsx(Text, { of: text })] }, text)), plan.space.map((it) => _jsxs("li", { children: ["Pool ", it.pool, " needs up to ", bytes(it.needed_bytes), ", and has ", bytes(it.free_bytes), " free."] }, it.pool)), plan.settings.map((text) => _jsxs("li", { children: ["The restore creates ", text, "."] }, text)), plan.warnings.map((text) => _jsx("li", { children: _jsx(Text, { of: text }) }, text))] })] }));
}
export const siteActions = [
    {
        label: "Restore the whole site…", role: "admin",
        run: (target) => openDialog({
            title: `Restore a site from ${target.name}`, about: "Networks, pools, VMs, volumes and images return by priority. Anything that is here already stays as it is.",
            fields: [
                { name: "start", label: "Start the VMs that ran; the old site is off", kind: "check" },
                ...[
                    clusterField, beforeField, networksField, ...poolField("as in the backup"), { name: "except", label: "Leave out", kind: "lines", hint: "One name on each line." },
                    { name: "afresh", label: "Drop the choices of the last restore", kind: "check" },
                    { name: "force", label: "Restore as much as possible despite obstacles", kind: "check" },
                ].map((field) => ({ ...field, isRare: true })),
            ],
            verb: "Restore",
            plan: async (values) => _jsx(Plan, { of: await callApi("POST", `${targetPath(target)}/plan-restore`, request(values)) }),
            act: async (values) => {
                await callApi("POST", `${targetPath(target)}/restore`, request(values));
                return "Restoring the site. Adopt its backups afterwards, so that its policies apply again.";
            },
        }),
    },
    {
        label: "Adopt the old site's backups…", role: "admin", isDangerous: true,
        run: (target) => openDialog({
            title: `Adopt the backups in ${target.name}?`, about: "This cluster gets the old site's policies. Backups start at once, and the old ones expire.",
            fields: [clusterField, { name: "force", label: "Even if VMs here came from older backups, or a policy's name is taken", kind: "check", isRare: true }],
            verb: "Adopt",
            request: (values) => ["POST", `${targetPath(target)}/adopt`, values],
            done: ({ cluster }) => `The backups of cluster ${cluster} are adopted`,
        }),
    },
];
