// The VMs that use an image or a network.
import { ActionMenu } from "../actions.js";
import { Section } from "../parts.js";
import { one } from "../store.js";
import { Table } from "../table.js";
import { machineColumns } from "./vm-list.js";

export const UsedBy = ({ title, names }: { title: string; names: string[] }) => (
  <Section title={title}>
    <Table rows={names.flatMap((name) => one("vm", name) ?? [])} id={(vm) => vm.name} sort="vm" columns={machineColumns} empty="There are none."
      act={(vm) => <ActionMenu of="vm" it={vm} name={vm.name} />} />
  </Section>
);
