import { jsx as _jsx, Fragment as _Fragment, jsxs as _jsxs } from "preact/jsx-runtime";
// Dialogs that precede an action, and notifications that report its result.
import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import { Refused } from "./api.js";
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
        const text = String(data.get(name) ?? "").trim();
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
        else if (kind === "number")
            values[name] = Number(text);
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
    const asked = question.value;
    return asked ? _jsx(DialogForm, { ...asked }, asked.title) : null;
}
function DialogForm({ title, about, fields: fixed = [], dependent, typed: wanted, typedIf, verb, dismiss = "Cancel", isDangerous, losses, plan, act }) {
    const box = useRef(null);
    const form = useRef(null);
    const [wrong, setWrong] = useState();
    const [planned, setPlanned] = useState();
    const [isBusy, setBusy] = useState(false);
    const [typedNow, setTyped] = useState("");
    const [isTicked, setTicked] = useState(false);
    const [lost, setLost] = useState([]);
    const [chosen, setChosen] = useState(String(fixed.find(({ name }) => name === dependent?.on)?.value));
    const fields = [...fixed, ...(dependent?.fields(chosen) ?? [])];
    const typed = typedIf && !isTicked ? undefined : wanted;
    const look = async () => {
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
    const change = () => {
        setTicked(!!typedIf && new FormData(form.current).has(typedIf));
        if (dependent)
            setChosen(String(new FormData(form.current).get(dependent.on)));
        if (fields.length)
            setLost([]);
        void look();
    };
    useEffect(() => {
        box.current?.showModal();
        void look();
        if (!fields.length)
            losses?.({}).then(setLost, setWrong);
    }, []);
    useEffect(() => {
        if (lost.length)
            form.current?.querySelector("footer")?.scrollIntoView({ block: "nearest" });
    }, [lost]);
    const submit = async (event) => {
        event.preventDefault();
        setBusy(true);
        try {
            const isOpen = () => question.value?.title === title;
            const values = read(form.current, fields);
            if (losses) {
                const found = await losses(values);
                // The user may have closed the dialog while the server counted.
                if (!box.current?.open)
                    return;
                if (found.some((loss) => !lost.includes(loss))) {
                    setLost(found);
                    setWrong(undefined);
                    setBusy(false);
                    return;
                }
            }
            const said = await act(values, isOpen);
            // The action may have opened another dialog, which must stay open.
            if (isOpen())
                question.value = undefined;
            if (said)
                note(said);
        }
        catch (error) {
            const refused = error;
            setWrong(refused);
            setBusy(false);
            if (refused.field)
                form.current?.querySelector(`[name="${refused.field}"]`)?.focus();
        }
    };
    const fieldOf = (refused) => fields.find(({ name }) => refused.field.split(/[.[]/)[0] === name)?.name;
    const said = wrong && (_jsxs("p", { class: "wrong", id: "wrong", role: "alert", children: [_jsx(Icon, { of: "critical" }), _jsxs("span", { children: [_jsx(Text, { of: wrong.message }), wrong.hint && _jsxs(_Fragment, { children: [" \u2013 ", _jsx(Text, { of: wrong.hint })] })] })] }));
    const input = (field) => (_jsx(Input, { field: field, wrong: wrong && fieldOf(wrong) === field.name ? said : undefined }, fixed.includes(field) ? field.name : `${field.name} ${chosen}`));
    return (_jsx("dialog", { ref: box, "aria-labelledby": "question", onClose: () => (question.value = undefined), children: _jsxs("form", { ref: form, onSubmit: submit, onChange: change, autocomplete: "off", children: [_jsx("h2", { id: "question", children: title }), about && _jsx("p", { children: about }), _jsx("div", { class: "fields", children: fields.filter((field) => !field.isRare).map(input) }), fields.some((field) => field.isRare) && (_jsxs("details", { children: [_jsx("summary", { children: "More" }), _jsx("div", { class: "fields", children: fields.filter((field) => field.isRare).map(input) })] })), planned && _jsx("div", { class: "plan", children: planned }), lost.length > 0 && _jsx("div", { class: "plan", role: "alert", children: _jsx("ul", { children: lost.map((loss) => _jsx("li", { children: loss }, loss)) }) }), typed && (_jsxs("div", { class: "field", children: [_jsxs("label", { for: "typed", children: ["Type ", _jsx("b", { children: typed }), " to confirm"] }), _jsx("input", { id: "typed", value: typedNow, onInput: (event) => setTyped(event.currentTarget.value), autofocus: true })] })), wrong && !fieldOf(wrong) && said, _jsxs("footer", { children: [_jsx("button", { type: "button", onClick: () => box.current?.close(), children: dismiss }), _jsx("button", { class: isDangerous || lost.length ? "danger" : "main", disabled: isBusy || (!!typed && typedNow !== typed), children: isBusy ? "…" : lost.length && !isDangerous ? `${verb} anyway` : verb })] })] }) }));
}
function Input({ field, wrong }) {
    const { name, label, kind = "text", options = [], value, hint, required } = field;
    const choices = options.map((option) => (typeof option === "string" ? [option, option] : option));
    const id = `field-${name}`;
    const common = { id, name, required, "aria-invalid": !!wrong, "aria-describedby": wrong ? "wrong" : undefined };
    if (kind === "check") {
        return (_jsxs("div", { class: "field check", children: [_jsx("input", { type: "checkbox", ...common, defaultChecked: !!value }), _jsx("label", { for: id, children: label }), wrong] }));
    }
    if (kind === "several") {
        return (_jsxs("fieldset", { class: "field", children: [_jsx("legend", { children: label }), choices.map(([option, text]) => (_jsxs("label", { class: "check", children: [_jsx("input", { type: "checkbox", name: name, value: option, defaultChecked: Array.isArray(value) && value.includes(option) }), text] }, option))), hint && _jsx("small", { children: hint }), wrong] }));
    }
    const isShort = ["number", "size", "choice"].includes(kind);
    return (_jsxs("div", { class: isShort ? "field short" : "field", children: [_jsx("label", { for: id, children: label }), kind === "choice" ? (_jsx("select", { ...common, children: choices.map(([option, text]) => (_jsx("option", { value: option, selected: option === value, children: text }, option))) })) : kind === "lines" ? (_jsx("textarea", { ...common, rows: 3, spellcheck: false, children: value })) : kind === "file" ? (_jsx("input", { ...common, type: "file" })) : kind === "secret" ? (_jsx("input", { ...common, type: "password" })) : (_jsx("input", { ...common, inputMode: kind === "number" ? "numeric" : undefined, defaultValue: value, spellcheck: false })), hint && _jsx("small", { children: hint }), wrong] }));
}
const notes = signal([]);
let lastNote = 0;
/** Display time of a success notification. Errors stay until the user closes them. */
const NOTE_MS = 6000;
export function note(text, isWrong = false) {
    const id = ++lastNote;
    notes.value = [...notes.value.slice(-3), { id, text, isWrong }];
    if (!isWrong)
        setTimeout(() => drop(id), NOTE_MS);
}
const drop = (id) => (notes.value = notes.value.filter((one) => one.id !== id));
/** Shows an API error as a notification. */
export function showError(error) {
    const { message, hint } = error;
    note(_jsxs(_Fragment, { children: [_jsx(Text, { of: message }), hint && _jsxs(_Fragment, { children: [" \u2013 ", _jsx(Text, { of: hint })] })] }), true);
}
export const Notes = () => (_jsx("div", { class: "notes", role: "status", children: notes.value.map(({ id, text, isWrong }) => (_jsxs("p", { class: isWrong ? "wrong" : "", children: [_jsx(Icon, { of: isWrong ? "critical" : "ok" }), _jsx("span", { children: text }), _jsx("button", { class: "bare", "aria-label": "Close", onClick: () => drop(id), children: _jsx(Icon, { of: "close" }) })] }, id))) }));
