import { jsx as _jsx, Fragment as _Fragment, jsxs as _jsxs } from "preact/jsx-runtime";
// All actions of the console. Buttons, menus and the command palette are generated from them, so they always offer the same.
import { callApi, pathSegment, dryRun } from "./api.js";
import { showError, note, openDialog } from "./dialog.js";
import { bytes, exactBytes } from "./format.js";
import { Icon } from "./icons.js";
import { palette } from "./palette.js";
import { Text, outcome } from "./parts.js";
import { go, place } from "./place.js";
import { all, cluster, readOnlyReason, may, nodeName } from "./store.js";
export function startAction({ run, order }, it) {
    if (!order)
        return run?.(it);
    const [method, path, said, body] = order(it);
    void callApi(method, path, body).then(() => note(said), showError);
}
/** Navigates to `to` if the page of the deleted object is still open. */
const leavePage = (page, to) => place.value.path === page && go(to);
const vmPath = (vm) => `/vms/${pathSegment(vm.name)}`;
const isOff = (vm) => vm.state === "stopped" || vm.state === "creating";
const openWindow = (vm, which) => void window.open(`/vms/${pathSegment(vm.name)}/${which}`, `${vm.name}-${which}`, "popup,width=1040,height=820");
const upNodes = () => all("node").filter((node) => node.state === "up");
const nodeChoices = (but) => upNodes().filter((node) => node.id !== but).map((node) => [String(node.id), node.name]);
const pools = () => all("pool").map((pool) => pool.name);
const poolField = () => (pools().length > 1 ? [{ name: "pool", label: "Pool", kind: "choice", options: pools() }] : []);
const copies = () => ({
    name: "copies", label: "Copies", kind: "choice", value: String(Math.min(3, upNodes().length)),
    options: [1, 2, 3, 5].filter((n) => n <= Math.max(1, all("node").length)).map((n) => [String(n), n === 1 ? "1 – lost with its disk" : String(n)]),
});
/** Converts the named values to numbers: a select element yields strings. */
const withNumbers = (values, ...names) => Object.fromEntries(Object.entries(values).map(([name, value]) => [name, names.includes(name) ? Number(value) : value]));
/** Returns the name of the VM or image that the volume belongs to. */
export const ownerOf = (volume) => all("vm").find((vm) => vm.disks.some((disk) => disk.volume === volume.name))?.name ??
    all("image").find((image) => image.volume === volume.name)?.name;
