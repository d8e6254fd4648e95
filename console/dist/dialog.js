import { jsx as _jsx, Fragment as _Fragment, jsxs as _jsxs } from "preact/jsx-runtime";
// Dialogs that precede an action, and notifications that report its result.
import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import { CANCELLED, Refused, dryRun, sendConfirmed, unconfirmed } from "./api.js";
import { riskOf } from "./danger.js";
import { parseBytes } from "./format.js";
import { Icon } from "./icons.js";
import { Text } from "./parts.js";
const question = signal(undefined);
export const openDialog = (asked) => (question.value = asked);
/** Reads the form's values in the API's format. Omits empty fields. */
function read(form, fields) {
    const data = new FormData(form);
    const values = {};
    for (const { name, kind = "text", label } of fields) {
        const typed = String(data.get(name) ?? "");
        const text = kind === "password" || (kind === "document" && typed.trim()) ? typed : typed.trim();
        if (kind === "check")
            values[name] = data.has(name);
        else if (kind === "several")
            values[name] = data.getAll(name);
        else if (kind === "lines")
            values[name] = text.split("\n").map((line) => line.trim()).filter(Boolean);
        else if (kind === "file")
            values[name] = data.get(name);
        else if (!text)
            continue;
        else if (kind === "number") {
            // JSON would turn an invalid number into null, and the server would use its default.
            if (!Number.isFinite(Number(text)))
                throw new Refused(0, `${label}: enter a number without a unit`, "", name);
            values[name] = Number(text);
        }
        else if (kind === "size") {
            const size = parseBytes(text);
            if (size === undefined)
                throw new Refused(0, `${label}: enter a number and a unit, like 40G or 512M`, "", name);
            values[name] = size;
        }
        else
            values[name] = text;
    }
    return values;
}
export function Dialog() {
    const [asked, waiting] = [question.value, unconfirmed.value];
    return (_jsxs(_Fragment, { children: [asked && _jsx(DialogForm, { ...asked, close: () => question.value?.title === asked.title && (question.value = undefined) }, asked.title), waiting && (_jsx(DialogForm, { title: "Do you want to continue?", verb: "Continue", request: () => waiting.request, done: waiting.done, close: () => (waiting.cancel(), unconfirmed.value === waiting && (unconfirmed.value = undefined)) }, waiting))] }));
}
function DialogForm({ title, about, fields = [], verb, dismiss = "Cancel", account, plan, request, name, done, close, act }) {
    const box = useRef(null);
    const form = useRef(null);
    const [wrong, setWrong] = useState();
    const [planned, setPlanned] = useState();
    const [isBusy, setBusy] = useState(false);
    const [typedNow, setTyped] = useState("");
    const [risk, setRisk] = useState();
    const assessments = useRef(0);
    const { warnings = [], typed } = risk ?? {};
    const withLosses = async (sent) => riskOf(sent, riskOf(sent).mayLose ? (await dryRun(...sent)).losses : [], name);
    const assess = async () => {
        const turn = ++assessments.current;
        const sent = request(read(form.current, fields));
        const known = riskOf(sent, [], name);
        setRisk(known);
        // Counting losses may be slow, so an otherwise harmless form does it only when it is submitted.
        const found = known.warnings.length ? await withLosses(sent) : known;
        if (turn === assessments.current)
            setRisk(found);
    };
    const look = async () => {
        // The form may be incomplete. Submitting it assesses the risk again, and shows any error.
        if (request)
            assess().catch(() => { });
        if (!plan || !form.current)
            return;
        try {
            setPlanned(await plan(read(form.current, fields)));
            setWrong(undefined);
        }
        catch (error) {
            setPlanned(undefined);
            setWrong(error);
        }
    };
    useEffect(() => {
        box.current?.showModal();
        void look();
    }, []);
    useEffect(() => {
        if (warnings.length)
            form.current?.querySelector("footer")?.scrollIntoView({ block: "nearest" });
    }, [warnings.length]);
    useEffect(() => {
        const place = form.current?.querySelector("#wrong")?.closest(".field");
        place?.closest("details")?.setAttribute("open", "");
        if (!plan)
            place?.querySelector("[name]")?.focus();
    }, [wrong]);
    const submit = async (event) => {
        event.preventDefault();
        setBusy(true);
        try {
            const isOpen = () => question.value?.title === title;
            const values = read(form.current, fields);
            const sent = request?.(values);
            if (sent) {
                assessments.current++;
                const found = await withLosses(sent);
                // The user may have closed the dialog while the server counted.
                if (!box.current?.open)
                    return;
                if (found.warnings.some((warning) => !warnings.includes(warning)) || (found.typed && found.typed !== typedNow)) {
                    setRisk(found);
                    setWrong(undefined);
                    setBusy(false);
                    return;
                }
            }
            const said = sent ? await sendConfirmed(...sent).then((answer) => done?.(answer, values)) : await act?.(values, isOpen);
            // This leaves another dialog open, if the action has opened one.
            close();
            if (said)
                note(said);
        }
        catch (error) {
            setWrong(error);
            setBusy(false);
        }
    };
    const named = (name) => fields.find((field) => field.name === name);
    // A form is flat, so the innermost known part of a path such as `cloud_init.user` is the field.
    const fieldOf = ({ field = "" }) => field.split(/[.[]/).findLast(named);
    const worded = (text) => text.replace(/`(\w+)`/g, (all, name) => (named(name) ? `“${named(name).label}”` : all));
    const said = wrong && (_jsxs("p", { class: "wrong", id: "wrong", role: "alert", children: [_jsx(Icon, { of: "critical" }), _jsxs("span", { children: [_jsx(Text, { of: worded(wrong.message) }), wrong.hint && _jsxs(_Fragment, { children: [" \u2013 ", _jsx(Text, { of: worded(wrong.hint) })] })] })] }));
    const input = (field) => (_jsx(Input, { field: field, wrong: wrong && fieldOf(wrong) === field.name ? said : undefined }, field.name));
    return (_jsx("dialog", { ref: box, "aria-label": title, onClose: close, children: _jsxs("form", { ref: form, onSubmit: submit, onChange: () => void look(), autocomplete: "off", children: [_jsx("h2", { children: title }), about && _jsx("p", { children: about }), account && _jsx("input", { autocomplete: "username", value: account, readOnly: true, hidden: true }), _jsx("div", { class: "fields", children: fields.filter((field) => !field.isRare).map(input) }), fields.some((field) => field.isRare) && (_jsxs("details", { children: [_jsx("summary", { children: "More" }), _jsx("div", { class: "fields", children: fields.filter((field) => field.isRare).map(input) })] })), planned && _jsx("div", { class: "plan", children: planned }), warnings.length > 0 && _jsx("div", { class: "plan", role: "alert", children: warnings.map((warning) => _jsxs("p", { children: [_jsx(Icon, { of: "warning" }), " ", _jsx(Text, { of: warning })] }, warning)) }), typed && (_jsxs("div", { class: "field", children: [_jsxs("label", { for: "typed", children: ["Type ", _jsx("b", { children: typed }), " to confirm"] }), _jsx("input", { id: "typed", value: typedNow, onInput: (event) => setTyped(event.currentTarget.value), onChange: (event) => event.stopPropagation(), autofocus: true })] })), wrong && !fieldOf(wrong) && said, _jsxs("footer", { children: [dismiss && _jsx("button", { type: "button", onClick: () => box.current?.close(), children: dismiss }), _jsx("button", { class: warnings.length ? "danger" : "main", disabled: isBusy || (!!typed && typedNow !== typed), children: isBusy ? "…" : verb })] })] }) }));
}
function Input({ field, wrong }) {
    const { name, label, kind = "text", options = [], value, fallback, required } = field;
    const choices = options.map((option) => (typeof option === "string" ? [option, option] : option));
    const hint = fallback ? _jsxs(_Fragment, { children: [field.hint, field.hint ? "; " : "", "defaults to ", fallback] }) : field.hint;
    if (fallback && kind === "choice")
        choices.unshift(["", "default"]);
    const id = `field-${name}`;
    // Browsers ignore "off" on a secret, and would fill in the user's login password.
    const autocomplete = kind === "secret" ? "new-password" : field.autocomplete;
    const list = kind === "text" && choices.length ? `${id}-options` : undefined;
    const common = { id, name, required, autocomplete, "aria-invalid": !!wrong, "aria-describedby": wrong ? "wrong" : undefined };
    if (kind === "check") {
        return (_jsxs("div", { class: "field check", children: [_jsx("input", { type: "checkbox", ...common, defaultChecked: !!value }), _jsx("label", { for: id, children: label }), hint && _jsx("small", { children: hint }), wrong] }));
    }
    if (kind === "several" || kind === "one") {
        return (_jsxs("fieldset", { class: "field", children: [_jsx("legend", { children: label }), choices.map(([option, text]) => (_jsxs("label", { class: "check", children: [_jsx("input", { type: kind === "one" ? "radio" : "checkbox", name: name, value: option, defaultChecked: [value].flat().includes(option) }), text] }, option))), hint && _jsx("small", { children: hint }), wrong] }));
    }
    const isShort = ["number", "size", "choice"].includes(kind);
    return (_jsxs("div", { class: isShort ? "field short" : "field", children: [_jsx("label", { for: id, children: label }), kind === "choice" ? (_jsx("select", { ...common, children: choices.map(([option, text]) => (_jsx("option", { value: option, selected: option === value, children: text }, option))) })) : kind === "lines" || kind === "document" ? (_jsx("textarea", { ...common, rows: 3, spellcheck: false, children: value })) : kind === "file" ? (_jsx("input", { ...common, type: "file" })) : kind === "secret" || kind === "password" ? (_jsx("input", { ...common, type: "password" })) : (_jsx("input", { ...common, list: list, inputMode: kind === "number" ? "numeric" : undefined, defaultValue: value, spellcheck: false })), list && _jsx("datalist", { id: list, children: choices.map(([option]) => _jsx("option", { value: option }, option)) }), hint && _jsx("small", { children: hint }), wrong] }));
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
