import { callApi } from "../api.js";
import { openDialog } from "../dialog.js";
import { go } from "../place.js";
import { all } from "../store.js";
import { NEW_SETTINGS, busField, modelField, settingFields, withSettings } from "../vm-settings.js";
import { copies, poolField, withNumbers } from "./shared.js";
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
export const vmCreations = [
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
];
