import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The backups page: the stored backups, the state of the schedules, and the targets.
import { coverage, planText, policyActions, verifiedText } from "../actions/policies.js";
import { changeTarget, noun, pageOf, storePassword, targetPath } from "../actions/protection.js";
import { LastBoot, rehearsalActions, rehearsalText } from "../actions/rehearsals.js";
import { scheduleText } from "../actions/schedule.js";
import { siteActions } from "../actions/site-restore.js";
import { ActionButtons, Creations } from "../shared/action.js";
import { useList } from "../shared/answer.js";
import { openDialog } from "../shared/dialog.js";
import { bytes, span, time } from "../shared/format.js";
import { Attempt, Paused, State, Tabs, Text } from "../shared/parts.js";
import { param } from "../shared/place.js";
import { lastTaskEnd, may } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { BackupFiles } from "./backup-files.js";
import { StoredBackups } from "./stored-backups.js";
export function Backups() {
    const tabs = ["backups", "status", "rehearsals", ...(may("viewer") ? ["policies", "targets"] : [])];
    const tab = tabs.includes(param("tab")) ? param("tab") : "backups";
    if (param("files"))
        return _jsx(BackupFiles, {});
    return (_jsxs(_Fragment, { children: [_jsx(Tabs, { page: "/backups", label: "Backups", tabs: tabs, current: tab }), tab === "backups" ? _jsx(StoredBackups, {}) : tab === "status" ? _jsx(Statuses, {}) : tab === "rehearsals" ? _jsx(Rehearsals, {}) : tab === "policies" ? _jsx(Policies, {}) : _jsx(Targets, {})] }));
}
function Policies() {
    const policies = useList("/backup-policies");
    return (_jsx(Table, { title: "Backup policies", rows: policies.is ?? [], id: (policy) => policy.name, sort: "policy", tools: _jsx(Creations, { of: "backup-policy" }), texts: true, empty: policies.is ? "No policies yet. A policy backs up many VMs, volumes and images regularly." : _jsx(Text, { of: policies.wrong?.message ?? "Loading…" }), act: (policy) => _jsx(ActionButtons, { of: policyActions, it: policy, name: policy.name }), columns: [
            { title: "Policy", by: (policy) => policy.name },
            { title: "Covers", by: coverage },
            { title: "Target", by: (policy) => policy.target, wide: true },
            { title: "Schedule", by: (policy) => scheduleText(policy.schedule), wide: true },
            { title: "Rehearsal", by: (policy) => rehearsalText(policy.rehearse), wide: true },
        ] }));
}
function Statuses() {
    const statuses = useList("/backups", lastTaskEnd.value);
    return (_jsx(Table, { title: "Backup status", rows: statuses.is ?? [], id: (status) => `${status.type} ${status.name} ${status.target}`, sort: "name", texts: true, empty: statuses.is ? "Nothing is backed up. Add a policy." : _jsx(Text, { of: statuses.wrong?.message ?? "Loading…" }), columns: [
            { title: "Name", by: (status) => status.name, show: (status) => _jsx("a", { href: pageOf(status), children: status.name }) },
            { title: "Type", by: (status) => noun(status.type), pick: true, wide: true },
            { title: "Target", by: (status) => status.target ?? "none", pick: true, wide: true },
            { title: "Verified backup", by: (status) => status.verified_age_seconds ?? Number.MAX_SAFE_INTEGER, show: verifiedText },
            { title: "Policy", by: planText, show: (status) => (!status.policies.length && !status.excepted ? _jsx(State, { of: "warning", children: "none" }) : planText(status)), wide: true },
            { title: "Target checked", by: (status) => status.target_check?.ended_ms ?? 0, show: (status) => _jsx(Attempt, { of: status.target_check }), wide: true },
            { title: "Last backup", by: (status) => status.last_ms ?? 0, show: ({ last_ms }) => (last_ms ? time(last_ms) : "none"), right: true, wide: true },
            { title: "Next backup", by: (status) => status.next_ms ?? 0, show: ({ next_ms }) => next_ms && time(next_ms), right: true, wide: true },
            { title: "Last attempt", by: ({ attempt }) => attempt?.error ?? "", show: ({ attempt, damage }) => _jsxs(_Fragment, { children: [_jsx(Attempt, { of: attempt }), _jsx(Paused, { by: damage })] }) },
        ] }));
}
function Rehearsals() {
    const statuses = useList("/backups", lastTaskEnd.value);
    const seconds = ({ rehearsals }) => (rehearsals?.last ? rehearsals.last.restore_seconds + rehearsals.last.boot_seconds : 0);
    return (_jsx(Table, { title: "Rehearsals", rows: statuses.is?.filter(({ type, target }) => type === "vm" && target) ?? [], id: (status) => `${status.name} ${status.target}`, sort: "name", texts: true, empty: statuses.is ? "No VM is backed up. A rehearsal boots a temporary copy of a VM from its last backup." : _jsx(Text, { of: statuses.wrong?.message ?? "Loading…" }), act: (status) => _jsx(ActionButtons, { of: rehearsalActions, it: status, name: status.name }), columns: [
            { title: "Name", by: (status) => status.name, show: (status) => _jsx("a", { href: pageOf(status), children: status.name }) },
            { title: "Target", by: (status) => status.target ?? "", pick: true, wide: true },
            { title: "Last rehearsal", by: ({ rehearsals }) => rehearsals?.last?.ended_ms ?? 0, show: (status) => _jsx(LastBoot, { of: status }) },
            { title: "Duration", by: seconds, show: (status) => status.rehearsals?.last && span(seconds(status) * 1000), right: true, wide: true },
        ] }));
}
const targetActions = [
    storePassword,
    { label: "Verify", role: "operator", order: (target) => ["POST", `${targetPath(target)}/verify`, `Checking the backups in ${target.name}`, {}] },
    { label: "Verify all data", role: "operator", order: (target) => ["POST", `${targetPath(target)}/check`, `Reading all data in ${target.name}`] },
    changeTarget,
    ...siteActions,
    {
        label: "Prune…", role: "admin", fits: ({ append_only, damage }) => !append_only && !damage,
        run: (target) => openDialog({
            title: `Prune ${target.name}`, about: "Pruning applies the retention, and frees the space of deleted backups within two days.",
            fields: [{ name: "now", label: "Free the space at once", kind: "check", hint: "interrupted backups lose their progress" }],
            verb: "Prune",
            request: (values) => ["POST", `${targetPath(target)}/prune`, values],
            done: () => `Pruning ${target.name}`,
        }),
    },
    {
        label: "Give up vanished backups…", role: "admin", isDangerous: true, fits: ({ damage }) => Boolean(damage),
        run: (target) => openDialog({
            title: `Give up the backups that have vanished from ${target.name}?`,
            about: "A verification of all data can then pass without them, and pruning deletes their data. If you have a copy of their files, put it back instead.",
            verb: "Give up",
            request: () => ["DELETE", `${targetPath(target)}/vanished`],
        }),
    },
    {
        label: "Remove…", role: "admin", isDangerous: true,
        run: (target) => openDialog({
            title: `Remove backup target ${target.name}?`, about: "Its repository stays.",
            verb: "Remove",
            request: () => ["DELETE", targetPath(target)],
            done: () => `Backup target ${target.name} is removed`,
        }),
    },
];
function Targets() {
    const targets = useList("/backup-targets", lastTaskEnd.value);
    return (_jsx(Table, { title: "Backup targets", rows: targets.is ?? [], id: (target) => target.name, sort: "target", tools: _jsx(Creations, { of: "backup-target" }), texts: true, empty: targets.is ? "No targets yet. A target is a place outside the cluster that stores backups." : _jsx(Text, { of: targets.wrong?.message ?? "Loading…" }), act: (target) => _jsx(ActionButtons, { of: targetActions, it: target, name: target.name }), columns: [
            { title: "Target", by: (target) => target.name, show: ({ name, password_unconfirmed }) => _jsxs(_Fragment, { children: [name, password_unconfirmed && _jsx("div", { children: _jsx(State, { of: "warning", children: "password not stored yet" }) })] }) },
            { title: "Location", by: (target) => target.location, wide: true },
            { title: "Used", by: (target) => target.used_bytes ?? 0, show: ({ used_bytes }) => used_bytes != null && bytes(used_bytes), right: true, wide: true },
            { title: "Last verification", by: (target) => target.verified?.ended_ms ?? 0, show: (target) => _jsxs(_Fragment, { children: [_jsx(Attempt, { of: target.verified }), _jsx(Paused, { by: target.damage })] }) },
            { title: "Cluster described", by: (target) => target.described?.ended_ms ?? 0, show: (target) => _jsx(Attempt, { of: target.described }), wide: true },
            { title: "Last pruning", by: (target) => target.pruned?.ended_ms ?? 0, show: (target) => (target.append_only ? "append-only" : _jsx(Attempt, { of: target.pruned })), wide: true },
        ] }));
}
