// The list of networks with the network check, and the page of a network with its VMs.
import { userNetworkActions } from "../actions/networks.js";
import { ActionButtons, ActionMenu, Creations } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { count } from "../shared/format.js";
import { Age, Facts, HostLink, NotFound, Section, State, Text } from "../shared/parts.js";
import { all, hostName, one } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { Network, UserNetwork } from "../shared/types.js";
import { NetworkChecks } from "./network-check.js";
import { Card, Notice, ObjectPage } from "./object.js";
import { UsedBy } from "./vm-list.js";

const vlan = (network: Network) => (network.trunk ? `trunk ${network.trunk}` : String(network.vlan ?? "untagged"));
const state = ({ hosts, missing }: Network) =>
  missing.length ? <State of="warning">missing on {count(missing.length, "host")}</State> : <State of="ok">on {count(hosts.length, "host")}</State>;

function BuiltInNetwork() {
  const network = useAnswer<UserNetwork>("/user-network").is;
  if (!network) return null;
  return (
    <Section title="Built-in network user" tools={<ActionButtons of={userNetworkActions} it={network} />}>
      <Facts of={[
        ["Guests reach", "public addresses, and DNS at their host's name servers"],
        ["Private ranges", network.ranges.join(", ") || "none"],
        ["Wide reach of version 0.2", network.wide_vms.join(", ") || undefined],
      ]} />
    </Section>
  );
}

export const Networks = () => (
  <>
    <Table title="Networks" rows={all("network")} id={(network) => network.name} sort="network" tools={<Creations of="network" />}
      empty="No networks yet. VMs use NAT, with outgoing connections only."
      act={(network) => <ActionMenu of="network" it={network} name={network.name} />}
      columns={[
        { title: "Network", by: (network) => network.name, show: (network) => <a href={`/networks/${network.name}`}>{network.name}</a> },
        { title: "State", by: (network) => network.missing.length, show: state },
        { title: "Device", by: (network) => network.uplink ?? network.bridge, wide: true },
        { title: "VLAN", by: vlan, wide: true },
        { title: "VMs", by: (network) => network.vms.length, right: true },
      ]} />
    <BuiltInNetwork />
    <NetworkChecks />
  </>
);

const SummaryTab = ({ network }: { network: Network }) => (
  <>
    <div class="cards">
      <Card title="Connection" of={[["Bridge", network.bridge], ["Device", network.uplink], ["VLAN", vlan(network)]]} />
      <Card title="In the cluster" of={[["Hosts", network.hosts.map(hostName).join(", ") || "none"], ["Created", <Age at={network.created_ms} />]]} />
    </div>
    <UsedBy title="VMs" names={network.vms} />
  </>
);

export function NetworkPage({ name }: { name: string }) {
  const network = one("network", name);
  if (!network) return <NotFound what="network" name={name} list="/networks" />;

  const hostsWith = (reason: string) => network.missing.filter((it) => it.reason === reason).map(({ host }, at) => <>{at > 0 && ", "}<HostLink id={host} /></>);
  const reasons = new Set(network.missing.map(({ reason }) => reason));
  const notices = [...reasons].map((reason) => <Notice key={reason}>Missing on {hostsWith(reason)}: <Text of={reason} /></Notice>);
  return <ObjectPage type="network" it={network} name={name} state={state(network)} notices={notices} tabs={{ summary: <SummaryTab network={network} /> }} />;
}
