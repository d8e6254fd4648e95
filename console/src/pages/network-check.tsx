// The state of every network on every host, as `holdfast network check` prints it.
import { useAnswer } from "../shared/answer.js";
import { now } from "../shared/format.js";
import { Section, SeverityMark, State, Text } from "../shared/parts.js";
import { Table } from "../shared/table.js";
import type { HostNetworks, NetworkCheck, NetworkResult } from "../shared/types.js";

const REFRESH_MS = 5000;
const TONES = { ok: "ok", checking: "busy", untested: "unknown", missing: "off", unused: "off", faulty: "warning" } as const;

function column(title: string, result: (host: HostNetworks) => NetworkResult | undefined) {
  const state = (host: HostNetworks) => result(host)?.state ?? "untested";
  const by = (host: HostNetworks) => result(host)?.code ?? state(host);
  return { title, by, show: (host: HostNetworks) => <State of={by(host)} tone={TONES[state(host)]} /> };
}

export function NetworkChecks() {
  const { is, wrong } = useAnswer<NetworkCheck>("/network-check", Math.floor(now.value / REFRESH_MS));
  // Old results must not stay green.
  const check = wrong ? undefined : is;
  return (
    <Section title="Network check">
      <div class="sideways">
        <Table rows={check?.hosts ?? []} id={(host) => host.host} texts empty={wrong ? "No results: the leader does not answer." : "Waiting for the results."}
          columns={[
            { title: "Host", by: (host) => host.name, show: (host) => <a href={`/hosts/${host.host}`}>{host.name}</a> },
            column("Storage network", (host) => host.storage),
            ...(check?.networks ?? []).map((name, at) => column(name, (host) => host.networks[at])),
          ]} />
      </div>
      {check && check.faults.length > 0 && (
        <ul class="alarms">
          {check.faults.map(({ code, subject, severity, summary, advice }) => (
            <li key={code + subject.id} class={severity}>
              <SeverityMark of={severity} />
              <div>
                <p><Text of={summary} /></p>
                <p class="advice"><b>To do</b> <Text of={advice} /></p>
              </div>
            </li>
          ))}
        </ul>
      )}
    </Section>
  );
}
