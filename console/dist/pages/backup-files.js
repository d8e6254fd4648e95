import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The files in a backup: browse folders and download files.
import { useEffect, useMemo, useState } from "preact/hooks";
import { targetPath } from "../actions/protection.js";
import { useFetched } from "../shared/answer.js";
import { sentPath } from "../shared/api.js";
import { bytes, time } from "../shared/format.js";
import { Icon } from "../shared/icons.js";
import { Text } from "../shared/parts.js";
import { go, param } from "../shared/place.js";
import { Table } from "../shared/table.js";
import { Session } from "./backup-session.js";
import { Notice } from "./object.js";
/** Largest download. The browser holds a file in memory until it is known to be complete. */
const DOWNLOAD_BYTES_MAX = 2 ** 30;
export const filesLink = (location) => `/backups?${new URLSearchParams({ ...location })}`;
function save(name, data) {
    // The type keeps the browser from showing a guest's HTML with the console's rights.
    const href = URL.createObjectURL(new Blob(data, { type: "application/octet-stream" }));
    Object.assign(document.createElement("a"), { href, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
const describe = ({ device, format, disk }) => (disk ? `disk ${disk} (${device}, ${format})` : `${device} (${format})`);
const FileSystems = ({ of, in: backup }) => (_jsx("span", { class: "buttons", children: of.map((it) => _jsxs("a", { class: "button", href: filesLink({ ...backup, filesystem: it.device }), children: ["Open ", describe(it)] }, it.device)) }));
export function BackupFiles() {
    const [target, id, filesystem, path] = [param("target"), param("files"), param("filesystem"), param("path")];
    const session = useMemo(() => new Session(`${sentPath(targetPath({ name: target }))}/backups/${encodeURIComponent(id)}`), [target, id]);
    useEffect(() => () => session.close(), [session]);
    const backup = { target, files: id, of: param("of"), at: param("at") };
    const link = (to) => filesLink({ ...backup, filesystem, path: to });
    const mounted = useFetched(link(""), () => session.ask({ request: "mount", filesystem: filesystem || null }), "").is;
    const listed = useFetched(mounted && !mounted.failure ? link(path) : undefined, () => session.ask({ request: "list", path }), "").is;
    const [download, setDownload] = useState({});
    const isFolder = listed?.entries[0]?.kind === "folder";
    const pathOf = (entry) => (isFolder ? `${path}/${entry.name}` : path);
    const fetchFile = async (entry) => {
        if (entry.size > DOWNLOAD_BYTES_MAX)
            return setDownload({ failure: "This file is too large for a browser. Copy it with `holdfast backup files`." });
        setDownload({ running: pathOf(entry) });
        const { data, failure } = await session.ask({ request: "read", path: pathOf(entry) });
        if (!failure)
            save(entry.name, data);
        setDownload({ failure });
    };
    const failure = mounted?.failure ?? listed?.failure;
    const unreadable = [mounted, listed].flatMap((it) => it?.unreadable ?? []).map((it) => `${it.path} cannot be read: ${it.reason}`);
    const parts = path.split("/");
    const choices = mounted?.filesystems ?? [];
    const [type, name] = backup.of.split(":");
    // The guest's own mounts are unknown, so the user must choose. That is no error.
    const needsChoice = !!mounted?.failure && !filesystem && choices.length > 1;
    return (_jsxs(_Fragment, { children: [_jsxs("header", { class: "page one", children: [name && _jsxs("a", { class: "dim", href: `/${type === "vm" ? "vms" : "volumes"}/${encodeURIComponent(name)}?tab=backups`, children: ["Backups of ", name, " /"] }), _jsxs("b", { children: ["Backup ", id.slice(0, 8), backup.at && ` from ${time(Number(backup.at))}`] })] }), _jsx(Notice, { tone: "info", children: needsChoice ? _jsxs(_Fragment, { children: ["Choose the disk that has your file. ", _jsxs("small", { children: ["The guest's own folders cannot be shown: ", _jsx(Text, { of: failure }), "."] })] }) : "Download a file to this computer, and then copy it into the guest. Nothing here changes the backup or the guest." }), [!needsChoice && failure, download.failure, ...unreadable].map((text) => text && _jsxs("p", { class: "wrong", role: "alert", children: [_jsx(Icon, { of: "critical" }), _jsx("span", { children: _jsx(Text, { of: text }) })] }, text)), _jsx(Table, { title: "Files", rows: listed?.entries.slice(isFolder ? 1 : 0) ?? [], id: (entry) => entry.name, sort: "name", empty: failure ? (choices.length > 1 ? _jsx(FileSystems, { of: choices, in: backup }) : "No files could be listed.") : listed ? "The folder is empty." : mounted ? "Loading…" : "Opening the backup. This can take a minute…", tools: choices.length > 1 && !needsChoice && (_jsxs("select", { "aria-label": "File system", value: filesystem, onChange: (event) => go(filesLink({ ...backup, filesystem: event.currentTarget.value })), children: [_jsx("option", { value: "", children: "All file systems, as in the guest" }), choices.map((it) => _jsxs("option", { value: it.device, children: ["Only ", describe(it)] }, it.device))] })), subtitle: listed && (_jsxs("nav", { class: "path", "aria-label": "Folder", children: [parts.map((part, at) => _jsx("a", { href: link(parts.slice(0, at + 1).join("/")), children: part || "Top folder" }, at)), listed.mounts.map((it) => _jsxs("small", { children: ["on ", it.disk ? `disk ${it.disk} (${it.device})` : it.device] }, it.path))] })), act: (entry) => entry.kind === "file" && (_jsx("button", { "aria-label": `Download ${entry.name}`, disabled: !!download.running, onClick: () => fetchFile(entry), children: download.running === pathOf(entry) ? "Downloading…" : "Download" })), columns: [
                    { title: "Name", by: (entry) => entry.name, show: (entry) => (entry.kind === "folder" || entry.link ? _jsxs("a", { href: link(pathOf(entry)), children: [entry.name, entry.kind === "folder" && "/"] }) : entry.name) },
                    { title: "Type", by: (entry) => (entry.link ? `link to ${entry.link}` : entry.kind), wide: true },
                    { title: "Size", by: (entry) => entry.size, show: (entry) => (entry.kind === "file" ? bytes(entry.size) : ""), right: true },
                    { title: "Modified", by: (entry) => entry.modified_ms, show: (entry) => time(entry.modified_ms), right: true, wide: true },
                ] })] }));
}
