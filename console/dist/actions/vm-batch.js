import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// Tags, migrates, snapshots or backs up the selected VMs. The host queues the work, so it goes on without this page.
import { useEffect, useState } from "preact/hooks";
import { Button } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { Refused, allPages, callApi, identity } from "../shared/api.js";
import { note, openDialog, showError } from "../shared/dialog.js";
import { count, now, splitNames } from "../shared/format.js";
import { tagsField } from "../shared/names.js";
import { State, Text } from "../shared/parts.js";
import { permits } from "../shared/rights.js";
import { hostChoices } from "./shared.js";
const nameOf = (vm) => vm.name;
const isComplete = (vm) => vm.state !== "creating" && vm.state !== "unfinished";
const tagsOf = (vms) => [...new Set(vms.flatMap((vm) => vm.tags ?? []))].sort();
function tagForm(vms) {
    const present = tagsOf(vms);
    return {
        about: "Backup policies, rules and roles can select VMs by tag. A VM that would lose backups keeps its tags.",
        fields: [
            { ...tagsField(), name: "add", label: "Add tags" },
            ...(present.length ? [{ name: "remove", label: "Remove tags", kind: "several", options: present }] : []),
        ],
        work: (values) => {
            const tag = { add: splitNames(values.add), remove: splitNames(values.remove) };
            if (!tag.add.length && !tag.remove.length)
                throw new Refused(0, "Name a tag to add or to remove", "", "add");
            return { tag };
        },
    };
}
async function backupForm() {
    const targets = (await allPages("/backup-targets")).map(({ name }) => name);
    if (!targets.length)
        throw new Refused(0, "There is no backup target", "an admin can add one on the Backups page");
    return {
        about: "Two backups run at a time. They stay until you delete them.",
        fields: [{ name: "target", label: "Target", kind: "choice", options: targets }],
        work: ({ target }) => ({ backup: { target: String(target) } }),
    };
}
const ACTIONS = [
    { verb: "Tag", role: "admin", fits: () => true, form: tagForm },
    {
        verb: "Migrate", role: "operator", route: "POST /vm-batch", vm: nameOf, fits: (vm) => vm.state === "running" && !vm.migration_target,
        form: () => ({
            about: "The VMs move one after the other while they run.",
            fields: [{ name: "host", label: "To", kind: "choice", options: [["", "the best other host for each"], ...hostChoices()] }],
            work: (migrate) => ({ migrate }),
        }),
    },
    {
        verb: "Snapshot", role: "operator", route: "POST /vm-batch", vm: nameOf, fits: isComplete,
        form: () => ({
            about: "The snapshots are taken one after the other, and not at the same instant.",
            fields: [{ name: "name", label: "Name", hint: "defaults to the current time" }, { name: "description", label: "Description" }],
            work: (snapshot) => ({ snapshot }),
        }),
    },
    { verb: "Back up", role: "operator", route: "POST /vm-batch", vm: nameOf, fits: isComplete, form: backupForm },
];
/** Number of VMs that a dialog names. */
const NAMED = 20;
async function ask({ verb, form }, vms) {
    const { about, fields, work } = await form(vms);
    const names = vms.slice(0, NAMED).map(nameOf).join(", ") + (vms.length > NAMED ? ` and ${vms.length - NAMED} more` : "");
    openDialog({
        title: `${verb} ${count(vms.length, "VM")}`, about: `${names}. ${about}`, fields, verb,
        act: async (values) => void (await callApi("POST", "/vm-batch", { names: vms.map(identity), work: work(values) })),
    });
}
/** Buttons that queue work for those of the selected VMs that it fits. */
export const BatchButtons = ({ them }) => (_jsx(_Fragment, { children: ACTIONS.map((action) => {
        const fitting = them.filter((vm) => permits(action, vm) && action.fits(vm));
        const run = () => void ask(action, fitting).catch(showError);
        return fitting.length > 0 && _jsx(Button, { label: `${action.verb} ${fitting.length}…`, run: run }, action.verb);
    }) }));
const POLL_MS = 2000;
const hasEnded = ({ waiting, active }) => waiting + active.length === 0;
const titleOf = (work) => ("tag" in work ? "Tags" : "migrate" in work ? "Migrations" : "snapshot" in work ? "Snapshots" : "Backups");
/** Fetches the user's batch, and does so at intervals while it runs. */
function useBatch() {
    const [isRunning, setRunning] = useState(false);
    const answer = useAnswer("/vm-batch", isRunning && Math.floor(now.value / POLL_MS)).is;
    const batch = answer?.batch;
    useEffect(() => {
        // A request that fails says nothing about the batch.
        if (!answer)
            return;
        if (isRunning && !batch)
            note("The host no longer knows the queued work, as after a restart. Check which VMs it has not reached.", "critical");
        setRunning(!!batch && !hasEnded(batch));
    }, [answer]);
    return batch;
}
/** Shows the progress of the user's batch, and the reason for each VM that has failed. It stays until the user closes it. */
export function BatchProgress() {
    const batch = useBatch();
    if (!batch)
        return null;
    const { work, waiting, active, done, cancelled, failures, warnings } = batch;
    const total = waiting + active.length + done + cancelled + failures.length;
    const counts = [`${done} of ${count(total, "VM")} done`, failures.length && `${failures.length} failed`, cancelled && `${cancelled} cancelled`];
    const tone = !hasEnded(batch) ? "busy" : failures.length ? "critical" : cancelled ? "off" : "ok";
    const end = () => void callApi("DELETE", "/vm-batch").catch(showError);
    return (_jsxs("div", { class: "batch", children: [_jsxs("header", { children: [_jsx("span", { role: "status", children: _jsxs(State, { of: tone, tone: tone, children: [titleOf(work), ": ", counts.filter(Boolean).join(", ")] }) }), active.length > 0 && _jsxs("small", { children: ["now ", active.join(", ")] }), waiting > 0 && _jsx(Button, { label: "Cancel the rest", run: end }), hasEnded(batch) && _jsx("button", { onClick: end, children: "Close" })] }), failures.length + warnings.length > 0 && (_jsxs("ul", { tabIndex: 0, "aria-label": "Failures and warnings", children: [failures.map(({ vm, error, hint }) => (_jsxs("li", { children: [_jsx("a", { href: `/vms/${vm}`, children: vm }), ": ", _jsx(Text, { of: error }), hint && _jsxs("span", { class: "dim", children: [" \u2013 ", _jsx(Text, { of: hint })] })] }, vm))), [...new Set(warnings)].map((warning) => _jsx("li", { class: "reason", children: _jsx(Text, { of: warning }) }, warning))] }))] }));
}
