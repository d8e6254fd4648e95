import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The placement rules, and the balance of the hosts' memory.
import { useEffect, useState } from "preact/hooks";
import { balanceActions, migrationActions, ruleActions } from "../actions/placement.js";
import { ActionButtons, Creations } from "../shared/action.js";
import { useAnswer, useList } from "../shared/answer.js";
import { bytes } from "../shared/format.js";
import { LoadBar } from "../shared/load.js";
import { Facts, Section, State, Text } from "../shared/parts.js";
import { hostName } from "../shared/store.js";
import { Table } from "../shared/table.js";
const REFRESH_MS = 5000;
function demand({ kind, hosts, domains, by_domain }) {
    if (by_domain)
        return "in different failure domains";
    if (domains?.length)
        return `in ${domains.join(", ")}`;
    return kind === "only-on" ? `on ${hosts.join(", ") || "hosts that were removed"}` : kind;
}
const share = (title, key) => {
    const by = (it) => (100 * it[key]) / (it.usable || 1);
    return { title, by, show: (it) => _jsx(LoadBar, { percent: by(it), label: `memory ${key}` }), right: true };
};
export function Placement() {
    const [round, setRound] = useState(0);
    useEffect(() => {
        const timer = setInterval(() => document.hidden || setRound((round) => round + 1), REFRESH_MS);
        return () => clearInterval(timer);
    }, []);
    const rules = useList("/rules", round);
    const balance = useAnswer("/vm-balance", round).is;
    const settings = useAnswer("/cluster/settings", round).is;
    return (_jsxs(_Fragment, { children: [_jsx(Table, { title: "Placement rules", rows: rules.is ?? [], id: (rule) => rule.name, sort: "rule", tools: _jsx(Creations, { of: "rule" }), texts: true, empty: rules.is ? "No rules yet. Any VM may run on any host." : (rules.wrong?.message ?? "Loading…"), act: (rule) => _jsx(ActionButtons, { of: ruleActions, it: rule, name: rule.name }), columns: [
                    { title: "Rule", by: (rule) => rule.name },
                    { title: "Keeps", by: (rule) => `${[...(rule.tags ?? []).map((tag) => `the VMs with the tag ${tag}`), ...rule.vms].join(", ")} ${demand(rule)}` },
                    { title: "Strict", by: (rule) => (rule.strict ? "yes" : "no"), wide: true },
                    {
                        title: "State", by: (rule) => rule.broken ?? "",
                        show: ({ broken }) => (broken ? _jsxs("div", { children: [_jsx(State, { of: "warning", children: "broken" }), " ", _jsx(Text, { of: broken })] }) : _jsx(State, { of: "ok", children: "kept" })),
                    },
                ] }), balance && (_jsxs(Section, { title: "Balance", tools: _jsxs(_Fragment, { children: [_jsx(Creations, { of: "balance" }), _jsx(ActionButtons, { of: balanceActions, it: balance })] }), children: [_jsx(Facts, { of: [
                            ["Rebalancing", balance.requested ? "under way" : balance.automatic ? "automatic" : "on request"],
                            ["Migrating", balance.migrating.join(", ") || undefined], ["Waits while", balance.waiting_reason],
                            ["Left out", balance.left_out.join(" ") || undefined],
                        ] }), _jsx(Table, { rows: balance.hosts, id: ({ host }) => host, empty: "No host can run VMs.", columns: [
                            { title: "Host", by: ({ host }) => hostName(host), show: ({ host }) => _jsx("a", { href: `/hosts/${host}`, children: hostName(host) }) },
                            { title: "Memory for VMs", by: (it) => it.usable, show: (it) => bytes(it.usable), right: true, wide: true },
                            share("Assigned", "assigned"), share("After rebalancing", "planned"),
                        ] })] })), settings && (_jsx(Section, { title: "Migrations", tools: _jsx(ActionButtons, { of: migrationActions, it: settings }), children: _jsx(Facts, { of: [["Limit for each host", settings.migration_rate ? `${settings.migration_rate / 1e6} Mbit/s` : "half of its link's speed, if its network card reports one"]] }) }))] }));
}
