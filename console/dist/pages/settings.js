import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { savedTarget } from "../actions/alarms.js";
import { Creations } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { callApi, objectPath } from "../shared/api.js";
import { showError, note, openDialog } from "../shared/dialog.js";
import { SeverityMark, Tabs } from "../shared/parts.js";
import { param } from "../shared/place.js";
import { may } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { Account } from "./account.js";
import { Certificate } from "./certificate.js";
import { Credentials, Grants, JoinTokens, Providers, Tokens, Users } from "./people.js";
import { Trust } from "./trust.js";
const TITLES = { alarms: "Notification targets", providers: "Login providers", tokens: "API tokens", joins: "Join tokens", account: "Your account" };
export function Settings() {
    const pages = {
        ...(may("viewer") && { alarms: Targets, certificate: Certificate, trust: Trust }),
        ...(may("admin") && { users: Users, grants: Grants, providers: Providers, tokens: Tokens, joins: JoinTokens, credentials: Credentials }),
        account: Account,
    };
    const tabs = Object.keys(pages);
    const tab = tabs.includes(param("tab")) ? param("tab") : tabs[0];
    const Page = pages[tab];
    return (_jsxs(_Fragment, { children: [tabs.length > 1 && _jsx(Tabs, { page: "/settings", label: "Settings", tabs: tabs, current: tab, titles: TITLES }), _jsx(Page, {})] }));
}
/** The settings that only one kind of target has. The API never returns them, except for the recipients. */
const ownFields = ({ kind, recipients }) => kind === "mail" ? [
    { name: "to", label: "To", kind: "lines", value: recipients?.join("\n"), required: true, hint: "one address per line" },
    { name: "from", label: "From", isRare: true }, { name: "user", label: "User", isRare: true },
    { name: "password", label: "Password", kind: "secret", isRare: true },
] : kind === "webhook" ? [{ name: "secret", label: "Secret", kind: "secret" }] : [];
const path = (target) => objectPath("alarm-targets", target);
const editTarget = (target) => openDialog({
    title: `Edit target ${target.name}`, about: "An empty field keeps its present value.",
    fields: [
        { name: "url", label: target.kind === "mail" ? "Server" : "URL" }, ...ownFields(target),
        { name: "min_severity", label: "Minimum severity", kind: "choice", value: target.min_severity, options: ["info", "warning", "critical"] },
    ],
    verb: "Save",
    request: (values) => ["PATCH", path(target), values, target],
    done: (saved) => {
        const removed = target.recipients?.filter((address) => !saved.recipients?.includes(address)).join(", ");
        return savedTarget(saved, `Target ${target.name} is saved${removed ? `, and no longer sends to ${removed}` : ""}`);
    },
});
function Targets() {
    const targets = useAnswer("/alarm-targets").is?.items ?? [];
    const test = (target) => void callApi("POST", `${path(target)}/test`).then(() => note(`Target ${target.name} accepted a test notification`), showError);
    return (_jsx(Table, { title: "Notification targets", rows: targets, id: (target) => target.name, sort: "name", tools: _jsx(Creations, { of: "target" }), empty: "No targets yet, so no notifications are sent.", act: (target) => (_jsxs("span", { class: "buttons", children: [may("operator") && _jsx("button", { onClick: () => test(target), children: "Test" }), may("admin") && _jsx("button", { onClick: () => editTarget(target), children: "Edit\u2026" }), may("admin") && _jsx("button", { class: "risky", onClick: () => void callApi("DELETE", path(target)).catch(showError), children: "Delete" })] })), columns: [
            { title: "Name", by: (target) => target.name },
            { title: "Kind", by: (target) => target.kind },
            { title: "To", by: (target) => target.to, wide: true },
            { title: "Min severity", by: (target) => target.min_severity, show: (target) => _jsx(SeverityMark, { of: target.min_severity }) },
        ] }));
}
