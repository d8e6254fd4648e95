import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { Refused, allPages, callApi, identity, objectPath, objectSegment } from "../shared/api.js";
import { openDialog, showError, warn } from "../shared/dialog.js";
import { count, time } from "../shared/format.js";
import { go } from "../shared/place.js";
import { nameOfVm } from "../shared/rights.js";
import { DEFAULTS } from "../shared/rules.js";
import { may, one } from "../shared/store.js";
import { addPolicyFor } from "./policies.js";
import { readSchedule, scheduleFields } from "./schedule.js";
export const noun = (type) => (type === "vm" ? "VM" : type);
export const pathOf = (of) => objectPath(`${of.type}s`, of);
export const pageOf = ({ type, name }) => `/${type}s/${name}`;
export const targetPath = (target) => objectPath("backup-targets", target);
export const backupStatusesOf = (all, of) => all.filter(({ type, name }) => type === of.type && name === of.name);
/** Returns the identity with its type, because a VM and a volume may have the same name or ID. */
const fullName = (of) => `${of.type}:${identity(of)}`;
const takeSnapshot = (of) => openDialog({
    title: `Take a snapshot of ${of.name}`,
    about: of.type === "vm" ? "The snapshot holds all disks at one instant, but not the memory." : undefined,
    fields: [{ name: "name", label: "Name", hint: "defaults to the current time" }, { name: "description", label: "Description" }],
    verb: "Take snapshot",
    request: (values) => ["POST", `${pathOf(of)}/snapshots`, values],
    done: ({ name, frozen }) => `Snapshot ${name} is taken${frozen ? ", with its file systems frozen" : ""}`,
});
/** Describes an object that keeps deleted data in use, such as `clone test`. */
export const holderText = ({ type, name }) => `${type.replace("-", " ")} ${name}`;
/** Returns the notification of a permanent deletion. It names what keeps the space in use. */
export const freedNote = (what, { held_by }) => held_by.length ? _jsxs(_Fragment, { children: [what, ", but its space is ", _jsx("a", { href: "/bin", children: "held" }), " by ", held_by.length === 1 ? holderText(held_by[0]) : count(held_by.length, "object")] }) : what;
/** Returns the consent that is needed to leave out some disks of a VM's snapshot. */
const leaveOut = (disks) => disks.length ? [{ name: "partial", label: `Leave out what was detached or deleted since: ${disks.join(", ")}`, kind: "check", required: true }] : [];
const clone = (of, snapshot, missing = []) => openDialog({
    title: snapshot ? `Clone snapshot ${snapshot} of ${of.name}` : `Clone ${of.name}`,
    about: `The clone shares all blocks with its origin until it writes them.${of.type === "vm" ? " It is stopped, and has new MAC addresses and a new UUID. If it has a TPM, that is new too, so an encrypted disk may need its recovery key." : ""}`,
    fields: [
        { name: "name", label: "Name of the clone", required: true },
        { name: "copies", label: "Copies", kind: "choice", fallback: "those of the origin, which is also the maximum", options: [["1", "1 – lost with its disk"], "2", "3", "4", "5"] },
        ...leaveOut(missing),
    ],
    verb: "Clone",
    request: ({ name, copies, partial }) => ["POST", `${pathOf(of)}/clone`, { name, snapshot, partial, copies: copies ? Number(copies) : undefined }],
    done: ({ warnings }, { name }) => {
        go(pageOf({ type: of.type, name: String(name) }));
        warn(warnings);
    },
});
function rollBack(of, snapshot) {
    const isRunning = of.type === "vm" && !!one("vm", of.name)?.host;
    const field = isRunning
        ? { name: "restart", label: "Stop the running VM as if its power were cut, and start it afterwards", kind: "check", required: true }
        : { name: "force", label: "Even if initiators are connected or a host does not answer; their caches are then wrong", kind: "check" };
    const added = snapshot.added?.length ? ` These disks are newer than the snapshot, and keep their data: ${snapshot.added.join(", ")}.` : "";
    openDialog({
        title: `Roll ${of.name} back to ${snapshot.name}?`,
        about: `The ${noun(of.type)} returns to its data from ${time(snapshot.created_ms)}. The current data is kept as a new snapshot.${added}${snapshot.doubtful ? " This snapshot may be inconsistent after a salvage or recovery." : ""}`,
        fields: [field, ...leaveOut([...snapshot.detached, ...snapshot.missing])], verb: "Roll back",
        request: (values) => ["POST", `${pathOf(of)}/snapshots/${objectSegment(snapshot)}/rollback`, values],
        done: ({ warnings }) => (warnings ? warn(warnings) : `Rolling ${of.name} back to ${snapshot.name}`),
    });
}
const deleteSnapshot = (of, snapshot) => openDialog({
    title: `Delete snapshot ${snapshot.name} of ${of.name}?`,
    about: `${snapshot.is_only_undo ? "Only this snapshot can undo the unfinished rollback or restore." : ""}${snapshot.clones.length ? " Its clones stay, and keep its space in use." : ""}${snapshot.kind === "backup" ? " The next backup then reads all data again." : ""}`,
    verb: "Delete",
    request: () => ["DELETE", `${pathOf(of)}/snapshots/${objectSegment(snapshot)}`],
    done: (deleted) => freedNote(`Snapshot ${snapshot.name} is deleted`, deleted),
});
export const snapshotActions = (of) => [
    { label: "Clone…", role: "admin", run: (snapshot) => clone(of, snapshot.name, snapshot.missing) },
    { label: "Roll back…", role: "admin", route: "POST /vms/{vm}/snapshots/{snapshot}/rollback", vm: () => nameOfVm(of), isDangerous: true, run: (snapshot) => rollBack(of, snapshot) },
    {
        label: "Delete…", role: "admin", route: "DELETE /vms/{vm}/snapshots/{snapshot}", vm: () => nameOfVm(of), isDangerous: true,
        fits: ({ kind }) => may("admin") || (kind !== "scheduled" && kind !== "backup"), run: (snapshot) => deleteSnapshot(of, snapshot),
    },
];
async function scheduleSnapshots(of) {
    const shown = await callApi("GET", pathOf(of));
    const { schedule } = await callApi("GET", `${pathOf(of)}/snapshots`);
    openDialog({
        title: `Schedule snapshots of ${of.name}`, about: "A scheduled snapshot is deleted when no rule keeps it. A lack of space deletes snapshots only in a pool whose early deletion is turned on.",
        fields: scheduleFields(schedule), verb: "Save",
        request: (values) => ["PUT", `${pathOf(of)}/snapshot-schedule`, readSchedule(values), shown],
    });
}
async function backUp(of) {
    const [targets, statuses] = await Promise.all([allPages("/backup-targets"), allPages("/backups")]);
    if (!targets.length)
        throw new Refused(0, "There is no backup target", "an admin can add one on the Backups page");
    const current = backupStatusesOf(statuses, of).find(({ policies }) => policies.length);
    const target = { name: "target", label: "Target", kind: "choice", options: targets.map(({ name }) => name), value: current?.target ?? targets[0].name };
    openDialog({
        title: `Back up ${of.name}`, about: "Only the changes since the last backup are read. This backup stays until you delete it.",
        fields: [target], verb: "Back up",
        request: ({ target }) => ["POST", `${targetPath(targets.find(({ name }) => name === target))}/backups`, { name: fullName(of) }],
    });
}
export const unscheduleSnapshots = {
    label: "Remove schedule…", role: "admin", isDangerous: true,
    run: (of) => openDialog({
        title: `End the scheduled snapshots of ${of.name}?`, verb: "Remove schedule",
        request: () => ["DELETE", `${pathOf(of)}/snapshot-schedule`],
    }),
};
const setCopies = (of, current) => openDialog({
    title: `Change the copies of ${of.name}`,
    about: `Each copy is on another host. The ${noun(of.type)} stays in use while new copies are built. The origins of a clone get as many copies as the clone.`,
    fields: [
        { name: "copies", label: "Copies", kind: "choice", value: String(current), options: [["1", "1 – lost with its disk"], "2", "3", "4", "5"] },
        { name: "lower", label: "Even if that means fewer copies than now", kind: "check" },
    ],
    verb: "Change",
    request: ({ copies, lower }) => ["PUT", `${pathOf(of)}/copies`, { copies: Number(copies), lower }],
    done: ({ volumes }) => (volumes.length ? `Changing the copies of ${volumes.join(", ")}` : "The number of copies is unchanged"),
});
/** Returns the actions for the backups of a volume, a VM or an image. */
export const backupActions = (type, fits) => [
    { label: "Back up now…", role: "operator", route: "POST /backup-targets/{target}/backups", vm: ({ name }) => nameOfVm({ type, name }), part: "backups", fits, run: ({ name, id }) => void backUp({ type, name, id }).catch(showError) },
    {
        label: "Restore from a backup…", menu: "Protect", role: "admin", route: "POST /backup-targets/{target}/backups/{backup}/restore", vm: ({ name }) => nameOfVm({ type, name }), fits,
        run: ({ name, id }) => go(`${pageOf({ type, name, id })}?tab=backups`),
    },
    { label: "Add backup policy…", role: "admin", part: "backups", fits, run: ({ name }) => addPolicyFor({ [`${type}s`]: [name] }) },
];
/** Returns the actions that protect the data of a volume or a VM. */
export const protections = (type, fits) => [
    { label: "Take snapshot…", role: "operator", route: "POST /vms/{vm}/snapshots", vm: ({ name }) => nameOfVm({ type, name }), part: "snapshots", fits, run: ({ name, id }) => takeSnapshot({ type, name, id }) },
    { label: "Schedule snapshots…", role: "admin", part: "snapshots", fits, run: ({ name, id }) => void scheduleSnapshots({ type, name, id }).catch(showError) },
    { label: "Clone…", role: "admin", fits, run: ({ name, id }) => clone({ type, name, id }) },
    { label: "Change copies…", menu: "Protect", role: "admin", fits, run: ({ name, id }) => setCopies({ type, name, id }, one("volume", type === "vm" ? one("vm", name)?.disks[0]?.volume ?? "" : name)?.copies) },
    ...backupActions(type, fits),
];
const failedHosts = (failed) => Object.entries(failed).map(([host, reason]) => `Host ${host} could not open the target: ${reason}. `).join("");
/** Returns the notification `done`, or shows the hosts that could not open a target. */
function unlessHostsFailed(done, failed) {
    if (!failedHosts(failed))
        return done;
    openDialog({ title: "Backups will fail on some hosts", about: `${done}. ${failedHosts(failed)}`, verb: "Done", act: async () => done });
}
const targetOptions = (target) => [
    { name: "append_only", label: "Append-only", kind: "check", value: target?.append_only, hint: "the cluster deletes nothing; another computer prunes" },
    { name: "bytes_per_second", label: "Bandwidth", kind: "size", value: target?.bytes_per_second ? `${Math.round(target.bytes_per_second / 1024)}K` : "", isRare: !target?.bytes_per_second, hint: "per second for each job, like 20M; empty for no limit" },
    { name: "check_bytes", label: "Limit of the check", kind: "size", value: target?.check_bytes ? `${Math.ceil(target.check_bytes / 1024)}K` : "", isRare: !target?.check_bytes, hint: "data that the daily check may download, like 50G; empty for no limit" },
];
export const changeTarget = {
    label: "Change…", role: "admin",
    run: (target) => openDialog({
        title: `Change backup target ${target.name}`, about: "Empty credentials keep their values, unless the location changes.",
        fields: [
            { name: "location", label: "Location", value: target.location, required: true },
            ...(targetCreations.find(({ scheme }) => scheme === target.location.split(":")[0])?.credentials ?? []).map((field) => ({ ...field, required: false })),
            { name: "password", label: "Password of the repository", kind: "secret", isRare: true }, ...targetOptions(target),
        ],
        verb: "Save",
        request: ({ location, password, append_only, bytes_per_second = 0, check_bytes = 0, ...credentials }) => ["PATCH", targetPath(target), { location, password, append_only, bytes_per_second, check_bytes, credentials }, target],
        done: (changed) => unlessHostsFailed(`Backup target ${target.name} is saved`, changed.failed_hosts),
    }),
};
/** Shows the password of a target, and asks to confirm that it is stored. `warning` follows it. */
const showPassword = (target, password, warning = "") => openDialog({
    title: `Store the password of backup target ${target.name}`,
    about: (_jsxs(_Fragment, { children: [_jsx("b", { children: "Keep the password outside this cluster." }), " Nothing can be restored without it. An alarm stays until you confirm this.", _jsx("code", { class: "secret", children: password }), _jsx("a", { href: `data:text/plain,${encodeURIComponent(`${password}\n`)}`, download: `holdfast-${target.name}-password.txt`, children: "Download it as a file" }), ". ", warning] })),
    fields: [{ name: "stored", label: "The password is stored outside this cluster", kind: "check", required: true }],
    verb: "Confirm", dismiss: "Later",
    request: () => ["POST", `${targetPath(target)}/confirm-password`],
    done: () => `The password of backup target ${target.name} counts as stored`,
});
export const storePassword = {
    label: "Store password…", role: "admin", fits: ({ password_unconfirmed }) => Boolean(password_unconfirmed),
    run: (target) => void callApi("POST", `${targetPath(target)}/show-password`).then(({ password }) => showPassword(target, password), showError),
};
const forceField = { name: "force", label: "Even on this host's own file system, or if other hosts cannot open the folder", kind: "check", isRare: true };
/** Builds the action that adds a backup target. The names of `credentials` are the keys that the API expects. */
const addTarget = (label, about, hint, credentials = []) => ({
    type: "backup-target", scheme: hint.split(":")[0], credentials, label, role: "admin",
    run: () => openDialog({
        title: label.replace("…", ""), about,
        fields: [
            { name: "name", label: "Name", required: true, hint: "letters, digits and hyphens" },
            { name: "location", label: "Location", required: true, hint }, ...credentials,
            { name: "password", label: "Password of the repository", kind: "secret", hint: "leave empty to create a repository with a random password" },
            { name: "create", label: "Create a repository with this password", kind: "check", hint: "otherwise the repository must exist" },
            ...targetOptions(), { name: "chunk_bytes", label: "Chunk size", kind: "size", isRare: true, hint: "64K to 4M for a new repository", fallback: DEFAULTS.chunk_size },
            ...(hint.includes(":") ? [] : [forceField]),
        ],
        verb: "Add",
        request: ({ name, location, password, create, append_only, bytes_per_second, check_bytes, chunk_bytes, force, ...credentials }) => ["POST", "/backup-targets", { name, location, password, create, append_only, bytes_per_second, check_bytes, chunk_bytes, force, credentials }],
        done: (added, { password }) => {
            if (!added.password_unconfirmed)
                return unlessHostsFailed(`Backup target ${added.name} is added. Its repository was found, with ${count(added.backups, "backup")}`, added.failed_hosts);
            showPassword(added, added.password ?? String(password), failedHosts(added.failed_hosts));
        },
    }),
});
export const targetCreations = [
    addTarget("Add backup folder…", "Every host must reach the folder under the same path, so it must be a mounted share.", "like /mnt/backup/holdfast, below paths.allowed of holdfast.toml"),
    addTarget("Add S3 backup target…", "S3 needs rclone on every host.", "s3:https://HOST/BUCKET[/PATH]", [
        { name: "access-key", label: "Access key", required: true },
        { name: "secret-key", label: "Secret key", kind: "secret", required: true },
        { name: "region", label: "Region", isRare: true },
    ]),
    addTarget("Add REST backup target…", "An append-only REST server keeps backups safe from an intruder.", "rest:https://HOST[:PORT][/PATH]", [
        { name: "rest-user", label: "User" },
        { name: "rest-password", label: "Password of the user", kind: "secret" },
    ]),
    addTarget("Add SFTP backup target…", "SFTP needs rclone on every host.", "sftp:USER@HOST[:PORT]:/PATH", [
        { name: "key-file", label: "Private key", required: true, hint: "the path of a file in /etc/holdfast on every host" },
        { name: "known-hosts-file", label: "Public key of the server", required: true, hint: "the path of a file from ssh-keyscan in /etc/holdfast on every host" },
    ]),
];
