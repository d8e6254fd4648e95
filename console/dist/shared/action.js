import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The type of an action, and the buttons and menus that offer actions. The actions themselves are in `actions/`.
import { signal } from "@preact/signals";
import { callApi, identity } from "./api.js";
import { showError, note, openDialog, warn } from "./dialog.js";
import { count } from "./format.js";
import { Icon } from "./icons.js";
import { Text, outcome } from "./parts.js";
import { permits } from "./rights.js";
import { all, readOnlyReason } from "./store.js";
export function startAction({ run, order, warnings }, it) {
    if (!order)
        return run?.(it);
    const [method, path, said, body] = order(it);
    const report = (answer) => {
        const found = warnings?.(answer) ?? [];
        if (found.length)
            warn(found);
        else
            note(said);
    };
    void callApi(method, path, body).then(report, showError);
}
/** All actions. The entry point loads them after the first view. */
export const registry = signal(undefined);
const actionsOn = (type) => (registry.value?.actions[type] ?? []);
export const creations = () => registry.value?.creations;
const applies = (action, it) => permits(action, it) && (action.fits?.(it) ?? true);
const allowed = (them, it) => them.filter((action) => applies(action, it));
/** Returns the actions that apply to the object and that the user's role allows. */
export const offered = (type, it) => allowed(actionsOn(type), it);
/** The palette's scope: everything or one object. Undefined while it is closed. */
export const palette = signal(undefined);
export const doable = (allowed, it, name) => readOnlyReason.value ? [] : allowed.map((action) => ({ icon: "more", text: name + action.label, isDangerous: action.isDangerous, run: () => startAction(action, it) }));
/** Opens the palette with only the given actions on one object. The dangerous ones come last. */
function openMenu(allowed, it, name) {
    const items = doable(allowed, it, "").sort((a, b) => Number(!!a.isDangerous) - Number(!!b.isDangerous));
    palette.value = { name, items };
}
export const Button = ({ label, isDangerous, run }) => (_jsx("button", { class: isDangerous ? "risky" : "", disabled: !!readOnlyReason.value, title: readOnlyReason.value && `Unavailable: ${readOnlyReason.value}`, onClick: run, children: label }));
const MenuButton = ({ of, it, name }) => of.length > 0 && (_jsx("button", { class: "bare", "aria-label": `Actions for ${name}`, onClick: () => openMenu(of, it, name), children: _jsx(Icon, { of: "more" }) }));
/** Number of buttons that fit into a table row. */
const ROW_BUTTONS = 3;
/** Buttons for the allowed ones of the given actions. With a `name`, a menu offers them all where they do not fit. */
export function ActionButtons({ of, it, name }) {
    const offers = allowed(of, it);
    const isCrowded = name !== undefined && offers.length > ROW_BUTTONS;
    return (_jsxs(_Fragment, { children: [_jsxs("span", { class: name ? "buttons wide" : "buttons", children: [(isCrowded ? offers.slice(0, ROW_BUTTONS - 1).filter((action) => !action.isDangerous) : offers).map((action) => _jsx(Button, { ...action, run: () => startAction(action, it) }, action.label)), isCrowded && _jsx(MenuButton, { of: offers, it: it, name: name })] }), name && _jsx("span", { class: "narrow", children: _jsx(MenuButton, { of: offers, it: it, name: name }) })] }));
}
export const Buttons = ({ of, it, part }) => (_jsx(ActionButtons, { of: offered(of, it).filter((action) => action.part === part), it: it }));
/** Action menu for a table row, which has no space for buttons. */
export const ActionMenu = ({ of, it, name }) => (_jsx(MenuButton, { of: offered(of, it), it: it, name: name }));
const NAMED = 20;
const listed = (names) => names.slice(0, NAMED).join(", ") + (names.length > NAMED ? ` and ${names.length - NAMED} more` : "");
/** Builds a dialog that applies an action to each object in turn. A failure is reported and does not stop the rest. */
const bulkDialog = (action, them, name) => ({
    title: `${action.label}: ${them.length}?`, about: listed(them.map(name)), verb: action.label,
    act: async (_, isOpen) => {
        const wrong = [];
        for (const [at, it] of them.entries()) {
            if (!isOpen())
                return note(`${action.label}: cancelled after ${at} of ${them.length}`, "critical");
            const [method, path, , body] = action.order(it);
            await callApi(method, path, body).catch(({ message }) => wrong.push(`${name(it)}: ${message}`));
        }
        if (wrong.length)
            note(_jsx(Text, { of: `${action.label}: ${wrong.length} of ${them.length} failed. ${wrong.slice(0, 3).join("; ")}` }), "critical");
        else
            return `${action.label}: all ${them.length}`;
    },
});
/** Buttons that apply an action to all listed objects. */
export const BulkActions = ({ of, them, name }) => (_jsx(_Fragment, { children: actionsOn(of).map((action) => {
        const fitting = action.order && !action.isHeavy ? them.filter((it) => applies(action, it)) : [];
        const label = `${action.label}: all ${fitting.length}`;
        return fitting.length > 1 && _jsx(Button, { label: label, run: () => openDialog(bulkDialog(action, fitting, name)) }, action.label);
    }) }));
