import { jsx as _jsx, Fragment as _Fragment, jsxs as _jsxs } from "preact/jsx-runtime";
// The settings page: notification targets, the certificate, trust and tokens.
import { Creations } from "../actions.js";
import { useAnswer } from "../answer.js";
import { callApi } from "../api.js";
import { showError, note, openDialog } from "../dialog.js";
import { Age, SeverityMark, Tabs } from "../parts.js";
import { param } from "../place.js";
import { may } from "../store.js";
import { Table } from "../table.js";
import { Certificate } from "./certificate.js";
import { Trust } from "./trust.js";
export function Settings() {
    const tabs = ["alarms", "certificate", "trust", ...(may("admin") ? ["tokens"] : [])];
    const tab = tabs.includes(param("tab")) ? param("tab") : "alarms";
    return (_jsxs(_Fragment, { children: [_jsx(Tabs, { page: "/settings", label: "Settings", tabs: tabs, current: tab, titles: { tokens: "API tokens", alarms: "Notification targets" } }), tab === "alarms" ? _jsx(Targets, {}) : tab === "certificate" ? _jsx(Certificate, {}) : tab === "trust" ? _jsx(Trust, {}) : _jsx(Tokens, {})] }));
}
/** The settings that only one kind of target has. The API never returns them, except for the recipients. */
const ownFields = ({ kind, recipients }) => kind === "mail" ? [
    { name: "to", label: "To", kind: "lines", value: recipients?.join("\n"), required: true, hint: "one address per line" },
    { name: "from", label: "From", isRare: true }, { name: "user", label: "User", isRare: true },
    { name: "password", label: "Password", kind: "secret", isRare: true },
] : kind === "webhook" ? [{ name: "secret", label: "Secret", kind: "secret" }] : [];
const editTarget = (target) => openDialog({
    title: `Edit target ${target.name}`, about: "An empty field keeps its present value.",
    fields: [
        { name: "url", label: target.kind === "mail" ? "Server" : "URL" }, ...ownFields(target),
        { name: "min_severity", label: "Minimum severity", kind: "choice", value: target.min_severity, options: ["info", "warning", "critical"] },
    ],
    verb: "Save",
    act: async (values) => {
        const saved = await callApi("PATCH", `/alarm-targets/${encodeURIComponent(target.name)}`, values);
        const removed = target.recipients?.filter((address) => !saved.recipients?.includes(address)).join(", ");
        return `Target ${target.name} is saved${removed ? `, and no longer sends to ${removed}` : ""}`;
    },
});
function Targets() {
    const targets = useAnswer("/alarm-targets").is?.items ?? [];
    const path = ({ name }) => `/alarm-targets/${encodeURIComponent(name)}`;
    const test = (target) => void callApi("POST", `${path(target)}/test`).then(() => note(`Sent a test notification to ${target.name}`), showError);
    return (_jsx(Table, { title: "Notification targets", rows: targets, id: (target) => target.name, sort: "name", tools: _jsx(Creations, { of: "target" }), empty: "No targets yet, so no notifications are sent.", act: (target) => (_jsxs("span", { class: "buttons", children: [may("operator") && _jsx("button", { onClick: () => test(target), children: "Test" }), may("admin") && _jsx("button", { onClick: () => editTarget(target), children: "Edit\u2026" }), may("admin") && _jsx("button", { class: "risky", onClick: () => void callApi("DELETE", path(target)).catch(showError), children: "Delete" })] })), columns: [
            { title: "Name", by: (target) => target.name },
            { title: "Kind", by: (target) => target.kind },
            { title: "To", by: (target) => target.to, wide: true },
            { title: "Min severity", by: (target) => target.min_severity, show: (target) => _jsx(SeverityMark, { of: target.min_severity }) },
        ] }));
}
function Tokens() {
    const tokens = useAnswer("/api-tokens");
    const remove = ({ name }) => openDialog({
        title: `Delete token ${name}?`, verb: "Delete",
        request: () => ["DELETE", `/api-tokens/${encodeURIComponent(name)}`],
    });
    return (_jsx(Table, { title: "API tokens", rows: tokens.is?.items ?? [], id: (token) => token.name, sort: "token", tools: _jsx(Creations, { of: "token" }), empty: tokens.wrong?.message ?? "No named tokens. The admin token is in each host's data directory.", act: (token) => _jsx("button", { class: "risky", onClick: () => remove(token), children: "Delete\u2026" }), columns: [
            { title: "Token", by: (token) => token.name },
            { title: "Role", by: (token) => token.role, pick: true },
            { title: "Created", by: (token) => token.created_ms, show: (token) => _jsx(Age, { at: token.created_ms }), right: true, wide: true },
            { title: "Last used", by: (token) => token.last_used_ms ?? 0, show: (token) => _jsx(Age, { at: token.last_used_ms }), right: true },
            { title: "Expires", by: (token) => token.expires_ms ?? Infinity, show: (token) => (token.expires_ms ? new Date(token.expires_ms).toISOString().slice(0, 10) : "never"), right: true },
        ] }));
}
