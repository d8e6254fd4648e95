import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The dialogs that begin an import: its source, and the login of an ESXi host. The page of its plan follows.
import { signal } from "@preact/signals";
import { callApi } from "../shared/api.js";
import { openDialog, warn } from "../shared/dialog.js";
import { exactBytes } from "../shared/format.js";
import { tagsField } from "../shared/names.js";
import { go } from "../shared/place.js";
import { cluster, hostName } from "../shared/store.js";
import { readText } from "../shared/text-file.js";
import { copies, poolField, withNumbers } from "./shared.js";
import { beginOvaUpload } from "./upload.js";
import { busField, modelField } from "./vm-settings.js";
/** This tab's latest plan or import. Its request may hold a password, so it is stored nowhere, and ends with a reload. */
export const draft = signal(undefined);
/** Starts a dry run, and opens its page. `ticks` has the rows that the user has selected or deselected. */
export async function checkImport(request, ticks = {}) {
    go(await beginPlan(request, ticks));
}
/** Starts a dry run, and returns the path of its page. */
async function beginPlan(request, ticks = {}) {
    const { id } = await callApi("POST", "/import-plans", request);
    draft.value = { task: id, request, isPlan: true, ticks };
    return `/imports/${id}`;
}
/** Uploads an OVA, and then plans its import. A user who has gone on to other work gets a link instead of the page. */
function uploadAndCheck(file, request) {
    if (!/\.ova$/i.test(file.name))
        throw new Error(`${file.name} is not an OVA. Put other files into an allowed folder of a host.`);
    const begunAt = location.href;
    return beginOvaUpload(file, async (upload) => {
        const page = await beginPlan({ ...request, source: file.name, upload });
        if (location.href === begunAt && !document.querySelector("dialog[open]"))
            go(page);
        else
            warn([`${file.name} has arrived. To import it, open the report of its dry run in the list of tasks within an hour.`]);
    });
}
/** Asks for the login after the user has compared the host's key, so that an impostor gets no password. */
export async function openLogin(request) {
    const { fingerprints } = await callApi("POST", "/import-fingerprints", { source: request.source });
    // Any key will do, but the screen of an ESXi host shows this one.
    const keys = Object.entries(fingerprints);
    const [type, fingerprint] = keys.find(([type]) => /rsa/i.test(type)) ?? keys[0] ?? [];
    openDialog({
        title: "Log in to the ESXi host",
        about: _jsxs(_Fragment, { children: ["The server presents this ", _jsx("b", { children: type }), " key. Compare it with \u201CView Support Information\u201D on the host's own screen.", _jsx("code", { class: "secret", children: fingerprint })] }),
        fields: [
            { name: "fingerprint", label: "This is the fingerprint of my host", kind: "check", required: true, value: request.fingerprint === fingerprint },
            { name: "password", label: "Password", kind: "secret", hint: "It is not stored." },
            { name: "ssh_key", label: "Private SSH key, instead of the password", kind: "file", isRare: true },
        ],
        verb: "Search",
        act: async ({ password, ssh_key }) => checkImport({ ...request, fingerprint, password: password, ssh_key: (await readText(ssh_key, "ssh_key")) || undefined }),
    });
}
function fields(old) {
    const rare = [
        { name: "only", label: "Only these VMs", kind: "lines", hint: "One name on each line. You can also choose in the next step.", value: old.only?.join("\n") },
        {
            name: "datastores", label: "Mounted datastores", kind: "lines", hint: "One UUID=FOLDER on each line, if the dry run asks for it.",
            value: Object.entries(old.datastores ?? {}).map((pair) => pair.join("=")).join("\n"),
        },
        ...poolField().map((field) => ({ ...field, value: old.pool ?? "" })),
        { ...copies(), value: String(old.copies ?? "") },
        { name: "memory", label: "Memory", kind: "size", hint: "defaults to that of each original", value: old.settings?.memory ? exactBytes(old.settings.memory) : "" },
        { ...busField(old.disk_bus ?? ""), name: "disk_bus", fallback: "that of each original", hint: "" },
        { ...modelField(old.interface_model ?? ""), name: "interface_model", fallback: "that of each original", hint: "" },
        { name: "new_identity", label: "New UUID and MAC addresses, for a second copy", kind: "check", value: old.new_identity },
        { name: "accept_unclean", label: "Even if VMware has recorded no power-off", kind: "check", hint: "The copy of a running VM is damaged.", value: old.accept_unclean },
        { name: "overcommit", label: "Even if not all VMs could restart after a host failure", kind: "check", value: old.overcommit },
    ];
    const hint = _jsxs(_Fragment, { children: ["An ESXi host, like ", _jsx("code", { children: "esxi://root@esx1/datastore1" }), ". Or an OVA, OVF, VMX or libvirt XML file, or a folder, on ", hostName(cluster.value?.answered_by), ", below paths.allowed of its holdfast.toml."] });
    return [
        { name: "source", label: "Source", hint, value: old.source },
        { name: "file", label: "Or upload an OVA from this computer", kind: "file" },
        tagsField(old.tags, "optional, like wave1"),
        { name: "warm", label: "Warm run: copy the data below a vSphere snapshot while the VMs run", kind: "check", hint: "A later import without this copies only the rest.", value: old.warm },
        { name: "prepare", label: "Add virtio drivers to the guests with virt-v2v, after a snapshot", kind: "check", value: old.prepare },
        ...rare.map((field) => ({ ...field, isRare: true })),
    ];
}
function requestOf({ memory, datastores, ...values }, old) {
    const kept = values.source === old.source ? { names: old.names, networks: old.networks, without: old.without, upload: old.upload, fingerprint: old.fingerprint } : {};
    const request = { ...kept, ...withNumbers(values, "copies"), settings: { memory: memory } };
    const pairs = (datastores ?? []).map((line) => line.split("="));
    if (pairs.length > 0)
        request.datastores = Object.fromEntries(pairs.map(([datastore, ...folder]) => [datastore, folder.join("=")]));
    return request;
}
/** Opens the first dialog, with the choices of an earlier request. */
export const openImport = (old = {}) => openDialog({
    title: "Import VMs", about: "You see what was found before anything is imported. The source is never changed.",
    fields: fields(old), verb: "Continue",
    // No command uploads a file, and none matches a request with an upload.
    equivalent: ({ file, ...values }) => ["POST", "/import-plans", { upload: file.name || undefined, ...requestOf(values, old) }],
    act: ({ file, ...values }) => {
        const request = requestOf(values, old);
        const ova = file;
        if (!ova.name === !request.source)
            throw new Error("Either name a source, or choose an OVA to upload.");
        if (!request.source)
            return uploadAndCheck(ova, request);
        return request.source.startsWith("esxi://") ? openLogin(request) : checkImport(request);
    },
});
export const importCreation = { type: "vm", label: "Import…", role: "admin", run: () => openImport() };
