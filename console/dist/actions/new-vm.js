import { openDialog, warn } from "../dialog.js";
import { bytes, exactBytes } from "../format.js";
import { go } from "../place.js";
import { WINDOWS } from "../rules.js";
import { all, one } from "../store.js";
import { NEW_SETTINGS, busField, changedSettings, modelField, settingFields } from "../vm-settings.js";
import { openUpload } from "./images.js";
import { copies, poolField, withNumbers } from "./shared.js";
const WAYS = { iso: "Install from an ISO", disk: "Start from an image", template: "Start from a template", empty: "Begin with an empty disk" };
const GUESTS = { linux: "Linux", windows: "Windows", other: "Another system" };
const imagesOf = (kind) => all("image").filter((image) => image.kind === kind && !image.task && !image.template).map((image) => image.name);
const templates = () => all("image").filter((image) => image.template && !image.task).map((image) => image.name);
const words = (text) => String(text ?? "").match(/[^\s,]+/g) ?? undefined;
const CLOUD_INIT = [
    { name: "user", label: "Login user", hint: "user, keys and address need an image with cloud-init" },
    { name: "ssh_keys", label: "Public SSH keys", kind: "lines" },
    { name: "ip", label: "Static address", hint: "like 192.0.2.10/24; otherwise the guest uses DHCP" },
    { name: "gateway", label: "Gateway" },
    { name: "name_servers", label: "Name servers", hint: "separated by commas" },
    { name: "user_data", label: "User-data", kind: "document", hint: "instead of user and keys: #cloud-config, a script, Ignition, Talos or a Windows answer file" },
];
const LAST = [
    { name: "overcommit", label: "Overcommit: create it even if some VMs could not restart after a host failure", kind: "check", isRare: true },
    { name: "stopped", label: "Do not start it", kind: "check", isRare: true },
];
/** Returns the fields for a VM from a template. They show the template's values. */
function templateFields(template) {
    const networks = template.interfaces.map((it) => it.network).join(", ") || "none";
    const settings = settingFields(template);
    const setting = (name) => settings.find((field) => field.name === name);
    return [
        { name: "name", label: "Name", required: true },
        setting("cpus"), setting("memory"),
        { name: "disk_size", label: "First disk", kind: "size", value: exactBytes(template.disks[0].size) },
        setting("high_availability"),
        { name: "networks", label: "Networks", kind: "several", options: ["user", ...all("network").map((network) => network.name)], hint: `defaults to those of the template: ${networks}` },
        ...CLOUD_INIT,
        { name: "tags", label: "Tags", hint: "separated by commas" },
        ...LAST,
    ];
}
/** Describes what a VM gets from a template besides the values in the form. */
function inheritedText({ disks, uefi, secure_boot, tpm, passes_on_login }) {
    const firmware = [uefi ? "UEFI" : "BIOS", secure_boot && "Secure Boot", tpm && "a TPM"].filter(Boolean).join(", ");
    const further = disks.length > 1 ? ` Its further disks have ${disks.slice(1).map((disk) => bytes(disk.size)).join(", ")}.` : "";
    const login = passes_on_login
        ? "It gets the cloud-init user or user-data of the template's original, unless you enter your own."
        : "It has the users that are on the template's disks, and any that you enter.";
    return `The VM boots with ${firmware}.${further} ${login}`;
}
const FIRMWARE = {
    name: "firmware", label: "Installed with", kind: "choice", options: [["", "choose…"], ["uefi", "UEFI"], ["bios", "BIOS"]], required: true,
    hint: "the image boots only with this firmware; UEFI adds Secure Boot and a TPM",
};
const defaultsFor = (guest) => (guest === "windows" ? WINDOWS.settings : NEW_SETTINGS);
function fieldsFor(way, guest) {
    const isWindows = guest === "windows";
    const asksFirmware = isWindows && way === "disk";
    const settings = settingFields(defaultsFor(guest), true).filter(({ name }) => name !== "windows" && !(asksFirmware && name === "uefi"));
    const setting = (name, changes) => ({ ...settings.find((field) => field.name === name), isRare: false, ...changes });
    const networks = all("network").map((network) => network.name);
    // Only Linux is sure to bring its own virtio drivers. The devices for Windows suit other systems too.
    const isLinux = guest === "linux";
    const candidates = [
        { name: "name", label: "Name", required: true },
        way === "iso" && setting("cdrom", { label: "ISO", options: imagesOf("iso"), required: true }),
        way === "disk" && { name: "image", label: "Image", kind: "choice", options: imagesOf("disk"), required: true },
        way === "empty" && setting("boot"),
        way === "disk"
            ? { name: "disk_size", label: "Disk", kind: "size", hint: "like 40G; defaults to the size of the image" }
            : { name: "size", label: "Disk", kind: "size", hint: isWindows ? "Windows 11 needs 64G or more" : "like 40G", required: true },
        setting("cpus"), setting("memory"),
        { ...busField(isLinux ? undefined : WINDOWS.bus), isRare: isLinux },
        { ...modelField(isLinux ? undefined : WINDOWS.model), isRare: isLinux },
        way === "iso" && isWindows && setting("second_cdrom", { label: "Drivers", options: [["", "none"], ...imagesOf("iso")], hint: "a second ISO, for virtio" }),
        asksFirmware ? FIRMWARE : setting("uefi"),
        ...(isWindows && !asksFirmware ? [setting("secure_boot"), setting("tpm")] : []),
        networks.length > 0 && { name: "networks", label: "Networks", kind: "several", options: networks, hint: "defaults to NAT, with outgoing connections only" },
        ...(way === "disk" ? CLOUD_INIT.map((field) => ({ ...field, isRare: !isLinux })) : []),
        { name: "tags", label: "Tags", hint: "separated by commas" },
    ];
    const first = candidates.filter((field) => !!field);
    const rare = [
        copies(), ...poolField(), ...settings.filter(({ name }) => !first.some((field) => field.name === name)),
        ...LAST,
    ];
    return [...first, ...rare.map((field) => ({ ...field, isRare: true }))];
}
/** Turns the fields for tags and for cloud-init into their form in a request. */
function withFirstBoot({ tags, user, ssh_keys = [], ip, gateway, name_servers, user_data, ...rest }) {
    const hasCloudInit = [user, ...ssh_keys, ip, gateway, name_servers, user_data].some(Boolean);
    const cloud_init = { user, ssh_keys, ip, gateway, name_servers: words(name_servers), user_data };
    return { ...rest, tags: words(tags), ...(hasCloudInit && { cloud_init }) };
}
function requestOf(guest, values) {
    const { firmware, size, bus, networks = [], model, tags, cloud_init, ...rest } = withFirstBoot(values);
    const chosen = networks;
    return {
        ...withNumbers(changedSettings(defaultsFor(guest), rest), "copies"),
        windows: guest === "windows",
        uefi: firmware ? firmware === "uefi" : rest.uefi,
        tags, cloud_init,
        interfaces: chosen.length ? chosen.map((network) => ({ network, model })) : [{ model }],
        ...(rest.image ? { disk_bus: bus } : { disks: [{ size, bus }] }),
    };
}
function openDetails(way, guest) {
    if (way === "template")
        return templates().length === 1 ? openTemplate(templates()[0]) : chooseTemplate();
    if ((way === "iso" || way === "disk") && !imagesOf(way).length) {
        return openUpload(`The cluster has no finished ${way === "iso" ? "ISO" : "disk image"} yet. Upload one, or download one on the page Images. Then create the VM.`);
    }
    return openDialog({
        title: `${WAYS[way]}: ${GUESTS[guest]}`, fields: fieldsFor(way, guest),
        verb: "Create", request: (values) => ["POST", "/vms", requestOf(guest, values)], done: showCreated,
    });
}
function showCreated({ warnings }, { name }) {
    go(`/vms/${name}`);
    warn(warnings);
}
function openTemplate(image) {
    const template = one("image", image)?.template;
    if (!template)
        return chooseTemplate();
    openDialog({
        title: `Start from the template ${image}`, about: inheritedText(template), fields: templateFields(template),
        verb: "Create", request: (values) => ["POST", "/vms", { ...withFirstBoot(values), image }], done: showCreated,
    });
}
function chooseTemplate() {
    openDialog({
        title: WAYS.template,
        fields: [{ name: "image", label: "Template", kind: "choice", options: templates(), required: true }],
        verb: "Next", act: async ({ image }) => openTemplate(image),
    });
}
export const vmCreations = [
    {
        type: "vm", label: "New VM…", role: "admin",
        run: () => openDialog({
            title: "New virtual machine",
            fields: [
                { name: "way", label: "Source", kind: "one", options: Object.entries(WAYS).filter(([way]) => way !== "template" || templates().length), value: imagesOf("disk").length && !imagesOf("iso").length ? "disk" : "iso" },
                { name: "guest", label: "Guest system", kind: "one", options: Object.entries(GUESTS), value: "linux" },
            ],
            verb: "Next", act: async ({ way, guest }) => void openDetails(way, guest),
        }),
    },
];
