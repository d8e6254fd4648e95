import { jsxs as _jsxs, jsx as _jsx, Fragment as _Fragment } from "preact/jsx-runtime";
// The list of networks with the network check, and the page of a network with its VMs.
import { ActionMenu, Buttons, Creations } from "../actions.js";
import { count } from "../format.js";
import { NetworkChecks } from "../network-check.js";
import { Age, Facts, NotFound, Section, State, Text } from "../parts.js";
import { all, hostName, one } from "../store.js";
import { Table } from "../table.js";
import { UsedBy } from "./vm-list.js";
const vlan = (network) => (network.trunk ? `trunk ${network.trunk}` : String(network.vlan ?? "untagged"));
const state = ({ hosts, missing }) => missing.length ? _jsxs(State, { of: "warning", children: ["missing on ", count(missing.length, "host")] }) : _jsxs(State, { of: "ok", children: ["on ", count(hosts.length, "host")] });
export const Networks = () => (_jsxs(_Fragment, { children: [_jsx(Table, { title: "Networks", rows: all("network"), id: (network) => network.name, sort: "network", tools: _jsx(Creations, { of: "network" }), empty: "No networks yet. VMs use NAT, with outgoing connections only.", act: (network) => _jsx(ActionMenu, { of: "network", it: network, name: network.name }), columns: [
                { title: "Network", by: (network) => network.name, show: (network) => _jsx("a", { href: `/networks/${network.name}`, children: network.name }) },
                { title: "State", by: (network) => network.missing.length, show: state },
                { title: "Device", by: (network) => network.uplink ?? network.bridge, wide: true },
                { title: "VLAN", by: vlan, wide: true },
                { title: "VMs", by: (network) => network.vms.length, right: true },
            ] }), _jsx(NetworkChecks, {})] }));
export function NetworkPage({ name }) {
    const network = one("network", name);
    if (!network)
        return _jsx(NotFound, { what: "network", name: name, list: "/networks" });
    return (_jsxs(_Fragment, { children: [_jsxs("header", { class: "page one", children: [_jsx("h1", { children: name }), state(network), _jsx(Buttons, { of: "network", it: network })] }), _jsx(Facts, { of: [
                    ["Bridge", network.bridge], ["Device", network.uplink], ["VLAN", vlan(network)],
                    ["Created", _jsx(Age, { at: network.created_ms })], ["Hosts", network.hosts.map(hostName).join(", ")],
                ] }), network.missing.length > 0 && (_jsx(Section, { title: "Hosts that lack it", children: _jsx(Table, { rows: network.missing, id: ({ host }) => host, empty: "", texts: true, columns: [
                        { title: "Host", by: ({ host }) => hostName(host), show: ({ host }) => _jsx("a", { href: `/hosts/${host}`, children: hostName(host) }) },
                        { title: "Reason", by: ({ reason }) => reason, show: ({ reason }) => _jsx(Text, { of: reason }), grow: true },
                    ] }) })), _jsx(UsedBy, { title: "VMs", names: network.vms })] }));
}
