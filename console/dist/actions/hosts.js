import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { dryRun, objectPath } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { Icon } from "../shared/icons.js";
import { domainNames } from "../shared/names.js";
import { Text } from "../shared/parts.js";
import { go } from "../shared/place.js";
import { all, hostName } from "../shared/store.js";
import { giveUp, leavePage } from "./shared.js";
const hostPath = (host) => objectPath("hosts", host);
/** Lists the VMs that maintenance evacuates, with their destinations. */
export const EvacuationPlan = ({ of: { vms, degraded_volumes, single_copy_volumes, stop_loses_majority, warnings } }) => (_jsxs(_Fragment, { children: [vms.length === 0 && _jsx("p", { children: "No VMs run on this host." }), _jsx("ul", { children: vms.map(({ vm, to, reason, breaks_rule }) => (_jsx("li", { children: to ? `${vm} migrates to ${hostName(to)}${breaks_rule ? `, which breaks rule ${breaks_rule}` : ""}` : _jsxs(_Fragment, { children: [vm, " stays: ", _jsx(Text, { of: reason ?? "no other host can run it" })] }) }, vm))) }), warnings?.map((warning) => _jsxs("p", { class: "wrong", children: [_jsx(Icon, { of: "warning" }), " ", _jsx("span", { children: _jsx(Text, { of: warning }) })] }, warning)), !!degraded_volumes?.length && _jsxs("p", { class: "wrong", children: [_jsx(Icon, { of: "warning" }), " Do not stop this host yet. These volumes would wait for it, because too few of their other copies are in sync: ", degraded_volumes.join(", "), "."] }), !!single_copy_volumes?.length && _jsxs("p", { class: "wrong", children: [_jsx(Icon, { of: "warning" }), " These volumes have their only copy on this host, and wait while it is stopped: ", single_copy_volumes.join(", "), "."] }), stop_loses_majority && _jsxs("p", { class: "wrong", children: [_jsx(Icon, { of: "warning" }), " The control plane has no majority while this host is stopped."] })] }));
function expulsionPlan(plan) {
    const list = (heading, names) => (names.length ? `${heading}: ${names.join(", ")}. ` : "");
    return (_jsxs(_Fragment, { children: [list("VMs that restart elsewhere", plan.vms) || "No VM runs on it. ", list("Volumes that may lose acknowledged writes", plan.lost_volumes), list("Volumes whose I/O waits for another copy", plan.waiting_volumes), list("Named tokens that end", plan.revoked_tokens), plan.needs_host && "Some copies cannot be rebuilt until you add a host."] }));
}
/** Returns the start of the alarm about a host that is down. */
const downSince = (host) => all("alarm").find(({ code, subject, ended_ms }) => code === "host-down" && subject.id === String(host.id) && !ended_ms)?.since_ms;
export const hostActions = [
    { label: "Diagnose", isMain: true, role: "admin", fits: (host) => host.state === "down" && !!downSince(host), run: (host) => go(`/diagnosis?at=${downSince(host)}`) },
    {
        label: "Begin maintenance…", isMain: true, role: "operator", fits: (host) => !host.maintenance && host.state === "up",
        run: (host) => openDialog({
            title: `Evacuate ${host.name} for maintenance?`, about: "Its VMs migrate to other hosts. No VM starts on it until you end maintenance.",
            plan: async () => _jsx(EvacuationPlan, { of: await dryRun("PUT", `${hostPath(host)}/maintenance`, { on: true }) }),
            verb: "Begin", request: () => ["PUT", `${hostPath(host)}/maintenance`, { on: true }],
            done: () => _jsxs(_Fragment, { children: ["The ", _jsxs("a", { href: `/hosts/${host.id}`, children: ["page of ", host.name] }), " says when you can switch it off."] }),
        }),
    },
    {
        label: "End maintenance", isMain: true, role: "operator", fits: (host) => host.maintenance ?? false,
        order: (host) => ["PUT", `${hostPath(host)}/maintenance`, `${host.name} can run VMs again. Its earlier VMs stay where they are now.`, { on: false }],
    },
    {
        label: "Return VMs and end maintenance", role: "operator", fits: (host) => host.maintenance ?? false,
        order: (host) => ["PUT", `${hostPath(host)}/maintenance`, `The VMs return to ${host.name}, one at a time`, { on: false, return_vms: true }],
    },
    {
        label: "Rename…", menu: "Edit", role: "admin",
        run: (host) => openDialog({
            title: `Rename ${host.name}`, about: "Nothing restarts. The host keeps its ID.",
            fields: [{ name: "name", label: "Name", value: host.name, required: true }],
            verb: "Rename", request: (values) => ["PUT", `${hostPath(host)}/name`, values],
            done: () => void leavePage(`/hosts/${host.name}`, `/hosts/${host.id}`),
        }),
    },
    {
        label: "Set failure domain…", menu: "Edit", role: "admin",
        run: (host) => openDialog({
            title: `Failure domain of ${host.name}`, about: "The rack or room with which this host may fail. Copies may move if the cluster spreads over domains.",
            fields: [{ name: "failure_domain", label: "Name", value: host.failure_domain ?? "", options: domainNames() }],
            verb: "Save", request: (values) => ["PATCH", hostPath(host), { failure_domain: values.failure_domain ?? "" }, host],
        }),
    },
    {
        label: "Stop daemon…", role: "admin", isDangerous: true, fits: (host) => host.state === "up",
        run: (host) => openDialog({
            title: `Stop the daemon of ${host.name}?`,
            about: "The daemon hands over its segments first. Its VMs restart elsewhere unless it returns soon.",
            verb: "Stop", request: () => ["POST", `${hostPath(host)}/stop`],
        }),
    },
    {
        label: "End quarantine…", role: "operator", fits: (host) => Boolean(host.quarantine_reason),
        run: (host) => openDialog({
            title: `End the quarantine of ${host.name}?`, about: `The host is the last choice for VMs, because ${host.quarantine_reason}.`,
            verb: "End quarantine", request: () => ["POST", `${hostPath(host)}/end-quarantine`],
        }),
    },
    {
        label: "Confirm power off…", role: "admin", isDangerous: true, fits: (host) => ["down", "stopped", "expelled"].includes(host.state),
        run: (host) => openDialog({
            title: `Is ${host.name} powered off?`,
            about: "Its VMs may then start elsewhere at once. Look at the host or its BMC first.",
            verb: "It is off",
            request: () => ["POST", `${hostPath(host)}/confirm-off`],
        }),
    },
    {
        label: "Mark as lost…", role: "admin", isDangerous: true, fits: (host) => ["down", "stopped"].includes(host.state) && !host.tie_breaker,
        run: (host) => openDialog(giveUp(`${host.name} and its disks`, hostPath(host), host.name)),
    },
    {
        label: "Expel…", role: "admin", isDangerous: true, fits: (host) => host.state !== "expelled",
        run: (host) => openDialog({
            title: `Expel ${host.name} after a break-in?`,
            about: "The admin token is replaced, and your session ends. Then disconnect the host, and run “holdfast trust reset” on another one.",
            fields: [{ name: "accept_loss", label: "Even if acknowledged writes may be lost", kind: "check" }],
            plan: async (values) => expulsionPlan(await dryRun("POST", `${hostPath(host)}/expel`, values)),
            verb: "Expel",
            request: (values) => ["POST", `${hostPath(host)}/expel`, values],
        }),
    },
    {
        label: "Remove…", role: "admin", isDangerous: true, fits: (host) => (host.state === "down" || host.state === "expelled") && host.copies === 0,
        run: (host) => openDialog({
            title: `Remove ${host.name}?`, verb: "Remove",
            request: () => ["DELETE", hostPath(host)],
            done: () => [host.id, host.name].forEach((key) => leavePage(`/hosts/${key}`, "/hosts")),
        }),
    },
];
export const hostCreations = [
    {
        type: "spread-on", label: "Spread over failure domains…", role: "admin",
        run: () => openDialog({
            title: "Spread over failure domains?", about: "Copies, votes and spare memory are placed such that any one domain may fail.",
            verb: "Turn on", request: () => ["PATCH", "/domains", { spread: true }],
        }),
    },
    {
        type: "spread-off", label: "Stop spreading over failure domains…", role: "admin", isDangerous: true,
        run: () => openDialog({ title: "Stop spreading over failure domains?", verb: "Turn off", request: () => ["PATCH", "/domains", { spread: false }] }),
    },
    {
        type: "host", label: "Add host…", role: "admin",
        run: () => openDialog({
            title: "Add a host to the cluster", about: "You get a command to run on the new host. It is valid once, for one day. Install Holdfast there first.", verb: "Continue",
            fields: [{ name: "tie_breaker", label: "As a tie-breaker for two hosts, without disks or VMs", kind: "check" }],
            request: () => ["POST", "/join-tokens"],
            done: (made, { tie_breaker }) => {
                const command = tie_breaker ? made.command.replace("--disk PATH", "--tie-breaker") : made.command;
                openDialog({ title: "Run this on the new host", about: _jsx("code", { class: "secret", children: command }), verb: "Done", act: async () => "the host is listed once it has joined" });
            },
        }),
    },
];
