import { jsx as _jsx, Fragment as _Fragment, jsxs as _jsxs } from "preact/jsx-runtime";
// The backups page: the stored backups, the state of the schedules, and the targets.
import { ActionButtons, Creations, copies, poolField, withNumbers } from "../actions.js";
import { useFetched, useList } from "../answer.js";
import { allPages, callApi, pathSegment } from "../api.js";
import { openDialog } from "../dialog.js";
import { bytes, time } from "../format.js";
import { Icon } from "../icons.js";
import { Attempt, Paused, Tabs, Text } from "../parts.js";
import { param } from "../place.js";
import { noun, pathOf, targetPath, unscheduleBackups } from "../protection.js";
import { scheduleText } from "../schedule.js";
import { all, lastTaskEnd } from "../store.js";
import { Table } from "../table.js";
export function Backups() {
    const tabs = ["backups", "status", "targets"];
    const tab = tabs.includes(param("tab")) ? param("tab") : "backups";
    return (_jsxs(_Fragment, { children: [_jsx(Tabs, { page: "/backups", label: "Backups", tabs: tabs, current: tab }), tab === "backups" ? _jsx(Stored, {}) : tab === "status" ? _jsx(Statuses, {}) : _jsx(Targets, {})] }));
}
const shortId = (backup) => backup.id.slice(0, 8);
const backupPath = (backup) => `${targetPath(backup.target)}/backups/${pathSegment(backup.id)}`;
const describe = (backup) => `Backup ${shortId(backup)} of ${noun(backup.type)} ${backup.name} from ${time(backup.created_ms)}`;
const networkField = () => ({
    name: "network", label: "Network", kind: "choice", options: [["", "as in the backup"], "user", ...all("network").map((network) => network.name)],
});
const backupActions = [
    {
        label: "Restore…", role: "admin",
        run: (backup) => openDialog({
            title: `Restore ${backup.name}`,
            about: `${describe(backup)} becomes a new ${noun(backup.type)}.${backup.type === "vm" ? " It is stopped, and has new MAC addresses and a new UUID." : ""}`,
            fields: [
                { name: "name", label: "New name", value: `${backup.name}-restored`, required: true },
                copies(), ...poolField("as in the backup"), ...(backup.type === "vm" ? [networkField()] : []),
            ],
            verb: "Restore",
            act: async (values) => {
                await callApi("POST", `${backupPath(backup)}/restore`, withNumbers(values, "copies"));
                return `Restoring as ${values.name}`;
            },
        }),
    },
    { label: "Verify", role: "operator", order: (backup) => ["POST", `${targetPath(backup.target)}/verify`, `Reading backup ${shortId(backup)} back`, { backup: backup.id }] },
    {
        label: "Delete…", role: "admin", isDangerous: true,
        run: (backup) => openDialog({
            title: `Delete a backup of ${backup.name}?`, about: `${describe(backup)} will be deleted. This cannot be undone. Its space is freed within two days.`,
            typed: backup.name, verb: "Delete", isDangerous: true,
            act: async () => {
                await callApi("DELETE", backupPath(backup));
                return `Backup ${shortId(backup)} is deleted`;
            },
        }),
    },
];
/** Lists the backups in all targets. A target that fails does not hide the backups in the others. */
async function storedBackups() {
    const targets = await allPages("/backup-targets");
    const failures = [];
    const read = ({ name }) => allPages(`${targetPath(name)}/backups`).catch(({ message }) => (failures.push(`Target ${name} cannot be read: ${message}`), []));
    return { backups: (await Promise.all(targets.map(read))).flat(), failures, hasTargets: targets.length > 0 };
}
function Stored() {
    const { is, wrong } = useFetched("backups", storedBackups, lastTaskEnd.value);
    const empty = !is ? _jsx(Text, { of: wrong?.message ?? "Loading…" })
        : is.failures.length ? "No backups could be listed."
            : is.hasTargets ? "No backups yet. Start one on the page of a VM or a volume."
                : _jsxs(_Fragment, { children: ["No backups yet. To store one, first ", _jsx("a", { href: "/backups?tab=targets", children: "add a target" }), "."] });
    return (_jsxs(_Fragment, { children: [is?.failures.map((failure) => _jsxs("p", { class: "wrong", role: "alert", children: [_jsx(Icon, { of: "critical" }), _jsx("span", { children: _jsx(Text, { of: failure }) })] }, failure)), _jsx(Table, { title: "Backups", rows: is?.backups ?? [], id: (backup) => `${backup.target} ${backup.id}`, sort: "-created", empty: empty, act: (backup) => _jsx(ActionButtons, { of: backupActions, it: backup, name: `backup ${shortId(backup)} of ${backup.name}` }), columns: [
                    { title: "Name", by: (backup) => backup.name },
                    { title: "Type", by: (backup) => noun(backup.type), wide: true },
                    { title: "Created", by: (backup) => backup.sequence, show: (backup) => time(backup.created_ms), right: true },
                    { title: "Size", by: (backup) => backup.size, show: (backup) => bytes(backup.size), right: true, wide: true },
                    { title: "Kind", by: (backup) => (backup.scheduled ? "scheduled" : "manual"), wide: true },
                    { title: "Target", by: (backup) => backup.target, pick: true, wide: true },
                    { title: "ID", by: shortId, show: (backup) => _jsx("code", { children: shortId(backup) }), wide: true },
                ] })] }));
}
function Statuses() {
    const statuses = useList("/backups", lastTaskEnd.value);
    return (_jsx(Table, { title: "Backup status", rows: statuses.is ?? [], id: (status) => `${status.type} ${status.name}`, sort: "name", texts: true, empty: statuses.is ? "Nothing is backed up. Schedule backups on the page of a VM or a volume." : _jsx(Text, { of: statuses.wrong?.message ?? "Loading…" }), act: (status) => status.schedule && _jsx(ActionButtons, { of: [unscheduleBackups], it: status, name: status.name }), columns: [
            { title: "Name", by: (status) => status.name, show: (status) => _jsx("a", { href: pathOf(status), children: status.name }) },
            { title: "Type", by: (status) => noun(status.type), pick: true, wide: true },
            { title: "Schedule", by: ({ schedule }) => (schedule ? `to ${schedule.target} ${scheduleText(schedule.schedule)}` : "none") },
            { title: "Last backup", by: (status) => status.last_ms ?? 0, show: ({ last_ms }) => (last_ms ? time(last_ms) : "none"), right: true, wide: true },
            { title: "Next backup", by: (status) => status.next_ms ?? 0, show: ({ next_ms }) => next_ms && time(next_ms), right: true, wide: true },
            { title: "Last attempt", by: ({ attempt }) => attempt?.error ?? "", show: ({ attempt, damage }) => _jsxs(_Fragment, { children: [_jsx(Attempt, { of: attempt }), _jsx(Paused, { by: damage })] }) },
        ] }));
}
const targetActions = [
    { label: "Verify", role: "operator", order: ({ name }) => ["POST", `${targetPath(name)}/verify`, `Reading a backup in ${name} back`, {}] },
    { label: "Verify all data", role: "operator", order: ({ name }) => ["POST", `${targetPath(name)}/check`, `Reading all data in ${name}`] },
    {
        label: "Give up vanished backups…", role: "admin", isDangerous: true, fits: ({ damage }) => Boolean(damage),
        run: ({ name }) => openDialog({
            title: `Give up the backups that have vanished from ${name}?`,
            about: "A verification of all data can then pass without them, and pruning deletes their data. If you have a copy of their files, put it back instead.",
            typed: name, verb: "Give up", isDangerous: true,
            act: async () => void (await callApi("DELETE", `${targetPath(name)}/vanished`)),
        }),
    },
    {
        label: "Remove…", role: "admin", isDangerous: true,
        run: ({ name }) => openDialog({
            title: `Remove backup target ${name}?`, about: "Its repository stays. The cluster forgets the password, without which nothing can be restored.",
            typed: name, verb: "Remove", isDangerous: true,
            act: async () => {
                await callApi("DELETE", targetPath(name));
                return `Backup target ${name} is removed`;
            },
        }),
    },
];
function Targets() {
    const targets = useList("/backup-targets", lastTaskEnd.value);
    return (_jsx(Table, { title: "Backup targets", rows: targets.is ?? [], id: (target) => target.name, sort: "target", tools: _jsx(Creations, { of: "backup-target" }), texts: true, empty: targets.is ? "No targets yet. A target is a place outside the cluster that stores backups." : _jsx(Text, { of: targets.wrong?.message ?? "Loading…" }), act: (target) => _jsx(ActionButtons, { of: targetActions, it: target, name: target.name }), columns: [
            { title: "Target", by: (target) => target.name },
            { title: "Location", by: (target) => target.location },
            { title: "Last verification", by: (target) => target.verified?.ended_ms ?? 0, show: (target) => _jsxs(_Fragment, { children: [_jsx(Attempt, { of: target.verified }), _jsx(Paused, { by: target.damage })] }) },
            { title: "Last pruning", by: (target) => target.pruned?.ended_ms ?? 0, show: (target) => _jsx(Attempt, { of: target.pruned }), wide: true },
        ] }));
}
