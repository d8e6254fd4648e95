// The parts of a host's row that the overview and the pages of the hosts share.
import { computed } from "@preact/signals";
import { bytes } from "../shared/format.js";
import { LoadBar } from "../shared/load.js";
import { State, UsageBar } from "../shared/parts.js";
import { all, one } from "../shared/store.js";
import type { Column } from "../shared/table.js";
import type { Disk, Host, Summary } from "../shared/types.js";

export const hostState = (host: Host) => (
  <>
    <State of={host.state} />
    {host.maintenance && <State of="maintenance" />}
    {host.tie_breaker && <small class="tag" title="This host only votes. It has no disks and runs no VMs.">tie-breaker</small>}
    {host.leader && <small class="tag" title="Control plane leader">leader</small>}
  </>
);

export const file = (path: string) => path.split("/").at(-1) ?? path;

/** Returns a disk's last reported state, or "unknown" while its host is down. A failed disk stays failed. */
export const diskState = (disk: Disk) => (disk.state !== "failed" && one("host", disk.host)?.state === "down" ? "unknown" : disk.state);

/** Shows a disk in its host's row. Any state but "ok" takes the place of the usage. */
const DiskMark = ({ of: disk }: { of: Disk }) => (
  <span class={`disk ${diskState(disk)}`} title={`${disk.path}: ${diskState(disk)}, ${bytes(disk.free)} of ${bytes(disk.size)} free`}>
    {file(disk.path)} {diskState(disk) === "ok" ? <UsageBar free={disk.free} size={disk.size} /> : <State of={diskState(disk)} />}
  </span>
);

const vmCounts = computed(() => all("vm").reduce((counts, { host }) => counts.set(host, (counts.get(host) ?? 0) + 1), new Map<unknown, number>()));

export const summaryOf = (host: Host, summary?: Summary) => summary?.hosts.find((it) => it.host === host.id);

/** Returns the columns with which each table of hosts begins. */
export function hostColumns(summary?: Summary): Column<Host>[] {
  const cpu = (host: Host) => summaryOf(host, summary)?.live?.load?.cpu_percent;
  const memory = (host: Host) => {
    const { live, memory } = summaryOf(host, summary) ?? {};
    return live?.load && memory ? (100 * live.load.memory_used) / memory : undefined;
  };
  return [
    { title: "Host", by: (host) => host.name, show: (host) => <a href={`/hosts/${host.id}`}>{host.name}</a> },
    { title: "State", by: (host) => host.state, show: hostState, pick: true },
    { title: "VMs", by: (host) => vmCounts.value.get(host.id) ?? 0, right: true, wide: true },
    { title: "CPU", by: (host) => cpu(host) ?? -1, show: (host) => <LoadBar percent={cpu(host)} label="CPU in use" />, right: true },
    { title: "Memory", by: (host) => memory(host) ?? -1, show: (host) => <LoadBar percent={memory(host)} label="memory in use" />, right: true },
    { title: "Disks", by: (host) => host.disks, show: (host) => <span class="disks">{all("disk").filter((disk) => disk.host === host.id).map((disk) => <DiskMark key={disk.id} of={disk} />)}</span>, grow: true, wide: true },
  ];
}
