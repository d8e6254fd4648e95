import { jsx as _jsx, Fragment as _Fragment, jsxs as _jsxs } from "preact/jsx-runtime";
// All actions of the console. Buttons, menus and the command palette are generated from them, so they always offer the same.
import { callApi, pathSegment, dryRun } from "./api.js";
import { showError, note, openDialog } from "./dialog.js";
import { bytes, exactBytes, span } from "./format.js";
import { Icon } from "./icons.js";
import { openMenu } from "./palette.js";
import { Text, outcome } from "./parts.js";
import { go, place } from "./place.js";
import { policyCreation } from "./policies.js";
import { freedNote, protections, targetCreations } from "./protection.js";
import { all, cluster, readOnlyReason, may, hostName } from "./store.js";
import { NEW_SETTINGS, busField, changedSettings, modelField, settingFields, withSettings } from "./vm-settings.js";
export function startAction({ label, run, order, confirm }, it) {
    if (!order)
        return run?.(it);
    const [method, path, said, body] = order(it);
    const act = () => callApi(method, path, body).then(() => said);
    if (confirm)
        openDialog({ ...confirm(it), verb: label, act });
    else
        void act().then(note, showError);
}
/** Navigates to `to` if the page of the deleted object is still open. */
const leavePage = (page, to) => place.value.path === page && go(to);
const PERMANENTLY = { name: "now", label: "Delete permanently; this cannot be undone", kind: "check" };
const binNotice = (what) => `The ${what} goes to the bin with its snapshots. You can restore it for 7 days${all("pool").some((pool) => pool.reclaim_after_seconds != null) ? ", unless its pool deletes it early to free space" : ""}.`;
const deletedNote = (name, deleted) => (deleted.bin_entry ? _jsxs(_Fragment, { children: [name, " is in the ", _jsx("a", { href: "/bin", children: "bin" })] }) : freedNote(`${name} is deleted permanently`, deleted));
const vmPath = (vm) => `/vms/${pathSegment(vm.name)}`;
/** Returns a sentence with the volumes that deleting the VM keeps or deletes, or nothing if there are none. */
function listDisks(vm, heading, kept) {
    const names = vm.disks.filter((disk) => !!disk.outlives_vm === kept).map((disk) => disk.volume);
    return names.length ? ` ${heading}: ${names.join(", ")}.` : "";
}
const isOff = (vm) => vm.state === "stopped" || vm.state === "creating";
const openWindow = (vm, which) => void window.open(`/vms/${pathSegment(vm.name)}/${which}`, `${vm.name}-${which}`, "popup,width=1040,height=820");
const upHosts = () => all("host").filter((host) => host.state === "up");
const hostChoices = (but) => upHosts().filter((host) => host.id !== but).map((host) => [String(host.id), host.name]);
const pools = () => all("pool").map((pool) => pool.name);
export const poolField = (inherited) => pools().length > 1 ? [{ name: "pool", label: "Pool", kind: "choice", value: inherited ? "" : "default", options: inherited ? [["", inherited], ...pools()] : pools() }] : [];
export const copies = () => ({
    name: "copies", label: "Copies", kind: "choice", value: String(Math.min(3, upHosts().length)),
    options: [1, 2, 3, 5].filter((n) => n <= Math.max(1, all("host").length)).map((n) => [String(n), n === 1 ? "1 – lost with its disk" : String(n)]),
});
/** Converts the named values to numbers: a select element yields strings. */
export const withNumbers = (values, ...names) => Object.fromEntries(Object.entries(values).map(([name, value]) => [name, names.includes(name) ? Number(value) : value]));
/** Returns the name of the VM or image that the volume belongs to. */
export const ownerOf = (volume) => all("vm").find((vm) => vm.disks.some((disk) => disk.volume === volume.name))?.name ??
    all("image").find((image) => image.volume === volume.name)?.name;
