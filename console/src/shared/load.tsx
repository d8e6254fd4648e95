// The current load of hosts and VMs. The watch stream does not contain it, so a visible page asks for it at intervals.
import { computed } from "@preact/signals";
import { useFetched } from "./answer.js";
import { callApi } from "./api.js";
import { bytes, now } from "./format.js";
import { all, link } from "./store.js";
import type { DiskLoad, Protection, VmDisk } from "./types.js";

/** Time between two requests: 10 s for each 1,000 VMs, so that the bytes per second do not grow with the cluster. */
const intervalMs = computed(() => Math.max(1, Math.ceil(all("vm").length / 1000)) * 10_000);
const intervalStart = computed(() => now.value - (now.value % intervalMs.value));
const hostStates = computed(() => all("host").map((host) => host.state).join());

/** Fetches `path` in each interval, and when a host changes its state. Returns nothing rather than an old answer. */
export function useCurrent<T>(path: string | undefined): T | undefined {
  const [at, hosts] = [intervalStart.value, hostStates.value];
  const load = async (path: string) => ({ at, hosts, answer: await callApi<T>("GET", path) });
  const { is, wrong } = useFetched(link.value === "live" ? path : undefined, load, [at, hosts]);
  return is && !wrong && is.hosts === hosts && at - is.at <= intervalMs.value ? is.answer : undefined;
}

export const Unknown = () => <span class="dim" title="There is no current figure">unknown</span>;

/** Describes the limits of a disk. The text is empty if it has none. */
export function limitsText({ iops_limit, bandwidth_limit, pending_limits }: Pick<VmDisk, "iops_limit" | "bandwidth_limit" | "pending_limits">) {
  const limits = [iops_limit && `${iops_limit} IOPS`, bandwidth_limit && `${bytes(bandwidth_limit)}/s`].filter(Boolean).join(" and ");
  return pending_limits ? `${limits || "none"} (not in effect yet)` : limits;
}

export const latencyText = ({ latency_us }: DiskLoad) => (latency_us == null ? "" : `${(latency_us / 1000).toFixed(1)} ms`);

/** A bar for a share of CPU or memory. Its colour warns of a high share. */
export const LoadBar = ({ percent, label }: { percent?: number; label: string }) =>
  percent === undefined ? <Unknown /> : (
    <span class="used load" title={label}>
      <meter min={0} max={100} low={80} high={90} optimum={0} value={percent} aria-label={label} />
      <span>{Math.round(percent)} %</span>
    </span>
  );

export const BACKUP_TONES = {
  failed: "critical", overdue: "warning", unscheduled: "warning", awaited: "info", current: "ok", excepted: "off",
} as const satisfies Record<Protection, string>;

export const BACKUP_WORDS: Record<Protection, string> = {
  failed: "failed", overdue: "overdue", unscheduled: "without policy", awaited: "awaited", current: "current", excepted: "excepted",
};
