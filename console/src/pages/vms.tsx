// The list of VMs, and the detail page of a VM.
import { Buttons, Creations, BulkActions, ActionMenu } from "../actions.js";
import { callApi } from "../api.js";
import { Charts } from "../charts.js";
import { openDialog } from "../dialog.js";
import { bytes, time } from "../format.js";
import { History } from "../history.js";
import { Icon } from "../icons.js";
import { Age, Facts, NotFound, Section, State, Text } from "../parts.js";
import { all, readOnlyReason, may, nodeName, one } from "../store.js";
import { type Column, Table } from "../table.js";
import type { Vm } from "../types.js";

const diskSize = (vm: Vm) => vm.disks.reduce((sum, disk) => sum + disk.size, 0);
const addresses = (vm: Vm) => vm.interfaces.flatMap((one) => one.addresses).join(" ");
const networks = (vm: Vm) => vm.interfaces.map((one) => one.network).join(" ");

export const machineColumns: Column<Vm>[] = [
  { title: "Machine", by: (vm) => vm.name, show: (vm) => <a href={`/vms/${vm.name}`}>{vm.name}</a> },
  { title: "State", by: (vm) => vm.state, show: (vm) => <State of={vm.state}>{vm.migrates_to ? `moves to ${nodeName(vm.migrates_to)}` : undefined}</State>, pick: true },
  { title: "Host", by: (vm) => nodeName(vm.node), show: (vm) => vm.node && <a href={`/hosts/${vm.node}`}>{nodeName(vm.node)}</a> },
  { title: "CPUs", by: (vm) => vm.cpus, right: true, wide: true },
  { title: "Memory", by: (vm) => vm.memory, show: (vm) => bytes(vm.memory), right: true, wide: true },
  { title: "Disks", by: diskSize, show: (vm) => bytes(diskSize(vm)), right: true, wide: true },
  { title: "Networks", by: networks, wide: true, rare: true },
  { title: "Addresses", by: addresses, wide: true, rare: true },
  { title: "Why", by: (vm) => vm.reason ?? "", show: (vm) => <Text of={vm.reason ?? ""} />, wide: true, rare: true },
];

export const Machines = () => (
  <Table title="Machines" rows={all("vm")} id={(vm) => vm.name} sort="machine" columns={machineColumns} tools={<Creations of="vm" />}
    many={(vms) => <BulkActions of="vm" them={vms} name={(vm) => vm.name} />}
    act={(vm) => <ActionMenu of="vm" it={vm} name={vm.name} />}
    empty={all("image").length ? "There is no machine yet." : <>There is no machine yet, and no image to make one of: <a href="/settings?tab=images">add one</a>.</>} />
);

/** Button that detaches a disk or an interface once the guest releases it. */
const Remove = ({ vm, what, path }: { vm: Vm; what: string; path: string }) =>
  may("admin") && (
    <button class="bare" disabled={!!readOnlyReason.value} aria-label={`Take away ${what}`}
      onClick={() =>
        openDialog({
          title: `Take ${what} away from ${vm.name}?`, about: "It goes once the guest lets it. A volume stays, with what it holds.",
          verb: "Take away", isDangerous: true, act: async () => void (await callApi("DELETE", `/vms/${encodeURIComponent(vm.name)}/${path}`)),
        })
      }>
      <Icon of="close" />
    </button>
  );

export function Machine({ name }: { name: string }) {
  const vm = one("vm", name);
  if (!vm) return <NotFound what="machine" name={name} list="/vms" />;
  const { next, ended } = vm;
  const changes = next && [next.cpus !== vm.cpus && `${next.cpus} processors`, next.memory !== vm.memory && bytes(next.memory)].filter(Boolean).join(", ");
  return (
    <>
      <header class="page one">
        <h1>{vm.name}</h1>
        <State of={vm.state} />
        <Buttons of="vm" it={vm} />
      </header>
      {vm.reason && <p class="reason"><Text of={vm.reason} /></p>}
      <Facts of={[
        ["Host", vm.node && <a href={`/hosts/${vm.node}`}>{nodeName(vm.node)}</a>],
        ["Moves to", vm.migrates_to && nodeName(vm.migrates_to)],
        ["Processors", vm.cpus], ["Memory", bytes(vm.memory)], ["From its next start on", changes || (next && "other devices")],
        ["If its host fails", vm.high_availability ? "it starts on another one" : "it waits for it"],
        ["Priority", vm.priority], ["Boots with", vm.uefi ? "UEFI" : "BIOS"], ["Made from", vm.image], ["CD-ROMs", vm.cdroms.join(", ")],
        ["Made", <Age at={vm.created_ms} />],
        ["Ended last", ended && `${time(ended.at_ms)} on ${nodeName(ended.node)}: ${ended.how.replaceAll("-", " ")}${ended.why && ended.why !== ended.how ? ` (${ended.why})` : ""}`],
      ]} />
      <div class="beside">
        <Section title="Disks" tools={<Buttons of="vm" it={vm} part="disks" />}>
          <Table rows={vm.disks} id={(disk) => disk.volume} empty="It has no disk."
            act={(disk) => <Remove vm={vm} what={`disk ${disk.volume}`} path={`disks/${encodeURIComponent(disk.volume)}`} />}
            columns={[
              { title: "Volume", by: (disk) => disk.volume, show: (disk) => <a href={`/volumes/${disk.volume}`}>{disk.volume}</a> },
              { title: "State", by: (disk) => one("volume", disk.volume)?.health ?? "", show: (disk) => <State of={disk.leaves ? "stopping" : (one("volume", disk.volume)?.health ?? "unknown")}>{disk.leaves ? "goes" : undefined}</State> },
              { title: "Size", by: (disk) => disk.size, show: (disk) => bytes(disk.size), right: true },
              { title: "Bus", by: (disk) => disk.bus, wide: true },
            ]} />
        </Section>
        <Section title="Networks" tools={<Buttons of="vm" it={vm} part="networks" />}>
          <Table rows={vm.interfaces} id={(one) => one.mac} empty="It is on no network."
            act={(one) => <Remove vm={vm} what={`interface ${one.mac}`} path={`interfaces/${one.mac}`} />}
            columns={[
              { title: "Network", by: (one) => one.network },
              { title: "Addresses", by: (one) => one.addresses.join(" "), show: (one) => one.addresses.join(", ") || <span class="dim">no agent says them</span> },
              { title: "Hardware", by: (one) => one.mac, show: (one) => <code>{one.mac}</code>, wide: true },
            ]} />
        </Section>
      </div>
      <Charts of={`vm:${vm.name}`} />
      <History noun="vm" id={vm.name} again={`${vm.state} ${vm.node}`} />
    </>
  );
}