/** Returns the warnings of a start or a restart, after the reason why the VM waits or a request was cancelled or skipped. */
export const obstacles = ({ name, state, reason, starts_on, warnings = [] }, action = "start") => {
    const isHindered = action === "start" ? starts_on == null : action === "restart" && state !== "restarting";
    return reason && isHindered ? [`${name}: ${reason}.`, ...warnings] : warnings;
};
/** Buttons that apply an action to those of the selected VMs that it fits. The server gets them all in one request. */
export const SelectedVms = ({ them }) => (_jsxs(_Fragment, { children: [_jsxs("small", { children: [them.length, " selected"] }), actionsOn("vm").filter(({ bulk }) => bulk).map((action) => {
            const { label, bulk, isDangerous } = action;
            const verb = label.replace("…", "");
            const fitting = them.filter((vm) => applies(action, vm));
            const names = fitting.map((vm) => vm.name);
            const vms = count(names.length, "VM");
            const run = () => openDialog({
                title: `${verb} ${vms}?`, about: listed(names), verb,
                request: () => ["POST", "/vm-actions", { action: bulk, names: fitting.map(identity) }],
                done: ({ items, warnings = [] }) => {
                    const found = [...warnings, ...items.flatMap((vm) => obstacles(vm, bulk))];
                    return found.length ? warn(found) : `The cluster will ${verb.toLowerCase()} ${vms}`;
                },
            });
            return names.length > 0 && _jsx(Button, { label: `${verb} ${names.length}…`, isDangerous: isDangerous, run: run }, label);
        })] }));
/** Returns the allowed actions of a group that needs no object. */
export const offeredCreations = (of) => allowed(creations()?.filter((action) => action.type === of) ?? [], undefined);
export const Creations = ({ of }) => (_jsx(_Fragment, { children: offeredCreations(of).map((action) => (_jsx(Button, { ...action, run: () => startAction(action, undefined) }, action.label))) }));
/** Shows a notification for each of this user's tasks that has just finished. */
export function notifyFinishedTasks(before, who) {
    for (const task of all("task")) {
        if (before.get(task.id)?.state !== "running" || task.actor !== who)
            continue;
        // The page of an import shows the result itself.
        if (location.pathname === `/imports/${task.id}`)
            continue;
        if (task.state === "done")
            note(_jsxs(_Fragment, { children: ["Done: ", _jsx(Text, { of: task.description }), outcome(task) && ` – ${outcome(task)}`] }));
        if (task.cancelled)
            note(_jsxs(_Fragment, { children: ["Cancelled: ", _jsx(Text, { of: task.description })] }));
        else if (task.state === "failed")
            note(_jsxs(_Fragment, { children: ["Failed: ", _jsx(Text, { of: `${task.description}: ${task.error}` })] }), "critical");
    }
}