const planOfTask = async (method, path, body) => {
    const task = await dryRun(method, path, body);
    return _jsxs(_Fragment, { children: ["It would ", _jsx(Text, { of: task.what }), "."] });
};
const vmActions = [
    { label: "Start", role: "operator", fits: (vm) => vm.state === "stopped", order: (vm) => ["POST", `${vmPath(vm)}/start`, `${vm.name} starts`] },
    { label: "Screen", role: "operator", fits: (vm) => !isOff(vm), run: (vm) => openWindow(vm, "screen") },
    { label: "Serial console", role: "operator", fits: (vm) => !isOff(vm), run: (vm) => openWindow(vm, "console") },
    {
        label: "Shut down", role: "operator", fits: (vm) => vm.state === "running",
        order: (vm) => ["POST", `${vmPath(vm)}/shutdown`, `${vm.name} was asked to shut down`],
    },
    {
        label: "Move…", role: "operator", fits: (vm) => vm.state === "running" && !vm.migrates_to,
        run: (vm) => openDialog({
            title: `Move ${vm.name}`,
            about: "It goes on on another host, with its memory. It stands still for some tenths of a second.",
            fields: [{ name: "node", label: "To", kind: "choice", options: [["", "the best host"], ...nodeChoices(vm.node)] }],
            plan: (values) => planOfTask("POST", `${vmPath(vm)}/migrate`, values),
            verb: "Move",
            act: async (values) => void (await callApi("POST", `${vmPath(vm)}/migrate`, values)),
        }),
    },
    {
        label: "Change…", role: "admin", fits: (vm) => vm.state !== "creating",
        run: (vm) => openDialog({
            title: `Change ${vm.name}`,
            about: isOff(vm) ? undefined : "Processors and memory are others from its next start on.",
            fields: [
                { name: "cpus", label: "Processors", kind: "number", value: vm.next?.cpus ?? vm.cpus },
                { name: "memory", label: "Memory", kind: "size", value: exactBytes(vm.next?.memory ?? vm.memory) },
                { name: "priority", label: "Priority", kind: "number", value: vm.priority, hint: "where not all machines can run, those with more of it do" },
                { name: "high_availability", label: "Start it on another host when its own one fails", kind: "check", value: vm.high_availability },
            ],
            verb: "Change",
            act: async (values) => void (await callApi("PATCH", vmPath(vm), values)),
        }),
    },
    {
        label: "Add disk…", role: "admin", part: "disks", fits: (vm) => vm.state !== "creating",
        run: (vm) => {
            const free = all("volume").filter((volume) => !ownerOf(volume)).map((volume) => volume.name);
            openDialog({
                title: `Add a disk to ${vm.name}`,
                fields: [
                    { name: "volume", label: "Volume", kind: "choice", options: [["", "a new one"], ...free.map((name) => [name, name])] },
                    { name: "size", label: "Size of a new one", kind: "size", hint: "like 40G" },
                ],
                verb: "Add",
                act: async (values) => void (await callApi("POST", `${vmPath(vm)}/disks`, values)),
            });
        },
    },
    {
        label: "Add interface…", role: "admin", part: "networks", fits: (vm) => vm.state !== "creating",
        run: (vm) => openDialog({
            title: `Put ${vm.name} on another network`,
            fields: [{ name: "network", label: "Network", kind: "choice", options: ["user", ...all("network").map((network) => network.name)] }],
            verb: "Add",
            act: async (values) => void (await callApi("POST", `${vmPath(vm)}/interfaces`, values)),
        }),
    },
    {
        label: "Reset…", role: "operator", isDangerous: true, fits: (vm) => vm.state === "running" || vm.state === "paused",
        run: (vm) => openDialog({
            title: `Reset ${vm.name}?`, about: "It begins anew at once, as with the reset button. What its guest has not written yet is lost.",
            verb: "Reset", isDangerous: true, act: async () => void (await callApi("POST", `${vmPath(vm)}/reset`)),
        }),
    },
    {
        label: "Stop…", role: "operator", isDangerous: true, fits: (vm) => !isOff(vm),
        run: (vm) => openDialog({
            title: `Stop ${vm.name}?`, about: "It ends at once, as if its power were cut. What its guest has not written yet is lost.",
            verb: "Stop", isDangerous: true, act: async () => void (await callApi("POST", `${vmPath(vm)}/stop`)),
        }),
    },
    {
        label: "Delete…", role: "admin", isDangerous: true,
        run: (vm) => openDialog({
            title: `Delete ${vm.name}?`,
            about: _jsxs(_Fragment, { children: ["Its ", vm.disks.length === 1 ? "disk goes" : `${vm.disks.length} disks go`, " with it: ", vm.disks.map((disk) => disk.volume).join(", "), ". Nothing brings ", vm.disks.length === 1 ? "it" : "them", " back."] }),
            typed: vm.name, verb: "Delete", isDangerous: true,
            act: async () => {
                await callApi("DELETE", `${vmPath(vm)}?force=${!isOff(vm)}`);
                leavePage(vmPath(vm), "/vms");
                return `${vm.name} is deleted`;
            },
        }),
    },
];
const volumePath = (volume) => `/volumes/${pathSegment(volume.name)}`;
const volumeActions = [
    {
        label: "Resize…", role: "admin",
        run: (volume) => openDialog({
            title: `Resize ${volume.name}`, about: `It has ${bytes(volume.size)}.`,
            fields: [{ name: "size", label: "New size", kind: "size", value: exactBytes(volume.size), required: true }],
            verb: "Resize", act: async (values) => void (await callApi("POST", `${volumePath(volume)}/resize`, values)),
        }),
    },
    { label: "Check", role: "operator", isHeavy: true, order: (volume) => ["POST", `${volumePath(volume)}/check`, `all copies of ${volume.name} are read and compared`] },
    {
        label: "Go on with what is left…", role: "admin", isDangerous: true, fits: (volume) => volume.health === "stalled",
        run: (volume) => openDialog({
            title: `Go on with what is left of ${volume.name}?`,
            about: "Writes that were acknowledged may be lost for good. Bring back a disk that has them, if at all possible.",
            plan: async () => void (await dryRun("POST", `${volumePath(volume)}/salvage`)),
            typed: volume.name, verb: "Go on", isDangerous: true,
            act: async () => void (await callApi("POST", `${volumePath(volume)}/salvage`)),
        }),
    },
    {
        label: "Delete…", role: "admin", isDangerous: true, fits: (volume) => !ownerOf(volume),
        run: (volume) => openDialog({
            title: `Delete ${volume.name}?`, about: `Nothing brings back what it holds.`,
            fields: [{ name: "disconnect", label: "Even if initiators are connected or a host does not answer", kind: "check" }],
            typed: volume.name, verb: "Delete", isDangerous: true,
            act: async ({ disconnect }) => {
                await callApi("DELETE", `${volumePath(volume)}?disconnect=${disconnect}`);
                leavePage(volumePath(volume), "/volumes");
                return `${volume.name} is deleted`;
            },
        }),
    },
];
/** Lists the VMs that maintenance evacuates, with their destinations. */
const evacuationPlan = ({ vms, is_needed }) => (_jsxs(_Fragment, { children: [vms.length === 0 && _jsx("p", { children: "No machine runs there." }), _jsx("ul", { children: vms.map(({ vm, to, why }) => (_jsx("li", { children: to ? `${vm} moves to ${nodeName(to)}` : _jsxs(_Fragment, { children: [vm, " stays: ", _jsx(Text, { of: why ?? "no host takes it" })] }) }, vm))) }), is_needed && _jsxs("p", { class: "wrong", children: [_jsx(Icon, { of: "warning" }), " Some volumes could not be written if its daemon stopped now."] })] }));
const giveUp = (what, path, typed) => ({
    title: `Give ${what} up for good?`,
    about: "Its copies are placed anew on other disks, and it is never taken back with what it holds.",
    fields: [{ name: "accept_loss", label: "Also where writes that were acknowledged may be there only", kind: "check" }],
    plan: async (values) => void (await dryRun("POST", `${path}/lost`, values)),
    typed, verb: "Give up", isDangerous: true,
    act: async (values) => void (await callApi("POST", `${path}/lost`, values)),
});
export const actions = {
    vm: vmActions,
    volume: volumeActions,
    node: [
        {
            label: "Begin maintenance…", role: "operator", fits: (node) => !node.maintenance && node.state === "up",
            run: (node) => openDialog({
                title: `Empty ${node.name} for maintenance?`, about: "Its machines move to other hosts, and none is started on it until you end that.",
                plan: async () => evacuationPlan(await dryRun("PUT", `/nodes/${node.id}/maintenance`, { on: true })),
                verb: "Begin", act: async () => void (await callApi("PUT", `/nodes/${node.id}/maintenance`, { on: true })),
            }),
        },
        {
            label: "End maintenance", role: "operator", fits: (node) => node.maintenance ?? false,
            order: (node) => ["PUT", `/nodes/${node.id}/maintenance`, `${node.name} takes machines again`, { on: false }],
        },
        {
            label: "Stop daemon…", role: "admin", isDangerous: true, fits: (node) => node.state === "up",
            run: (node) => openDialog({
                title: `Stop the daemon of ${node.name}?`,
                about: "It hands over what it owns first. Its machines are started elsewhere if it does not run again soon. Only its host can start it.",
                verb: "Stop", isDangerous: true, act: async () => void (await callApi("POST", `/nodes/${node.id}/stop`)),
            }),
        },
        {
            label: "Give up for good…", role: "admin", isDangerous: true, fits: (node) => node.state === "down",
            run: (node) => openDialog(giveUp(`${node.name} and its disks`, `/nodes/${node.id}`, node.name)),
        },
        {
            label: "Remove…", role: "admin", isDangerous: true, fits: (node) => node.state === "down" && node.copies === 0,
            run: (node) => openDialog({
                title: `Remove ${node.name}?`, about: "It has no place in the cluster after that.", typed: node.name, verb: "Remove", isDangerous: true,
                act: async () => void (await callApi("DELETE", `/nodes/${node.id}`)),
            }),
        },
    ],
    disk: [
        {
            label: "Give up for good…", role: "admin", isDangerous: true, fits: (disk) => !["ok", "preparing", "nearly-full"].includes(disk.state),
            run: (disk) => openDialog(giveUp(`disk ${disk.path} of ${nodeName(disk.node)}`, `/disks/${disk.id}`, disk.id.slice(0, 8))),
        },
        {
            label: "Remove", role: "admin", isDangerous: true, fits: (disk) => disk.copies === 0 && ["failed", "missing"].includes(disk.state),
            order: (disk) => ["DELETE", `/disks/${disk.id}`, "the disk is removed"],
        },
    ],
    task: [
        { label: "Cancel", role: "operator", fits: (task) => task.state === "running", order: (task) => ["DELETE", `/tasks/${task.id}`, "it is given up"] },
    ],
    alarm: [
        {
            label: "Acknowledge", role: "operator", fits: (alarm) => !!alarm.id && !alarm.acknowledged,
            order: (alarm) => ["POST", `/alarms/${alarm.id}/acknowledge`, "everybody sees that you know of it"],
        },
        {
            label: "Mute…", role: "operator", fits: (alarm) => !!alarm.id,
            run: (alarm) => openDialog({
                title: "Mute this alarm", about: _jsx(Text, { of: alarm.summary }),
                fields: [
                    { name: "seconds", label: "For", kind: "choice", value: "14400", options: [["3600", "1 hour"], ["14400", "4 hours"], ["86400", "1 day"], ["604800", "7 days"]] },
                    { name: "reason", label: "Why", required: true },
                ],
                verb: "Mute",
                act: async (values) => void (await callApi("POST", "/mutes", { code: alarm.code, subject: alarm.subject, ...withNumbers(values, "seconds") })),
            }),
        },
    ],
    network: [
        {
            label: "Delete…", role: "admin", isDangerous: true, fits: (network) => network.vms.length === 0,
            run: (network) => openDialog({
                title: `Delete the network ${network.name}?`, about: "Bridges that were made for it go, too.", verb: "Delete", isDangerous: true,
                act: async () => void (await callApi("DELETE", `/networks/${pathSegment(network.name)}`)),
            }),
        },
    ],
    image: [
        {
            label: "Delete…", role: "admin", isDangerous: true,
            run: (image) => openDialog({
                title: `Delete the image ${image.name}?`, about: "The machines that were made from it stay.", verb: "Delete", isDangerous: true,
                act: async () => void (await callApi("DELETE", `/images/${pathSegment(image.name)}`)),
            }),
        },
    ],
};
async function createVm({ image, cdrom, disk_size, user, ssh_keys, high_availability, ...rest }) {
    const keys = ssh_keys;
    await callApi("POST", "/vms", {
        ...withNumbers(rest, "copies"),
        no_ha: !high_availability,
        cdroms: cdrom ? [cdrom] : [],
        ...(image ? { image, disk_size } : { disks: [{ size: disk_size }] }),
        ...((user || keys.length) && { cloud_init: { user, ssh_keys: keys } }),
    });
    go(`/vms/${rest.name}`);
}
/** Builds the action that adds an alarm target of the given kind. */
const target = (kind, label, fields) => ({
    noun: "target", label, role: "admin",
    run: () => openDialog({
        title: `Tell of alarms: ${label.replace("…", "")}`,
        fields: [
            { name: "name", label: "Name", required: true, hint: "letters, digits and hyphens" }, ...fields,
            { name: "least", label: "Of what is at least", kind: "choice", options: ["warning", "critical"] },
        ],
        verb: "Tell",
        act: async ({ name, least, ...via }) => void (await callApi("PUT", `/alarm-targets/${pathSegment(String(name))}`, { via: { [kind]: via }, least })),
    }),
});
/** Actions that create an object. */
export const creations = [
    {
        noun: "vm", label: "New machine…", role: "admin",
        run: () => {
            const networks = all("network").map((network) => network.name);
            const images = all("image").filter((image) => !image.task).map((image) => [image.name, image.name]);
            openDialog({
                title: "New virtual machine",
                fields: [
                    { name: "name", label: "Name", required: true },
                    { name: "image", label: "Made from", kind: "choice", options: [...images, ["", "nothing: an empty disk"]], value: images[0]?.[0] },
                    { name: "cpus", label: "Processors", kind: "number", value: 2 },
                    { name: "memory", label: "Memory", kind: "size", value: "2G" },
                    { name: "disk_size", label: "Disk", kind: "size", hint: "like 40G; that of the image when empty" },
                    copies(),
                    ...poolField(),
                    ...(networks.length ? [{ name: "networks", label: "Networks", kind: "several", options: networks, hint: "none: its guest reaches others, and nobody reaches it" }] : []),
                    { name: "user", label: "User of its guest", hint: "for images with cloud-init" },
                    { name: "ssh_keys", label: "That user's SSH keys", kind: "lines" },
                    { name: "cdrom", label: "CD-ROM", kind: "choice", options: [["", "none"], ...images], isRare: true },
                    { name: "uefi", label: "Boot with UEFI", kind: "check", isRare: true },
                    { name: "high_availability", label: "Start it on another host when its own one fails", kind: "check", value: true, isRare: true },
                    { name: "overcommit", label: "Also where not all machines would find a place if a host died", kind: "check", isRare: true },
                    { name: "stopped", label: "Do not start it", kind: "check", isRare: true },
                ],
                verb: "Create", act: createVm,
            });
        },
    },
    {
        noun: "volume", label: "New volume…", role: "admin",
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
        noun: "disk", label: "Add disk…", role: "admin",
        run: () => openDialog({
            title: `Take a disk of ${nodeName(cluster.value?.answered_by)} into use`,
            about: "Disks are added through their own host's console.",
            fields: [
                { name: "path", label: "Device or file", required: true, hint: "like /dev/disk/by-id/…" },
                { name: "size", label: "Size", kind: "size", hint: "only for a file that does not exist yet" },
                ...poolField(),
                { name: "wipe", label: "Overwrite what is on it", kind: "check" },
            ],
            verb: "Add", act: async (values) => void (await callApi("POST", "/disks", values)),
        }),
    },
    {
        noun: "network", label: "New network…", role: "admin",
        run: () => openDialog({
            title: "New network", about: "With a bridge that each host has already, or with a device that a bridge is made on.",
            fields: [
                { name: "name", label: "Name", required: true }, { name: "bridge", label: "Bridge", hint: "like br0" },
                { name: "uplink", label: "Device", hint: "like eth1" }, { name: "vlan", label: "VLAN", kind: "number", hint: "on that device" },
            ],
            verb: "Create", act: async (values) => void (await callApi("POST", "/networks", values)),
        }),
    },
    {
        noun: "image", label: "New image…", role: "admin",
        run: () => openDialog({
            title: "New image",
            fields: [
                { name: "name", label: "Name", required: true, hint: "debian-12, debian-13, ubuntu-2204 and ubuntu-2404 are fetched by name alone" },
                { name: "source", label: "URL or file", hint: `a file on ${nodeName(cluster.value?.answered_by)}` },
                { name: "checksum", label: "Checksum", hint: "sha256:…" }, ...poolField(),
            ],
            verb: "Create", act: async (values) => void (await callApi("POST", "/images", values)),
        }),
    },
    {
        noun: "token", label: "New API token…", role: "admin",
        run: () => openDialog({
            title: "New API token",
            fields: [
                { name: "name", label: "Name", required: true, hint: "events have it as who did something" },
                { name: "role", label: "Role", kind: "choice", options: [["viewer", "viewer: to look"], ["operator", "operator: also to run machines"], ["admin", "admin: everything"]] },
                { name: "days", label: "Days", kind: "number", hint: "for ever when empty" },
            ],
            verb: "Create",
            act: async (values) => {
                const { token } = await callApi("POST", "/api-tokens", values);
                openDialog({ title: `The token ${values.name}`, about: _jsx("code", { class: "secret", children: token }), verb: "I have it", act: async () => "it is not shown again" });
            },
        }),
    },
    {
        noun: "token", label: "Ask iSCSI initiators for a secret…", role: "admin",
        run: () => openDialog({
            title: "Ask iSCSI initiators for a secret", about: "Every login is asked for it from now on (CHAP). Sessions that are there stay.",
            fields: [{ name: "user", label: "Name that they give", required: true }, { name: "secret", label: "Secret", kind: "secret", required: true, hint: "12 to 255 characters" }],
            verb: "Ask", act: async (values) => void (await callApi("PUT", "/chap", values)),
        }),
    },
    {
        noun: "node", label: "Add host…", role: "admin",
        run: () => openDialog({
            title: "Add a host to the cluster", about: "You get a command to run on it, which works once, within a day. Holdfast has to be installed there.", verb: "Go on",
            act: async () => {
                const { command } = await callApi("POST", "/join-tokens");
                openDialog({ title: "Run this on the new host", about: _jsx("code", { class: "secret", children: command }), verb: "I have it", act: async () => "the host is listed once it has joined" });
            },
        }),
    },
    target("mail", "By mail…", [
        { name: "server", label: "Server", required: true, hint: "smtp://HOST:PORT, or smtps://HOST:PORT" },
        { name: "from", label: "From", required: true }, { name: "to", label: "To", kind: "lines", required: true, hint: "one address a line" },
        { name: "user", label: "User", isRare: true }, { name: "password", label: "Password", kind: "secret", isRare: true },
    ]),
    target("chat", "To a chat…", [{ name: "url", label: "Incoming webhook", required: true, hint: "of Slack, Mattermost, Rocket.Chat or Teams" }]),
    target("webhook", "By webhook…", [{ name: "url", label: "URL", required: true }, { name: "secret", label: "Secret", kind: "secret", hint: "signs what is sent" }]),
    target("alertmanager", "To Alertmanager…", [{ name: "url", label: "URL", required: true, hint: "http://HOST:9093" }]),
    {
        noun: "ha", label: "Disarm high availability…", role: "operator",
        run: () => openDialog({
            title: "Disarm high availability", about: "The machines of a host that dies are started nowhere else meanwhile.",
            fields: [{ name: "seconds", label: "For", kind: "choice", options: [["3600", "1 hour"], ["7200", "2 hours"], ["28800", "8 hours"], ["0", "not at all: arm it"]] }],
            verb: "Go on", act: async (values) => void (await callApi("PUT", "/ha/disarmed", withNumbers(values, "seconds"))),
        }),
    },
];
/** Returns the actions that apply to the object and that the user's role allows. */
export const offered = (noun, it) => (actions[noun] ?? []).filter((action) => may(action.role) && (action.fits?.(it) ?? true));
const Button = ({ label, isDangerous, run }) => (_jsx("button", { class: isDangerous ? "risky" : "", disabled: !!readOnlyReason.value, title: readOnlyReason.value && `Not now: ${readOnlyReason.value}`, onClick: run, children: label }));
export const Buttons = ({ of, it, part }) => (_jsx("span", { class: "buttons", children: offered(of, it).filter((action) => action.part === part).map((action) => (_jsx(Button, { ...action, run: () => startAction(action, it) }, action.label))) }));
/** Action menu for a table row, which has no space for buttons. */
export const ActionMenu = ({ of, it, name }) => offered(of, it).length > 0 && (_jsx("button", { class: "bare", "aria-label": `What to do with ${name}`, onClick: () => (palette.value = { of, it, name }), children: _jsx(Icon, { of: "more" }) }));
const NAMED = 20;
const listed = (names) => names.slice(0, NAMED).join(", ") + (names.length > NAMED ? ` and ${names.length - NAMED} more` : "");
/** Builds a dialog that applies an action to each object in turn. A failure is reported and does not stop the rest. */
const bulkDialog = (action, them, name) => ({
    title: `${action.label}: ${them.length}?`, about: listed(them.map(name)), verb: action.label, isDangerous: action.isDangerous,
    act: async (_, isOpen) => {
        const wrong = [];
        for (const [at, it] of them.entries()) {
            if (!isOpen())
                return note(`${action.label}: given up after ${at} of ${them.length}`, true);
            const [method, path, , body] = action.order(it);
            await callApi(method, path, body).catch(({ message }) => wrong.push(`${name(it)}: ${message}`));
        }
        if (wrong.length)
            note(_jsx(Text, { of: `${action.label}: ${wrong.length} of ${them.length} failed. ${wrong.slice(0, 3).join("; ")}` }), true);
        else
            return `${action.label}: all ${them.length}`;
    },
});
/** Buttons that apply an action to all search results. */
export const BulkActions = ({ of, them, name }) => (_jsx(_Fragment, { children: (actions[of] ?? []).map((action) => {
        const fitting = action.order && !action.isHeavy && may(action.role) ? them.filter((it) => action.fits?.(it) ?? true) : [];
        const label = `${action.label}: all ${fitting.length}`;
        return fitting.length > 1 && _jsx(Button, { label: label, run: () => openDialog(bulkDialog(action, fitting, name)) }, action.label);
    }) }));
export const Creations = ({ of }) => (_jsx(_Fragment, { children: creations.filter((action) => action.noun === of && may(action.role)).map((action) => (_jsx(Button, { ...action, run: () => startAction(action, undefined) }, action.label))) }));
/** Shows a notification for each of this user's tasks that has just finished. */
export function notifyFinishedTasks(before, who) {
    for (const task of all("task")) {
        if (before.get(task.id)?.state !== "running" || task.who !== who)
            continue;
        if (task.state === "done")
            note(_jsxs(_Fragment, { children: ["Done: ", _jsx(Text, { of: task.what }), outcome(task) && ` – ${outcome(task)}`] }));
        if (task.state === "failed")
            note(_jsxs(_Fragment, { children: ["Failed: ", _jsx(Text, { of: `${task.what}: ${task.error}` })] }), true);
    }
}
