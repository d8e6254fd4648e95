// The parts of a host's row that the overview and the pages of the hosts share.
import { bytes } from "./format.js";
import { State, UsageBar } from "./parts.js";
import { one } from "./store.js";
import type { Disk, Host } from "./types.js";

export const hostState = (host: Host) => (
  <>
    <State of={host.state} />
    {host.maintenance && <State of="maintenance" />}
    {host.leader && <small class="tag" title="Control plane leader">leader</small>}
  </>
);

export const file = (path: string) => path.split("/").at(-1) ?? path;

/** Returns a disk's last reported state, or "unknown" while its host is down. */
export const diskState = (disk: Disk) => (one("host", disk.host)?.state === "down" ? "unknown" : disk.state);

/** Shows a disk's usage and state in its host's row. */
export const DiskMark = ({ of: disk }: { of: Disk }) => (
  <span class={`disk ${diskState(disk)}`} title={`${disk.path}: ${diskState(disk)}, ${bytes(disk.free)} of ${bytes(disk.size)} free`}>
    {diskState(disk) !== "ok" && <State of={diskState(disk)} />}
    {file(disk.path)} <UsageBar free={disk.free} size={disk.size} />
  </span>
);
