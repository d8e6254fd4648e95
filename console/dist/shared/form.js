import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { useEffect, useRef, useState } from "preact/hooks";
import { Refused, dryRun, sendConfirmed } from "./api.js";
import { commandOf } from "./command.js";
import { riskOf } from "./danger.js";
import { Input, read } from "./fields.js";
import { Icon } from "./icons.js";
import { Text } from "./parts.js";
/** Number of fields from which a dialog is wide. */
const MANY_FIELDS = 7;
/** Throws an error for the first required field that is empty. The browser's own message cannot reach a folded field. */
function demandRequired(form, fields) {
    const name = form.querySelector("[name]:invalid")?.getAttribute("name");
    const field = fields.find((field) => field.name === name);
    if (field)
        throw new Refused(0, field.kind === "check" ? "Tick this box to continue" : `${field.label}: this field is required`, "", field.name);
}
/** Returns the field of an error. A form is flat, so that is the innermost known part of a path such as `cloud_init.user`. */
function fieldOf({ field: path = "" }, fields) {
    const parts = path.split(/[.[]/).map((part) => part.replace(/^(add|remove)_/, ""));
    const named = (part) => fields.find(({ name, sentAs }) => [name.replace(/^(add|remove)_/, ""), sentAs].includes(part));
    return parts.map(named).findLast(Boolean);
}
function Wrong({ error, fields }) {
    const labelOf = (name) => fields.find((field) => field.name === name)?.label;
    const worded = (text) => text.replace(/`(\w+)`/g, (all, name) => (labelOf(name) ? `“${labelOf(name)}”` : all));
    return (_jsxs("p", { class: "wrong", id: "wrong", role: "alert", children: [_jsx(Icon, { of: "critical" }), _jsxs("span", { children: [_jsx(Text, { of: worded(error.message) }), error.hint && _jsxs(_Fragment, { children: [" \u2013 ", _jsx(Text, { of: worded(error.hint) })] })] })] }));
}
/** Shows a command, or the reason why there is none. */
function CommandLine({ of, fields }) {
    const [copied, setCopied] = useState("");
    if (typeof of === "string")
        return _jsx("div", { class: "command", children: _jsx("small", { children: of }) });
    const copy = () => void navigator.clipboard.writeText(of.line).then(() => setCopied(of.line), () => { });
    const files = of.files.map(({ file, field }) => `Put “${fields.find(({ name }) => name === field)?.label ?? field}” into the file ${file}.`);
    return (_jsxs("div", { class: "command", children: [_jsx("code", { tabIndex: 0, children: of.line.split(" ").map((word, at) => _jsxs(_Fragment, { children: [at > 0 && " ", _jsx("span", { children: word })] })) }), _jsx("button", { type: "button", onClick: copy, children: copied === of.line ? "Copied" : "Copy" }), files.length > 0 && _jsx("small", { children: files.join(" ") })] }));
}
export function DialogForm(props) {
    const { title, about, fields = [], verb, dismiss = "Cancel", account, plan, request, equivalent = request, summary, back, name, done, close, notify, act } = props;
    const box = useRef(null);
    const form = useRef(null);
    const [wrong, setWrong] = useState();
    const [planned, setPlanned] = useState();
    const [summed, setSummed] = useState();
    const [isBusy, setBusy] = useState(false);
    const [typedNow, setTyped] = useState("");
    const [risk, setRisk] = useState();
    const [command, setCommand] = useState();
    const [choices, setChoices] = useState(() => Object.fromEntries(fields.map(({ name, value }) => [name, value])));
    const assessments = useRef(0);
    const { warnings = [], typed } = risk ?? {};
    const present = fields.filter(({ when }) => when?.(choices) ?? true);
    const wrongField = wrong && fieldOf(wrong, present);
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
    const currentCommand = () => {
        try {
            demandRequired(form.current, fields);
            return commandOf(equivalent(read(form.current, fields))) ?? "No single command matches the form as it is now.";
        }
        catch (error) {
            return `The command appears when the form is complete. ${error.message}.`;
        }
    };
    const updateCommand = () => command && setCommand(currentCommand());
    const noteChoices = () => setChoices(read(form.current, fields.filter(({ kind }) => kind === "check" || kind === "one" || kind === "choice")));
    useEffect(() => box.current?.showModal(), []);
    // This runs after a change has added or removed fields.
    useEffect(() => {
        void look();
        updateCommand();
    }, [choices]);
    useEffect(() => {
        if (warnings.length)
            form.current?.querySelector(".body")?.lastElementChild?.scrollIntoView({ block: "nearest" });
    }, [warnings.length]);
    useEffect(() => {
        const place = form.current?.querySelector("#wrong")?.closest(".field");
        place?.closest("details")?.setAttribute("open", "");
        if (!plan)
            place?.querySelector("[name]:not([type=hidden])")?.focus();
        place?.scrollIntoView({ block: "nearest" });
    }, [wrong]);
    useEffect(() => {
        if (summed)
            form.current?.querySelector("footer button:last-child")?.focus();
    }, [summed]);
    /** Returns true if the user has seen and confirmed all dangers of the request. Otherwise shows them. */
    const isConfirmed = async (sent) => {
        assessments.current++;
        const found = await withLosses(sent);
        setRisk(found);
        return found.warnings.every((warning) => warnings.includes(warning)) && (!found.typed || found.typed === typedNow);
    };
    const proceed = async () => {
        demandRequired(form.current, fields);
        const values = read(form.current, fields);
        if (summary && !summed)
            return setSummed(await summary(values));
        // The user may close the dialog while the server counts the losses.
        const isOpen = () => !!box.current?.open;
        const sent = request?.(values);
        if (sent && !((await isConfirmed(sent)) && isOpen()))
            return;
        const said = sent ? await sendConfirmed(...sent).then((answer) => done?.(answer, values)) : await act?.(values, isOpen);
        // This leaves another dialog open, if the action has opened one.
        close();
        if (said)
            notify(said);
    };
    const submit = async (event) => {
        event.preventDefault();
        setBusy(true);
        try {
            await proceed();
            setWrong(undefined);
        }
        catch (error) {
            setWrong(error);
            setSummed(undefined);
        }
        setBusy(false);
    };
    const said = wrong && _jsx(Wrong, { error: wrong, fields: fields });
    const inputs = (them) => (_jsx("div", { class: "fields", children: them.map((field) => _jsx(Input, { field: field, wrong: field === wrongField ? said : undefined }, field.name)) }));
    const rare = present.filter((field) => field.isRare);
    const goBack = summed ? () => setSummed(undefined) : back;
    return (_jsx("dialog", { ref: box, class: fields.length >= MANY_FIELDS ? "form roomy" : "form", "aria-label": title, onClose: close, children: _jsxs("form", { ref: form, onSubmit: submit, onChange: noteChoices, onInput: updateCommand, autocomplete: "off", noValidate: true, children: [_jsx("h2", { children: title }), _jsxs("div", { class: "body", children: [about && _jsx("p", { children: about }), account && _jsx("input", { autocomplete: "username", value: account, readOnly: true, hidden: true }), _jsxs("div", { class: "entries", hidden: !!summed, children: [inputs(present.filter((field) => !field.isRare)), rare.length > 0 && _jsxs("details", { children: [_jsx("summary", { children: "More options" }), inputs(rare)] })] }), summed, planned && _jsx("div", { class: "plan", children: planned }), warnings.length > 0 && _jsx("div", { class: "plan", role: "alert", children: warnings.map((warning) => _jsxs("p", { children: [_jsx(Icon, { of: "warning" }), " ", _jsx(Text, { of: warning })] }, warning)) }), typed && (_jsxs("div", { class: "field", children: [_jsxs("label", { for: "typed", children: ["Type ", _jsx("b", { children: typed }), " to confirm"] }), _jsx("input", { id: "typed", value: typedNow, onInput: (event) => setTyped(event.currentTarget.value), onChange: (event) => event.stopPropagation(), autofocus: true })] }))] }), !wrongField && said, command && _jsx(CommandLine, { of: command, fields: fields }), _jsxs("footer", { children: [equivalent && _jsx("button", { type: "button", class: "bare", "aria-expanded": !!command, onClick: () => setCommand(command ? undefined : currentCommand()), children: "Command line" }), _jsxs("span", { class: "buttons", children: [goBack && _jsx("button", { type: "button", onClick: goBack, children: "Back" }), dismiss && _jsx("button", { type: "button", autofocus: !fields.length, onClick: () => box.current?.close(), children: dismiss }), _jsx("button", { class: warnings.length ? "danger" : "main", disabled: isBusy || (!!typed && typedNow !== typed), children: isBusy ? "…" : summary && !summed ? "Review" : verb })] })] })] }) }));
}
