import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The first tab of a VM's page: its screen, its addresses, its load, and what protects it.
import { computed } from "@preact/signals";
import { openScreen } from "../actions/vms.js";
import { startAction } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { identity } from "../shared/api.js";
import { Charts } from "../shared/charts.js";
import { bytes, count, now, time } from "../shared/format.js";
import { BACKUP_TONES, BACKUP_WORDS, LoadBar, Unknown, latencyText, useCurrent } from "../shared/load.js";
import { Age, Facts, HostLink, State, Text } from "../shared/parts.js";
import { permits } from "../shared/rights.js";
import { hostName, link, may, one } from "../shared/store.js";
import { Card } from "./object.js";
import { Origin } from "./snapshots.js";
const PICTURE_INTERVAL_MS = 15_000;
/** A number that changes when the next picture is due. It stands still while the browser's tab is hidden. */
const pictureTurn = computed(() => Math.floor(now.value / PICTURE_INTERVAL_MS));
const hasGuest = (vm) => ["running", "paused", "shutting-down", "restarting"].includes(vm.state);
/** A picture of the screen. A click opens the screen itself. */
function Screen({ vm }) {
    const isWanted = hasGuest(vm) && link.value === "live";
    const { is, wrong } = useAnswer(isWanted ? `/vms/${identity(vm)}/thumbnail` : undefined, [pictureTurn.value, vm.generation]);
    if (!isWanted)
        return _jsx("p", { class: "screen", children: hasGuest(vm) ? "No current picture" : `No picture: the VM is ${vm.state.replaceAll("-", " ")}` });
    return (_jsx("button", { class: "screen", title: "Open the screen", onClick: () => startAction(openScreen, vm), children: wrong ? `No picture: ${wrong.message}` : is ? _jsx("img", { src: `data:image/png;base64,${is.base64}`, alt: `The screen of ${vm.name}` }) : "Loading…" }));
}
function Addresses({ vm }) {
    if (!vm.interfaces.length)
        return _jsx("span", { class: "dim", children: "no network interfaces" });
    return (_jsx(_Fragment, { children: vm.interfaces.map(({ mac, network, addresses, static_address }) => (_jsxs("div", { children: [addresses.join(", ") || _jsx("span", { class: "dim", children: static_address ? `created with ${static_address}` : "not reported by a guest agent" }), " ", _jsxs("small", { children: ["on ", network === "user" ? "the NAT network" : `network ${network}`] })] }, mac))) }));
}
/** Says whether the VM would restart if its host failed now. */
function Failover({ vm }) {
    const ha = useCurrent(may("viewer") && vm.high_availability && vm.host != null ? "/ha" : undefined);
    const verdict = (tone, word, why) => _jsxs(_Fragment, { children: [_jsx(State, { of: tone, tone: tone, children: word }), _jsx("small", { children: _jsx(Text, { of: why }) })] });
    if (!vm.high_availability)
        return verdict("off", "off", "It waits for its host.");
    if (vm.host == null)
        return verdict("info", "on", "It applies while the VM runs.");
    if (!may("viewer"))
        return verdict("info", "on", "It restarts on another host, if one can run it.");
    if (!ha || vm.state === "unknown")
        return _jsx(Unknown, {});
    if (ha.disarmed_until_ms)
        return verdict("warning", "disarmed", `No VM restarts elsewhere until ${time(ha.disarmed_until_ms)}.`);
    if (ha.is_shut_down)
        return verdict("warning", "not protected", "No VM restarts until the cluster resumes.");
    if (ha.failure_loses_majority)
        return verdict("warning", "not protected", "Too few hosts would be left if its host failed now.");
    const stranded = ha.unprotected_vms.flatMap((loss) => loss.vms).find((it) => it.vm === vm.name);
    if (stranded)
        return verdict("warning", "not protected", `It could not restart: ${stranded.reason ?? "no other host can run it"}.`);
    return verdict("ok", "protected", `It restarts elsewhere if ${hostName(vm.host)} fails.`);
}
const Backups = ({ vm, of: { backup, last_backup_ms } }) => (_jsxs(_Fragment, { children: [_jsx(State, { of: backup, tone: BACKUP_TONES[backup], children: BACKUP_WORDS[backup] }), _jsx("small", { children: _jsx("a", { href: `/vms/${vm.name}?tab=backups`, children: last_backup_ms ? _jsxs(_Fragment, { children: ["Last backup ", _jsx(Age, { at: last_backup_ms })] }) : "No backup yet" }) })] }));
/** Shows the state of the VM's worst disk, and the smallest number of copies. */
function Copies({ vm }) {
    const volumes = vm.disks.flatMap((disk) => one("volume", disk.volume) ?? []);
    if (!volumes.length)
        return _jsx("span", { class: "dim", children: "no disks" });
    const worst = volumes.find(({ health }) => health === "stalled") ?? volumes.find(({ health }) => health !== "healthy");
    const copies = Math.min(...volumes.map((volume) => volume.copies));
    return _jsxs(_Fragment, { children: [_jsx(State, { of: worst?.health ?? "healthy" }), _jsx("small", { children: copies === 1 ? "Only one copy." : worst ? `Not all of its ${copies} copies are usable.` : `${copies} copies.` })] });
}
const DiskUse = ({ vm, of }) => (_jsxs(_Fragment, { children: [of.latency_us != null ? `${of.iops} IOPS, ${bytes(of.bandwidth)}/s, ${latencyText(of)}` : "idle", of.at_limit && _jsxs(_Fragment, { children: [" ", _jsx("a", { href: `/vms/${vm.name}?tab=hardware`, children: _jsx(State, { of: "warning", children: "at its limit" }) })] })] }));
function lastStop({ ended }) {
    if (!ended)
        return undefined;
    const reason = ended.reason && ended.reason !== ended.cause ? ` (${ended.reason})` : "";
    return `${time(ended.at_ms)} on ${hostName(ended.host)}: ${ended.cause.replaceAll("-", " ")}${reason}`;
}
export function VmSummaryTab({ vm }) {
    const summary = useCurrent("/summary/vms")?.vms.find(({ id }) => id === vm.id);
    const load = (hasGuest(vm) && summary?.load) || undefined;
    const usage = (bar, size) => (vm.host == null ? size : _jsxs(_Fragment, { children: [bar, " ", _jsxs("small", { children: ["of ", size] })] }));
    // A guest fills its memory with caches, so a bar would always look like a shortage.
    const memory = load ? bytes(Math.min(load.memory_used, vm.memory)) : _jsx(Unknown, {});
    const origins = new Set(vm.disks.flatMap((disk) => one("volume", disk.volume)?.origin ?? []));
    const diskSizes = vm.disks.filter((disk) => !disk.cloud_init).map((disk) => bytes(disk.size)).join(", ");
    return (_jsxs(_Fragment, { children: [_jsxs("div", { class: "cards", children: [permits(openScreen, vm) && _jsx(Screen, { vm: vm }), _jsx(Card, { title: "Now", of: [
                            ["Addresses", _jsx(Addresses, { vm: vm })],
                            ["CPU", usage(_jsx(LoadBar, { percent: load?.cpu_percent, label: "CPU in use" }), count(vm.cpus, "CPU"))],
                            ["Memory", usage(memory, `${bytes(vm.memory)}${load ? " occupied on its host, including the guest's caches" : ""}`)],
                            ["Disks", diskSizes && _jsx("a", { href: `/vms/${vm.name}?tab=hardware`, children: diskSizes })],
                            ["Disk load", vm.host != null && (load && summary?.disk_load ? _jsx(DiskUse, { vm: vm, of: summary.disk_load }) : _jsx(Unknown, {}))],
                            ["Host", vm.host && _jsx(HostLink, { id: vm.host })],
                            ["Started", vm.started_ms && _jsx(Age, { at: vm.started_ms })],
                        ] }), _jsx(Card, { title: "Protection", of: [
                            ["Failover", _jsx(Failover, { vm: vm })],
                            ["Backups", summary ? _jsx(Backups, { vm: vm, of: summary }) : _jsx(Unknown, {})],
                            ["Storage", _jsx(Copies, { vm: vm })],
                        ] })] }), _jsx(Facts, { of: [
                    ["Tags", vm.tags?.join(", ") || undefined],
                    ["Note", !!vm.note && vm.note.split("\n").map((line) => _jsx("div", { children: line }))],
                    [one("image", vm.image ?? "")?.template ? "Template" : "Image", vm.image],
                    ["Clone of", !vm.image && origins.size > 0 && [...origins].map((origin) => _jsx("div", { children: _jsx(Origin, { of: origin }) }, origin))],
                    ["Created", _jsx(Age, { at: vm.created_ms })],
                    ["Last stopped", lastStop(vm)],
                ] }), _jsx(Charts, { of: `vm:${vm.name}` })] }));
}
