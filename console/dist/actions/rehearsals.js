import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { useAnswer } from "../shared/answer.js";
import { objectPath } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { span, time } from "../shared/format.js";
import { State, Text } from "../shared/parts.js";
import { nameOfVm } from "../shared/rights.js";
import { DEFAULTS } from "../shared/rules.js";
import { one } from "../shared/store.js";
import { interval } from "./schedule.js";
const INTERVALS = [1, 7, 30].map((days) => days * 86400);
const pathOf = ({ name, target }) => `${objectPath("backups", one("vm", name) ?? { name })}/rehearsals/${encodeURIComponent(target)}`;
export const rehearsalText = (plan) => (plan ? interval(plan.every_seconds) : "never");
export function rehearsalFields(plan) {
    const intervals = [...new Set([...INTERVALS, ...(plan ? [plan.every_seconds] : [])])].sort((a, b) => a - b);
    return [
        {
            name: "rehearse", label: "Rehearse", kind: "choice", value: String(plan?.every_seconds ?? ""), hint: "boots each VM from its backup",
            options: [["", "never"], ...intervals.map((seconds) => [String(seconds), interval(seconds)])],
        },
        { name: "wait_seconds", label: "Seconds to boot", kind: "number", value: plan?.wait_seconds ?? undefined, fallback: DEFAULTS.boot_time },
    ];
}
const Verdict = ({ of: { error, confirmed, ended_ms } }) => (_jsxs(State, { of: error ? "failed" : confirmed ? "done" : "unknown", children: [error ? "failed" : confirmed ? "booted" : "unconfirmed", " ", time(ended_ms)] }));
/** Shows when a VM last booted from its backup, and what went wrong since. */
export function LastBoot({ of: { rehearsals } }) {
    const { planned, last, passed, postponed } = rehearsals ?? {};
    return (_jsxs("div", { children: [last ? _jsx(Verdict, { of: last }) : _jsx("span", { class: "dim", children: planned ? "none yet" : "not rehearsed" }), last?.error && _jsxs(_Fragment, { children: [_jsx("p", { children: _jsx(Text, { of: last.error }) }), passed && _jsx(Verdict, { of: passed })] }), postponed && _jsxs("p", { class: "dim", children: ["The last attempt did not finish: ", _jsx(Text, { of: postponed })] })] }));
}
function Screen({ path, last }) {
    const { is, wrong } = useAnswer(`${path}/screen`);
    const ran = span(last.boot_seconds * 1000);
    return (_jsxs(_Fragment, { children: ["The backup from ", time(last.backup_ms), " was restored in ", span(last.restore_seconds * 1000), ".", " ", last.error ? `The boot failed: ${last.error}.` : last.confirmed ? `Its guest agent answered after ${ran}.` : `It began to load a system and ran for ${ran}, but no guest agent confirms the boot.`, " ", is ? _jsx("img", { class: "picture", src: `data:image/png;base64,${is.base64}`, alt: "The guest's screen at the end of the rehearsal" }) : _jsx(Text, { of: wrong?.message ?? "Loading…" })] }));
}
const startedText = ({ name }) => `Rehearsing the backup of ${name}`;
export const rehearsalActions = [
    {
        label: "Show screen", role: "operator", route: "GET /backups/{name}/rehearsals/{target}/screen", vm: nameOfVm, fits: ({ rehearsals }) => !!rehearsals?.last?.has_screen,
        run: (status) => {
            const path = pathOf(status);
            openDialog({
                title: `Last rehearsal of ${status.name}`, about: _jsx(Screen, { path: path, last: status.rehearsals.last }), dismiss: "Close", verb: "Rehearse again",
                request: () => ["POST", path, {}], done: () => startedText(status),
            });
        },
    },
    { label: "Rehearse", role: "operator", route: "POST /backups/{name}/rehearsals/{target}", vm: nameOfVm, fits: ({ type, last_ms }) => type === "vm" && !!last_ms, order: (status) => ["POST", pathOf(status), startedText(status), {}] },
];
