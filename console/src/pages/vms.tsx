// The detail page of a VM.
import { ActionButtons, Buttons } from "../actions.js";
import { restart } from "../actions/vms.js";
import { Refused, callApi, objectPath, objectSegment } from "../api.js";
import { Charts } from "../charts.js";
import { openDialog } from "../dialog.js";
import { bytes, time } from "../format.js";
import { History } from "../history.js";
import { Icon } from "../icons.js";
import { Age, Facts, NotFound, Section, State, Text, HostLink } from "../parts.js";
import { mayOn } from "../rights.js";
import { BackupSummary, Origin, Snapshots } from "../snapshots.js";
import { all, readOnlyReason, may, hostName, one } from "../store.js";
import { Table } from "../table.js";
import type { Allowance, Vm, VmDisk, VmInterface } from "../types.js";
import { startOrderFacts } from "../start-order.js";
import { busField, modelField, pendingText, settingFacts } from "../vm-settings.js";

const diskPath = ({ volume }: VmDisk) => `disks/${objectSegment(one("volume", volume) ?? { name: volume })}`;

/** Button that detaches a disk or an interface once the guest releases it. */
const Remove = ({ vm, what, path }: { vm: Vm; what: string; path: string }) =>
  mayOn("admin", vm.name) && (
    <button class="bare" disabled={!!readOnlyReason.value} aria-label={`Detach ${what}`}
      onClick={() =>
        openDialog({
          title: `Detach ${what} from ${vm.name}?`, about: "The device is detached when the guest releases it. No data is deleted.",
          verb: "Detach", request: () => ["DELETE", `${objectPath("vms", vm)}/${path}`],
        })
      }>
      <Icon of="close" />
    </button>
  );

/** Button that changes a disk's bus, or makes it the boot disk. */
const ChangeDisk = ({ vm, it, path }: { vm: Vm; it: VmDisk; path: string }) =>
  mayOn("admin", vm.name) && (
    <button class="bare" disabled={!!readOnlyReason.value} aria-label={`Change disk ${it.volume}`}
      onClick={() =>
        openDialog({
          title: `Change disk ${it.volume} of ${vm.name}`, about: "The change takes effect at the next start. The guest needs a driver for the bus.",
          fields: [
            busField(it.pending_bus ?? it.bus),
            ...(vm.disks[0]?.volume === it.volume ? [] : [{ name: "boot_first", label: "Boot from this disk before the other disks", kind: "check" } as const]),
          ],
          verb: "Change",
          act: async (values) => void (await callApi("PATCH", `${objectPath("vms", vm)}/${path}`, values, vm)),
        })
      }>
      <Icon of="settings" />
    </button>
  );

const ALLOWANCES: [Allowance, string][] = [["mac-spoofing", "other MAC addresses"], ["dhcp-server", "DHCP answers"], ["spanning-tree", "spanning tree frames"]];

/** Button that changes an interface's network, model, link, rate limit and filter. */
const ChangeInterface = ({ vm, it }: { vm: Vm; it: VmInterface }) =>
  may("admin") && (
    <button class="bare" disabled={!!readOnlyReason.value} aria-label={`Change interface ${it.mac}`}
      onClick={() =>
        openDialog({
          title: `Change interface ${it.mac} of ${vm.name}`, about: "The change takes effect at once. Only another network adapter waits for the next start.",
          fields: [
            { name: "network", label: "Network", kind: "choice", options: ["user", ...all("network").map((network) => network.name)], value: it.network },
            modelField(it.pending_model ?? it.model),
            { name: "rate", label: "Rate limit", value: it.rate ? it.rate / 1e6 : undefined, hint: "Mbit/s in each direction; empty for no limit" },
            { name: "allow", label: "The guest may send", kind: "several", options: ALLOWANCES, value: it.allowed },
            { name: "down", label: "Take the link down, as if the cable were pulled", kind: "check", value: it.down },
          ],
          verb: "Change",
          act: async ({ network, model, rate: text, allow, down }) => {
            const rate = Math.round(Number(text ?? 0) * 1e6);
            if (!Number.isSafeInteger(rate) || rate < 0) throw new Refused(0, "Rate limit: enter a number, like 100", "", "rate");
            const deny = ALLOWANCES.map(([name]) => name).filter((name) => !(allow as Allowance[]).includes(name));
            await callApi("PATCH", `${objectPath("vms", vm)}/interfaces/${it.mac}`, { network: network === it.network ? undefined : network, model, rate, allow, deny, down }, vm);
          },
        })
      }>
      <Icon of="settings" />
    </button>
  );

const interfaceNotes = (it: VmInterface) =>
  [it.attaching && "changing", it.model !== "virtio" && it.model, it.pending_model && `${it.pending_model} at next start`, it.down && "link down", it.rate && `${it.rate / 1e6} Mbit/s`, it.allowed.length > 0 && `allows ${it.allowed.join(", ")}`,
    ...Object.entries(it.dropped_frames ?? {}).map(([rule, frames]) => `${frames} frames dropped (${rule})`)].filter(Boolean);

