import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { Refused } from "./api.js";
import { parseBytes, splitNames } from "./format.js";
import { NamePicker } from "./picker.js";
/** Number of options up to which a multiple choice has a box for each. */
const MAX_BOXES = 8;
const isPicked = ({ kind, options = [] }) => kind === "names" || (kind === "several" && options.length > MAX_BOXES && options.every((option) => typeof option === "string"));
/** Returns the picked names, and those that the user has typed without picking them. */
function readNames(data, { name, label, options = [], value, allowsNew }) {
    const names = [...new Set(splitNames(data.getAll(name)))];
    const known = [options, value].flat();
    const unknown = names.find((one) => !allowsNew && !known.includes(one));
    if (unknown)
        throw new Refused(0, `${label}: “${unknown}” is not in the list`, "", name);
    return names;
}
/** Reads the form's values in the API's format. Omits empty fields. */
export function read(form, fields) {
    const data = new FormData(form);
    const values = {};
    for (const field of fields) {
        const { name, kind = "text", label } = field;
        const typed = String(data.get(name) ?? "");
        const text = kind === "password" || (kind === "document" && typed.trim()) ? typed : typed.trim();
        if (kind === "check")
            values[name] = data.has(name);
        else if (isPicked(field))
            values[name] = readNames(data, field);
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
export function Input({ field, wrong }) {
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
    if (kind === "one" || (kind === "several" && !isPicked(field))) {
        return (_jsxs("fieldset", { class: "field", children: [_jsx("legend", { children: label }), choices.map(([option, text]) => (_jsxs("label", { class: "check", children: [_jsx("input", { type: kind === "one" ? "radio" : "checkbox", name: name, value: option, defaultChecked: [value].flat().includes(option) }), text] }, option))), hint && _jsx("small", { children: hint }), wrong] }));
    }
    const isShort = field.isShort ?? ["number", "size", "choice"].includes(kind);
    return (_jsxs("div", { class: isShort ? "field short" : "field", children: [_jsx("label", { for: id, children: label }), isPicked(field) ? (_jsx(NamePicker, { input: common, label: label, options: options, initial: splitNames(value), allowsNew: field.allowsNew })) : kind === "choice" ? (_jsx("select", { ...common, children: choices.map(([option, text]) => (_jsx("option", { value: option, selected: option === value, children: text }, option))) })) : kind === "lines" || kind === "document" ? (_jsx("textarea", { ...common, rows: 3, spellcheck: false, children: value })) : kind === "file" ? (_jsx("input", { ...common, type: "file" })) : kind === "secret" || kind === "password" ? (_jsx("input", { ...common, type: "password" })) : (_jsx("input", { ...common, list: list, inputMode: kind === "number" ? "numeric" : undefined, defaultValue: value, spellcheck: false })), list && _jsx("datalist", { id: list, children: choices.map(([option]) => _jsx("option", { value: option }, option)) }), hint && _jsx("small", { children: hint }), wrong] }));
}
