import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { useEffect, useState } from "preact/hooks";
import { checkImport, draft, openImport, openLogin } from "../actions/import.js";
import { Buttons } from "../shared/action.js";
import { callApi } from "../shared/api.js";
import { showError } from "../shared/dialog.js";
import { bytes, count, span } from "../shared/format.js";
import { NotFound, Section, State, Text } from "../shared/parts.js";
import { go } from "../shared/place.js";
import { all, link, one, readOnlyReason } from "../shared/store.js";
import { Table } from "../shared/table.js";
const POLL_MS = 1000;
/** A longer list of VMs is folded. */
const MAX_OPEN_NAMES = 6;
const TONES = {
    waiting: "off", checking: "busy", copying: "busy", ready: "ok", imported: "ok", "already-imported": "info", refused: "critical", failed: "critical", cancelled: "off",
    "awaits-last-run": "info",
    preparing: "busy", unprepared: "critical",
};
const isHere = (it) => it.state === "imported" || it.state === "already-imported" || it.state === "unprepared";
const label = (it) => it.original_name || it.key;
// The page has its own way to choose a network.
const errorText = ({ detail, hint, field }) => (hint && field !== "networks" ? `${detail} – ${hint.replace(/with `without` \S+$/, "by unticking under Hardware")}` : detail);
const sum = (vms, of) => vms.reduce((total, it) => total + of(it), 0);
const duration = (ms) => span(Math.max(ms, 1000));
/** Fetches the report until the task has ended. Each request waits for the one before, so a slow host still gets through. */
function useReport({ id, state }) {
    const [answer, setAnswer] = useState({});
    useEffect(() => {
        let isWanted = true;
        const load = async () => {
            const news = await callApi("GET", `/imports/${id}`).then((is) => ({ is }), (wrong) => ({ wrong }));
            if (!isWanted)
                return;
            const mayPass = !!news.wrong && (news.wrong.status === 0 || news.wrong.status >= 500);
            const isFinal = state !== "running" && !mayPass;
            // A failed request keeps the last report, but never makes it the final one.
            setAnswer((old) => (isFinal ? { ...news, isFinal } : { ...old, wrong: undefined, ...news }));
            if (!isFinal)
                setTimeout(load, POLL_MS);
        };
        void load();
        return () => void (isWanted = false);
    }, [state, link.value]);
    return answer;
}
function Result({ of: { state, progress } }) {
    const hasBar = TONES[state] === "busy" && !!progress?.total_bytes;
    return (_jsxs(_Fragment, { children: [_jsx(State, { of: state, tone: TONES[state] }), hasBar && _jsx("progress", { max: progress.total_bytes, value: progress.done_bytes, "aria-label": state }), hasBar && !!progress.remaining_seconds && _jsxs("small", { children: [" ", span(progress.remaining_seconds * 1000), " left"] })] }));
}
function Hardware({ of: { vm, source_networks, boot_disk }, devices }) {
    if (!vm)
        return null;
    const order = (vm.boot?.length ? vm.boot : ["disk"]).map((it) => (it === "disk" && boot_disk ? `disk ${boot_disk}` : it));
    const parts = [vm.windows && "Windows", vm.cpus && count(vm.cpus, "CPU"), vm.memory && bytes(vm.memory), count(vm.disks?.length ?? 0, "disk")];
    return (_jsxs("details", { children: [_jsx("summary", { children: parts.filter(Boolean).join(", ") }), _jsxs("ul", { children: [_jsxs("li", { children: [vm.uefi ? "UEFI" : "BIOS", vm.secure_boot && ", Secure Boot", vm.tpm && ", TPM", ", boots from ", order.join(", then ")] }), vm.disks?.map((disk, at) => _jsxs("li", { children: ["Disk ", at + 1, ": ", [disk.size && bytes(disk.size), disk.bus, disk.source].filter(Boolean).join(", ")] }, at)), vm.interfaces?.map((it, at) => _jsxs("li", { children: [source_networks[at], " \u2192 ", [it.network, it.mac, it.model, it.down && "link down"].filter(Boolean).join(", ")] }, at)), devices] })] }));
}
const Name = ({ of }) => (isHere(of) || of.state === "awaits-last-run" ? _jsx("a", { href: `/vms/${of.name}`, children: of.name }) : _jsx(_Fragment, { children: of.name }));
function VmTable({ vms, original = label, name = (it) => _jsx(Name, { of: it }), devices }) {
    const ms = (it) => it.elapsed_ms ?? it.estimated_ms;
    return (_jsx(Table, { rows: vms, id: (it) => it.key, empty: "", texts: true, columns: [
            { title: "Original", by: label, show: original },
            { title: "Name", by: (it) => it.name, show: name },
            { title: "Result", by: (it) => it.state, show: (it) => _jsx(Result, { of: it }) },
            { title: "Hardware", by: () => "", show: (it) => _jsx(Hardware, { of: it, devices: devices?.(it) }), wide: true },
            { title: "To read", by: (it) => it.read_bytes, show: (it) => it.read_bytes > 0 && bytes(it.read_bytes), right: true, wide: true },
            { title: "Time", by: (it) => ms(it) ?? 0, show: (it) => ms(it) != null && duration(ms(it)), right: true, wide: true },
        ] }));
}
const Names = ({ of }) => of.length > MAX_OPEN_NAMES ? _jsxs("details", { children: [_jsxs("summary", { children: [of.length, " VMs"] }), of.join(", ")] }) : _jsx("small", { children: of.join(", ") });
/** Lists each line once, with the VMs that it concerns. */
function Advice({ title, vms, lines }) {
    const concerned = new Map();
    for (const it of vms)
        for (const line of new Set(lines(it)))
            concerned.set(line, [...(concerned.get(line) ?? []), label(it)]);
    return concerned.size > 0 && (_jsx(Section, { title: title, children: _jsx("ul", { class: "lines", children: [...concerned].map(([line, names]) => _jsxs("li", { children: [_jsx(Text, { of: line }), vms.length > 1 && _jsx(Names, { of: names })] }, line)) }) }));
}
const Differences = ({ vms }) => (_jsxs(_Fragment, { children: [_jsx(Advice, { title: "Prepare the guest", vms: vms, lines: (it) => it.preparations }), _jsx(Advice, { title: "Port filter", vms: vms, lines: (it) => it.filtered }), _jsx(Advice, { title: "Changed", vms: vms, lines: (it) => it.changed }), _jsx(Advice, { title: "Left out", vms: vms, lines: (it) => it.left_out })] }));
function Networks({ vms, chosen = {}, choose }) {
    const planned = new Map();
    for (const it of vms)
        it.source_networks.forEach((old, at) => planned.set(old, planned.get(old) ?? it.vm?.interfaces?.[at]?.network));
    return planned.size > 0 && (_jsx(Section, { title: "Networks", children: _jsx("div", { class: "facts", children: [...planned].map(([old, network]) => (_jsxs("label", { children: [old, _jsxs("select", { value: chosen[old] ?? network ?? "", onChange: (event) => choose({ ...chosen, [old]: event.currentTarget.value }), children: [_jsx("option", { value: "", disabled: true, children: "choose a network" }), all("network").map(({ name }) => _jsx("option", { value: name, children: name }, name)), _jsx("option", { value: "user", children: "user (NAT)" })] })] }, old))) }) }));
}
async function startImport(request, vms) {
    const { id } = await callApi("POST", "/imports", { ...request, only: vms.map((it) => it.key) });
    draft.value = { task: id, request, isPlan: false, ticks: {} };
    go(`/imports/${id}`);
}
/** A finished plan with its choices. A changed name, network or device needs another check, so that the page shows what is imported. */
function Choices({ vms }) {
    const { request, ticks } = draft.value;
    const [checked] = useState(request);
    const [isBusy, setBusy] = useState(false);
    const change = (part) => (draft.value = { ...draft.value, request: { ...draft.value.request, ...part } });
    const tick = (them, is) => (draft.value = { ...draft.value, ticks: { ...draft.value.ticks, ...Object.fromEntries(them.map((it) => [it.key, is])) } });
    const entry = (it, device) => `${it.key}/${device.name}`;
    const keep = (name, is) => change({ without: [...(request.without ?? []).filter((other) => other !== name), ...(is ? [] : [name])] });
    const send = (act) => () => (setBusy(true), act().catch(showError).finally(() => setBusy(false)));
    const chosen = vms.filter((it) => !isHere(it) && (ticks[it.key] ?? it.state === "ready"));
    const canImport = request === checked && chosen.length > 0;
    const isOff = isBusy || !!readOnlyReason.value;
    return (_jsxs(_Fragment, { children: [_jsx(Networks, { vms: vms, chosen: request.networks, choose: (networks) => change({ networks }) }), _jsx(Section, { title: "VMs", tools: _jsxs(_Fragment, { children: [_jsx("button", { onClick: () => tick(vms.filter((it) => it.state === "ready"), true), children: "Select all that are ready" }), _jsx("button", { onClick: () => tick(vms, false), children: "Select none" })] }), children: _jsx(VmTable, { vms: vms, original: (it) => _jsxs("label", { title: it.key, children: [_jsx("input", { type: "checkbox", checked: chosen.includes(it), disabled: isHere(it), onChange: (event) => tick([it], event.currentTarget.checked) }), " ", label(it), it.error && it.original_name && _jsxs("small", { children: [" ", it.key] })] }), name: (it) => isHere(it) ? _jsx(Name, { of: it }) : (_jsx("input", { "aria-label": `Name for ${label(it)}`, value: request.names?.[it.key] ?? it.name, spellcheck: false, onInput: (event) => change({ names: { ...request.names, [it.key]: event.currentTarget.value } }) })), devices: (it) => !isHere(it) && it.devices?.map((device) => (_jsx("li", { children: _jsxs("label", { children: [_jsx("input", { type: "checkbox", name: entry(it, device), checked: !request.without?.includes(entry(it, device)), onChange: (event) => keep(entry(it, device), event.currentTarget.checked) }), " Import ", device.name, " (", device.detail, ")"] }) }, device.name))) }) }), _jsx(Differences, { vms: vms }), _jsxs("div", { class: "selection", children: [request !== checked && _jsx("small", { children: "Check your changes before the import." }), canImport && _jsxs("small", { children: [bytes(sum(chosen, (it) => it.read_bytes)), " to read", chosen.every((it) => it.estimated_ms != null) && `, in about ${duration(sum(chosen, (it) => it.estimated_ms))}`] }), _jsx("button", { class: canImport ? "" : "main", disabled: isOff, onClick: send(() => checkImport(request, ticks)), children: "Check again" }), _jsxs("button", { class: canImport ? "main" : "", disabled: isOff || !canImport, onClick: send(() => startImport(request, chosen)), children: [request.warm ? "Copy" : "Import", " ", count(chosen.length, "VM")] })] })] }));
}
function Report({ task }) {
    const { is: report, wrong, isFinal } = useReport(task);
    const own = isFinal && draft.value?.task === task.id ? draft.value : undefined;
    const vms = report?.vms ?? [];
    const counts = Object.keys(TONES).map((state) => [vms.filter((it) => it.state === state).length, state.replaceAll("-", " ")]);
    const error = report?.error ? errorText(report.error) : (task.error ?? (isFinal && wrong?.message));
    // The task's error would only repeat the first obstacle.
    const alert = report?.interruption ?? (!vms.some((it) => it.error) && error);
    return (_jsxs("div", { class: "import", children: [_jsxs("header", { class: "page", children: [_jsx("h1", { children: _jsx(Text, { of: task.description }) }), _jsxs("span", { class: "tools", children: [_jsx(Buttons, { of: "task", it: task }), own && !own.isPlan && _jsx("button", { onClick: () => checkImport(own.request).catch(showError), children: "Back to the selection" }), own?.request.fingerprint && error && _jsx("button", { onClick: () => openLogin(own.request).catch(showError), children: "Log in again\u2026" }), isFinal && report && _jsx("button", { onClick: () => openImport(own?.request), children: own ? "Source and options…" : "New import…" })] })] }), _jsxs("p", { role: "status", children: [vms.length > 0 ? `${counts.filter(([number]) => number).map((pair) => pair.join(" ")).join(", ")}.` : !isFinal && task.state === "running" && "Searching the source…", wrong && !isFinal && (vms.length > 0 || task.state !== "running") && _jsx(Text, { of: ` The report is not up to date: ${wrong.message}. Trying again…` }), own?.isPlan && vms.some((it) => it.preparations.length) && " Before you import, read below the table how to prepare the guests.", vms.some((it) => it.state === "copying" || it.state === "preparing") && " The import continues if you close this page.", isFinal && vms.some((it) => it.state === "imported") && " Nothing was started. Keep the originals off when you start the VMs.", isFinal && vms.some((it) => it.state === "awaits-last-run") && " Keep the snapshots. To finish, shut the originals down, and import again without “Warm run”."] }), alert && _jsx("p", { class: "wrong", role: "alert", children: _jsx("span", { children: _jsx(Text, { of: alert }) }) }), _jsx(Advice, { title: "Obstacles", vms: vms, lines: (it) => (it.obstacles?.length ? it.obstacles : it.error ? [it.error] : []).map(errorText) }), _jsx(Advice, { title: "Warnings", vms: vms, lines: (it) => it.warnings ?? [] }), vms.length > 0 && (own?.isPlan ? _jsx(Choices, { vms: vms }) : _jsxs(_Fragment, { children: [_jsx(Section, { title: "VMs", children: _jsx(VmTable, { vms: vms }) }), _jsx(Differences, { vms: vms })] }))] }));
}
export function ImportPage({ id }) {
    const task = one("task", id);
    if (task?.is_import)
        return _jsx(Report, { task: task }, id);
    // The watch stream announces a new task a moment after its request has returned.
    return draft.value?.task === id ? _jsx("p", { class: "dim", children: "Loading\u2026" }) : _jsx(NotFound, { what: "import", name: String(id), list: "/tasks" });
}
