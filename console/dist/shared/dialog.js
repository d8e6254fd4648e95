import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// Dialogs that precede an action, and notifications that report its result. The form inside a dialog is in form.tsx.
import { signal } from "@preact/signals";
import { CANCELLED, unconfirmed } from "./api.js";
import { Icon } from "./icons.js";
import { lazy } from "./lazy.js";
import { Text } from "./parts.js";
const question = signal(undefined);
export const openDialog = (asked) => (question.value = asked);
const forms = lazy(() => import("./form.js"));
export function Dialog() {
    const [asked, waiting] = [question.value, unconfirmed.value];
    const DialogForm = forms.value?.DialogForm;
    if (!DialogForm)
        return null;
    return (_jsxs(_Fragment, { children: [asked && _jsx(DialogForm, { ...asked, notify: note, close: () => question.value?.title === asked.title && (question.value = undefined) }, asked.title), waiting && (_jsx(DialogForm, { title: "Do you want to continue?", verb: "Continue", request: () => waiting.request, done: waiting.done, notify: note, close: () => (waiting.cancel(), unconfirmed.value === waiting && (unconfirmed.value = undefined)) }, waiting))] }));
}
const notes = signal([]);
let lastNote = 0;
/** Display time of a success notification. Warnings and errors stay until the user closes them. */
const NOTE_MS = 6000;
export function note(text, tone = "ok") {
    const id = ++lastNote;
    if (notes.value.length > 3)
        drop((notes.value.find((one) => one.tone === "ok") ?? notes.value[0]).id);
    notes.value = [...notes.value, { id, text, tone }];
    if (tone === "ok")
        setTimeout(() => drop(id), NOTE_MS);
}
const drop = (id) => (notes.value = notes.value.filter((one) => one.id !== id));
/** Number of warnings that fit into a notification. */
const MAX_WARNINGS = 3;
/** Shows the warnings in the answer to an accepted request, if it has any. */
export function warn(warnings = []) {
    const rest = warnings.length > MAX_WARNINGS ? [`And ${warnings.length - MAX_WARNINGS} more.`] : [];
    if (warnings.length)
        note(_jsx(Text, { of: [...warnings.slice(0, MAX_WARNINGS), ...rest].join(" ") }), "warning");
}
/** Shows an API error as a notification. */
export function showError(error) {
    if (error === CANCELLED)
        return;
    const { message, hint } = error;
    note(_jsxs(_Fragment, { children: [_jsx(Text, { of: message }), hint && _jsxs(_Fragment, { children: [" \u2013 ", _jsx(Text, { of: hint })] })] }), "critical");
}
export const Notes = () => (_jsx("div", { class: "notes", role: "status", children: notes.value.map(({ id, text, tone }) => (_jsxs("p", { class: tone === "critical" ? "wrong" : tone, children: [_jsx(Icon, { of: tone }), _jsx("span", { children: text }), _jsx("button", { class: "bare", "aria-label": "Close", onClick: () => drop(id), children: _jsx(Icon, { of: "close" }) })] }, id))) }));
