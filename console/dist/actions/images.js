import { callApi, pathSegment } from "../api.js";
import { openDialog } from "../dialog.js";
import { freedNote } from "../protection.js";
import { cluster, hostName } from "../store.js";
import { poolField } from "./shared.js";
export const imageActions = [
    {
        label: "Delete…", role: "admin", isDangerous: true,
        run: (image) => openDialog({
            title: `Delete the image ${image.name}?`, about: "VMs created from it are not affected.", verb: "Delete", isDangerous: true,
            act: async () => freedNote(`Image ${image.name} is deleted`, await callApi("DELETE", `/images/${pathSegment(image.name)}`)),
        }),
    },
];
export const imageCreations = [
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
];
