import { jsx as _jsx, Fragment as _Fragment, jsxs as _jsxs } from "preact/jsx-runtime";
// The settings page: images, networks and tokens.
import { Creations, ActionMenu } from "../actions.js";
import { useAnswer } from "../answer.js";
import { callApi } from "../api.js";
import { showError, note, openDialog } from "../dialog.js";
import { bytes } from "../format.js";
import { Age, SeverityMark, State, Text } from "../parts.js";
import { param } from "../place.js";
import { all, may, nodeName } from "../store.js";
import { Table } from "../table.js";
export function Settings() {
    const tabs = ["images", "networks", "alarms", ...(may("admin") ? ["tokens"] : [])];
    const tab = tabs.includes(param("tab")) ? param("tab") : "images";
    return (_jsxs(_Fragment, { children: [_jsx("nav", { class: "tabs", "aria-label": "Settings", children: tabs.map((name) => (_jsx("a", { href: `/settings?tab=${name}`, "aria-current": name === tab ? "page" : undefined, children: { tokens: "API tokens", alarms: "Who is told of alarms" }[name] ?? name }, name))) }), tab === "images" ? _jsx(Images, {}) : tab === "networks" ? _jsx(Networks, {}) : tab === "alarms" ? _jsx(Targets, {}) : _jsx(Tokens, {})] }));
}
const Images = () => (_jsx(Table, { title: "Images", rows: all("image"), id: (image) => image.name, sort: "image", tools: _jsx(Creations, { of: "image" }), empty: "There is no image yet. Machines are made from them.", act: (image) => _jsx(ActionMenu, { of: "image", it: image, name: image.name }), columns: [
        { title: "Image", by: (image) => image.name, show: (image) => _jsxs(_Fragment, { children: [image.name, " ", image.task && _jsx(State, { of: "creating" })] }) },
        { title: "Size", by: (image) => image.size, show: (image) => bytes(image.size), right: true },
        { title: "Made of", by: (image) => image.source, wide: true },
        { title: "Checked", by: (image) => (image.checksum ? "yes" : "no"), wide: true },
        { title: "Made", by: (image) => image.created_ms, show: (image) => _jsx(Age, { at: image.created_ms }), right: true },
    ] }));
const Networks = () => (_jsx(Table, { title: "Networks", rows: all("network"), id: (network) => network.name, sort: "network", tools: _jsx(Creations, { of: "network" }), texts: true, empty: "There is no network yet. Machines without one reach others, and nobody reaches them.", act: (network) => _jsx(ActionMenu, { of: "network", it: network, name: network.name }), columns: [
        { title: "Network", by: (network) => network.name },
        { title: "On", by: (network) => (network.uplink ? `${network.uplink}${network.vlan ? ` VLAN ${network.vlan}` : ""}` : network.bridge) },
        { title: "Machines", by: (network) => network.vms.length, right: true },
        { title: "Hosts", by: (network) => network.nodes.map(nodeName).join(", "), wide: true },
        {
            title: "Missing", by: (network) => network.missing.length,
            show: ({ missing }) => missing.map(({ node, reason }) => _jsx("p", { children: _jsxs(State, { of: "warning", children: [nodeName(node), ": ", _jsx(Text, { of: reason })] }) }, node)),
        },
    ] }));
function Targets() {
    const targets = useAnswer("/alarm-targets").is?.items ?? [];
    const path = ({ name }) => `/alarm-targets/${encodeURIComponent(name)}`;
    const test = (target) => void callApi("POST", `${path(target)}/test`).then(() => note(`${target.name} was sent a test`), showError);
    return (_jsx(Table, { title: "Who is told of alarms", rows: targets, id: (target) => target.name, sort: "name", tools: _jsx(Creations, { of: "target" }), empty: "Nobody is told yet: alarms are seen by whoever looks here.", act: (target) => (_jsxs("span", { class: "buttons", children: [may("operator") && _jsx("button", { onClick: () => test(target), children: "Test" }), may("admin") && _jsx("button", { class: "risky", onClick: () => void callApi("DELETE", path(target)).catch(showError), children: "Delete" })] })), columns: [
            { title: "Name", by: (target) => target.name },
            { title: "By", by: (target) => target.kind },
            { title: "To", by: (target) => target.to, wide: true },
            { title: "From", by: (target) => target.least, show: (target) => _jsx(SeverityMark, { of: target.least }) },
        ] }));
}
function Tokens() {
    const tokens = useAnswer("/api-tokens");
    const remove = ({ name }) => openDialog({
        title: `Take the token ${name} no more?`, about: "Whoever asks with it is refused from then on.", verb: "Delete", isDangerous: true,
        act: async () => void (await callApi("DELETE", `/api-tokens/${encodeURIComponent(name)}`)),
    });
    return (_jsx(Table, { title: "API tokens", rows: tokens.is?.items ?? [], id: (token) => token.name, sort: "token", tools: _jsx(Creations, { of: "token" }), empty: tokens.wrong?.message ?? "There is none but the admin's, which each host has in its data folder.", act: (token) => _jsx("button", { class: "risky", onClick: () => remove(token), children: "Delete\u2026" }), columns: [
            { title: "Token", by: (token) => token.name },
            { title: "Role", by: (token) => token.role, pick: true },
            { title: "Made", by: (token) => token.created_ms, show: (token) => _jsx(Age, { at: token.created_ms }), right: true, wide: true },
            { title: "Used", by: (token) => token.used_ms ?? 0, show: (token) => _jsx(Age, { at: token.used_ms }), right: true },
            { title: "Ends", by: (token) => token.expires_ms ?? Infinity, show: (token) => (token.expires_ms ? new Date(token.expires_ms).toISOString().slice(0, 10) : "never"), right: true },
        ] }));
}
