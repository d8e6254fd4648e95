import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { Refused, dryRun } from "../shared/api.js";
import { openDialog, warn } from "../shared/dialog.js";
import { bytes, count, exactBytes } from "../shared/format.js";
import { Icon } from "../shared/icons.js";
import { tagsField } from "../shared/names.js";
import { Text } from "../shared/parts.js";
import { go } from "../shared/place.js";
import { WINDOWS } from "../shared/rules.js";
import { all, one } from "../shared/store.js";
import { openUpload } from "./images.js";
import { openImport } from "./import.js";
import { copies, poolField, withNumbers } from "./shared.js";
import { NEW_SETTINGS, busField, changedSettings, modelField, settingFields } from "./vm-settings.js";
const WAYS = {
    template: "Start from a template", disk: "Start from an image", iso: "Install from an ISO",
    import: "Import from VMware, an OVA or libvirt", empty: "Begin with an empty disk",
};
const GUESTS = { linux: "Linux", windows: "Windows", other: "Another system" };
const imagesOf = (kind) => all("image").filter((image) => image.kind === kind && !image.task && !image.template).map((image) => image.name);
const templates = () => all("image").filter((image) => image.template && !image.task).map((image) => image.name);
const words = (text) => String(text ?? "").match(/[^\s,]+/g) ?? undefined;
const NAME = { name: "name", label: "Name", required: true, isShort: true };
const hasLogin = ({ first_boot }) => first_boot !== "user-data";
const CLOUD_INIT = [
    { name: "first_boot", label: "First boot", kind: "choice", options: [["login", "Create a user, if I name one"], ["user-data", "Run my user-data"]], value: "login", hint: "the image must support it" },
    { name: "user", label: "Login user", isShort: true, when: hasLogin, hint: "optional; needs cloud-init" },
    { name: "ssh_keys", label: "Public SSH keys", kind: "lines", when: hasLogin },
    { name: "user_data", label: "User-data", kind: "document", when: (values) => !hasLogin(values), hint: "#cloud-config, a script, Ignition, Talos or a Windows answer file" },
    { name: "ip", label: "Static address", hint: "like 192.0.2.10/24; otherwise DHCP", isShort: true, isRare: true },
    { name: "gateway", label: "Gateway", isShort: true, isRare: true },
    { name: "name_servers", label: "Name servers", hint: "separated by commas", isRare: true },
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
        NAME,
        { name: "disk_size", label: "First disk", kind: "size", value: exactBytes(template.disks[0].size) },
        setting("cpus"), setting("memory"),
        { name: "networks", label: "Networks", kind: "several", options: [["user", "user (NAT)"], ...all("network").map((network) => network.name)], hint: `Without a tick, the VM gets those of the template: ${networks}.` },
        ...CLOUD_INIT,
        tagsField(),
        { ...setting("high_availability"), isRare: true },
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
function fieldsFor({ way, guest, image }) {
    const isWindows = guest === "windows";
    const asksFirmware = isWindows && way === "disk";
    const settings = settingFields(defaultsFor(guest), true).filter(({ name }) => name !== "windows" && !(asksFirmware && name === "uefi"));
    const setting = (name, changes) => ({ ...settings.find((field) => field.name === name), isRare: false, ...changes });
    const networks = all("network").map((network) => network.name);
    // Only Linux is sure to bring its own virtio drivers. The devices for Windows suit other systems too.
    const isLinux = guest === "linux";
    const candidates = [
        NAME,
        way === "iso" && setting("cdrom", { label: "ISO", options: imagesOf("iso"), value: image, required: true }),
        way === "disk" && { name: "image", label: "Image", kind: "choice", options: imagesOf("disk"), value: image, required: true },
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
        networks.length > 0 && { name: "networks", label: "Networks", kind: "several", sentAs: "interfaces", options: networks, hint: "defaults to NAT, with outgoing connections only" },
        ...(way === "disk" ? CLOUD_INIT.map((field) => ({ ...field, isRare: field.isRare || !isLinux })) : []),
        tagsField(),
    ];
    const first = candidates.filter((field) => !!field);
    const rare = [
        copies(), ...poolField(), ...settings.filter(({ name }) => !first.some((field) => field.name === name)),
        ...LAST,
    ];
    return [...first, ...rare.map((field) => ({ ...field, isRare: true }))];
}
/** Turns the fields for cloud-init into their form in a request. */
function withFirstBoot({ first_boot: _, user, ssh_keys = [], ip, gateway, name_servers, user_data, ...rest }) {
    const hasCloudInit = [user, ...ssh_keys, ip, gateway, name_servers, user_data].some(Boolean);
    const cloud_init = { user, ssh_keys, ip, gateway, name_servers: words(name_servers), user_data };
    return { ...rest, ...(hasCloudInit && { cloud_init }) };
}
function requestOf(guest, values) {
    const { firmware, size, bus, networks = [], model, tags, cloud_init, ...rest } = withFirstBoot(values);
    const chosen = networks;
    return {
        ...withNumbers(changedSettings(defaultsFor(guest), rest), "copies"),
        windows: guest === "windows" || undefined,
        uefi: firmware ? firmware === "uefi" : rest.uefi,
        tags, cloud_init,
        interfaces: chosen.length ? chosen.map((network) => ({ network, model })) : [{ model }],
        ...(rest.image ? { disk_bus: bus } : { disks: [{ size, bus }] }),
    };
}
function firstBootText({ cloud_init }) {
    const keys = cloud_init?.ssh_keys?.length;
    if (cloud_init?.user_data)
        return "runs your user-data";
    return cloud_init?.user && `creates the user ${cloud_init.user}${keys ? ` with ${count(keys, "SSH key")}` : ""}`;
}
/** Returns the rows of the summary. `base` has the settings that the request leaves open. */
function summaryRows(vm, base, template) {
    const setting = (name) => (vm[name] ?? base[name]);
    const size = vm.disks?.[0]?.size ?? vm.disk_size ?? template?.disks[0]?.size ?? one("image", vm.image ?? "")?.size;
    const chosen = vm.networks?.length ? vm.networks : (vm.interfaces ?? template?.interfaces ?? []).map(({ network }) => network || "user");
    const source = vm.image ? `${template ? "template" : "image"} ${vm.image}` : vm.cdroms?.length ? `ISO ${vm.cdroms.join(" and ")}` : "an empty disk";
    return Object.entries({
        Name: vm.name,
        Source: source,
        Size: `${count(setting("cpus"), "CPU")}, ${bytes(setting("memory"))} of memory`,
        Disk: [size && bytes(size), vm.copies && count(vm.copies, "copy", "copies"), vm.pool && `pool ${vm.pool}`].filter(Boolean).join(", "),
        "Extra disk": (vm.cloud_init || template) && "a small one with the VM's name and data for the first boot",
        Networks: chosen.map((network) => (network === "user" ? "user (NAT)" : network)).join(", ") || "none",
        Address: vm.cloud_init?.ip,
        Firmware: [setting("uefi") ? "UEFI" : "BIOS", setting("uefi") && setting("secure_boot") && "Secure Boot", setting("uefi") && setting("tpm") && "TPM"].filter(Boolean).join(", "),
        "First boot": firstBootText(vm),
        Tags: vm.tags?.join(", "),
        "If its host fails": setting("high_availability") ? "restarts on another host" : "waits for the host",
        "After creation": vm.stopped ? "stays stopped" : "starts",
    }).filter(([, text]) => text);
}
/** Returns the parts of a dialog that sum up and create a VM. A dry run finds the errors before the summary. */
function creation(body, base, template) {
    const request = (values) => ["POST", "/vms", body(values)];
    const summary = async (values) => {
        const { warnings = [] } = await dryRun(...request(values));
        return (_jsxs(_Fragment, { children: [_jsx("dl", { class: "review", children: summaryRows(body(values), base, template).map(([name, text]) => _jsxs(_Fragment, { children: [_jsx("dt", { children: name }), _jsx("dd", { children: text })] })) }), warnings.map((warning) => _jsxs("p", { class: "plan", children: [_jsx(Icon, { of: "warning" }), " ", _jsx(Text, { of: warning })] }, warning))] }));
    };
    return { verb: "Create", request, summary, done: showCreated };
}
function showCreated({ warnings }, { name }) {
    go(`/vms/${name}`);
    warn(warnings);
}
function openDetails(source) {
    const { way, guest, template: image = "" } = source;
    const back = () => chooseSource(source);
    if (way === "import")
        return openImport();
    if ((way === "iso" || way === "disk") && !imagesOf(way).length) {
        return openUpload(`The cluster has no finished ${way === "iso" ? "ISO" : "disk image"} yet. Upload one, or download one on the page Images. Then create the VM.`);
    }
    if (way !== "template") {
        return openDialog({ title: `${WAYS[way]}: ${GUESTS[guest]}`, fields: fieldsFor(source), back, ...creation((values) => requestOf(guest, values), defaultsFor(guest)) });
    }
    const template = one("image", image)?.template;
    if (!template)
        throw new Refused(0, `The template ${image} no longer exists`, "", "template");
    return openDialog({
        title: `Start from the template ${image}`, about: inheritedText(template), fields: templateFields(template), back,
        ...creation((values) => ({ ...withFirstBoot(values), image }), template, template),
    });
}
/** Opens the first form. It proposes the quickest way for which the cluster has something. */
function chooseSource(old = {}) {
    const quickest = templates().length ? "template" : imagesOf("disk").length && !imagesOf("iso").length ? "disk" : "iso";
    openDialog({
        title: "New virtual machine",
        fields: [
            { name: "way", label: "Source", kind: "one", options: Object.entries(WAYS).filter(([way]) => way !== "template" || templates().length), value: old.way ?? quickest },
            { name: "template", label: "Template", kind: "choice", options: templates(), value: old.template, isShort: false, when: ({ way }) => way === "template" },
            { name: "guest", label: "Guest system", kind: "one", options: Object.entries(GUESTS), value: old.guest ?? "linux", when: ({ way }) => way !== "template" && way !== "import" },
        ],
        verb: "Next", act: async (values) => void openDetails({ image: old.image, ...values }),
    });
}
/** Begins a new VM with an image as its source. A template answers all questions of the first form. */
function newVmFrom({ name, kind, template }) {
    if (template)
        openDetails({ way: "template", guest: "linux", template: name });
    else
        chooseSource({ way: kind, image: name });
}
export const newVmFromImage = { label: "New VM…", isMain: true, role: "admin", fits: (image) => !image.task, run: newVmFrom };
export const vmCreations = [{ type: "vm", label: "New VM…", role: "admin", run: () => chooseSource() }];
