import { objectPath } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { leavePage } from "./shared.js";
export const networkActions = [
    {
        label: "Edit…", isMain: true, role: "admin",
        run: (network) => openDialog({
            title: `Edit network ${network.name}`, about: "Enter a bridge that exists on each host, or a device on which Holdfast creates one.",
            fields: [
                { name: "bridge", label: "Bridge", value: network.uplink ? undefined : network.bridge }, { name: "uplink", label: "Device", value: network.uplink ?? undefined },
                { name: "vlan", label: "VLAN", kind: "number", value: network.vlan ?? undefined }, { name: "trunk", label: "Trunk", value: network.trunk ?? undefined, hint: "instead of one VLAN, like 10,20-29" },
                { name: "force", label: "Move running VMs at once; a wrong setting cuts them off", kind: "check" },
            ],
            verb: "Save", request: (values) => ["PATCH", objectPath("networks", network), { ...values, vlan: values.vlan ?? 0 }, network],
        }),
    },
    {
        label: "Delete…", role: "admin", isDangerous: true, fits: (network) => network.vms.length === 0,
        run: (network) => openDialog({
            title: `Delete the network ${network.name}?`, verb: "Delete",
            request: () => ["DELETE", objectPath("networks", network)],
            done: () => void leavePage(`/networks/${network.name}`, "/networks"),
        }),
    },
];
export const userNetworkActions = [
    {
        label: "Edit the ranges…", role: "admin",
        run: ({ ranges }) => openDialog({
            title: "Private ranges of the network user", about: "All guests on this network reach these ranges. The subnets of the hosts stay closed.",
            fields: [{ name: "ranges", label: "Ranges", kind: "lines", hint: "One on each line, like 10.20.0.0/16 or 10.30.0.7", value: ranges.join("\n") }],
            verb: "Save",
            request: (values) => {
                const wanted = (values.ranges ?? []);
                const add_ranges = wanted.filter((range) => !ranges.includes(range));
                const remove_ranges = ranges.filter((range) => !wanted.includes(range));
                return ["PATCH", "/user-network", { add_ranges, remove_ranges }];
            },
        }),
    },
    {
        label: "End the wide reach…", role: "admin", fits: ({ wide_vms }) => wide_vms.length > 0,
        run: ({ wide_vms }) => openDialog({
            title: "End the wide reach", about: "These VMs then reach only the listed private ranges, and only DNS at the name servers. They cannot get the wide reach back.",
            fields: [
                { name: "narrow_all", label: "All VMs, also those in the recycle bin", kind: "check" },
                { name: "narrow", label: "VMs", kind: "names", options: wide_vms, required: true, when: (values) => !values.narrow_all },
            ],
            verb: "Apply", request: ({ narrow, narrow_all }) => ["PATCH", "/user-network", narrow_all ? { narrow_all } : { narrow }],
        }),
    },
];
export const networkCreations = [
    {
        type: "network", label: "New network…", role: "admin",
        run: () => openDialog({
            title: "New network", about: "Enter a bridge that exists on each host, or a device on which Holdfast creates one.",
            fields: [
                { name: "name", label: "Name", required: true }, { name: "bridge", label: "Bridge", hint: "like br0; a Linux bridge or Open vSwitch" },
                { name: "uplink", label: "Device", hint: "like eth1" }, { name: "vlan", label: "VLAN", kind: "number", hint: "the hosts tag the frames" },
                { name: "trunk", label: "Trunk", hint: "instead of one VLAN, like 10,20-29; the guests tag their frames", isRare: true },
            ],
            verb: "Create", request: (values) => ["POST", "/networks", values],
        }),
    },
];
