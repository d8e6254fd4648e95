// The list of VMs, with their load and their backups.
import { useMemo } from "preact/hooks";
import { BatchButtons, BatchProgress } from "../actions/vm-batch.js";
import { pendingChanges } from "../actions/vm-settings.js";
import { ActionMenu, Creations, SelectedVms } from "../shared/action.js";
import { bytes, now, roughSpan, time } from "../shared/format.js";
import { Icon } from "../shared/icons.js";
import { BACKUP_TONES, BACKUP_WORDS, Unknown, latencyText, limitsText, useCurrent } from "../shared/load.js";
import { Section, State, Text, HostLink } from "../shared/parts.js";
import { param, setParam } from "../shared/place.js";
import { all, hostName, one, may } from "../shared/store.js";
import { type Column, type Grouping, Table } from "../shared/table.js";
import type { DiskLoad, Vm, VmSummaries, VmSummary } from "../shared/types.js";

const addresses = (vm: Vm) => vm.interfaces.flatMap((one) => one.addresses);
const tags = (vm: Vm) => vm.tags ?? [];

/** Returns true if some of the VM's settings take effect only at its next start. */
const hasPendingChanges = (vm: Vm) => !!vm.pending_config || pendingChanges(vm).length > 0;

const PENDING = "Changes take effect at the next start";

/** Shows a VM's name. A narrow screen has no column for pending changes, so their mark stands here. */
const Name = ({ of: vm }: { of: Vm }) => (
  <>
    {hasPendingChanges(vm) && <span class="narrow info" role="img" aria-label={PENDING}><Icon of="info" /> </span>}
    <a href={`/vms/${vm.name}`} title={vm.note || vm.name}>{vm.name}</a>
  </>
);

/** Returns a MAC address as Linux, Windows and switches write it. */
function spellings(mac: string): string[] {
  const digits = mac.replaceAll(":", "");
  return [mac, mac.replaceAll(":", "-"), digits, digits.replace(/(.{4})(?=.)/g, "$1.")];
}

/** Returns the start of a VM's uptime. A VM on a host that does not answer has none. */
const upSince = (vm: Vm) => (vm.state === "unknown" || vm.state === "pending" ? undefined : vm.started_ms);

const Since = ({ at }: { at: number }) => <time title={time(at)}>{roughSpan(now.value - at)}</time>;

/** Shows the age of the last backup. A backup that is not current also shows why. */
const Backup = ({ of: { backup, last_backup_ms } }: { of: VmSummary }) => (
  <State of={backup} tone={BACKUP_TONES[backup]}>
    <span>{last_backup_ms ? <><Since at={last_backup_ms} />{backup === "current" ? " ago" : `, ${BACKUP_WORDS[backup]}`}</> : BACKUP_WORDS[backup]}</span>
  </State>
);

const showsDisks = () => param("show") === "disks";

/** Returns the columns that rank VMs by the load of their disks. */
function diskColumns(load: (vm: Vm) => DiskLoad | undefined): Column<Vm>[] {
  const figure = (title: string, by: (of: DiskLoad) => number, show: (of: DiskLoad) => string | number, wide = true): Column<Vm> => ({
    title, right: true, wide, by: (vm) => (load(vm) ? by(load(vm)!) : -1), show: (vm) => vm.host != null && (load(vm) ? show(load(vm)!) : <Unknown />),
  });
  const limits = (vm: Vm) => vm.disks.filter(limitsText).map((disk) => `${disk.volume}: ${limitsText(disk)}`).join("; ");
  return [
    figure("IOPS", (of) => of.iops, (of) => of.iops, false),
    figure("Bandwidth", (of) => of.bandwidth, (of) => `${bytes(of.bandwidth)}/s`),
    figure("Latency", (of) => of.latency_us ?? 0, latencyText),
    {
      title: "Limits", by: limits, wide: true, shrinks: true,
      show: (vm) => <>{load(vm)?.at_limit && <State of="warning">reached</State>} <a href={`/vms/${vm.name}?tab=hardware`} title={limits(vm)}>{limits(vm) || "none"}</a></>,
    },
  ];
}

function ColumnPicker() {
  const choose = (value: string) => {
    setParam("show", value);
    setParam("sort", value && "-iops");
  };
  return (
    <select class="grouping" aria-label="Columns" value={showsDisks() ? "disks" : ""} onChange={(event) => choose(event.currentTarget.value)}>
      <option value="">General</option>
      <option value="disks">Disk load</option>
    </select>
  );
}

