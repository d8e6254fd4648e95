import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The list of networks with the network check, and the page of a network with its VMs.
import { userNetworkActions } from "../actions/networks.js";
import { ActionButtons, ActionMenu, Creations } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { count } from "../shared/format.js";
import { Age, Facts, HostLink, NotFound, Section, State, Text } from "../shared/parts.js";
import { all, hostName, one } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { NetworkChecks } from "./network-check.js";
import { Card, Notice, ObjectPage } from "./object.js";
import { UsedBy } from "./vm-list.js";
const vlan = (network) => (network.trunk ? `trunk ${network.trunk}` : String(network.vlan ?? "untagged"));
const state = ({ hosts, missing }) => missing.length ? _jsxs(State, { of: "warning", children: ["missing on ", count(missing.length, "host")] }) : _jsxs(State, { of: "ok", children: ["on ", count(hosts.length, "host")] });
function BuiltInNetwork() {
    const network = useAnswer("/user-network").is;
    if (!network)
        return null;
    return (_jsx(Section, { title: "Built-in network user", tools: _jsx(ActionButtons, { of: userNetworkActions, it: network }), children: _jsx(Facts, { of: [
                ["Guests reach", "public addresses, and DNS at their host's name servers"],
                ["Private ranges", network.ranges.join(", ") || "none"],
                ["Wide reach of version 0.2", network.wide_vms.join(", ") || undefined],
            ] }) }));
}
export const Networks = () => (_jsxs(_Fragment, { children: [_jsx(Table, { title: "Networks", rows: all("network"), id: (network) => network.name, sort: "network", tools: _jsx(Creations, { of: "network" }), empty: "No networks yet. VMs use NAT, with outgoing connections only.", act: (network) => _jsx(ActionMenu, { of: "network", it: network, name: network.name }), columns: [
                { title: "Network", by: (network) => network.name, show: (network) => _jsx("a", { href: `/networks/${network.name}`, children: network.name }) },
                { title: "State", by: (network) => network.missing.length, show: state },
                { title: "Device", by: (network) => network.uplink ?? network.bridge, wide: true },
                { title: "VLAN", by: vlan, wide: true },
                { title: "VMs", by: (network) => network.vms.length, right: true },
            ] }), _jsx(BuiltInNetwork, {}), _jsx(NetworkChecks, {})] }));
const SummaryTab = ({ network }) => (_jsxs(_Fragment, { children: [_jsxs("div", { class: "cards", children: [_jsx(Card, { title: "Connection", of: [["Bridge", network.bridge], ["Device", network.uplink], ["VLAN", vlan(network)]] }), _jsx(Card, { title: "In the cluster", of: [["Hosts", network.hosts.map(hostName).join(", ") || "none"], ["Created", _jsx(Age, { at: network.created_ms })]] })] }), _jsx(UsedBy, { title: "VMs", names: network.vms })] }));
export function NetworkPage({ name }) {
    const network = one("network", name);
    if (!network)
        return _jsx(NotFound, { what: "network", name: name, list: "/networks" });
    const hostsWith = (reason) => network.missing.filter((it) => it.reason === reason).map(({ host }, at) => _jsxs(_Fragment, { children: [at > 0 && ", ", _jsx(HostLink, { id: host })] }));
    const reasons = new Set(network.missing.map(({ reason }) => reason));
    const notices = [...reasons].map((reason) => _jsxs(Notice, { children: ["Missing on ", hostsWith(reason), ": ", _jsx(Text, { of: reason })] }, reason));
    return _jsx(ObjectPage, { type: "network", it: network, name: name, state: state(network), notices: notices, tabs: { summary: _jsx(SummaryTab, { network: network }) } });
}
