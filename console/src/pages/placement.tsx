// The placement rules, and the balance of the hosts' memory.
import { useEffect, useState } from "preact/hooks";
import { balanceActions, migrationActions, ruleActions } from "../actions/placement.js";
import { ActionButtons, Creations } from "../shared/action.js";
import { useAnswer, useList } from "../shared/answer.js";
import { bytes } from "../shared/format.js";
import { LoadBar } from "../shared/load.js";
import { Facts, Section, State, Text } from "../shared/parts.js";
import { hostName } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { ClusterSettings, HostMemory, PlacementRule, VmBalance } from "../shared/types.js";

const REFRESH_MS = 5000;

function demand({ kind, hosts, domains, by_domain }: PlacementRule) {
  if (by_domain) return "in different failure domains";
  if (domains?.length) return `in ${domains.join(", ")}`;
  return kind === "only-on" ? `on ${hosts.join(", ") || "hosts that were removed"}` : kind;
}

const share = (title: string, key: "assigned" | "planned") => {
  const by = (it: HostMemory) => (100 * it[key]) / (it.usable || 1);
  return { title, by, show: (it: HostMemory) => <LoadBar percent={by(it)} label={`memory ${key}`} />, right: true };
};

export function Placement() {
  const [round, setRound] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => document.hidden || setRound((round) => round + 1), REFRESH_MS);
    return () => clearInterval(timer);
  }, []);
  const rules = useList<PlacementRule>("/rules", round);
  const balance = useAnswer<VmBalance>("/vm-balance", round).is;
  const settings = useAnswer<ClusterSettings>("/cluster/settings", round).is;
  return (
    <>
      <Table title="Placement rules" rows={rules.is ?? []} id={(rule) => rule.name} sort="rule" tools={<Creations of="rule" />} texts
        empty={rules.is ? "No rules yet. Any VM may run on any host." : (rules.wrong?.message ?? "Loading…")}
        act={(rule) => <ActionButtons of={ruleActions} it={rule} name={rule.name} />}
        columns={[
          { title: "Rule", by: (rule) => rule.name },
          { title: "Keeps", by: (rule) => `${[...(rule.tags ?? []).map((tag) => `the VMs with the tag ${tag}`), ...rule.vms].join(", ")} ${demand(rule)}` },
          { title: "Strict", by: (rule) => (rule.strict ? "yes" : "no"), wide: true },
          {
            title: "State", by: (rule) => rule.broken ?? "",
            show: ({ broken }) => (broken ? <div><State of="warning">broken</State> <Text of={broken} /></div> : <State of="ok">kept</State>),
          },
        ]} />
      {balance && (
        <Section title="Balance" tools={<><Creations of="balance" /><ActionButtons of={balanceActions} it={balance} /></>}>
          <Facts of={[
            ["Rebalancing", balance.requested ? "under way" : balance.automatic ? "automatic" : "on request"],
            ["Migrating", balance.migrating.join(", ") || undefined], ["Waits while", balance.waiting_reason],
            ["Left out", balance.left_out.join(" ") || undefined],
          ]} />
          <Table rows={balance.hosts} id={({ host }) => host} empty="No host can run VMs."
            columns={[
              { title: "Host", by: ({ host }) => hostName(host), show: ({ host }) => <a href={`/hosts/${host}`}>{hostName(host)}</a> },
              { title: "Memory for VMs", by: (it) => it.usable, show: (it) => bytes(it.usable), right: true, wide: true },
              share("Assigned", "assigned"), share("After rebalancing", "planned"),
            ]} />
        </Section>
      )}
      {settings && (
        <Section title="Migrations" tools={<ActionButtons of={migrationActions} it={settings} />}>
          <Facts of={[["Limit for each host", settings.migration_rate ? `${settings.migration_rate / 1e6} Mbit/s` : "half of its link's speed, if its network card reports one"]]} />
        </Section>
      )}
    </>
  );
}
