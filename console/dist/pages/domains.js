import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The failure domains on the page of the hosts.
import { ActionButtons, Creations } from "../shared/action.js";
import { callApi, dryRun } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { bytes } from "../shared/format.js";
import { useCurrent } from "../shared/load.js";
import { Section, State, Text } from "../shared/parts.js";
import { cluster, hostName, link } from "../shared/store.js";
import { Table } from "../shared/table.js";
const total = (domain, part) => domain.pools.reduce((sum, pool) => sum + pool[part], 0);
const pathOf = ({ name }) => `/domains/${encodeURIComponent(name)}`;
const prediction = ({ hosts, keeps_majority, stopped_volumes, vms, caveats }) => (_jsxs(_Fragment, { children: [_jsxs("p", { children: ["These hosts are assumed to fail: ", hosts.join(", "), "."] }), _jsxs("p", { children: ["The control plane ", keeps_majority ? "keeps its" : "has no", " majority. ", stopped_volumes.length ? `These volumes stop: ${stopped_volumes.join(", ")}.` : "All volumes continue."] }), caveats?.map(({ code, text, advice }) => _jsx("p", { children: _jsx(Text, { of: `The loss may be worse, because ${text}; ${advice}.` }) }, code)), _jsx("ul", { children: vms.map(({ vm, to, reason, breaks_rule }) => _jsx("li", { children: to ? `${vm} restarts on ${hostName(to)}${breaks_rule ? `, which breaks rule ${breaks_rule}` : ""}` : _jsxs(_Fragment, { children: [vm, " stays off: ", _jsx(Text, { of: reason ?? "" })] }) }, vm)) })] }));
const actions = [
    {
        label: "What if it fails…", role: "viewer",
        run: (domain) => openDialog({ title: `If ${domain.name} fails now`, plan: async () => prediction(await callApi("GET", `${pathOf(domain)}/what-if`)), verb: "Close", dismiss: "" }),
    },
    {
        label: "Mark as lost…", role: "admin", isDangerous: true, fits: (domain) => domain.hosts_up === 0,
        run: (domain) => openDialog({
            title: `Mark all hosts of ${domain.name} as lost?`,
            fields: [{ name: "accept_loss", label: "Even if acknowledged writes may be lost", kind: "check" }],
            plan: async (values) => void (await dryRun("POST", `${pathOf(domain)}/lost`, values)),
            verb: "Mark as lost", request: (values) => ["POST", `${pathOf(domain)}/lost`, values],
        }),
    },
];
function DomainTable() {
    const answer = useCurrent("/domains");
    return (_jsxs(_Fragment, { children: [!!answer?.plan?.copies && !cluster.value?.domains?.any_may_fail && _jsx("p", { children: answer.plan.sentences.join(" ") }), _jsx(Table, { rows: answer?.domains ?? [], id: (domain) => domain.name, empty: "", sort: "domain", texts: true, act: (domain) => _jsx(ActionButtons, { of: actions, it: domain, name: domain.name }), columns: [
                    { title: "Domain", by: (domain) => domain.name },
                    { title: "Hosts", by: (domain) => domain.hosts.join(", "), wide: true },
                    { title: "Up", by: (domain) => domain.hosts_up, show: (domain) => `${domain.hosts_up} of ${domain.hosts.length}`, right: true },
                    { title: "Votes", by: (domain) => domain.votes, right: true },
                    { title: "Free memory", by: (domain) => domain.free_memory, show: (domain) => `${bytes(domain.free_memory)} of ${bytes(domain.memory)}`, right: true, wide: true },
                    { title: "Free space", by: (domain) => total(domain, "free"), show: (domain) => `${bytes(total(domain, "free"))} of ${bytes(total(domain, "size"))}`, right: true, wide: true },
                    { title: "Copies", by: (domain) => total(domain, "copies"), right: true, wide: true },
                ] })] }));
}
export function FailureDomains() {
    const promise = cluster.value?.domains;
    if (!promise)
        return null;
    return (_jsxs(Section, { title: "Failure domains", tools: _jsx(Creations, { of: promise.spread ? "spread-off" : "spread-on" }), children: [link.value === "live" && promise.any_may_fail && _jsx("p", { children: _jsx(State, { of: "ok", children: "Any one failure domain may fail." }) }), promise.obstacles.map(({ code, text, advice }) => (_jsxs("p", { children: [_jsx(State, { of: promise.spread ? "warning" : "off", children: _jsx(Text, { of: text }) }), " ", _jsxs("span", { class: "dim", children: ["\u2013 ", _jsx(Text, { of: advice })] })] }, code))), promise.exempt && _jsxs("p", { class: "dim", children: ["Note: ", promise.exempt, "."] }), _jsx(DomainTable, {})] }));
}
