import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { changePolicy, planText, verifiedText } from "../actions/policies.js";
import { backupStatusesOf, pathOf, snapshotActions, unscheduleSnapshots } from "../actions/protection.js";
import { LastBoot, rehearsalActions } from "../actions/rehearsals.js";
import { scheduleText } from "../actions/schedule.js";
import { ActionButtons } from "../shared/action.js";
import { useAnswer, useList } from "../shared/answer.js";
import { bytes, count, minute, time } from "../shared/format.js";
import { Attempt, Facts, Paused, Section, State, Text } from "../shared/parts.js";
import { all, lastTaskEnd, one, may } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { StoredBackups } from "./stored-backups.js";
/** Shows a clone's origin, which is `VOLUME` or `VOLUME@SNAPSHOT`. Names an image, or links to the volume if it still exists. */
export function Origin({ of }) {
    const [volume = "", snapshot] = of.split("@");
    const image = all("image").find((image) => image.volume === volume);
    if (image)
        return _jsxs(_Fragment, { children: ["image ", image.name] });
    return _jsxs(_Fragment, { children: [snapshot && `snapshot ${snapshot} of `, one("volume", volume) ? _jsx("a", { href: `/volumes/${volume}`, children: volume }) : volume] });
}
const notes = ({ frozen, clones, detached, missing }) => [frozen && "file systems frozen", clones.length && `origin of ${clones.length === 1 ? clones[0] : count(clones.length, "clone")}`,
    detached.length && `includes detached ${detached.join(" and ")}`, missing.length && `lacks ${missing.join(" and ")}`].filter(Boolean).join(", ");
export function Snapshots({ of, volumes, tools }) {
    // Also reload each minute: a schedule that replaces a snapshot leaves the count as it is.
    const again = [volumes.map((name) => one("volume", name)?.snapshots), lastTaskEnd.value, minute.value];
    const list = useAnswer(`${pathOf(of)}/snapshots`, again);
    const { items = [], schedule } = list.is ?? {};
    // Fetch the sizes separately and less often, because counting them reads the metadata of every segment.
    const sized = useAnswer(items.length ? `${pathOf(of)}/snapshots?sizes=true` : undefined, items.map(({ name }) => name));
    const usage = new Map(sized.is?.items.map(({ name, usage }) => [name, usage]));
    const size = (title, part) => ({
        title, by: ({ name }) => usage.get(name)?.[part] ?? 0, right: true, wide: true,
        show: ({ name }) => (usage.get(name) ? bytes(usage.get(name)[part]) : _jsx("span", { class: "dim", children: "\u2013" })),
    });
    return (_jsxs(Section, { title: "Snapshots", tools: _jsxs(_Fragment, { children: [tools, schedule && _jsx(ActionButtons, { of: [unscheduleSnapshots], it: of })] }), children: [schedule && _jsxs("p", { children: ["Scheduled ", scheduleText(schedule), "."] }), _jsx(Table, { rows: [...items].reverse(), id: (snapshot) => snapshot.name, empty: list.is ? "No snapshots." : _jsx(Text, { of: list.wrong?.message ?? "Loading…" }), act: (snapshot) => _jsx(ActionButtons, { of: snapshotActions(of), it: snapshot, name: snapshot.name }), columns: [
                    { title: "Snapshot", by: (snapshot) => snapshot.name, show: ({ name, doubtful }) => _jsxs(_Fragment, { children: [name, " ", doubtful && _jsx(State, { of: "warning", children: "may be inconsistent" })] }) },
                    { title: "Description", by: (snapshot) => snapshot.description ?? "", wide: true, rare: true },
                    { title: "Kind", by: (snapshot) => snapshot.kind, wide: true },
                    { title: "Created", by: (snapshot) => snapshot.created_ms, show: (snapshot) => time(snapshot.created_ms), right: true },
                    size("Exclusive", "exclusive"), size("Total", "total"),
                    { title: "Notes", by: notes, wide: true, rare: true },
                ] })] }));
}
export function BackupSummary({ of, tools }) {
    const statuses = useList(`/backups?type=${of.type}&name=${encodeURIComponent(of.name)}`, lastTaskEnd.value);
    const targets = backupStatusesOf(statuses.is ?? [], of).filter(({ target }) => target);
    const policies = useList(may("viewer") ? "/backup-policies" : undefined);
    const policiesOf = (status) => policies.is?.filter(({ name }) => status.policies.includes(name)) ?? [];
    const schedules = (status) => policiesOf(status).map(({ name, schedule }) => `${name} (${scheduleText(schedule)})`).join(", ");
    return (_jsxs(_Fragment, { children: [_jsx(Section, { title: "Backups", tools: tools, children: _jsx(StoredBackups, { of: of }) }), targets.map((it) => (_jsxs(Section, { title: `Target ${it.target}`, tools: _jsx(ActionButtons, { of: [...rehearsalActions, ...policiesOf(it).map(changePolicy)], it: it }), children: [_jsx(Paused, { by: it.damage }), _jsx(Facts, { of: [
                            ["Policy", schedules(it) || planText(it)], ["Verified backup", verifiedText(it)], ["Last backup", it.last_ms ? time(it.last_ms) : "none"],
                            ["Last attempt", it.attempt && _jsx(Attempt, { of: it.attempt })], ["Next backup", it.next_ms && time(it.next_ms)],
                            ["Last rehearsal", it.type === "vm" ? _jsx(LastBoot, { of: it }) : undefined],
                        ] })] }, it.target))), statuses.wrong && _jsx("p", { class: "empty", children: _jsx(Text, { of: statuses.wrong.message }) })] }));
}
