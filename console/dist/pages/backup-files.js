import { jsx as _jsx, jsxs as _jsxs, Fragment as _Fragment } from "preact/jsx-runtime";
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
/** Largest download. The browser holds a file in memory until it is known to be complete. */
const DOWNLOAD_BYTES_MAX = 2 ** 30;
export const filesLink = (target, files, filesystem = "", path = "") => `/backups?${new URLSearchParams({ target, files, filesystem, path })}`;
function save(name, data) {
    // The type keeps the browser from showing a guest's HTML with the console's rights.
    const href = URL.createObjectURL(new Blob(data, { type: "application/octet-stream" }));
    Object.assign(document.createElement("a"), { href, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
export function BackupFiles() {
    const [target, id, filesystem, path] = [param("target"), param("files"), param("filesystem"), param("path")];
    const session = useMemo(() => new Session(`${sentPath(targetPath({ name: target }))}/backups/${encodeURIComponent(id)}`), [target, id]);
    useEffect(() => () => session.close(), [session]);
    const link = (to) => filesLink(target, id, filesystem, to);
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
    const [parts, choices] = [path.split("/"), mounted?.filesystems ?? []];
    return (_jsxs(_Fragment, { children: [_jsxs("p", { children: [_jsx("a", { href: "/backups", children: "Backups" }), parts.map((part, at) => _jsxs("span", { children: [" / ", _jsx("a", { href: link(parts.slice(0, at + 1).join("/")), children: part || id.slice(0, 8) })] }, at))] }), listed?.mounts.map((it) => _jsxs("p", { class: "dim", children: [it.path, " comes from ", it.disk ? `disk ${it.disk} (${it.device})` : it.device, "."] }, it.path)), [failure, download.failure, ...unreadable].map((text) => text && _jsxs("p", { class: "wrong", role: "alert", children: [_jsx(Icon, { of: "critical" }), _jsx("span", { children: _jsx(Text, { of: text }) })] }, text)), _jsx(Table, { title: "Files", rows: listed?.entries.slice(isFolder ? 1 : 0) ?? [], id: (entry) => entry.name, sort: "name", empty: failure ? (choices.length > 1 ? "Choose a file system above." : "No files could be listed.") : listed ? "The folder is empty." : mounted ? "Loading…" : "Opening the backup. This can take a minute…", tools: choices.length > 1 && (_jsxs("select", { "aria-label": "File system", value: filesystem, onChange: (event) => go(filesLink(target, id, event.currentTarget.value)), children: [_jsx("option", { value: "", children: "as the guest mounts them" }), choices.map(({ device, format }) => _jsxs("option", { value: device, children: [device, " (", format, ")"] }, device))] })), act: (entry) => entry.kind === "file" && (_jsx("button", { "aria-label": `Download ${entry.name}`, disabled: !!download.running, onClick: () => fetchFile(entry), children: download.running === pathOf(entry) ? "Downloading…" : "Download" })), columns: [
                    { title: "Name", by: (entry) => entry.name, show: (entry) => (entry.kind === "folder" || entry.link ? _jsx("a", { href: link(pathOf(entry)), children: entry.name }) : entry.name) },
                    { title: "Type", by: (entry) => (entry.link ? `link to ${entry.link}` : entry.kind), wide: true },
                    { title: "Size", by: (entry) => entry.size, show: (entry) => (entry.kind === "file" ? bytes(entry.size) : ""), right: true },
                    { title: "Modified", by: (entry) => entry.modified_ms, show: (entry) => time(entry.modified_ms), right: true, wide: true },
                ] })] }));
}
