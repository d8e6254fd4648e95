// The start page: overall health, then alarms, then load and protection, then the inventory.
import type { ComponentChildren } from "preact";
import { ActionMenu, Creations } from "../shared/action.js";
import { alarms, isMuted, isShutDown, urgentAlarms } from "../shared/alarms.js";
import { useList } from "../shared/answer.js";
import { Charts } from "../shared/charts.js";
import { bytes, count, minute, now, span } from "../shared/format.js";
import { Icon, type Shape } from "../shared/icons.js";
import { lazy } from "../shared/lazy.js";
import { useCurrent } from "../shared/load.js";
import { Age, Section, State, Text, UsageBar } from "../shared/parts.js";
import { type Alarm, all, cluster, hostName, lastMessageAt, link, may } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { HostSummary, Pool, Rebuild, Restarts, Summary } from "../shared/types.js";
import { AlarmList } from "./alarm.js";
import { Progress } from "./frame.js";
import { diskState, hostColumns } from "./host-parts.js";
import { Figures, Restarted } from "./summary.js";

const shutdownView = lazy(() => import("../actions/shutdown.js"));
const setupView = lazy(() => import("./setup.js"));

/** Share of its CPU or memory from which a host counts as saturated. The bars of the load turn red there. */
const SATURATED_PERCENT = 90;

const isSaturated = ({ live, memory }: HostSummary) =>
  !!live?.load && Math.max(live.load.cpu_percent, memory && (100 * live.load.memory_used) / memory) >= SATURATED_PERCENT;

/** Returns a link for each fact that raises no urgent alarm, and yet contradicts "All is well". */
function concerns({ hosts, backups, ha }: Summary) {
  const saturated = hosts.filter(isSaturated);
  const lacking = backups.filter(({ state }) => ["failed", "overdue", "unscheduled"].includes(state));
  const unprotected = lacking.reduce((sum, { vms }) => sum + vms, 0);

  const resting = all("host").filter((host) => host.maintenance);

  const found = [];
  if (resting.length === 1) found.push(<a href={`/hosts/${resting[0].id}`}>{resting[0].name} is in maintenance</a>);
  if (resting.length > 1) found.push(<a href="/hosts">{resting.length} hosts are in maintenance</a>);
  if (saturated.length === 1) found.push(<a href={`/hosts/${saturated[0].host}`}>{hostName(saturated[0].host)} is saturated</a>);
  if (saturated.length > 1) found.push(<a href="/hosts">{saturated.length} hosts are saturated</a>);
  if (unprotected) found.push(<a href="/backups?tab=status">{count(unprotected, "VM lacks", "VMs lack")} regular backups</a>);
  if (ha.disarmed_until_ms) found.push(<a href="/hosts">failover is disarmed</a>);
  return found;
}

/** Summarises the cluster's health in one line. The health is unknown while the connection is lost. */
function verdict(summary?: Summary): [Shape, ComponentChildren, string] {
  const { health = "healthy" } = cluster.value ?? {};
  if (link.value !== "live") return ["unknown", "Status unknown", `No updates for ${span(now.value - lastMessageAt.value)}`];
  if (isShutDown()) return ["warning", "The cluster is out of service", "A shutdown was requested"];
  const served = { healthy: "All data is available", degraded: "All data is available, but the cluster is degraded", stalled: "Some reads and writes are blocked" }[health];
  const critical = urgentAlarms.value.filter((alarm) => alarm.severity === "critical").length;
  const lesser = urgentAlarms.value.length - critical;
  if (critical) return ["critical", `${count(critical, "alarm needs", "alarms need")} attention now${lesser ? `, and ${lesser} within days` : ""}`, served];

  const found = summary ? concerns(summary) : [];
  const separator = (at: number) => (at === 0 ? "" : at === found.length - 1 ? " and " : ", ");
  const listed = found.map((concern, at) => <>{separator(at)}{concern}</>);
  if (urgentAlarms.value.length) {
    const needs = `${count(urgentAlarms.value.length, "alarm needs", "alarms need")} attention within days`;
    return ["warning", <>{needs}{found.length > 0 && <>; {listed}</>}</>, served];
  }

  const muted = alarms.value.filter(isMuted).length;
  const details = muted ? `${served}; ${muted} muted` : served;
  if (found.length) return ["info", <>No urgent alarms, but {listed}</>, details];
  if (!summary?.total) return ["unknown", "No urgent alarms", details];
  return health === "healthy" ? ["ok", "All is well", details] : ["info", "No urgent alarms", details];
}

function outlook({ remaining_seconds: left, stalled_seconds: stalled, waiting }: Rebuild) {
  if (left) return left < 60 ? "less than a minute left" : `about ${span(left * 1000)} left`;
  if (stalled) return `no copy was finished for ${span(stalled * 1000)}`;
  if (waiting && cluster.value?.problems.some(({ code }) => code === "domain-down")) return "waiting for a failure domain";
  return waiting ? "waiting for a host or a disk" : "no estimate yet";
}

