import { jsx as _jsx, Fragment as _Fragment, jsxs as _jsxs } from "preact/jsx-runtime";
// The settings page: images, networks, notification targets, the certificate, trust and tokens.
import { Creations, ActionMenu } from "../actions.js";
import { useAnswer } from "../answer.js";
import { callApi } from "../api.js";
import { showError, note, openDialog } from "../dialog.js";
import { bytes } from "../format.js";
import { NetworkChecks } from "../network-check.js";
import { Age, SeverityMark, State, Tabs, Text } from "../parts.js";
import { param } from "../place.js";
import { all, may, hostName } from "../store.js";
import { Table } from "../table.js";
import { Certificate } from "./certificate.js";
import { Trust } from "./trust.js";
export function Settings() {
    const tabs = ["images", "networks", "alarms", "certificate", "trust", ...(may("admin") ? ["tokens"] : [])];
    const tab = tabs.includes(param("tab")) ? param("tab") : "images";
    return (_jsxs(_Fragment, { children: [_jsx(Tabs, { page: "/settings", label: "Settings", tabs: tabs, current: tab, titles: { tokens: "API tokens", alarms: "Notification targets" } }), tab === "images" ? _jsx(Images, {}) : tab === "networks" ? _jsxs(_Fragment, { children: [_jsx(Networks, {}), _jsx(NetworkChecks, {})] }) : tab === "alarms" ? _jsx(Targets, {}) : tab === "certificate" ? _jsx(Certificate, {}) : tab === "trust" ? _jsx(Trust, {}) : _jsx(Tokens, {})] }));
}
const Images = () => (_jsx(Table, { title: "Images", rows: all("image"), id: (image) => image.name, sort: "image", tools: _jsx(Creations, { of: "image" }), empty: "No images yet. Add one to create VMs from it.", act: (image) => _jsx(ActionMenu, { of: "image", it: image, name: image.name }), columns: [
        { title: "Image", by: (image) => image.name, show: (image) => _jsxs(_Fragment, { children: [image.name, " ", image.task && _jsx(State, { of: "creating" })] }) },
        { title: "Size", by: (image) => image.size, show: (image) => bytes(image.size), right: true },
        { title: "Source", by: (image) => image.source, wide: true },
        { title: "Verified", by: (image) => (image.checksum ? "yes" : "no"), wide: true },
        { title: "Created", by: (image) => image.created_ms, show: (image) => _jsx(Age, { at: image.created_ms }), right: true },
    ] }));
const Networks = () => (_jsx(Table, { title: "Networks", rows: all("network"), id: (network) => network.name, sort: "network", tools: _jsx(Creations, { of: "network" }), texts: true, empty: "No networks yet. VMs use NAT, with outgoing connections only.", act: (network) => _jsx(ActionMenu, { of: "network", it: network, name: network.name }), columns: [
        { title: "Network", by: (network) => network.name },
        { title: "Device", by: (network) => network.uplink ?? network.bridge },
        { title: "VLAN", by: (network) => (network.trunk ? `trunk ${network.trunk}` : String(network.vlan ?? "untagged")) },
        { title: "VMs", by: (network) => network.vms.length, right: true },
        { title: "Hosts", by: (network) => network.hosts.map(hostName).join(", "), wide: true },
        {
            title: "Missing", by: (network) => network.missing.length,
            show: ({ missing }) => missing.map(({ host, reason }) => _jsx("p", { children: _jsxs(State, { of: "warning", children: [hostName(host), ": ", _jsx(Text, { of: reason })] }) }, host)),
        },
    ] }));
function Targets() {
    const targets = useAnswer("/alarm-targets").is?.items ?? [];
    const path = ({ name }) => `/alarm-targets/${encodeURIComponent(name)}`;
    const test = (target) => void callApi("POST", `${path(target)}/test`).then(() => note(`Sent a test notification to ${target.name}`), showError);
    return (_jsx(Table, { title: "Notification targets", rows: targets, id: (target) => target.name, sort: "name", tools: _jsx(Creations, { of: "target" }), empty: "No targets yet, so no notifications are sent.", act: (target) => (_jsxs("span", { class: "buttons", children: [may("operator") && _jsx("button", { onClick: () => test(target), children: "Test" }), may("admin") && _jsx("button", { class: "risky", onClick: () => void callApi("DELETE", path(target)).catch(showError), children: "Delete" })] })), columns: [
            { title: "Name", by: (target) => target.name },
            { title: "Kind", by: (target) => target.kind },
            { title: "To", by: (target) => target.to, wide: true },
            { title: "Min severity", by: (target) => target.min_severity, show: (target) => _jsx(SeverityMark, { of: target.min_severity }) },
        ] }));
}
function Tokens() {
    const tokens = useAnswer("/api-tokens");
    const remove = ({ name }) => openDialog({
        title: `Delete token ${name}?`, about: "Requests with this token will be refused.", verb: "Delete", isDangerous: true,
        act: async () => void (await callApi("DELETE", `/api-tokens/${encodeURIComponent(name)}`)),
    });
    return (_jsx(Table, { title: "API tokens", rows: tokens.is?.items ?? [], id: (token) => token.name, sort: "token", tools: _jsx(Creations, { of: "token" }), empty: tokens.wrong?.message ?? "No named tokens. The admin token is in each host's data directory.", act: (token) => _jsx("button", { class: "risky", onClick: () => remove(token), children: "Delete\u2026" }), columns: [
            { title: "Token", by: (token) => token.name },
            { title: "Role", by: (token) => token.role, pick: true },
            { title: "Created", by: (token) => token.created_ms, show: (token) => _jsx(Age, { at: token.created_ms }), right: true, wide: true },
            { title: "Last used", by: (token) => token.last_used_ms ?? 0, show: (token) => _jsx(Age, { at: token.last_used_ms }), right: true },
            { title: "Expires", by: (token) => token.expires_ms ?? Infinity, show: (token) => (token.expires_ms ? new Date(token.expires_ms).toISOString().slice(0, 10) : "never"), right: true },
        ] }));
}
