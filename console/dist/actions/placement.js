import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { Refused, callApi, dryRun, objectPath } from "../shared/api.js";
import { openDialog, warn } from "../shared/dialog.js";
import { domainNames, namesField, namesOf, tagsField } from "../shared/names.js";
import { all, hostName } from "../shared/store.js";
const vmsField = (value) => namesField("vms", "VMs", namesOf("vm"), value);
const hostsField = (value = []) => ({ name: "hosts", label: "Hosts", kind: "several", options: all("host").filter((host) => !host.tie_breaker).map((host) => host.name), value });
const domainsField = (value) => ({ ...namesField("domains", "Failure domains", domainNames(), value), hint: "instead of hosts; the rule allows each host while it is in one" });
const ruleTagsField = (value) => tagsField(value, "the rule also selects each VM that has one");
const isOnlyOn = ({ kind }) => kind === "only-on";
const strictField = (value = false) => ({ name: "strict", label: "Strict: keep a VM off rather than start it against the rule", kind: "check", value });
const path = (rule) => objectPath("rules", rule);
const showWarnings = (saved) => warn([...(saved.conflicts ?? []), ...(saved.warnings ?? [])]);
const ABOUT = "Running VMs migrate to keep the rule. No rule ever stops a running VM.";
export const ruleActions = [
    {
        label: "Edit…", role: "admin",
        run: (rule) => openDialog({
            title: `Edit rule ${rule.name}`, about: ABOUT,
            fields: [vmsField(rule.vms), ruleTagsField(rule.tags), ...(rule.kind === "only-on" ? [rule.domains?.length ? domainsField(rule.domains) : hostsField(rule.hosts)] : []), strictField(rule.strict)],
            verb: "Save", done: showWarnings,
            request: (values) => {
                // The rule may also have VMs in the bin, which a whole list would drop.
                const [vms, hosts] = [(values.vms ?? []), values.hosts];
                const without = (these, those) => these.filter((name) => !those.includes(name));
                const keepsHosts = !hosts || (hosts.length === rule.hosts.length && without(hosts, rule.hosts).length === 0);
                const tags = (values.tags ?? []);
                const tagChange = { add_tags: without(tags, rule.tags ?? []), remove_tags: without(rule.tags ?? [], tags) };
                return ["PATCH", path(rule), { ...tagChange, add_vms: without(vms, rule.vms), remove_vms: without(rule.vms, vms), hosts: keepsHosts ? undefined : hosts, domains: rule.domains?.length ? (values.domains ?? []) : undefined, strict: values.strict }, rule];
            },
        }),
    },
    {
        label: "Delete…", role: "admin", isDangerous: true,
        run: (rule) => openDialog({ title: `Delete the rule ${rule.name}?`, verb: "Delete", request: () => ["DELETE", path(rule)] }),
    },
];
const plannedMoves = ({ moves, has_more, waiting_reason }) => (_jsxs(_Fragment, { children: [moves.length === 0 && _jsx("p", { children: "No migration would improve the placement at present." }), _jsx("ul", { children: moves.map(({ vm, from, to, reason }, at) => _jsxs("li", { children: [vm, " migrates from ", hostName(from), " to ", hostName(to), ", ", reason] }, at)) }), has_more && _jsx("p", { children: "Further migrations follow these." }), waiting_reason && _jsxs("p", { children: ["Migrations wait while ", waiting_reason, "."] })] }));
export const balanceActions = [
    { label: "Cancel the migrations", role: "operator", fits: (now) => now.requested, order: () => ["POST", "/vm-balance/cancel", "The requested migrations are cancelled"] },
    {
        label: "Rebalance automatically…", role: "admin", fits: (now) => !now.automatic,
        run: () => openDialog({
            title: "Rebalance the VMs automatically?", about: "VMs migrate, one at a time, whenever the hosts' memory is assigned unevenly.",
            plan: async () => plannedMoves(await callApi("GET", "/vm-balance")),
            verb: "Switch on", request: () => ["PATCH", "/vm-balance", { automatic: true }],
        }),
    },
    { label: "Rebalance only on request", role: "admin", fits: (now) => now.automatic, order: () => ["PATCH", "/vm-balance", "Automatic rebalancing is off", { automatic: false }] },
];
export const migrationActions = [
    {
        label: "Set the limit…", role: "admin",
        run: ({ migration_rate: now }) => openDialog({
            title: "Limit the migrations", about: "All migrations from or to one host share this rate, including those in progress. The storage keeps the rest of the link.",
            fields: [{ name: "migration_rate", label: "Rate limit", value: now ? now / 1e6 : undefined, hint: "Mbit/s; empty for half of the link's speed" }],
            verb: "Apply",
            request: (values) => {
                const megabits = Number(values.migration_rate ?? 0);
                if (values.migration_rate != null && !(megabits > 0 && Number.isFinite(megabits))) {
                    throw new Refused(0, "Rate limit: enter a number above 0, or leave the field empty", "", "migration_rate");
                }
                return ["PATCH", "/cluster/settings", { migration_rate: megabits && Math.max(1, Math.round(megabits * 1e6)) }];
            },
        }),
    },
];
export const placementCreations = [
    {
        type: "rule", label: "New placement rule…", role: "admin",
        run: () => openDialog({
            title: "New placement rule", about: ABOUT,
            fields: [
                { name: "name", label: "Name", required: true },
                { name: "kind", label: "Keep the VMs", kind: "one", value: "apart", options: [["apart", "apart"], ["together", "together"], ["only-on", "on certain hosts or in certain failure domains"]] },
                { name: "by_domain", label: "In different failure domains", kind: "check", when: ({ kind }) => kind === "apart" },
                vmsField(), ruleTagsField(), { ...hostsField(), when: isOnlyOn }, { ...domainsField(), when: isOnlyOn }, strictField(),
            ],
            verb: "Create", request: (values) => ["POST", "/rules", values], done: showWarnings,
        }),
    },
    {
        type: "balance", label: "Rebalance VMs…", role: "operator",
        run: () => openDialog({
            title: "Rebalance the VMs?", about: "VMs migrate one at a time, until the hosts' memory is assigned about evenly.",
            plan: async () => plannedMoves(await dryRun("PUT", "/vm-balance/request")),
            verb: "Rebalance", request: () => ["PUT", "/vm-balance/request"],
        }),
    },
];