function useColumns(): Column<Vm>[] {
  const answer = useCurrent<VmSummaries>("/summary/vms");
  const summaries = useMemo(() => new Map(answer?.vms.map((it) => [it.id, it])), [answer]);
  const summary = (vm: Vm) => summaries.get(vm.id);
  const load = (vm: Vm) => (upSince(vm) ? summary(vm)?.load : undefined);
  const use = (vm: Vm, used: string | null | undefined, size: string | number) =>
    vm.host == null || vm.state === "unknown" ? <small>{size}</small> : <>{used ?? <Unknown />} <small>of {size}</small></>;
  // A short name such as `db` would also match the digits of many MAC addresses.
  const seeksMac = /\b[\da-f]{2}:[\da-f]{2}|([\da-f][-.]?){6}/i.test(param("q"));
  const first: Column<Vm>[] = [
    {
      title: "VM", by: (vm) => vm.name, show: (vm) => <Name of={vm} />, short: true,
      keywords: (vm) => [vm.note ?? "", vm.image ?? "", vm.windows ? "windows" : "", ...vm.interfaces.flatMap((one) => [one.network, ...(seeksMac ? spellings(one.mac) : [])])],
    },
    { title: "State", by: (vm) => vm.state, show: (vm) => <State of={vm.state}>{vm.migration_target ? `migrating to ${hostName(vm.migration_target)}` : undefined}</State>, pick: true, short: true },
    {
      title: "Changes", by: (vm) => (hasPendingChanges(vm) ? -1 : 0), keywords: (vm) => (hasPendingChanges(vm) ? ["changes:pending"] : []), wide: true, rare: true,
      show: (vm) => hasPendingChanges(vm) && <a href="/vms?q=changes:pending" title={PENDING}><State of="pending" tone="info" /></a>,
    },
    { title: "Host", by: (vm) => hostName(vm.host), show: (vm) => vm.host && <HostLink id={vm.host} />, short: true },
  ];
  const general: Column<Vm>[] = [
    { title: "CPU", by: (vm) => load(vm)?.cpu_percent ?? -1, show: (vm) => use(vm, load(vm) && `${load(vm)!.cpu_percent} %`, vm.cpus), right: true, wide: true },
    { title: "Memory on host", by: (vm) => load(vm)?.memory_used ?? -1, show: (vm) => use(vm, load(vm) && bytes(Math.min(load(vm)!.memory_used, vm.memory)), bytes(vm.memory)), right: true, wide: true },
    { title: "Uptime", by: (vm) => -(upSince(vm) ?? Number.MAX_SAFE_INTEGER), show: (vm) => upSince(vm) && <Since at={upSince(vm)!} />, right: true, wide: true },
    {
      title: "Addresses", by: (vm) => addresses(vm).join(" "), wide: true, rare: true, short: true,
      show: (vm) => <span title={addresses(vm).join("\n")}>{addresses(vm)[0]}{addresses(vm).length > 1 && <small> +{addresses(vm).length - 1}</small>}</span>,
    },
    {
      title: "Tags", by: (vm) => tags(vm).join(" "), keywords: (vm) => tags(vm).map((tag) => `tag:${tag}`), wide: true, rare: true, short: true,
      show: (vm) => <span title={tags(vm).join(", ")}>{tags(vm).map((tag) => <a key={tag} class="tag" href={`/vms?q=tag:${encodeURIComponent(tag)}`}>{tag}</a>)}</span>,
    },
    {
      title: "Backup", by: (vm) => summary(vm)?.last_backup_ms ?? 0, keywords: (vm) => [`backup:${summary(vm)?.backup ?? "unknown"}`], wide: true,
      show: (vm) => (summary(vm) ? <Backup of={summary(vm)!} /> : <Unknown />),
    },
    { title: "Reason", by: (vm) => vm.reason ?? "", show: (vm) => <span title={vm.reason ?? ""}><Text of={vm.reason ?? ""} /></span>, wide: true, rare: true, shrinks: true },
  ];
  return [...first, ...(showsDisks() ? diskColumns((vm) => (load(vm) && summary(vm)?.disk_load) ?? undefined) : general)];
}

const menu = (vm: Vm) => <ActionMenu of="vm" it={vm} name={vm.name} />;

function groupings(): Grouping<Vm>[] {
  const domains = (vm: Vm) => [one("host", vm.host ?? "")?.failure_domain ?? []].flat();
  const hasDomains = all("host").some((host) => host.failure_domain);
  return [
    { title: "tag", of: tags, rest: "No tag" },
    { title: "host", of: (vm) => (vm.host == null ? [] : [hostName(vm.host)]), rest: "On no host" },
    ...(hasDomains ? [{ title: "failure domain", of: domains, rest: "In no failure domain" }] : []),
  ];
}

export const Machines = () => (
  <Table title="VMs" rows={all("vm")} id={(vm) => vm.name} identity={(vm) => vm.id} sort="vm" columns={useColumns()} tools={<Creations of="vm" />}
    groupings={groupings()} views={<ColumnPicker />} selected={(vms) => <><SelectedVms them={vms} /><BatchButtons them={vms} /></>} footer={<BatchProgress />}
    act={menu} empty={may("viewer") ? "No VMs yet." : "No VM has a tag on which you have a role."} />
);

export const HostedVms = ({ host }: { host: number }) => (
  <Table rows={all("vm").filter((vm) => vm.host === host)} id={(vm) => vm.name} empty="No VMs run on this host." sort="vm"
    columns={useColumns().filter((column) => column.title !== "Host")} act={menu} />
);

/** Lists the VMs that use an image or a network. */
export const UsedBy = ({ title, names }: { title: string; names: string[] }) => (
  <Section title={title}>
    <Table rows={names.flatMap((name) => one("vm", name) ?? [])} id={(vm) => vm.name} empty="There are none." sort="vm" columns={useColumns()} act={menu} />
  </Section>
);
