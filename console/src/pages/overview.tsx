// The start page: overall health, then alarms, then the inventory.
import { AlarmList } from "../alarm.js";
import { alarms, isMuted, urgentAlarms } from "../alarms.js";
import { Charts } from "../charts.js";
import { bytes, count, now, span } from "../format.js";
import { Progress } from "../frame.js";
import { Icon, type Shape } from "../icons.js";
import { Age, Section, State, Text, UsageBar } from "../parts.js";
import { all, cluster, lastMessageAt, link } from "../store.js";
import { Table } from "../table.js";
import { DiskMark, hostState } from "./hosts.js";

/** Summarises the cluster's health in one line. The health is unknown while the connection is lost. */
function verdict(): [Shape, string, string] {
  const { health = "healthy" } = cluster.value ?? {};
  if (link.value !== "live") return ["unknown", "Not known", `Nothing was heard for ${span(now.value - lastMessageAt.value)}`];
  const served = { healthy: "Nothing is missing", degraded: "Everything is served, something is missing", stalled: "Some reads and writes wait" }[health];
  const critical = urgentAlarms.value.filter((alarm) => alarm.severity === "critical").length;
  if (critical) return ["critical", `${count(critical, "thing needs", "things need")} you now`, served];
  if (urgentAlarms.value.length) return ["warning", `${count(urgentAlarms.value.length, "thing needs", "things need")} you within days`, served];
  const muted = alarms.value.filter(isMuted).length;
  return ["ok", health === "healthy" ? "All is well" : "It mends itself", muted ? `${served}; ${muted} muted` : served];
}

export function Overview() {
  const [shape, headline, served] = verdict();
  const [nodes, vms, volumes] = [all("node"), all("vm"), all("volume")];
  const share = (part: number, of: number) => (part === of ? `${of}` : `${part} of ${of}`);
  const running = vms.filter((vm) => vm.state === "running").length;
  const wanted = vms.filter((vm) => vm.state !== "stopped").length;
  const tasks = all("task").sort((a, b) => b.id - a.id).slice(0, 6);
  return (
    <>
      <header class={`verdict ${shape}`}>
        <Icon of={shape} />
        <div>
          <h1>{headline}</h1>
          <p>
            {served} · <a href="/hosts">{share(nodes.filter((node) => node.state === "up").length, nodes.length)} hosts up</a> ·{" "}
            <a href="/vms">{share(running, wanted)} machines running</a> ·{" "}
            <a href="/volumes">{share(volumes.filter((volume) => volume.health === "healthy").length, volumes.length)} volumes healthy</a>
          </p>
        </div>
      </header>
      {alarms.value.length > 0 && <AlarmList of={alarms.value} />}
      <Section title="Hosts and disks">
        <Table rows={nodes} id={(node) => node.id} empty="" sort="host"
          columns={[
            { title: "Host", by: (node) => node.name, show: (node) => <a href={`/hosts/${node.id}`}>{node.name}</a> },
            { title: "State", by: (node) => node.state, show: hostState },
            { title: "Machines", by: (node) => vms.filter((vm) => vm.node === node.id).length, right: true, wide: true },
            { title: "Disks", by: () => "", show: (node) => <span class="disks">{all("disk").filter((disk) => disk.node === node.id).map((disk) => <DiskMark key={disk.id} of={disk} />)}</span>, grow: true },
          ]} />
      </Section>
      <Charts />
      <div class="beside">
        <Section title="Room">
          <Table rows={all("pool")} id={(pool) => pool.name} empty="There is no pool." sort="pool"
            columns={[
              { title: "Pool", by: (pool) => pool.name },
              { title: "Used", by: (pool) => pool.free, show: (pool) => <UsageBar free={pool.free} size={pool.size} /> },
              { title: "Free", by: (pool) => pool.free, show: (pool) => bytes(pool.free), right: true },
              { title: "Size", by: (pool) => pool.size, show: (pool) => bytes(pool.size), right: true },
              { title: "Promised", by: (pool) => pool.promised, show: (pool) => bytes(pool.promised), right: true, wide: true },
            ]} />
        </Section>
        <Section title="Tasks" tools={<a href="/tasks">all</a>}>
          <Table rows={tasks} id={(task) => task.id} empty="Nothing was to do yet." sort="-begun" texts
            columns={[
              { title: "What", by: (task) => task.what, show: (task) => <Text of={task.what} /> },
              { title: "State", by: (task) => task.state, show: (task) => (task.state === "running" ? <Progress of={task} /> : <State of={task.state} />) },
              { title: "Begun", by: (task) => task.began_ms, show: (task) => <Age at={task.began_ms} />, right: true },
            ]} />
        </Section>
      </div>
    </>
  );
}
