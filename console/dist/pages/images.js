import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The list of images, and the page of an image with the VMs that use it.
import { settingFacts } from "../actions/vm-settings.js";
import { ActionMenu, Buttons, Creations } from "../shared/action.js";
import { bytes } from "../shared/format.js";
import { limitsText } from "../shared/load.js";
import { Age, NotFound, State } from "../shared/parts.js";
import { all, may, one } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { Card, ObjectPage } from "./object.js";
import { BackupSummary } from "./snapshots.js";
import { UsedBy } from "./vm-list.js";
const kind = (image) => (image.template ? "template" : image.kind === "iso" ? "ISO" : "disk");
const state = (image) => (image.task ? _jsx(State, { of: "creating" }) : _jsx(State, { of: "ready", tone: "ok" }));
export const Images = () => (_jsx(Table, { title: "Images", rows: all("image"), id: (image) => image.name, sort: "image", tools: _jsx(Creations, { of: "image" }), empty: "No images yet. Add an installer's ISO or a disk image to create VMs from it.", act: (image) => _jsx(ActionMenu, { of: "image", it: image, name: image.name }), columns: [
        { title: "Image", by: (image) => image.name, show: (image) => _jsx("a", { href: `/images/${image.name}`, children: image.name }) },
        { title: "Kind", by: kind, pick: true },
        { title: "State", by: (image) => image.task ?? 0, show: state },
        { title: "Size", by: (image) => image.size, show: (image) => bytes(image.size), right: true, wide: true },
        { title: "VMs", by: (image) => new Set([...image.vms, ...image.inserted_in]).size, right: true, wide: true },
        { title: "Source", by: (image) => image.source, show: (image) => _jsx("span", { title: image.source, children: image.source.split("/").pop() }), wide: true },
        { title: "Verified", by: (image) => (image.checksum && !image.task ? "yes" : "no"), wide: true },
        { title: "Created", by: (image) => image.created_ms, show: (image) => _jsx(Age, { at: image.created_ms }), right: true, wide: true },
    ] }));
const SummaryTab = ({ image }) => (_jsxs(_Fragment, { children: [_jsxs("div", { class: "cards", children: [_jsx(Card, { title: "Image", of: [["Kind", kind(image)], ["Size", bytes(image.size)], ["Volume", _jsx("a", { href: `/volumes/${image.volume}`, children: image.volume })]] }), _jsx(Card, { title: "Origin", of: [
                        ["Source", image.source], ["Checksum", image.checksum ? _jsxs("span", { title: image.checksum, children: [image.checksum.slice(0, 17), "\u2026"] }) : "not verified"],
                        ["Created", _jsx(Age, { at: image.created_ms })],
                    ] })] }), (image.kind === "iso" || image.inserted_in.length > 0) && _jsx(UsedBy, { title: "VMs that have it in a CD-ROM drive", names: image.inserted_in }), (image.kind === "disk" || image.vms.length > 0) && _jsx(UsedBy, { title: "VMs created from it", names: image.vms })] }));
const HardwareTab = ({ of }) => (_jsxs("div", { class: "cards settings", children: [_jsx(Card, { title: "Devices", of: [
                ["Disks", of.disks.map((disk) => `${bytes(disk.size)} (${[disk.bus, limitsText(disk)].filter(Boolean).join(", at most ")})`).join(", ")],
                ["Networks", of.interfaces.map((it) => `${it.network} (${it.model})`).join(", ")],
            ] }), _jsx(Card, { title: "Settings", of: settingFacts(of) })] }));
export function ImagePage({ name }) {
    const image = one("image", name);
    if (!image)
        return _jsx(NotFound, { what: "image", name: name, list: "/images" });
    return (_jsx(ObjectPage, { type: "image", it: image, name: name, state: state(image), tabs: {
            summary: _jsx(SummaryTab, { image: image }), hardware: image.template && _jsx(HardwareTab, { of: image.template }),
            backups: may("viewer") && _jsx(BackupSummary, { of: { type: "image", name, id: image.id }, tools: _jsx(Buttons, { of: "image", it: image, part: "backups" }) }),
        } }));
}
