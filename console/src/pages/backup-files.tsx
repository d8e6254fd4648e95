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
import { type Entry, Session } from "./backup-session.js";

/** Largest download. The browser holds a file in memory until it is known to be complete. */
const DOWNLOAD_BYTES_MAX = 2 ** 30;

export const filesLink = (target: string, files: string, filesystem = "", path = "") => `/backups?${new URLSearchParams({ target, files, filesystem, path })}`;

function save(name: string, data: BlobPart[]) {
  // The type keeps the browser from showing a guest's HTML with the console's rights.
  const href = URL.createObjectURL(new Blob(data, { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

export function BackupFiles() {
  const [target, id, filesystem, path] = [param("target"), param("files"), param("filesystem"), param("path")];
  const session = useMemo(() => new Session(`${sentPath(targetPath({ name: target }))}/backups/${encodeURIComponent(id)}`), [target, id]);
  useEffect(() => () => session.close(), [session]);
  const link = (to: string) => filesLink(target, id, filesystem, to);
  const mounted = useFetched(link(""), () => session.ask({ request: "mount", filesystem: filesystem || null }), "").is;
  const listed = useFetched(mounted && !mounted.failure ? link(path) : undefined, () => session.ask({ request: "list", path }), "").is;
  const [download, setDownload] = useState<{ running?: string; failure?: string }>({});

  const isFolder = listed?.entries[0]?.kind === "folder";
  const pathOf = (entry: Entry) => (isFolder ? `${path}/${entry.name}` : path);
  const fetchFile = async (entry: Entry) => {
    if (entry.size > DOWNLOAD_BYTES_MAX) return setDownload({ failure: "This file is too large for a browser. Copy it with `holdfast backup files`." });
    setDownload({ running: pathOf(entry) });
    const { data, failure } = await session.ask({ request: "read", path: pathOf(entry) });
    if (!failure) save(entry.name, data);
    setDownload({ failure });
  };
  const failure = mounted?.failure ?? listed?.failure;
  const unreadable = [mounted, listed].flatMap((it) => it?.unreadable ?? []).map((it) => `${it.path} cannot be read: ${it.reason}`);
  const [parts, choices] = [path.split("/"), mounted?.filesystems ?? []];
  return (
    <>
      <p>
        <a href="/backups">Backups</a>
        {parts.map((part, at) => <span key={at}> / <a href={link(parts.slice(0, at + 1).join("/"))}>{part || id.slice(0, 8)}</a></span>)}
      </p>
      {listed?.mounts.map((it) => <p key={it.path} class="dim">{it.path} comes from {it.disk ? `disk ${it.disk} (${it.device})` : it.device}.</p>)}
      {[failure, download.failure, ...unreadable].map((text) => text && <p key={text} class="wrong" role="alert"><Icon of="critical" /><span><Text of={text} /></span></p>)}
      <Table title="Files" rows={listed?.entries.slice(isFolder ? 1 : 0) ?? []} id={(entry) => entry.name} sort="name"
        empty={failure ? (choices.length > 1 ? "Choose a file system above." : "No files could be listed.") : listed ? "The folder is empty." : mounted ? "Loading…" : "Opening the backup. This can take a minute…"}
        tools={choices.length > 1 && (
          <select aria-label="File system" value={filesystem} onChange={(event) => go(filesLink(target, id, event.currentTarget.value))}>
            <option value="">as the guest mounts them</option>
            {choices.map(({ device, format }) => <option key={device} value={device}>{device} ({format})</option>)}
          </select>
        )}
        act={(entry) => entry.kind === "file" && (
          <button aria-label={`Download ${entry.name}`} disabled={!!download.running} onClick={() => fetchFile(entry)}>
            {download.running === pathOf(entry) ? "Downloading…" : "Download"}
          </button>
        )}
        columns={[
          { title: "Name", by: (entry) => entry.name, show: (entry) => (entry.kind === "folder" || entry.link ? <a href={link(pathOf(entry))}>{entry.name}</a> : entry.name) },
          { title: "Type", by: (entry) => (entry.link ? `link to ${entry.link}` : entry.kind), wide: true },
          { title: "Size", by: (entry) => entry.size, show: (entry) => (entry.kind === "file" ? bytes(entry.size) : ""), right: true },
          { title: "Modified", by: (entry) => entry.modified_ms, show: (entry) => time(entry.modified_ms), right: true, wide: true },
        ]} />
    </>
  );
}