const planOfTask = async (method, path, body) => {
    const task = await dryRun(method, path, body);
    return _jsxs(_Fragment, { children: ["Planned task: ", _jsx(Text, { of: task.description }), "."] });
};
const vmActions = [
    { label: "Start", role: "operator", fits: (vm) => vm.state === "stopped", order: (vm) => ["POST", `${vmPath(vm)}/start`, `${vm.name} is starting`] },
    { label: "Screen", role: "operator", fits: (vm) => !isOff(vm), run: (vm) => openWindow(vm, "screen") },
    { label: "Serial console", role: "operator", fits: (vm) => !isOff(vm), run: (vm) => openWindow(vm, "console") },
    {
        label: "Shut down", role: "operator", fits: (vm) => vm.state === "running",
        order: (vm) => ["POST", `${vmPath(vm)}/shutdown`, `${vm.name} was asked to shut down`],
        confirm: (vm) => ({ title: `Shut down ${vm.name}?`, about: "The guest is asked to shut down. The VM stays off until you start it." }),
    },
    {
        label: "Migrate…", role: "operator", fits: (vm) => vm.state === "running" && !vm.migration_target,
        run: (vm) => openDialog({
            title: `Migrate ${vm.name}`,
            about: "The VM moves to another host while it runs. The guest pauses for a fraction of a second.",
            fields: [{ name: "host", label: "To", kind: "choice", options: [["", "the best host"], ...hostChoices(vm.host)] }],
            plan: (values) => planOfTask("POST", `${vmPath(vm)}/migrate`, values),
            verb: "Migrate",
            act: async (values) => void (await callApi("POST", `${vmPath(vm)}/migrate`, values)),
        }),
    },
    {
        label: "Change…", role: "admin", fits: (vm) => vm.state !== "creating",
        run: (vm) => openDialog({
            title: `Change ${vm.name}`,
            about: isOff(vm) ? undefined : "CD-ROMs, priority and the restart on another host change at once. The rest takes effect at the next start.",
            fields: settingFields(vm.pending_config ?? vm),
            verb: "Change",
            act: async (values) => void (await callApi("PATCH", vmPath(vm), changedSettings(vm.pending_config ?? vm, values))),
        }),
    },
    {
        label: "Add disk…", role: "admin", part: "disks", fits: (vm) => vm.state !== "creating",
        run: (vm) => {
            const free = all("volume").filter((volume) => !ownerOf(volume)).map((volume) => volume.name);
            openDialog({
                title: `Add a disk to ${vm.name}`,
                fields: [
                    { name: "volume", label: "Volume", kind: "choice", options: [["", "new volume"], ...free.map((name) => [name, name])] },
                    { name: "size", label: "Size of the new volume", kind: "size", hint: "like 40G" },
                ],
                verb: "Add",
                act: async (values) => void (await callApi("POST", `${vmPath(vm)}/disks`, values)),
            });
        },
    },
    {
        label: "Add interface…", role: "admin", part: "networks", fits: (vm) => vm.state !== "creating",
        run: (vm) => openDialog({
            title: `Add a network interface to ${vm.name}`,
            fields: [{ name: "network", label: "Network", kind: "choice", options: ["user", ...all("network").map((network) => network.name)] }, modelField()],
            verb: "Add",
            act: async (values) => void (await callApi("POST", `${vmPath(vm)}/interfaces`, values)),
        }),
    },
    ...protections("vm", (vm) => vm.state !== "creating"),
    {
        label: "Reset…", role: "operator", isDangerous: true, fits: (vm) => vm.state === "running" || vm.state === "paused",
        run: (vm) => openDialog({
            title: `Reset ${vm.name}?`, about: "The VM restarts immediately, as with the reset button. Unsaved data in the guest is lost.",
            verb: "Reset", isDangerous: true, act: async () => void (await callApi("POST", `${vmPath(vm)}/reset`)),
        }),
    },
    {
        label: "Stop…", role: "operator", isDangerous: true, fits: (vm) => !isOff(vm),
        run: (vm) => openDialog({
            title: `Stop ${vm.name}?`, about: "The VM stops immediately, as if its power were cut. Unsaved data in the guest is lost.",
            verb: "Stop", isDangerous: true, act: async () => void (await callApi("POST", `${vmPath(vm)}/stop`)),
        }),
    },
    {
        label: "Delete…", role: "admin", isDangerous: true,
        run: (vm) => {
            const isIdle = isOff(vm) || vm.state === "pending";
            // The bin takes only a VM that has data of its own.
            const hasData = vm.state !== "creating" && vm.disks.some((disk) => !disk.outlives_vm);
            const force = { name: "force", label: "Even if initiators use its disks or a host does not answer", kind: "check" };
            const outlook = `${isIdle ? "" : "The VM stops immediately, as if its power were cut. "}${hasData ? binNotice("VM") : "This cannot be undone."}`;
            openDialog({
                title: `Delete ${vm.name}?`,
                about: `${outlook}${listDisks(vm, "Volumes to delete", false)}${listDisks(vm, "Volumes kept", true)}`,
                fields: [...(isIdle ? [force] : []), ...(hasData ? [PERMANENTLY] : [])],
                typed: vm.name, typedIf: hasData ? "now" : undefined, verb: "Delete", isDangerous: true,
                act: async ({ force = true, now }) => {
                    const deleted = await callApi("DELETE", `${vmPath(vm)}?force=${force}${now ? "&now=true" : ""}`);
                    leavePage(vmPath(vm), "/vms");
                    return deletedNote(vm.name, deleted);
                },
            });
        },
    },
];
const volumePath = (volume) => `/volumes/${pathSegment(volume.name)}`;
const volumeActions = [
    {
        label: "Resize…", role: "admin",
        run: (volume) => openDialog({
            title: `Resize ${volume.name}`, about: `Current size: ${bytes(volume.size)}.`,
            fields: [{ name: "size", label: "New size", kind: "size", value: exactBytes(volume.size), required: true }],
            verb: "Resize", act: async (values) => void (await callApi("POST", `${volumePath(volume)}/resize`, values)),
        }),
    },
    { label: "Check", role: "operator", isHeavy: true, order: (volume) => ["POST", `${volumePath(volume)}/check`, `Checking all copies of ${volume.name}`] },
    ...protections("volume"),
    {
        label: "Flatten…", role: "admin", fits: (volume) => !!volume.origin,
        run: (volume) => openDialog({
            title: `Flatten ${volume.name}?`,
            about: `The volume copies the blocks that it inherits from ${volume.origin}, and stays in use. Its existing snapshots keep reading the origin until they are deleted.`,
            verb: "Flatten",
            act: async () => {
                await callApi("POST", `${volumePath(volume)}/flatten`);
                return `Flattening ${volume.name}`;
            },
        }),
    },
    {
        label: "Choose a copy…", role: "admin", isDangerous: true,
        fits: (volume) => all("alarm").some(({ code, subject }) => code === "copies-differ" && subject.id === volume.name),
        run: (volume) => openDialog({
            title: `Choose a copy of ${volume.name}`,
            about: "Where the copies differ, the chosen host's copy stays. The others are discarded and rebuilt from it. Check the volume first: that lists the blocks, and repairs the copy that stays.",
            fields: [{ name: "keep", label: "Keep the copy on", kind: "choice", options: hostChoices() }],
            typed: volume.name, verb: "Discard the others", isDangerous: true,
            act: async (values) => void (await callApi("POST", `${volumePath(volume)}/resolve`, values)),
        }),
    },
    {
        label: "Salvage…", role: "admin", isDangerous: true, fits: (volume) => volume.health === "stalled",
        run: (volume) => openDialog({
            title: `Salvage ${volume.name}?`,
            about: "The volume continues with its remaining copies. Acknowledged writes may be lost permanently. If possible, bring back a disk that has them instead.",
            plan: async () => void (await dryRun("POST", `${volumePath(volume)}/salvage`)),
            typed: volume.name, verb: "Salvage", isDangerous: true,
            act: async () => void (await callApi("POST", `${volumePath(volume)}/salvage`)),
        }),
    },
    {
        label: "Delete…", role: "admin", isDangerous: true, fits: (volume) => !ownerOf(volume),
        run: (volume) => openDialog({
            title: `Delete ${volume.name}?`, about: binNotice("volume"),
            fields: [{ name: "disconnect", label: "Even if initiators are connected or a host does not answer", kind: "check" }, PERMANENTLY],
            typed: volume.name, typedIf: "now", verb: "Delete", isDangerous: true,
            act: async ({ disconnect, now }) => {
                const deleted = await callApi("DELETE", `${volumePath(volume)}?disconnect=${disconnect}${now ? "&now=true" : ""}`);
                leavePage(volumePath(volume), "/volumes");
                return deletedNote(volume.name, deleted);
            },
        }),
    },
];
/** Lists the VMs that maintenance evacuates, with their destinations. */
const evacuationPlan = ({ vms, degraded_volumes, single_copy_volumes, stop_loses_majority }) => (_jsxs(_Fragment, { children: [vms.length === 0 && _jsx("p", { children: "No VMs run on this host." }), _jsx("ul", { children: vms.map(({ vm, to, reason }) => (_jsx("li", { children: to ? `${vm} migrates to ${hostName(to)}` : _jsxs(_Fragment, { children: [vm, " stays: ", _jsx(Text, { of: reason ?? "no other host can run it" })] }) }, vm))) }), !!degraded_volumes?.length && _jsxs("p", { class: "wrong", children: [_jsx(Icon, { of: "warning" }), " Do not stop this host yet. These volumes would wait for it, because too few of their other copies are in sync: ", degraded_volumes.join(", "), "."] }), !!single_copy_volumes?.length && _jsxs("p", { class: "wrong", children: [_jsx(Icon, { of: "warning" }), " These volumes have their only copy on this host, and wait while it is stopped: ", single_copy_volumes.join(", "), "."] }), stop_loses_majority && _jsxs("p", { class: "wrong", children: [_jsx(Icon, { of: "warning" }), " The control plane has no majority while this host is stopped."] })] }));
const diskEvacuationPlan = ({ copies, evacuation, pool }) => (_jsxs(_Fragment, { children: [_jsxs("p", { children: ["Copies to move: ", copies, "."] }), !!evacuation?.unmovable_copies && _jsxs("p", { class: "wrong", children: [_jsx(Icon, { of: "warning" }), " No other disk can take ", evacuation.unmovable_copies, " of them. They hold about ", bytes(evacuation.unmovable_bytes), ", and ", bytes(evacuation.available_bytes), " are available. They stay until you free space or add a disk to pool ", pool, ", on this host or on a host without a copy of their segments."] })] }));
const rebalancingPath = (pool) => `/pools/${pathSegment(pool.name)}/rebalancing`;
/** Says why the pool is in its state, and lists the next moves. */
function rebalancingPlan({ reason, moves, excess }) {
    const disk = (d) => `${d.path} of ${hostName(d.host)} (${Math.round((100 * d.used) / d.size)} % used)`;
    return (_jsxs(_Fragment, { children: [_jsxs("p", { children: ["Without a pause: ", _jsx(Text, { of: reason }), ". ", moves.length ? `Up to about ${bytes(excess)} would move, beginning with:` : "No copy would move."] }), moves.length > 0 && _jsx("ul", { children: moves.slice(0, 5).map((move) => _jsxs("li", { children: [move.volume, ", segment ", move.segment, ": from ", disk(move.from), " to ", disk(move.to)] })) })] }));
}
const setRebalancing = (verb, paused, about) => ({
    label: `${verb} rebalancing…`, role: "operator", fits: (pool) => (pool.balance === "paused") !== paused,
    run: (pool) => openDialog({
        title: `${verb} the rebalancing of pool ${pool.name}?`, about,
        plan: async () => rebalancingPlan(await dryRun("PUT", rebalancingPath(pool), { paused: false })),
        verb, act: async () => void (await callApi("PUT", rebalancingPath(pool), { paused })),
    }),
});
const reclaimDelays = (pool) => [...new Set([600, 3600, 86400, pool.reclaim_after_seconds ?? 600])].sort((a, b) => a - b);
const giveUp = (what, path, typed) => ({
    title: `Mark ${what} as lost?`,
    about: "Its copies are rebuilt on other disks. If it comes back, its data is discarded.",
    fields: [{ name: "accept_loss", label: "Even if acknowledged writes may be lost", kind: "check" }],
    plan: async (values) => void (await dryRun("POST", `${path}/lost`, values)),
    typed, verb: "Mark as lost", isDangerous: true,
    act: async (values) => void (await callApi("POST", `${path}/lost`, values)),
});
function expulsionPlan(plan) {
    const list = (heading, names) => (names.length ? `${heading}: ${names.join(", ")}. ` : "");
    return (_jsxs(_Fragment, { children: [list("VMs that restart elsewhere", plan.vms) || "No VM runs on it. ", list("Volumes that may lose acknowledged writes", plan.lost_volumes), list("Volumes whose I/O waits for another copy", plan.waiting_volumes), list("Named tokens that end", plan.revoked_tokens), plan.needs_host && "Some copies cannot be rebuilt until you add a host."] }));
}
export const actions = {
    vm: vmActions,
    volume: volumeActions,
    host: [
        {
            label: "Begin maintenance…", role: "operator", fits: (host) => !host.maintenance && host.state === "up",
            run: (host) => openDialog({
                title: `Evacuate ${host.name} for maintenance?`, about: "Its VMs migrate to other hosts. No VM starts on it until you end maintenance.",
                plan: async () => evacuationPlan(await dryRun("PUT", `/hosts/${host.id}/maintenance`, { on: true })),
                verb: "Begin", act: async () => void (await callApi("PUT", `/hosts/${host.id}/maintenance`, { on: true })),
            }),
        },
        {
            label: "End maintenance", role: "operator", fits: (host) => host.maintenance ?? false,
            order: (host) => ["PUT", `/hosts/${host.id}/maintenance`, `${host.name} can run VMs again`, { on: false }],
        },
        {
            label: "Rename…", role: "admin",
            run: (host) => openDialog({
                title: `Rename ${host.name}`, about: "Nothing restarts. The host keeps its ID.",
                fields: [{ name: "name", label: "Name", value: host.name, required: true }],
                verb: "Rename", act: async (values) => void (await callApi("PUT", `/hosts/${host.id}/name`, values)),
            }),
        },
        {
            label: "Set failure domain…", role: "admin",
            run: (host) => openDialog({
                title: `Failure domain of ${host.name}`, about: "The rack or room with which this host may fail. The control plane spreads its voters over them.",
                fields: [{ name: "failure_domain", label: "Name", value: host.failure_domain ?? "" }],
                verb: "Save", act: async (values) => void (await callApi("PATCH", `/hosts/${host.id}`, { failure_domain: values.failure_domain ?? "" })),
            }),
        },
        {
            label: "Stop daemon…", role: "admin", isDangerous: true, fits: (host) => host.state === "up",
            run: (host) => openDialog({
                title: `Stop the daemon of ${host.name}?`,
                about: "The daemon hands over its segments first. Its VMs restart elsewhere unless it returns soon. You can start it again only on its host.",
                verb: "Stop", isDangerous: true, act: async () => void (await callApi("POST", `/hosts/${host.id}/stop`)),
            }),
        },
        {
            label: "End quarantine…", role: "operator", fits: (host) => Boolean(host.quarantine_reason),
            run: (host) => openDialog({
                title: `End the quarantine of ${host.name}?`, about: `The host is the last choice for VMs, because ${host.quarantine_reason}.`,
                verb: "End quarantine", act: async () => void (await callApi("POST", `/hosts/${host.id}/end-quarantine`)),
            }),
        },
        {
            label: "Confirm power off…", role: "admin", isDangerous: true, fits: (host) => ["down", "stopped", "expelled"].includes(host.state),
            run: (host) => openDialog({
                title: `Is ${host.name} powered off?`,
                about: "Its VMs may then start elsewhere at once. Look at the host or its BMC first: a guest that still runs there would be on the network twice.",
                typed: host.name, verb: "It is off", isDangerous: true,
                act: async () => void (await callApi("POST", `/hosts/${host.id}/confirm-off`)),
            }),
        },
        {
            label: "Mark as lost…", role: "admin", isDangerous: true, fits: (host) => host.state === "down",
            run: (host) => openDialog(giveUp(`${host.name} and its disks`, `/hosts/${host.id}`, host.name)),
        },
        {
            label: "Expel…", role: "admin", isDangerous: true, fits: (host) => host.state !== "expelled",
            run: (host) => openDialog({
                title: `Expel ${host.name} after a break-in?`,
                about: "The other hosts shut it out permanently. The admin token is replaced, and your session ends. Then disconnect the host, and run “holdfast trust reset” on another one.",
                fields: [{ name: "accept_loss", label: "Even if acknowledged writes may be lost", kind: "check" }],
                plan: async (values) => expulsionPlan(await dryRun("POST", `/hosts/${host.id}/expel`, values)),
                typed: host.name, verb: "Expel", isDangerous: true,
                act: async (values) => void (await callApi("POST", `/hosts/${host.id}/expel`, values)),
            }),
        },
        {
            label: "Remove…", role: "admin", isDangerous: true, fits: (host) => (host.state === "down" || host.state === "expelled") && host.copies === 0,
            run: (host) => openDialog({
                title: `Remove ${host.name}?`, about: "The host leaves the cluster permanently. It can join again as a new member.", typed: host.name, verb: "Remove", isDangerous: true,
                act: async () => void (await callApi("DELETE", `/hosts/${host.id}`)),
            }),
        },
    ],
    disk: [
        {
            label: "Evacuate…", role: "admin", fits: (disk) => !disk.evacuation && ["ok", "nearly-full", "full", "slow"].includes(disk.state),
            run: (disk) => openDialog({
                title: `Evacuate disk ${disk.path} of ${hostName(disk.host)}?`,
                about: "Each copy is rebuilt on another disk before it is dropped. The disk keeps serving and receives no new copies.",
                plan: async () => diskEvacuationPlan(await dryRun("PUT", `/disks/${disk.id}/evacuation`, { on: true })),
                verb: "Evacuate", act: async () => void (await callApi("PUT", `/disks/${disk.id}/evacuation`, { on: true })),
            }),
        },
        {
            label: "Cancel evacuation", role: "admin", fits: (disk) => !!disk.evacuation,
            order: (disk) => ["PUT", `/disks/${disk.id}/evacuation`, "The disk accepts new copies again", { on: false }],
        },
        {
            label: "Mark as lost…", role: "admin", isDangerous: true, fits: (disk) => !["ok", "preparing", "nearly-full", "evacuating", "evacuated"].includes(disk.state),
            run: (disk) => openDialog(giveUp(`disk ${disk.path} of ${hostName(disk.host)}`, `/disks/${disk.id}`, disk.id.slice(0, 8))),
        },
        {
            label: "Remove", role: "admin", isDangerous: true, fits: (disk) => disk.copies === 0 && ["failed", "missing", "evacuated"].includes(disk.state),
            order: (disk) => ["DELETE", `/disks/${disk.id}`, "Disk removed"],
        },
    ],
    pool: [
        setRebalancing("Pause", true, "No further copies move to emptier disks. Rebuilds and evacuations continue."),
        setRebalancing("Resume", false, "Each copy is rebuilt on an emptier disk before it is dropped."),
        {
            label: "Early deletion…", role: "admin",
            run: (pool) => openDialog({
                title: `Delete early when a disk of pool ${pool.name} is short of space?`,
                about: "Holdfast can delete the bin and older scheduled snapshots to keep writes going. A guest that rewrites its whole disk, as ransomware does, can then cause the deletion of the snapshots that would undo it.",
                fields: [{
                        name: "after", label: "Delete", kind: "choice", value: String(pool.reclaim_after_seconds ?? "never"),
                        options: [["never", "Never; only raise an alarm"], ...reclaimDelays(pool).map((seconds) => [String(seconds), `After ${span(seconds * 1000)} of shortage`])],
                    }],
                verb: "Save",
                act: async ({ after }) => void (await callApi("PUT", `/pools/${encodeURIComponent(pool.name)}/reclaim`, { after_seconds: after === "never" ? null : Number(after) })),
            }),
        },
        {
            label: "Delete…", role: "admin", isDangerous: true, fits: (pool) => pool.name !== "default",
            run: (pool) => openDialog({
                title: `Delete the pool ${pool.name}?`, about: "The pool must have no disks and no volumes.",
                plan: async () => void (await dryRun("DELETE", `/pools/${pathSegment(pool.name)}`)),
                verb: "Delete", isDangerous: true, act: async () => void (await callApi("DELETE", `/pools/${pathSegment(pool.name)}`)),
            }),
        },
    ],
    task: [
        { label: "Cancel", role: "operator", fits: (task) => task.state === "running", order: (task) => ["DELETE", `/tasks/${task.id}`, "Task cancelled"] },
    ],
    alarm: [
        {
            label: "Acknowledge", role: "operator", fits: (alarm) => !!alarm.id && !alarm.acknowledged,
            order: (alarm) => ["POST", `/alarms/${alarm.id}/acknowledge`, "Alarm acknowledged"],
        },
        {
            label: "Mute…", role: "operator", fits: (alarm) => !!alarm.id,
            run: (alarm) => openDialog({
                title: "Mute this alarm", about: _jsx(Text, { of: alarm.summary }),
                fields: [
                    { name: "seconds", label: "Duration", kind: "choice", value: "14400", options: [["3600", "1 hour"], ["14400", "4 hours"], ["86400", "1 day"], ["604800", "7 days"]] },
                    { name: "reason", label: "Reason", required: true },
                ],
                verb: "Mute",
                act: async (values) => void (await callApi("POST", "/mutes", { code: alarm.code, subject: alarm.subject, ...withNumbers(values, "seconds") })),
            }),
        },
        { label: "Diagnose", role: "admin", run: (alarm) => go(`/diagnosis?at=${alarm.since_ms}`), fits: (alarm) => alarm.since_ms != null },
    ],
    network: [
        {
            label: "Delete…", role: "admin", isDangerous: true, fits: (network) => network.vms.length === 0,
            run: (network) => openDialog({
                title: `Delete the network ${network.name}?`, about: "Bridges that Holdfast created for it are also deleted.", verb: "Delete", isDangerous: true,
                act: async () => void (await callApi("DELETE", `/networks/${pathSegment(network.name)}`)),
            }),
        },
    ],
    image: [
        {
            label: "Delete…", role: "admin", isDangerous: true,
            run: (image) => openDialog({
                title: `Delete the image ${image.name}?`, about: "VMs created from it are not affected.", verb: "Delete", isDangerous: true,
                act: async () => freedNote(`Image ${image.name} is deleted`, await callApi("DELETE", `/images/${pathSegment(image.name)}`)),
            }),
        },
    ],
};
async function createVm({ image, disk_size, bus, networks = [], model, user, ssh_keys, ...rest }) {
    const chosen = networks;
    const keys = ssh_keys;
    await callApi("POST", "/vms", {
        ...withNumbers(withSettings(rest), "copies"),
        interfaces: (chosen.length ? chosen : ["user"]).map((network) => ({ network, model })),
        ...(image ? { image, disk_size, disk_bus: bus } : { disks: [{ size: disk_size, bus }] }),
        ...((user || keys.length) && { cloud_init: { user, ssh_keys: keys } }),
    });
    go(`/vms/${rest.name}`);
}
/** Builds the action that adds an alarm target of the given kind. */
const target = (kind, label, fields) => ({
    type: "target", label, role: "admin",
    run: () => openDialog({
        title: label.replace("…", ""),
        fields: [
            { name: "name", label: "Name", required: true, hint: "letters, digits and hyphens" }, ...fields,
            { name: "min_severity", label: "Minimum severity", kind: "choice", options: ["warning", "critical"] },
        ],
        verb: "Add",
        act: async ({ name, min_severity, ...via }) => void (await callApi("PUT", `/alarm-targets/${pathSegment(String(name))}`, { via: { [kind]: via }, min_severity })),
    }),
});
/** Actions that create an object. */
export const creations = [
    {
        type: "vm", label: "New VM…", role: "admin",
        run: () => {
            const networks = all("network").map((network) => network.name);
            const images = all("image").filter((image) => !image.task).map((image) => [image.name, image.name]);
            openDialog({
                title: "New virtual machine",
                fields: [
                    { name: "name", label: "Name", required: true },
                    { name: "image", label: "Image", kind: "choice", options: [...images, ["", "none (empty disk)"]], value: images[0]?.[0] },
                    ...settingFields(NEW_SETTINGS, true),
                    { name: "disk_size", label: "Disk", kind: "size", hint: "like 40G; defaults to the size of the image" },
                    copies(),
                    ...poolField(),
                    ...(networks.length ? [{ name: "networks", label: "Networks", kind: "several", options: networks, hint: "defaults to NAT, with outgoing connections only" }] : []),
                    { name: "user", label: "Login user", hint: "for images with cloud-init" },
                    { name: "ssh_keys", label: "Public SSH keys", kind: "lines" },
                    { ...busField(), isRare: true },
                    { ...modelField(), isRare: true },
                    { name: "overcommit", label: "Overcommit: create it even if some VMs could not restart after a host failure", kind: "check", isRare: true },
                    { name: "stopped", label: "Do not start it", kind: "check", isRare: true },
                ],
                verb: "Create", act: createVm,
            });
        },
    },
    {
        type: "volume", label: "New volume…", role: "admin",
        run: () => openDialog({
            title: "New volume",
            fields: [{ name: "name", label: "Name", required: true }, { name: "size", label: "Size", kind: "size", required: true, hint: "like 40G" }, copies(), ...poolField()],
            verb: "Create",
            act: async (values) => {
                await callApi("POST", "/volumes", withNumbers(values, "copies"));
                go(`/volumes/${values.name}`);
            },
        }),
    },
    {
        type: "pool", label: "New pool…", role: "admin",
        run: () => openDialog({
            title: "New pool", about: "A pool keeps one kind of disks apart. Add its disks on the pages of the hosts.",
            fields: [{ name: "name", label: "Name", required: true }],
            verb: "Create", act: async (values) => void (await callApi("POST", "/pools", values)),
        }),
    },
    {
        type: "disk", label: "Add disk…", role: "admin",
        run: () => openDialog({
            title: `Add a disk to ${hostName(cluster.value?.answered_by)}`,
            about: "The disk must be blank; only the command line on its host can erase one. To add a disk to another host, open that host's console.",
            fields: [
                { name: "path", label: "Device or file", required: true, hint: "like /dev/disk/by-id/…, or a file below paths.allowed of holdfast.toml" },
                { name: "size", label: "Size", kind: "size", hint: "only for a file that does not exist yet" },
                ...poolField(),
            ],
            verb: "Add", act: async (values) => void (await callApi("POST", "/disks", values)),
        }),
    },
    {
        type: "network", label: "New network…", role: "admin",
        run: () => openDialog({
            title: "New network", about: "Enter a bridge that exists on each host, or a device on which Holdfast creates one.",
            fields: [
                { name: "name", label: "Name", required: true }, { name: "bridge", label: "Bridge", hint: "like br0; a Linux bridge or Open vSwitch" },
                { name: "uplink", label: "Device", hint: "like eth1" }, { name: "vlan", label: "VLAN", kind: "number", hint: "the hosts tag the frames" },
                { name: "trunk", label: "Trunk", hint: "instead of one VLAN, like 10,20-29; the guests tag their frames", isRare: true },
            ],
            verb: "Create", act: async (values) => void (await callApi("POST", "/networks", values)),
        }),
    },
    {
        type: "image", label: "New image…", role: "admin",
        run: () => openDialog({
            title: "New image",
            fields: [
                { name: "name", label: "Name", required: true, hint: "debian-12, debian-13, ubuntu-2204 and ubuntu-2404 need no URL" },
                { name: "source", label: "URL or file", hint: `a file on ${hostName(cluster.value?.answered_by)}, below paths.allowed of its holdfast.toml` },
                { name: "checksum", label: "Checksum", hint: "sha256:…" }, ...poolField(),
            ],
            verb: "Create", act: async (values) => void (await callApi("POST", "/images", values)),
        }),
    },
    {
        type: "token", label: "New API token…", role: "admin",
        run: () => openDialog({
            title: "New API token",
            fields: [
                { name: "name", label: "Name", required: true, hint: "shown as the actor in events" },
                { name: "role", label: "Role", kind: "choice", options: [["viewer", "viewer: read only"], ["operator", "operator: also start and stop VMs"], ["admin", "admin: everything"]] },
                { name: "days", label: "Days until expiry", kind: "number", hint: "leave empty for no expiry" },
            ],
            verb: "Create",
            act: async (values) => {
                const { token } = await callApi("POST", "/api-tokens", values);
                openDialog({ title: `Save token ${values.name} now`, about: _jsx("code", { class: "secret", children: token }), verb: "Done", act: async () => "The token is not shown again" });
            },
        }),
    },
    {
        type: "token", label: "Require CHAP for iSCSI…", role: "admin",
        run: () => openDialog({
            title: "Require CHAP for iSCSI", about: "New logins need this user name and secret. Existing sessions stay connected.",
            fields: [{ name: "user", label: "User name", required: true }, { name: "secret", label: "Secret", kind: "secret", required: true, hint: "12 to 255 characters" }],
            verb: "Save", act: async (values) => void (await callApi("PUT", "/chap", values)),
        }),
    },
    {
        type: "host", label: "Add host…", role: "admin",
        run: () => openDialog({
            title: "Add a host to the cluster", about: "You get a command to run on the new host. It is valid once, for one day. Install Holdfast there first.", verb: "Continue",
            act: async () => {
                const { command } = await callApi("POST", "/join-tokens");
                openDialog({ title: "Run this on the new host", about: _jsx("code", { class: "secret", children: command }), verb: "Done", act: async () => "the host is listed once it has joined" });
            },
        }),
    },
    {
        type: "cluster-test", label: "Test the cluster…", role: "admin",
        run: () => openDialog({
            title: "Test the cluster", verb: "Start the test",
            about: "The test measures disks and links, migrates a temporary VM through all hosts, and sends a test notification. It takes a few minutes, and changes no existing VM.",
            fields: [
                { name: "image", label: "Image", kind: "choice", options: all("image").filter((image) => !image.task).map((image) => image.name), required: true },
                { name: "memory", label: "Memory", kind: "size", value: "1G" }, { name: "uefi", label: "Boot with UEFI", kind: "check", isRare: true },
            ],
            act: (values) => callApi("POST", "/cluster-test", values).then(() => "the results appear on the page Hosts"),
        }),
    },
    {
        type: "cpu", label: "Update CPU baseline…", role: "admin",
        run: () => openDialog({
            title: "Update the CPU baseline", verb: "Update",
            about: "The baseline becomes the best model that all hosts can run now, which may be an older one. Running guests keep their CPU until they are stopped and started.",
            act: () => callApi("POST", "/cpus/update").then(() => "the baseline is updated"),
        }),
    },
    ...targetCreations,
    policyCreation,
    target("mail", "Add mail target…", [
        { name: "server", label: "Server", required: true, hint: "smtp://HOST:PORT, or smtps://HOST:PORT" },
        { name: "from", label: "From", required: true }, { name: "to", label: "To", kind: "lines", required: true, hint: "one address per line" },
        { name: "user", label: "User", isRare: true }, { name: "password", label: "Password", kind: "secret", isRare: true },
    ]),
    target("chat", "Add chat target…", [{ name: "url", label: "Incoming webhook", required: true, hint: "of Slack, Mattermost, Rocket.Chat or Teams" }]),
    target("webhook", "Add webhook…", [{ name: "url", label: "URL", required: true }, { name: "secret", label: "Secret", kind: "secret", hint: "used to sign requests" }]),
    target("alertmanager", "Add Alertmanager…", [{ name: "url", label: "URL", required: true, hint: "http://HOST:9093" }]),
    {
        type: "ha", label: "Disarm high availability…", role: "operator",
        run: () => openDialog({
            title: "Disarm high availability", about: "During this time, VMs of a failed host are not restarted on other hosts.",
            fields: [{ name: "seconds", label: "Duration", kind: "choice", options: [["3600", "1 hour"], ["7200", "2 hours"], ["28800", "8 hours"], ["0", "none (arm now)"]] }],
            verb: "Apply", act: async (values) => void (await callApi("PUT", "/ha/disarmed", withNumbers(values, "seconds"))),
        }),
    },
    {
        type: "ha", label: "Set takeover time…", role: "admin",
        run: async () => openDialog({
            title: "Set the takeover time", about: "The VMs of a host restart elsewhere once it has been down for this long.",
            fields: [{
                    name: "takeover_seconds", label: "Seconds", required: true, hint: "longer than your network takes to recover",
                    value: String((await callApi("GET", "/ha")).takeover_seconds),
                }],
            verb: "Apply", act: async (values) => void (await callApi("PATCH", "/ha", withNumbers(values, "takeover_seconds"))),
        }),
    },
];
const allowed = (them, it) => them.filter((action) => may(action.role) && (action.fits?.(it) ?? true));
/** Returns the actions that apply to the object and that the user's role allows. */
export const offered = (type, it) => allowed((actions[type] ?? []), it);
const Button = ({ label, isDangerous, run }) => (_jsx("button", { class: isDangerous ? "risky" : "", disabled: !!readOnlyReason.value, title: readOnlyReason.value && `Unavailable: ${readOnlyReason.value}`, onClick: run, children: label }));
const MenuButton = ({ of, it, name }) => of.length > 0 && (_jsx("button", { class: "bare", "aria-label": `Actions for ${name}`, onClick: () => openMenu(of, it, name), children: _jsx(Icon, { of: "more" }) }));
/** Number of buttons that fit into a table row. */
const ROW_BUTTONS = 3;
/** Buttons for the allowed ones of the given actions. With a `name`, a menu offers them all where they do not fit. */
export function ActionButtons({ of, it, name }) {
    const offers = allowed(of, it);
    const isCrowded = name !== undefined && offers.length > ROW_BUTTONS;
    return (_jsxs(_Fragment, { children: [_jsxs("span", { class: name ? "buttons wide" : "buttons", children: [(isCrowded ? offers.slice(0, 1) : offers).map((action) => _jsx(Button, { ...action, run: () => startAction(action, it) }, action.label)), isCrowded && _jsx(MenuButton, { of: offers, it: it, name: name })] }), name && _jsx("span", { class: "narrow", children: _jsx(MenuButton, { of: offers, it: it, name: name }) })] }));
}
export const Buttons = ({ of, it, part }) => (_jsx(ActionButtons, { of: offered(of, it).filter((action) => action.part === part), it: it }));
/** Action menu for a table row, which has no space for buttons. */
export const ActionMenu = ({ of, it, name }) => (_jsx(MenuButton, { of: offered(of, it), it: it, name: name }));
const NAMED = 20;
const listed = (names) => names.slice(0, NAMED).join(", ") + (names.length > NAMED ? ` and ${names.length - NAMED} more` : "");
/** Builds a dialog that applies an action to each object in turn. A failure is reported and does not stop the rest. */
const bulkDialog = (action, them, name) => ({
    title: `${action.label}: ${them.length}?`, about: listed(them.map(name)), verb: action.label, isDangerous: action.isDangerous,
    act: async (_, isOpen) => {
        const wrong = [];
        for (const [at, it] of them.entries()) {
            if (!isOpen())
                return note(`${action.label}: cancelled after ${at} of ${them.length}`, true);
            const [method, path, , body] = action.order(it);
            await callApi(method, path, body).catch(({ message }) => wrong.push(`${name(it)}: ${message}`));
        }
        if (wrong.length)
            note(_jsx(Text, { of: `${action.label}: ${wrong.length} of ${them.length} failed. ${wrong.slice(0, 3).join("; ")}` }), true);
        else
            return `${action.label}: all ${them.length}`;
    },
});
/** Buttons that apply an action to all listed objects. */
export const BulkActions = ({ of, them, name }) => (_jsx(_Fragment, { children: (actions[of] ?? []).map((action) => {
        const fitting = action.order && !action.isHeavy && may(action.role) ? them.filter((it) => action.fits?.(it) ?? true) : [];
        const label = `${action.label}: all ${fitting.length}`;
        return fitting.length > 1 && _jsx(Button, { label: label, run: () => openDialog(bulkDialog(action, fitting, name)) }, action.label);
    }) }));
export const Creations = ({ of }) => (_jsx(_Fragment, { children: creations.filter((action) => action.type === of && may(action.role)).map((action) => (_jsx(Button, { ...action, run: () => startAction(action, undefined) }, action.label))) }));
/** Shows a notification for each of this user's tasks that has just finished. */
export function notifyFinishedTasks(before, who) {
    for (const task of all("task")) {
        if (before.get(task.id)?.state !== "running" || task.actor !== who)
            continue;
        if (task.state === "done")
            note(_jsxs(_Fragment, { children: ["Done: ", _jsx(Text, { of: task.description }), outcome(task) && ` – ${outcome(task)}`] }));
        if (task.state === "failed")
            note(_jsxs(_Fragment, { children: ["Failed: ", _jsx(Text, { of: `${task.description}: ${task.error}` })] }), true);
    }
}
