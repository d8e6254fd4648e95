import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { dryRun } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { bytes } from "../shared/format.js";
import { Icon } from "../shared/icons.js";
import { cluster, hostName } from "../shared/store.js";
import { giveUp, poolField } from "./shared.js";
const diskEvacuationPlan = ({ copies, evacuation, pool }) => (_jsxs(_Fragment, { children: [_jsxs("p", { children: ["Copies to move: ", copies, "."] }), !!evacuation?.unmovable_copies && _jsxs("p", { class: "wrong", children: [_jsx(Icon, { of: "warning" }), " No other disk can take ", evacuation.unmovable_copies, " of them. ", !!evacuation.unmovable_bytes && `They hold about ${bytes(evacuation.unmovable_bytes)}. `, evacuation.available_bytes ? `The roomiest suitable disk has ${bytes(evacuation.available_bytes)} available.` : "No suitable disk has space left.", " The copies stay until you free space or add a disk to pool ", pool, ", on this host or on a host without a copy of their segments."] })] }));
export const diskActions = [
    {
        label: "Evacuate…", role: "admin", fits: (disk) => !disk.evacuation && ["ok", "nearly-full", "full", "slow"].includes(disk.state),
        run: (disk) => openDialog({
            title: `Evacuate disk ${disk.path} of ${hostName(disk.host)}?`,
            about: "Each copy is rebuilt on another disk before it is dropped. The disk keeps serving and receives no new copies.",
            plan: async () => diskEvacuationPlan(await dryRun("PUT", `/disks/${disk.id}/evacuation`, { on: true })),
            verb: "Evacuate", request: () => ["PUT", `/disks/${disk.id}/evacuation`, { on: true }],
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
];
export const diskCreations = [
    {
        type: "disk", label: "Add disk…", role: "admin",
        run: () => openDialog({
            title: `Add a disk to ${hostName(cluster.value?.answered_by)}`,
            about: "The disk must be blank; only the command line on its host can erase one. To add a disk to another host, open that host's console.",
            fields: [
                { name: "path", label: "Device or file", required: true, hint: "like /dev/disk/by-id/…, or a file below paths.allowed of holdfast.toml" },
                { name: "size", label: "Size", kind: "size", hint: "only for a file that does not exist yet" },
                ...poolField("choose one"),
            ],
            verb: "Add", request: (values) => ["POST", "/disks", values],
        }),
    },
];
