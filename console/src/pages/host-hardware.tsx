// The hosts' CPUs and the last test of the cluster, as `holdfast cpu show` and `holdfast cluster test` print them.
import { Creations } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { bytes } from "../shared/format.js";
import { Age, Section, State, Text } from "../shared/parts.js";
import { all } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { Cpus, Task, TestReport } from "../shared/types.js";

const TONES = { ok: "ok", skipped: "off", warning: "warning", failed: "critical" } as const;

export function CpuModels() {
  const { is } = useAnswer<Cpus>("/cpus", all("host").map((host) => host.incarnation));
  return (
    <Section title="CPUs" tools={is?.baselines.some((it) => it.after_update) && <Creations of="cpu" />}>
      {is?.baselines.map(({ vendor, model, limited_by, after_update }) => (
        <p key={vendor} class="dim">
          Guests on {vendor} hosts get the baseline <b>{model}</b>{limited_by.length > 0 && `, limited by ${limited_by.join(", ")}`}.
          {after_update && ` An update would choose ${after_update}, with the flags that all hosts have.`}
        </p>
      ))}
      <Table rows={is?.hosts ?? []} id={(host) => host.name} texts empty="No host has reported its hardware."
        columns={[
          { title: "Host", by: (host) => host.name },
          { title: "Guests", by: (host) => (!host.qemu ? "no QEMU" : host.kvm ? "KVM" : "emulated") },
          { title: "Best model", by: (host) => host.models[0] ?? "", show: (host) => <>{host.models[0]}{host.below_baseline && <p class="wrong">This host {host.below_baseline}.</p>}</> },
          { title: "Processor", by: (host) => host.processor, wide: true },
          { title: "CPUs", by: (host) => host.cpus, right: true, wide: true },
          { title: "Memory", by: (host) => host.memory, show: (host) => bytes(host.memory), right: true, wide: true },
        ]} />
    </Section>
  );
}

const reportOf = (task?: Task) => task?.result as Partial<TestReport> | null | undefined;

export function ClusterTest() {
  const task = all("task").filter((task) => reportOf(task)?.rows).sort((a, b) => b.id - a.id)[0];
  const rows = (reportOf(task)?.rows ?? []).map((row, at) => ({ ...row, at }));
  return (
    <Section title="Cluster test" tools={<Creations of="cluster-test" />}>
      {task && (
        <p class="dim">
          Started <Age at={task.started_ms} />. {task.state === "running" && `The test is ${reportOf(task)?.step}.`}{task.error && `The test did not end: ${task.error}.`}
        </p>
      )}
      <Table rows={rows} id={(row) => row.at} texts empty="No recent results."
        columns={[
          { title: "Check", by: (row) => row.at, show: (row) => <>{row.check} <small>{row.subject}</small></> },
          { title: "Verdict", by: (row) => row.verdict, show: (row) => <State of={row.verdict} tone={TONES[row.verdict]} /> },
          { title: "Result", by: (row) => row.result, show: (row) => <><Text of={row.result} />{row.advice && <p class="advice"><b>To do</b> <Text of={row.advice} /></p>}</> },
        ]} />
    </Section>
  );
}