/** Returns the alarms that get a banner. Restarts get none if the banners of dead hosts and the table of restarts tell it all. */
function banners(restarts: Restarts[] = []) {
  const deadHosts = all("host").filter(({ state }) => state === "down");
  const isExplained = restarts.length > 0 && restarts.every(({ host_failed, host_name }) => host_failed && deadHosts.some(({ name }) => name === host_name));
  // The banner of a host in maintenance tells of its missing copies.
  const isPlanned = ({ code, severity }: Alarm) => severity === "info" && code.startsWith("copies-") && deadHosts.some((host) => host.maintenance);
  return alarms.value.filter((alarm) => !(isExplained && alarm.code === "vm-restarted") && !isPlanned(alarm));
}

export function Overview() {
  const rebuild = link.value === "live" && cluster.value?.rebuild;
  const summary = useCurrent<Summary>("/summary");
  const [shape, headline, served] = verdict(summary);
  const [hosts, vms, volumes] = [all("host"), all("vm"), all("volume")];
  const share = (part: number, of: number, noun: string) => (part === of ? "" : `${part} of `) + count(of, noun);
  const running = vms.filter((vm) => vm.state === "running").length;
  const wanted = vms.filter((vm) => vm.state !== "stopped").length;
  // The watch stream does not contain the forecasts.
  const forecasts = useList<Pool>("/pools", minute.value).is;
  const fullAt = (pool: Pool) => forecasts?.find(({ name }) => name === pool.name)?.full_ms ?? 0;
  const absentDisks = all("disk").filter((disk) => diskState(disk) === "unknown").length;
  // An emergency goes before the setup.
  const Setup = may("admin") && shape !== "critical" && setupView.value?.Setup;
  const ShutdownProgress = isShutDown() && shutdownView.value?.ShutdownProgress;
  const tasks = all("task").sort((a, b) => b.id - a.id).slice(0, 6);
  return (
    <>
      <header class={`verdict ${shape}`}>
        <Icon of={shape} />
        <div>
          <h1>{headline}</h1>
          <p>
            {served} · <a href="/hosts">{share(hosts.filter((host) => host.state === "up").length, hosts.length, "host")} up</a> ·{" "}
            <a href="/vms">{share(running, wanted, "VM")} running</a> ·{" "}
            <a href="/volumes">{share(volumes.filter((volume) => volume.health === "healthy").length, volumes.length, "volume")} healthy</a>
          </p>
          {rebuild && <p>Rebuild of {count(rebuild.copies, "copy", "copies")}{!rebuild.waiting && `, up to ${bytes(rebuild.bytes)}`}: {outlook(rebuild)}</p>}
        </div>
      </header>
      {ShutdownProgress && <ShutdownProgress />}
      {alarms.value.length > 0 && <AlarmList of={banners(summary?.restarts)} />}
      <Restarted of={summary?.restarts} />
      {Setup && <Setup />}
      <Figures of={summary} />
      <Section title="Hosts and disks">
        <Table rows={hosts} id={(host) => host.id} empty="" sort="host" columns={hostColumns(summary)} />
      </Section>
      <Charts />
      <Section title="Space" tools={<Creations of="pool" />}>
        <Table rows={all("pool")} id={(pool) => pool.name} empty="No pools." sort="pool" texts
          act={(pool) => <ActionMenu of="pool" it={pool} name={pool.name} />}
          columns={[
            { title: "Pool", by: (pool) => pool.name },
            { title: "Usage", by: (pool) => pool.free, show: (pool) => <UsageBar free={pool.free} size={pool.size} /> },
            { title: "Used", by: (pool) => pool.used ?? 0, show: (pool) => bytes(pool.used ?? 0), right: true, wide: true },
            { title: "Free", by: (pool) => pool.free, show: (pool) => bytes(pool.free), right: true },
            { title: "Full in", by: fullAt, show: (pool) => fullAt(pool) > 0 && span(fullAt(pool) - now.value), right: true, wide: true, rare: true },
            { title: "Size", by: (pool) => pool.size, show: (pool) => bytes(pool.size), right: true, wide: true },
            { title: "Balance", by: (pool) => pool.balance ?? "", show: (pool) => <State of={pool.balance ?? "unknown"} /> },
            { title: "Provisioned", by: (pool) => pool.provisioned, show: (pool) => bytes(pool.provisioned), right: true, wide: true },
          ]} />
        <p class="dim">Used space counts all copies, and each disk's journal and metadata.</p>
        {absentDisks > 0 && <p class="reason">These figures include {count(absentDisks, "disk")} on a host that is down.</p>}
      </Section>
      <Section title="Tasks" tools={<a href="/tasks">all</a>}>
        <Table rows={tasks} id={(task) => task.id} empty="No tasks yet." sort="-started" texts
          columns={[
            { title: "Description", by: (task) => task.description, show: (task) => <Text of={task.description} /> },
            { title: "State", by: (task) => task.state, show: (task) => (task.state === "running" ? <Progress of={task} /> : <State of={task.cancelled ? "cancelled" : task.state} />) },
            { title: "Started", by: (task) => task.started_ms, show: (task) => <Age at={task.started_ms} />, right: true },
          ]} />
      </Section>
    </>
  );
}
