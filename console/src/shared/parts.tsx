// Small components that many pages use.
import type { ComponentChildren } from "preact";
import { bytes, count, now, span, time } from "./format.js";
import { Icon } from "./icons.js";
import { hostName, may } from "./store.js";
import type { BackupAttempt, Severity, Task } from "./types.js";

type Tone = "ok" | "busy" | "info" | "warning" | "critical" | "off" | "unknown";

const TONES: Record<string, Tone> = {
  // hosts, disks
  up: "ok", ok: "ok", down: "critical", expelled: "critical", stopping: "busy", maintenance: "info",
  cancelled: "off", full: "critical", "nearly-full": "warning", failed: "critical", missing: "critical", silent: "warning", locked: "warning", slow: "warning",
  preparing: "busy", evacuating: "busy", evacuated: "off",
  // pools
  balanced: "ok", rebalancing: "busy", waiting: "info", uneven: "info",
  // volumes and their copies
  healthy: "ok", degraded: "warning", stalled: "critical", "in-sync": "ok", unavailable: "warning", resyncing: "busy", behind: "warning",
  // VMs and tasks
  running: "ok", creating: "busy", unfinished: "warning", starting: "busy", "shutting-down": "busy", restarting: "busy", paused: "warning", frozen: "critical", pending: "warning",
  stopped: "off", unknown: "unknown", done: "ok", info: "info", warning: "warning", critical: "critical", error: "critical",
};

/** Shows a state as shape, colour and word, so that nobody depends on colour alone. */
export function State({ of, tone = TONES[of] ?? "unknown", children }: { of: string; tone?: Tone; children?: ComponentChildren }) {
  return (
    <span class={`state ${tone}`}>
      <Icon of={tone} />
      {children ?? of.replaceAll("-", " ")}
    </span>
  );
}

export const SeverityMark = ({ of }: { of: Severity }) => <State of={of} />;

/** Shows an age, with the exact time as a tooltip. For an ongoing state, it is a duration. */
export const Age = ({ at, isOngoing }: { at?: number | null; isOngoing?: boolean }) =>
  at ? <time title={time(at)}>{span(now.value - at)}{!isOngoing && " ago"}</time> : <span class="dim">–</span>;

/** Renders a text from the API, with the parts in backticks as code. */
export const Text = ({ of }: { of: string }) => (
  <>{of.split("`").map((part, at) => (at % 2 ? <code key={at}>{part}</code> : part))}</>
);

/** Shows the outcome of a backup, a verification or a pruning. */
export const Attempt = ({ of }: { of?: BackupAttempt | null }) =>
  of ? (
    <div>
      <State of={of.error ? "failed" : "done"}>{of.error ? "failed" : "succeeded"} {time(of.ended_ms)}</State>
      {of.error && <p><Text of={of.error} /></p>}
    </div>
  ) : (
    <span class="dim">none yet</span>
  );

/** Shows the damage that pauses a backup target's retention and pruning, if there is any. */
export const Paused = ({ by }: { by?: string | null }) =>
  by ? <div><State of="critical">retention and pruning are paused</State><p><Text of={by} /></p></div> : null;

/** The name of a host, with a link if the user may see its page. */
export const HostLink = ({ id }: { id: number }) => (may("viewer") ? <a href={`/hosts/${id}`}>{hostName(id)}</a> : <>{hostName(id)}</>);

/** A usage bar. */
export function UsageBar({ free, size }: { free: number; size: number }) {
  const share = size ? 1 - free / size : 0;
  return (
    <span class="used" title={`${bytes(size - free)} of ${bytes(size)} used`}>
      <meter min={0} max={1} low={0.8} high={0.9} optimum={0} value={share} aria-label="used" />
      {Math.round(share * 100)} %
    </span>
  );
}

export function Facts({ of }: { of: [string, ComponentChildren][] }) {
  const known = of.filter(([, value]) => value !== undefined && value !== null && value !== "" && value !== false);
  return (
    <dl class="facts">
      {known.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** Summarises a task's result. Returns an empty string if it has none. */
export function outcome(task: Task): string {
  const { excluded_disks, empty_disks, missing_cdroms } = (task.result ?? {}) as Record<string, string[] | undefined>;
  const named = (what: string, names?: string[]) => names?.length && `${what} ${names.join(", ")}`;
  const omissions = [named("without the content of the excluded disks", excluded_disks), named("with the empty disks", empty_disks), named("without the CD-ROMs", missing_cdroms)];
  return [findings(task), ...omissions].filter(Boolean).join("; ");
}

function findings(task: Task): string {
  // A backup reports its bytes, and a verification whether it compared the content.
  const { added_bytes, read_bytes = 0, compared } = (task.result ?? {}) as { added_bytes?: number; read_bytes?: number; compared?: boolean };
  if (added_bytes !== undefined) return `${bytes(read_bytes)} read, ${bytes(added_bytes)} added`;
  if (compared !== undefined) return compared ? "the backup equals the cluster's snapshot" : "all checksums are right";
  const { lost, lost_bytes } = (task.result ?? {}) as { lost?: { volume: string; offset: number; length: number }[]; lost_bytes?: number };
  if (lost && lost_bytes) return `${bytes(lost_bytes)} lost: ${lost.map((range) => `${bytes(range.length)} of ${range.volume} at byte ${range.offset}`).join(", ")}`;
  // The result of a volume check is a report.
  const report = task.result as { findings?: object[]; omitted_blocks?: number; skipped?: object[] } | null | undefined;
  if (!report?.findings) return "";
  const wrong = report.findings.length + (report.omitted_blocks ?? 0);
  const skipped = report.skipped?.length ? `; ${count(report.skipped.length, "copy", "copies")} did not answer` : "";
  return (wrong ? `${count(wrong, "problem")} found` : "all copies are equal") + skipped;
}

/** A section of a page, with a heading. */
export const Section = ({ title, tools, children }: { title: string; tools?: ComponentChildren; children: ComponentChildren }) => (
  <section>
    <header>
      <h2>{title}</h2>
      {tools}
    </header>
    {children}
  </section>
);

/** The tabs of a page. `titles` replaces the names that are not shown as they are. */
export const Tabs = ({ page, label, tabs, current, titles }: { page: string; label: string; tabs: string[]; current: string; titles?: Record<string, string> }) => (
  <nav class="tabs" aria-label={label}>
    {tabs.map((name) => (
      <a key={name} href={`${page}?tab=${name}`} aria-current={name === current ? "page" : undefined}>{titles?.[name] ?? name}</a>
    ))}
  </nav>
);

/** The page for an object that does not exist. */
export const NotFound = ({ what, name, list }: { what: string; name: string; list: string }) => (
  <div class="gone">
    <h1>There is no {what} {name}</h1>
    <p>
      It may have been deleted{!may("viewer") && ", or your role does not cover it"}. <a href={list}>Back to the list</a>
    </p>
  </div>
);
