import { jsxs as _jsxs } from "preact/jsx-runtime";
import { dryRun, objectPath } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { bytes, exactBytes } from "../shared/format.js";
import { go } from "../shared/place.js";
import { all } from "../shared/store.js";
import { protections } from "./protection.js";
import { PERMANENTLY, binNotice, copies, deletedNote, hostChoices, leavePage, ownerOf, poolField, templateOf, withNumbers } from "./shared.js";
const volumePath = (volume) => objectPath("volumes", volume);
export const resize = {
    label: "Resize…", isMain: true, role: "admin", route: "POST /volumes/{volume}/resize", vm: ownerOf, fits: (volume) => !templateOf(volume),
    run: (volume) => openDialog({
        title: `Resize ${volume.name}`, about: `Current size: ${bytes(volume.size)}.`,
        fields: [{ name: "size", label: "New size", kind: "size", value: exactBytes(volume.size), required: true }],
        verb: "Resize", request: (values) => ["POST", `${volumePath(volume)}/resize`, values, volume],
        done: (_, { size }) => `${volume.name} has ${bytes(Number(size))} now.${Number(size) > volume.size ? " To use the space, grow the partition and its file system in the guest." : ""}`,
    }),
};
export const volumeActions = [
    resize,
    { label: "Check", role: "operator", isHeavy: true, order: (volume) => ["POST", `${volumePath(volume)}/check`, `Checking all copies of ${volume.name}`] },
    ...protections("volume"),
    {
        label: "Change clients…", role: "admin", part: "clients",
        run: (volume) => openDialog({
            title: `Clients of ${volume.name}`,
            about: "Each client can read and write the volume, and read its snapshots. The sessions of a removed client end at once.",
            fields: [{
                    name: "clients", label: "Clients", kind: "lines", value: volume.clients?.join("\n"),
                    hint: "one in each line: chap:USER, nbd:ADDRESS or local:ACCOUNT",
                }],
            verb: "Save", request: (values) => ["PATCH", `${volumePath(volume)}/clients`, values, volume],
            done: () => `The clients of ${volume.name} are saved.`,
        }),
    },
    {
        label: "Flatten…", role: "admin", fits: (volume) => !!volume.origin,
        run: (volume) => openDialog({
            title: `Flatten ${volume.name}?`,
            about: `The volume copies the blocks that it inherits from ${volume.origin}, and stays in use. Its existing snapshots keep reading the origin until they are deleted.`,
            verb: "Flatten",
            request: () => ["POST", `${volumePath(volume)}/flatten`], done: () => `Flattening ${volume.name}`,
        }),
    },
    {
        label: "Choose a copy…", role: "admin", isDangerous: true,
        fits: (volume) => all("alarm").some(({ code, subject }) => code === "copies-differ" && subject.id === volume.name),
        run: (volume) => openDialog({
            title: `Choose a copy of ${volume.name}`,
            about: "Check the volume first: that lists the blocks, and repairs the copy that stays.",
            fields: [{ name: "keep", label: "Keep the copy on", kind: "choice", options: hostChoices() }],
            verb: "Discard the others",
            request: (values) => ["POST", `${volumePath(volume)}/resolve`, values],
        }),
    },
    {
        label: "Salvage…", role: "admin", isDangerous: true, fits: (volume) => volume.health === "stalled",
        run: (volume) => openDialog({
            title: `Salvage ${volume.name}?`,
            about: "The volume continues with its remaining copies. If possible, bring back a disk with the latest writes instead.",
            plan: async () => void (await dryRun("POST", `${volumePath(volume)}/salvage`)),
            verb: "Salvage",
            request: () => ["POST", `${volumePath(volume)}/salvage`],
        }),
    },
    {
        label: "Unreserve…", role: "admin", part: "reservations", isDangerous: true, fits: (volume) => !!volume.reservations_version,
        run: (volume) => openDialog({
            title: `Unreserve ${volume.name}?`,
            about: "First stop the cluster that shares this volume, and turn off the members that it has fenced.",
            verb: "Unreserve",
            request: () => ["DELETE", `${volumePath(volume)}/reservations`],
        }),
    },
    {
        label: "Delete…", role: "admin", isDangerous: true, fits: (volume) => !ownerOf(volume),
        run: (volume) => openDialog({
            title: `Delete ${volume.name}?`, about: binNotice("volume"),
            fields: [{ name: "force", label: "Even if initiators are connected or a host does not answer", kind: "check" }, PERMANENTLY],
            verb: "Delete",
            request: ({ force, now }) => ["DELETE", `${volumePath(volume)}?force=${force}&now=${now}`],
            done: (deleted) => {
                leavePage(`/volumes/${volume.name}`, "/volumes");
                return deletedNote(volume.name, deleted);
            },
        }),
    },
];
export const volumeCreations = [
    {
        type: "volume", label: "New volume…", role: "admin",
        run: () => openDialog({
            title: "New volume",
            fields: [{ name: "name", label: "Name", required: true }, { name: "size", label: "Size", kind: "size", required: true, hint: "like 40G" }, copies(), ...poolField()],
            verb: "Create",
            request: (values) => ["POST", "/volumes", withNumbers(values, "copies")], done: (_, { name }) => go(`/volumes/${name}`),
        }),
    },
    {
        type: "volume", label: "Salvage all…", role: "admin", isDangerous: true,
        fits: () => all("alarm").some(({ code }) => ["copies-stale", "copies-damaged", "writes-in-doubt", "data-lost"].includes(code)),
        run: () => openDialog({
            title: "Salvage all waiting volumes?",
            about: "They continue with their remaining copies. If possible, bring back the host with the latest writes instead.",
            plan: async () => _jsxs("p", { children: ["Volumes: ", (await dryRun("POST", "/salvage")).volumes.join(", "), "."] }),
            name: "salvage", verb: "Salvage",
            request: () => ["POST", "/salvage"],
        }),
    },
];
