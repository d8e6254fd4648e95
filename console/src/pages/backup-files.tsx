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
import { type Entry, type Replies, Session } from "./backup-session.js";
import { Notice } from "./object.js";

/** Largest download. The browser holds a file in memory until it is known to be complete. */
const DOWNLOAD_BYTES_MAX = 2 ** 30;

/** A folder in a backup. `of`, such as `vm:web`, and `at` only tell the reader whose backup it is and when it was made. */
interface Location {
  target: string;
  files: string;
  of: string;
  at: string;
  filesystem?: string;
  path?: string;
}

export const filesLink = (location: Location) => `/backups?${new URLSearchParams({ ...location })}`;

function save(name: string, data: BlobPart[]) {
  // The type keeps the browser from showing a guest's HTML with the console's rights.
  const href = URL.createObjectURL(new Blob(data, { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

const describe = ({ device, format, disk }: Replies["filesystems"][number]) => (disk ? `disk ${disk} (${device}, ${format})` : `${device} (${format})`);

const FileSystems = ({ of, in: backup }: { of: Replies["filesystems"]; in: Location }) => (
  <span class="buttons">
    {of.map((it) => <a key={it.device} class="button" href={filesLink({ ...backup, filesystem: it.device })}>Open {describe(it)}</a>)}
  </span>
);

export function BackupFiles() {
  const [target, id, filesystem, path] = [param("target"), param("files"), param("filesystem"), param("path")];
  const session = useMemo(() => new Session(`${sentPath(targetPath({ name: target }))}/backups/${encodeURIComponent(id)}`), [target, id]);
  useEffect(() => () => session.close(), [session]);
  const backup = { target, files: id, of: param("of"), at: param("at") };
  const link = (to: string) => filesLink({ ...backup, filesystem, path: to });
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
  const parts = path.split("/");
  const choices = mounted?.filesystems ?? [];
  const [type, name] = backup.of.split(":");
  // The guest's own mounts are unknown, so the user must choose. That is no error.
  const needsChoice = !!mounted?.failure && !filesystem && choices.length > 1;
  return (
    <>
      <header class="page one">
        {name && <a class="dim" href={`/${type === "vm" ? "vms" : "volumes"}/${encodeURIComponent(name)}?tab=backups`}>Backups of {name} /</a>}
        <b>Backup {id.slice(0, 8)}{backup.at && ` from ${time(Number(backup.at))}`}</b>
      </header>
      <Notice tone="info">
        {needsChoice ? <>Choose the disk that has your file. <small>The guest's own folders cannot be shown: <Text of={failure!} />.</small></> : "Download a file to this computer, and then copy it into the guest. Nothing here changes the backup or the guest."}
      </Notice>
      {[!needsChoice && failure, download.failure, ...unreadable].map((text) => text && <p key={text} class="wrong" role="alert"><Icon of="critical" /><span><Text of={text} /></span></p>)}
      <Table title="Files" rows={listed?.entries.slice(isFolder ? 1 : 0) ?? []} id={(entry) => entry.name} sort="name"
        empty={failure ? (choices.length > 1 ? <FileSystems of={choices} in={backup} /> : "No files could be listed.") : listed ? "The folder is empty." : mounted ? "Loading…" : "Opening the backup. This can take a minute…"}
        tools={choices.length > 1 && !needsChoice && (
          <select aria-label="File system" value={filesystem} onChange={(event) => go(filesLink({ ...backup, filesystem: event.currentTarget.value }))}>
            <option value="">All file systems, as in the guest</option>
            {choices.map((it) => <option key={it.device} value={it.device}>Only {describe(it)}</option>)}
          </select>
        )}
        subtitle={listed && (
          <nav class="path" aria-label="Folder">
            {parts.map((part, at) => <a key={at} href={link(parts.slice(0, at + 1).join("/"))}>{part || "Top folder"}</a>)}
            {listed.mounts.map((it) => <small key={it.path}>on {it.disk ? `disk ${it.disk} (${it.device})` : it.device}</small>)}
          </nav>
        )}
        act={(entry) => entry.kind === "file" && (
          <button aria-label={`Download ${entry.name}`} disabled={!!download.running} onClick={() => fetchFile(entry)}>
            {download.running === pathOf(entry) ? "Downloading…" : "Download"}
          </button>
        )}
        columns={[
          { title: "Name", by: (entry) => entry.name, show: (entry) => (entry.kind === "folder" || entry.link ? <a href={link(pathOf(entry))}>{entry.name}{entry.kind === "folder" && "/"}</a> : entry.name) },
          { title: "Type", by: (entry) => (entry.link ? `link to ${entry.link}` : entry.kind), wide: true },
          { title: "Size", by: (entry) => entry.size, show: (entry) => (entry.kind === "file" ? bytes(entry.size) : ""), right: true },
          { title: "Modified", by: (entry) => entry.modified_ms, show: (entry) => time(entry.modified_ms), right: true, wide: true },
        ]} />
    </>
  );
}
