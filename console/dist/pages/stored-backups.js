import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The backups in the targets, with the actions that restore them. The page of the backups and the pages of objects show this list.
import { useEffect, useState } from "preact/hooks";
import { noun, targetPath } from "../actions/protection.js";
import { copies, poolField, withNumbers } from "../actions/shared.js";
import { networksField, replacements } from "../actions/site-restore.js";
import { ActionButtons } from "../shared/action.js";
import { useList } from "../shared/answer.js";
import { allPages } from "../shared/api.js";
import { openDialog, warn } from "../shared/dialog.js";
import { bytes, time } from "../shared/format.js";
import { Icon } from "../shared/icons.js";
import { State, Text } from "../shared/parts.js";
import { go } from "../shared/place.js";
import { nameOfVm, permittedFields } from "../shared/rights.js";
import { all, lastTaskEnd, may } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { filesLink } from "./backup-files.js";
const shortId = (backup) => backup.id.slice(0, 8);
const backupPath = (backup) => `${targetPath(backup.listedIn)}/backups/${backup.id}`;
const describe = (backup) => `Backup ${shortId(backup)} of ${backup.name_reused ? "an earlier " : ""}${noun(backup.type)} ${backup.name} from ${time(backup.created_ms)}`;
const networkField = () => ({
    name: "network", label: "Network", kind: "choice", hint: "For a VM with one network.", options: [["", "as in the backup"], "user", ...all("network").map((network) => network.name)],
});
const diskField = { name: "disk", label: "Only this disk", hint: "The name that its volume had.", isRare: true };
const identityField = { name: "new_identity", label: "New MAC addresses and UUID", kind: "check" };
const overwrittenField = { name: "name", label: "Volume to overwrite, if not the original", isRare: true };
const forceField = { name: "force", label: "Even if initiators are connected or a host does not answer; their caches are then wrong", kind: "check" };
const lossField = { name: "accept_loss", label: "Write zeros for data that cannot be read", kind: "check", isRare: true };
const retentionField = { name: "force", label: "Even if its policies then delete some of its backups", kind: "check", isRare: true };
const backupActions = [
    {
        label: "Restore…", role: "admin",
        run: (backup) => openDialog({
            title: `Restore ${backup.name}`,
            about: `${describe(backup)} becomes a new ${noun(backup.type)}.${backup.type === "vm" ? " It is stopped, and keeps its MAC addresses and UUID unless the original still exists." : ""}`,
            fields: [
                { name: "name", label: "New name", value: `${backup.name}-restored`, required: true },
                copies(), ...poolField("as in the backup"), ...(backup.type === "vm" ? [networkField(), networksField, diskField, identityField, retentionField] : []), lossField,
            ],
            verb: "Restore",
            request: (values) => ["POST", `${backupPath(backup)}/restore`, { ...withNumbers(values, "copies"), networks: replacements(values.networks) }],
            done: ({ warnings }, values) => {
                warn(warnings);
                return `Restoring as ${values.name}`;
            },
        }),
    },
    {
        label: "Restore files…", role: "admin", route: "GET /backup-targets/{target}/backups/{backup}/files", vm: nameOfVm,
        run: (backup) => go(filesLink({ target: backup.target, files: backup.id, of: `${backup.type}:${backup.name}`, at: String(backup.created_ms) })),
    },
    { label: "Verify", role: "operator", order: (backup) => ["POST", `${targetPath(backup.listedIn)}/verify`, `Reading backup ${shortId(backup)} back`, { backup: backup.id }] },
    {
        label: "Restore in place…", role: "admin", route: "POST /backup-targets/{target}/backups/{backup}/restore", vm: nameOfVm, isDangerous: true,
        fits: (backup) => backup.type !== "image",
        run: (backup) => openDialog({
            title: `Overwrite ${backup.name_reused ? `the ${noun(backup.type)} that was once named ` : ""}${backup.name}?`, about: `${describe(backup)} is restored. The disks must not be in use.`,
            fields: permittedFields("POST /backup-targets/{target}/backups/{backup}/restore", [...(backup.type === "vm" ? [diskField] : []), overwrittenField, lossField, forceField]),
            verb: "Overwrite",
            request: (values) => ["POST", `${backupPath(backup)}/restore`, { ...values, in_place: true }],
            done: () => `Restoring ${backup.name}`,
        }),
    },
    {
        label: "Delete…", role: "admin", isDangerous: true,
        run: (backup) => openDialog({
            title: `Delete a backup of ${backup.name}?`, about: `${describe(backup)} will be deleted. Its space is freed within two days.`,
            name: backup.name, verb: "Delete",
            request: () => ["DELETE", backupPath(backup)],
            done: () => `Backup ${shortId(backup)} is deleted`,
        }),
    },
];
/** Lists the backups of each target as soon as it answers, so that a failed or hung one hides only its own. */
function useStoredBackups(only) {
    const { is: targets, wrong } = useList("/backup-targets", lastTaskEnd.value);
    const [answers, setAnswers] = useState(new Map());
    const filter = only ? `?${new URLSearchParams({ type: only.type, name: only.name })}` : "";
    // A target gets one request at a time. The value is true if another one must follow.
    const [asked] = useState(new Map());
    async function read(target) {
        const { name } = target;
        if (asked.has(name))
            return void asked.set(name, true);
        do {
            asked.set(name, false);
            const answer = await allPages(`${targetPath(target)}/backups${filter}`).then((backups) => backups.map((backup) => ({ ...backup, listedIn: target })), ({ message }) => `Target ${name} cannot be read: ${message}`);
            setAnswers((old) => new Map(old).set(name, answer));
        } while (asked.get(name));
        asked.delete(name);
    }
    useEffect(() => targets?.forEach((target) => void read(target)), [targets, filter]);
    const names = targets?.map(({ name }) => name) ?? [];
    const got = names.map((name) => answers.get(name) ?? []);
    const backups = got.flatMap((answer) => (typeof answer === "string" ? [] : answer));
    const failures = got.flatMap((answer) => (typeof answer === "string" ? [answer] : []));
    return { is: targets && { backups, failures, hasTargets: names.length > 0 }, wrong, awaited: names.filter((name) => !answers.has(name)) };
}
/** Lists the backups of one VM, volume or image, or all of them. The list of all is a whole page. */
export function StoredBackups({ of }) {
    const { is, wrong, awaited } = useStoredBackups(of);
    const empty = !is || awaited.length ? _jsx(Text, { of: wrong?.message ?? "Loading…" })
        : is.failures.length ? "No backups could be listed."
            : !may("viewer") || (of && is.hasTargets) ? "No backups yet."
                : is.hasTargets ? "No backups yet. Start one on the page of a VM, a volume or an image."
                    : _jsxs(_Fragment, { children: ["No backups yet. To store one, first ", _jsx("a", { href: "/backups?tab=targets", children: "add a target" }), "."] });
    return (_jsxs(_Fragment, { children: [is?.failures.map((failure) => _jsxs("p", { class: "wrong", role: "alert", children: [_jsx(Icon, { of: "critical" }), _jsx("span", { children: _jsx(Text, { of: failure }) })] }, failure)), awaited.length > 0 && _jsxs("p", { class: "dim", children: ["Waiting for ", awaited.join(", "), "\u2026"] }), _jsx(Table, { title: of ? undefined : "Backups", rows: is?.backups ?? [], id: (backup) => `${backup.target} ${backup.id}`, sort: "-created", empty: empty, act: (backup) => _jsx(ActionButtons, { of: backupActions, it: backup, name: `backup ${shortId(backup)} of ${backup.name}` }), columns: [
                    { title: "Name", by: (backup) => backup.name, show: ({ name, type, name_reused, warning }) => _jsxs(_Fragment, { children: [name, name_reused && _jsxs("small", { class: "tag", children: ["an earlier ", noun(type)] }), warning && _jsx("div", { children: _jsx(State, { of: "critical", children: warning }) })] }) },
                    { title: "Type", by: (backup) => noun(backup.type), wide: true },
                    { title: "Created", by: (backup) => backup.sequence, show: (backup) => time(backup.created_ms), right: true },
                    { title: "Size", by: (backup) => backup.size, show: (backup) => bytes(backup.size), right: true, wide: true },
                    { title: "Kind", by: (backup) => (backup.scheduled ? "scheduled" : "manual"), wide: true },
                    { title: "Target", by: (backup) => backup.target, pick: true, wide: true },
                    { title: "ID", by: shortId, show: (backup) => _jsx("code", { children: shortId(backup) }), wide: true },
                ] })] }));
}