export function Machine({ name }: { name: string }) {
  const vm = one("vm", name);
  if (!vm) return <NotFound what="VM" name={name} list="/vms" />;
  const { pending_config: next, ended } = vm;
  const origins = vm.disks.flatMap((disk) => one("volume", disk.volume)?.origin ?? []);
  return (
    <>
      <header class="page one">
        <h1>{vm.name}</h1>
        <State of={vm.state} />
        <Buttons of="vm" it={vm} />
      </header>
      {vm.reason && <p class="reason"><Text of={vm.reason} /></p>}
      <Facts of={[
        ["Host", vm.host && <HostLink id={vm.host} />],
        ["Local data", vm.local_data_percent != null && `${vm.local_data_percent} % has a copy on this host`],
        ["Tags", vm.tags?.join(", ") || undefined], ["Note", !!vm.note && vm.note.split("\n").map((line) => <div>{line}</div>)],
        ["Migrating to", vm.migration_target && hostName(vm.migration_target)],
        ...startOrderFacts(vm), ...settingFacts(vm), ["Running CPU", vm.running_cpu && `${vm.running_cpu}${vm.emulated ? ", emulated without KVM" : ""}`], ["CD-ROM change", vm.changing_cdroms ? "not in effect yet" : undefined], ["At next start", next && <>{pendingText(vm, next)} <ActionButtons of={[restart]} it={vm} /></>], ["Image", vm.image],
        ["Clone of", origins.length > 0 && origins.map((origin) => <div key={origin}><Origin of={origin} /></div>)],
        ["Started", vm.started_ms && <Age at={vm.started_ms} />], ["Created", <Age at={vm.created_ms} />],
        ["Last stopped", ended && `${time(ended.at_ms)} on ${hostName(ended.host)}: ${ended.cause.replaceAll("-", " ")}${ended.reason && ended.reason !== ended.cause ? ` (${ended.reason})` : ""}`],
      ]} />
      <div class="beside">
        <Section title="Disks" tools={<Buttons of="vm" it={vm} part="disks" />}>
          <Table rows={vm.disks} id={(disk) => disk.volume} empty="No disks."
            act={(disk) => <><ChangeDisk vm={vm} it={disk} path={diskPath(disk)} /><Remove vm={vm} what={`disk ${disk.volume}`} path={diskPath(disk)} /></>}
            columns={[
              { title: "Volume", by: (disk) => disk.volume, show: (disk) => <a href={`/volumes/${disk.volume}`}>{disk.volume}</a> },
              { title: "State", by: (disk) => one("volume", disk.volume)?.health ?? "", show: (disk) => <State of={disk.detaching ? "stopping" : (one("volume", disk.volume)?.health ?? "unknown")}>{disk.deleting ? "detaching, then deleted" : disk.detaching ? "detaching" : undefined}</State> },
              { title: "Size", by: (disk) => disk.size, show: (disk) => bytes(disk.size), right: true },
              { title: "Bus", by: (disk) => disk.bus, show: (disk) => <>{disk.bus}{disk.pending_bus && <div class="dim">{disk.pending_bus} at next start</div>}</>, wide: true },
            ]} />
        </Section>
        <Section title="Networks" tools={<Buttons of="vm" it={vm} part="networks" />}>
          <Table rows={vm.interfaces} id={(one) => one.mac} empty="No network interfaces."
            act={(one) => may("admin") && <><ChangeInterface vm={vm} it={one} /><Remove vm={vm} what={`interface ${one.mac}`} path={`interfaces/${one.mac}`} /></>}
            columns={[
              { title: "Network", by: (one) => one.network, show: (one) => <>{one.network}{interfaceNotes(one).map((note) => <div class="dim">{note}</div>)}</> },
              { title: "Addresses", by: (one) => one.addresses.join(" "), show: (one) => one.addresses.join(", ") || <span class="dim">{one.static_address ? `created with ${one.static_address}` : "not reported by a guest agent"}</span> },
              { title: "MAC address", by: (one) => one.mac, show: (one) => <code>{one.mac}</code>, wide: true },
            ]} />
        </Section>
      </div>
      <Snapshots of={{ type: "vm", name, id: vm.id }} volumes={vm.disks.map((disk) => disk.volume)} tools={<Buttons of="vm" it={vm} part="snapshots" />} />
      <BackupSummary of={{ type: "vm", name, id: vm.id }} tools={<Buttons of="vm" it={vm} part="backups" />} />
      <Charts of={`vm:${vm.name}`} />
      <History type="vm" id={vm.name} again={`${vm.state} ${vm.host}`} />
    </>
  );
}
