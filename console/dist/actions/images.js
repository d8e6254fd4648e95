import { objectPath } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { cluster, hostName } from "../shared/store.js";
import { backupActions } from "./protection.js";
import { PERMANENTLY, binNotice, deletedNote, leavePage, poolField } from "./shared.js";
import { beginUpload } from "./upload.js";
const KINDS = [["iso", "ISO, for a CD-ROM drive"], ["disk", "disk"]];
const commonFields = () => [
    { name: "checksum", label: "Checksum", hint: "optional, like sha256:…" }, ...poolField(),
    { name: "kind", label: "Kind", kind: "choice", options: [["", "detect it from the content"], ...KINDS], isRare: true },
];
const nameOf = (file) => file.name.toLowerCase().replace(/\.\w+$/, "").slice(0, 40).match(/[a-z0-9]+/g)?.join("-") ?? "";
export const openUpload = (about) => openDialog({
    title: "Upload an image", about,
    fields: [
        { name: "source", label: "File", kind: "file", required: true, hint: "an ISO, or a disk as raw, qcow2, vmdk or vhdx" },
        { name: "name", label: "Name", hint: "defaults to the name of the file" }, ...commonFields(),
    ],
    equivalent: ({ source, ...image }) => ["POST", "/images", { name: nameOf(source), ...image, source: source.name, upload: true }],
    verb: "Upload", act: ({ source, ...image }) => beginUpload(source, { name: nameOf(source), ...image }),
});
export const imageActions = [
    {
        label: "Change kind…", role: "admin", fits: (image) => !image.template,
        run: (image) => openDialog({
            title: `Change the kind of ${image.name}`, about: "An ISO never becomes the hard disk of a new VM. Existing VMs do not change.",
            fields: [{ name: "kind", label: "Kind", kind: "choice", options: KINDS, value: image.kind }],
            verb: "Change", request: (values) => ["PATCH", objectPath("images", image), values, image],
        }),
    },
    ...backupActions("image", (image) => !image.task),
    {
        label: "Delete…", role: "admin", isDangerous: true,
        run: (image) => openDialog({
            title: `Delete the image ${image.name}?`, about: binNotice("image"), fields: [PERMANENTLY], verb: "Delete",
            request: ({ now }) => ["DELETE", `${objectPath("images", image)}?now=${now}`],
            done: (deleted) => (leavePage(`/images/${image.name}`, "/images"), deletedNote(image.name, deleted)),
        }),
    },
];
export const imageCreations = [
    { type: "image", label: "Upload image…", role: "admin", run: () => openUpload() },
    {
        type: "image", label: "Download image…", role: "admin",
        run: () => openDialog({
            title: "Download an image to the cluster",
            fields: [
                { name: "name", label: "Name", required: true, hint: "debian-12, debian-13, ubuntu-2204 and ubuntu-2404 need no URL" },
                { name: "source", label: "URL or file", hint: `a file on ${hostName(cluster.value?.answered_by)}, below paths.allowed of its holdfast.toml` },
                ...commonFields(),
            ],
            verb: "Download", request: (values) => ["POST", "/images", values],
        }),
    },
];
