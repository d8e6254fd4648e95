// The failure domains on the page of the hosts.
import { ActionButtons, type Action, Creations } from "../shared/action.js";
import { callApi, dryRun } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { bytes } from "../shared/format.js";
import { useCurrent } from "../shared/load.js";
import { Section, State, Text } from "../shared/parts.js";
import { cluster, hostName, link } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { Domain, DomainLoss, DomainPool, Domains } from "../shared/types.js";

const total = (domain: Domain, part: keyof Omit<DomainPool, "name">) => domain.pools.reduce((sum, pool) => sum + pool[part], 0);
const pathOf = ({ name }: Domain) => `/domains/${encodeURIComponent(name)}` as const;

const prediction = ({ hosts, keeps_majority, stopped_volumes, vms, caveats }: DomainLoss) => (
  <>
    <p>These hosts are assumed to fail: {hosts.join(", ")}.</p>
    <p>The control plane {keeps_majority ? "keeps its" : "has no"} majority. {stopped_volumes.length ? `These volumes stop: ${stopped_volumes.join(", ")}.` : "All volumes continue."}</p>
    {caveats?.map(({ code, text, advice }) => <p key={code}><Text of={`The loss may be worse, because ${text}; ${advice}.`} /></p>)}
    <ul>{vms.map(({ vm, to, reason, breaks_rule }) => <li key={vm}>{to ? `${vm} restarts on ${hostName(to)}${breaks_rule ? `, which breaks rule ${breaks_rule}` : ""}` : <>{vm} stays off: <Text of={reason ?? ""} /></>}</li>)}</ul>
  </>
);

const actions: Action<Domain>[] = [
  {
    label: "What if it fails…", role: "viewer",
    run: (domain) => openDialog({ title: `If ${domain.name} fails now`, plan: async () => prediction(await callApi<DomainLoss>("GET", `${pathOf(domain)}/what-if`)), verb: "Close", dismiss: "" }),
  },
  {
    label: "Mark as lost…", role: "admin", isDangerous: true, fits: (domain) => domain.hosts_up === 0,
    run: (domain) =>
      openDialog({
        title: `Mark all hosts of ${domain.name} as lost?`,
        fields: [{ name: "accept_loss", label: "Even if acknowledged writes may be lost", kind: "check" }],
        plan: async (values) => void (await dryRun("POST", `${pathOf(domain)}/lost`, values)),
        verb: "Mark as lost", request: (values) => ["POST", `${pathOf(domain)}/lost`, values],
      }),
  },
];

function DomainTable() {
  const answer = useCurrent<Domains>("/domains");
  return (
    <>
      {!!answer?.plan?.copies && !cluster.value?.domains?.any_may_fail && <p>{answer.plan.sentences.join(" ")}</p>}
      <Table rows={answer?.domains ?? []} id={(domain) => domain.name} empty="" sort="domain" texts
        act={(domain) => <ActionButtons of={actions} it={domain} name={domain.name} />}
        columns={[
          { title: "Domain", by: (domain) => domain.name },
          { title: "Hosts", by: (domain) => domain.hosts.join(", "), wide: true },
          { title: "Up", by: (domain) => domain.hosts_up, show: (domain) => `${domain.hosts_up} of ${domain.hosts.length}`, right: true },
          { title: "Votes", by: (domain) => domain.votes, right: true },
          { title: "Free memory", by: (domain) => domain.free_memory, show: (domain) => `${bytes(domain.free_memory)} of ${bytes(domain.memory)}`, right: true, wide: true },
          { title: "Free space", by: (domain) => total(domain, "free"), show: (domain) => `${bytes(total(domain, "free"))} of ${bytes(total(domain, "size"))}`, right: true, wide: true },
          { title: "Copies", by: (domain) => total(domain, "copies"), right: true, wide: true },
        ]} />
    </>
  );
}

export function FailureDomains() {
  const promise = cluster.value?.domains;
  if (!promise) return null;
  return (
    <Section title="Failure domains" tools={<Creations of={promise.spread ? "spread-off" : "spread-on"} />}>
      {link.value === "live" && promise.any_may_fail && <p><State of="ok">Any one failure domain may fail.</State></p>}
      {promise.obstacles.map(({ code, text, advice }) => (
        <p key={code}><State of={promise.spread ? "warning" : "off"}><Text of={text} /></State> <span class="dim">– <Text of={advice} /></span></p>
      ))}
      {promise.exempt && <p class="dim">Note: {promise.exempt}.</p>}
      <DomainTable />
    </Section>
  );
}
