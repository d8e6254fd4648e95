// The overview's summary of what matters for VMs: CPU, memory, failover capacity, backups and restarts.
import { Creations } from "../shared/action.js";
import { bytes, count, time } from "../shared/format.js";
import { BACKUP_TONES, BACKUP_WORDS, LoadBar, Unknown } from "../shared/load.js";
import { Age, Section, State, Text } from "../shared/parts.js";
import { all, cluster, hostName, link } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { DomainPromise, HaStatus, ProtectionCount, Restarts, Summary } from "../shared/types.js";

export function Failover({ of: { disarmed_until_ms, failure_loses_majority, is_shut_down, unprotected_vms } }: { of: HaStatus }) {
  if (disarmed_until_ms) return <><State of="warning">disarmed</State><small>No VM restarts elsewhere until {time(disarmed_until_ms)}.</small></>;
  if (is_shut_down) return <><State of="warning">none</State><small>No VM restarts until the cluster resumes.</small></>;
  if (failure_loses_majority) return <><State of="warning">no host to spare</State><small>Too few hosts would be left if one of the running ones failed.</small></>;
  const [worst] = [...unprotected_vms].sort((a, b) => b.vms.length - a.vms.length);
  if (!worst) return <><State of="ok">ready</State><small>Any one host may fail.</small></>;
  return (
    <>
      <State of="warning">incomplete</State>
      <small>If {hostName(worst.host)} fails, {count(worst.vms.length, "VM")} cannot restart: <Text of={worst.vms[0]?.reason ?? ""} />.</small>
    </>
  );
}

function Domains({ of: { any_may_fail, exempt, obstacles: [first], spread } }: { of: DomainPromise }) {
  if (link.value !== "live") return <Unknown />;
  if (any_may_fail) return <><a href="/hosts"><State of="ok">ready</State></a><small>Any one failure domain may fail{exempt && `; ${exempt}`}.</small></>;
  return <><a href="/hosts"><State of={spread ? "warning" : "off"}>{spread ? "incomplete" : "only named"}</State></a><small><Text of={`Reason: ${first.text}`} />.</small></>;
}

const Backups = ({ of }: { of: ProtectionCount[] }) => (
  <>
    {of.map(({ state, vms }) => <a key={state} href={`/vms?q=backup:${state}`}><State of={state} tone={BACKUP_TONES[state]}>{count(vms, "VM")} {BACKUP_WORDS[state]}</State></a>)}
    {of.length === 0 && <span class="dim">no VMs yet</span>}
  </>
);

export function Figures({ of }: { of?: Summary }) {
  const total = of?.total ?? undefined;
  const placed = all("vm").filter((vm) => vm.host != null);
  const given = (size: "cpus" | "memory") => placed.reduce((sum, vm) => sum + vm[size], 0);
  const gap = of && total && total.hosts < of.hosts.length && <small class="reason">measured on {total.hosts} of {of.hosts.length} hosts</small>;
  return (
    <dl class="figures">
      <div>
        <dt>CPU</dt>
        <dd>
          <LoadBar percent={total?.load.cpu_percent} label="CPU in use" />
          {total && <small>of {count(total.cpus, "CPU")}</small>}<small>{given("cpus")} given to VMs</small>{gap}
        </dd>
      </div>
      <div>
        <dt>Memory</dt>
        <dd>
          <LoadBar percent={total && (100 * total.load.memory_used) / total.memory} label="memory in use" />
          {total && <small>{bytes(total.load.memory_used)} of {bytes(total.memory)}</small>}<small>{bytes(given("memory"))} given to VMs</small>{gap}
        </dd>
      </div>
      <div>
        <dt>Failover</dt>
        <dd>{of ? <Failover of={of.ha} /> : <Unknown />}{of?.ha.disarmed_until_ms && <Creations of="arm" />}</dd>
      </div>
      {cluster.value?.domains && <div><dt>Failure domains</dt><dd><Domains of={cluster.value.domains} /></dd></div>}
      <div>
        <dt>Backups</dt>
        <dd>{of ? <Backups of={of.backups} /> : <Unknown />}</dd>
      </div>
    </dl>
  );
}

/** Number of VMs that a row names before the user unfolds it. */
const NAMED = 12;
const links = (names: string[]) => <span class="copies">{names.map((name) => <a key={name} href={`/vms/${name}`}>{name}</a>)}</span>;
const cause = ({ host_failed, host_name }: Restarts) => (host_failed ? `${host_name} failed` : `crash on ${host_name}`);

export const Restarted = ({ of = [] }: { of?: Restarts[] }) =>
  of.length > 0 && (
    <Section title="VMs that restarted">
      <Table rows={of} id={(group) => `${cause(group)} ${group.at_ms}`} empty="" texts
        columns={[
          { title: "Cause", by: cause },
          {
            title: "VMs", by: ({ vms }) => vms.length, grow: true,
            show: ({ vms }) => <>{links(vms.slice(0, NAMED))}{vms.length > NAMED && <details><summary>{vms.length - NAMED} more</summary>{links(vms.slice(NAMED))}</details>}</>,
          },
          { title: "Restarted", by: (group) => group.at_ms, show: (group) => <Age at={group.at_ms} />, right: true },
        ]} />
    </Section>
  );
