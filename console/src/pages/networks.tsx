// The list of networks with the network check, and the page of a network with its VMs.
import { ActionMenu, Buttons, Creations } from "../actions.js";
import { count } from "../format.js";
import { NetworkChecks } from "../network-check.js";
import { Age, Facts, NotFound, Section, State, Text } from "../parts.js";
import { all, hostName, one } from "../store.js";
import { Table } from "../table.js";
import type { Network } from "../types.js";
import { UsedBy } from "./vm-list.js";

const vlan = (network: Network) => (network.trunk ? `trunk ${network.trunk}` : String(network.vlan ?? "untagged"));
const state = ({ hosts, missing }: Network) =>
  missing.length ? <State of="warning">missing on {count(missing.length, "host")}</State> : <State of="ok">on {count(hosts.length, "host")}</State>;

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
    <NetworkChecks />
  </>
);

export function NetworkPage({ name }: { name: string }) {
  const network = one("network", name);
  if (!network) return <NotFound what="network" name={name} list="/networks" />;
  return (
    <>
      <header class="page one">
        <h1>{name}</h1>
        {state(network)}
        <Buttons of="network" it={network} />
      </header>
      <Facts of={[
        ["Bridge", network.bridge], ["Device", network.uplink], ["VLAN", vlan(network)],
        ["Created", <Age at={network.created_ms} />], ["Hosts", network.hosts.map(hostName).join(", ")],
      ]} />
      {network.missing.length > 0 && (
        <Section title="Hosts that lack it">
          <Table rows={network.missing} id={({ host }) => host} empty="" texts
            columns={[
              { title: "Host", by: ({ host }) => hostName(host), show: ({ host }) => <a href={`/hosts/${host}`}>{hostName(host)}</a> },
              { title: "Reason", by: ({ reason }) => reason, show: ({ reason }) => <Text of={reason} />, grow: true },
            ]} />
        </Section>
      )}
      <UsedBy title="VMs" names={network.vms} />
    </>
  );
}
