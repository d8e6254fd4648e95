import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The list of volumes, and the detail page of a volume with its copies and clients.
import { ownerOf } from "../actions/shared.js";
import { Buttons, Creations, BulkActions, ActionMenu } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { Charts } from "../shared/charts.js";
import { bytes } from "../shared/format.js";
import { Age, NotFound, Section, State } from "../shared/parts.js";
import { all, cluster, hostName, one, may } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { History } from "./history.js";
import { Card, Notice, ObjectPage } from "./object.js";
import { BackupSummary, Origin, Snapshots } from "./snapshots.js";
/** Maps each volume to its VM or image, so that a list needs only one pass. */
function owners() {
    const of = new Map(all("image").map((image) => [image.volume, `image ${image.name}`]));
    for (const vm of all("vm"))
        for (const disk of vm.disks)
            of.set(disk.volume, vm.name);
    return of;
}
function RollbackMark({ of }) {
    if (!of)
        return null;
    return of === "running" ? _jsx(State, { of: of, tone: "busy", children: "rolling back" }) : _jsx(State, { of: of, tone: "critical", children: "read-only (task interrupted)" });
}
const copiesText = ({ copies, health }) => (health === "healthy" ? copies : `${copies} wanted`);
export function Volumes() {
    const of = owners();
    return (_jsx(Table, { title: "Volumes", rows: all("volume"), id: (volume) => volume.name, sort: "volume", empty: "No volumes yet.", tools: _jsx(Creations, { of: "volume" }), many: (volumes) => _jsx(BulkActions, { of: "volume", them: volumes, name: (volume) => volume.name }), act: (volume) => _jsx(ActionMenu, { of: "volume", it: volume, name: volume.name }), columns: [
            { title: "Volume", by: (volume) => volume.name, show: (volume) => _jsx("a", { href: `/volumes/${volume.name}`, children: volume.name }) },
            { title: "State", by: (volume) => volume.health, show: (volume) => _jsxs(_Fragment, { children: [_jsx(State, { of: volume.health }), " ", _jsx(RollbackMark, { of: volume.rollback })] }), pick: true },
            { title: "Size", by: (volume) => volume.size, show: (volume) => bytes(volume.size), right: true },
            { title: "Copies", by: (volume) => volume.copies, show: copiesText, right: true, wide: true },
            { title: "Snapshots", by: (volume) => volume.snapshots ?? 0, right: true, wide: true, rare: true },
            { title: "Used by", by: (volume) => of.get(volume.name) ?? "", wide: true },
            { title: "Pool", by: (volume) => volume.pool, wide: true },
            { title: "Created", by: (volume) => volume.created_ms, show: (volume) => _jsx(Age, { at: volume.created_ms }), right: true, wide: true },
        ] }));
}
function Copy({ of: { host, state: reported, resync } }) {
    const state = one("host", host)?.state === "down" ? "unavailable" : reported;
    return (_jsxs(State, { of: state, children: [hostName(host), state !== "in-sync" && ` ${state}`, resync && resync.total_bytes > 0 && ` ${Math.floor((100 * resync.done_bytes) / resync.total_bytes)} %`] }));
}
/** Fetches the details of a volume. They need a role in the whole cluster. */
function useDetail(volume) {
    // Reload the segments when the cluster map changes, and poll while a copy resyncs.
    const again = `${volume.revision} ${volume.health} ${volume.reservations_version} ${JSON.stringify(cluster.value?.segments)}`;
    return useAnswer(`/volumes/${encodeURIComponent(volume.name)}`, again).is ?? {};
}
function CopiesTab({ volume }) {
    const { segments = [] } = useDetail(volume);
    return (_jsx(Section, { title: "Segments", children: _jsx(Table, { rows: segments, id: (segment) => segment.index, empty: "Loading\u2026", columns: [
                { title: "Segment", by: (segment) => segment.index },
                { title: "Owner", by: (segment) => hostName(segment.owner) },
                { title: "Copies", by: () => "", show: (segment) => _jsx("span", { class: "copies", children: segment.copies.map((copy) => _jsx(Copy, { of: copy }, copy.disk)) }), grow: true },
                { title: "Epoch", by: (segment) => segment.granted_epoch, show: (segment) => (segment.active_epoch === segment.granted_epoch ? segment.granted_epoch : `${segment.active_epoch} → ${segment.granted_epoch}`), right: true, wide: true },
            ] }) }));
}
function ClientsTab({ volume }) {
    const { sessions = [], urls = [], reservations, is_open_to_all } = useDetail(volume);
    return (_jsxs(_Fragment, { children: [_jsx(Section, { title: "Open to", tools: _jsx(Buttons, { of: "volume", it: volume, part: "clients" }), children: _jsx(Table, { rows: volume.clients ?? [], id: (client) => client, texts: true, empty: is_open_to_all ? "Every client that a host admits, until the upgrade is confirmed." : "No client but root on a host.", columns: [{ title: "Client", by: (client) => client, grow: true }] }) }), reservations && (_jsxs(Section, { title: "SCSI reservations", tools: _jsx(Buttons, { of: "volume", it: volume, part: "reservations" }), children: [_jsx("p", { children: reservations.kind ? `Type: ${reservations.kind}` : "Nobody holds a reservation, so every client may write." }), _jsx(Table, { rows: reservations.initiators, id: (it) => it.port, empty: "No keys are registered.", texts: true, columns: [
                            { title: "Key", by: (it) => it.key ?? "" },
                            { title: "Holder", by: (it) => (it.is_holder ? "yes" : "no") },
                            { title: "Initiator port", by: (it) => it.port, grow: true },
                        ] })] })), _jsx(Section, { title: "Initiators", children: _jsx(Table, { rows: sessions, id: (session) => `${session.host} ${session.initiator}`, empty: "No initiators are connected.", columns: [
                        { title: "Protocol", by: (session) => session.protocol },
                        { title: "Host", by: (session) => hostName(session.host) },
                        { title: "Initiator", by: (session) => session.initiator || "a client" },
                    ] }) }), _jsx(Section, { title: "Addresses for initiators", children: _jsx(Table, { rows: urls, id: (url) => url.host, empty: "Loading\u2026", columns: [
                        { title: "Host", by: (url) => hostName(url.host) },
                        { title: "NBD", by: (url) => url.nbd, show: (url) => _jsx("code", { children: url.nbd }) },
                        { title: "iSCSI", by: (url) => url.iscsi, show: (url) => _jsx("code", { children: url.iscsi }), wide: true },
                    ] }) })] }));
}
function SummaryTab({ volume }) {
    const owner = ownerOf(volume);
    return (_jsxs(_Fragment, { children: [_jsxs("div", { class: "cards", children: [_jsx(Card, { title: "Storage", of: [["Size", bytes(volume.size)], ["Pool", volume.pool], ["Copies", copiesText(volume)], ["Snapshots", volume.snapshots]] }), _jsx(Card, { title: "Use", of: [
                            ["Used by", !owner ? "no VM" : one("vm", owner) ? _jsx("a", { href: `/vms/${owner}`, children: owner }) : `image ${owner}`],
                            ["Clone of", volume.origin && _jsx(Origin, { of: volume.origin })],
                            ["Created", _jsx(Age, { at: volume.created_ms })],
                        ] })] }), _jsx(Charts, { of: `volume:${volume.name}` })] }));
}
/** Leads to the backups of the VM whose disk the volume is. They are not listed among the volume's own. */
function VmBackups({ of }) {
    const vm = all("vm").find(({ disks }) => disks.some(({ volume }) => volume === of.name));
    if (!vm)
        return null;
    return _jsxs(Notice, { tone: "info", children: ["This is a disk of ", vm.name, ", so look at the ", _jsx("a", { href: `/vms/${vm.name}?tab=backups`, children: "backups of that VM" }), " first. This tab has only backups of the volume alone."] });
}
export function Volume({ name }) {
    const volume = one("volume", name);
    if (!volume)
        return _jsx(NotFound, { what: "volume", name: name, list: "/volumes" });
    const named = { type: "volume", name, id: volume.id };
    const losses = !!volume.lost_segments && _jsxs(Notice, { children: ["Blocks were given up in a salvage. ", _jsxs("code", { children: ["holdfast volume losses ", name] }), " lists those that are still unreadable."] });
    return (_jsx(ObjectPage, { type: "volume", it: volume, name: name, state: _jsxs(_Fragment, { children: [_jsx(State, { of: volume.health }), _jsx(RollbackMark, { of: volume.rollback })] }), notices: losses, tabs: {
            summary: _jsx(SummaryTab, { volume: volume }),
            snapshots: may("viewer") && _jsx(Snapshots, { of: named, volumes: [name], tools: _jsx(Buttons, { of: "volume", it: volume, part: "snapshots" }) }),
            backups: may("viewer") && _jsxs(_Fragment, { children: [_jsx(VmBackups, { of: volume }), _jsx(BackupSummary, { of: named, tools: _jsx(Buttons, { of: "volume", it: volume, part: "backups" }) })] }),
            copies: may("viewer") && _jsx(CopiesTab, { volume: volume }),
            clients: may("viewer") && _jsx(ClientsTab, { volume: volume }),
            events: _jsx(History, { type: "volume", id: name, again: [volume.health, volume.reservations_version] }),
        } }));
}
