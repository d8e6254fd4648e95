// The list of hosts, and the detail page of a host.
import { EvacuationPlan } from "../actions/hosts.js";
import { UpdateProgress, UpgradeReminder } from "../actions/update.js";
import { Creations, BulkActions, ActionMenu, offeredCreations } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { Charts } from "../shared/charts.js";
import { bytes, count, minute, time } from "../shared/format.js";
import { LoadBar, Unknown, useCurrent } from "../shared/load.js";
import { Age, NotFound, Section, SeverityMark, State, Text, UsageBar } from "../shared/parts.js";
import { type Objects, all, cluster, link } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { Disk, HostLoss, Host, HostDetail, Maintenance, Summary } from "../shared/types.js";
import { FailureDomains } from "./domains.js";
import { HighAvailability } from "./failover.js";
import { History } from "./history.js";
import { ClusterTest, CpuModels } from "./host-hardware.js";
import { diskState, file, hostColumns, hostState, summaryOf } from "./host-parts.js";
import { Card, Menu, Notice, ObjectPage } from "./object.js";
import { HostedVms } from "./vm-list.js";

/** Describes a drive from its SMART data. */
const drive = ({ smart }: Disk) =>
  !smart ? "" : [`${smart.model} ${smart.serial}`, smart.wear_percent != null && `${smart.wear_percent} % worn`, smart.celsius != null && `${smart.celsius} °C`, ...smart.warnings].filter(Boolean).join(", ");

const encryption = (isEncrypted: boolean) => (isEncrypted ? "encrypted" : "not encrypted");

const memory = (host: Host) => all("vm").filter((vm) => vm.host === host.id).reduce((sum, vm) => sum + vm.memory, 0);

export const Hosts = () => <><HostTable summary={useCurrent<Summary>("/summary")} /><HighAvailability /><FailureDomains /><UpgradeReminder /><UpdateProgress /><CpuModels /><ClusterTest /></>;

const HostTable = ({ summary }: { summary?: Summary }) => (
  <Table title="Hosts" rows={all("host")} id={(host) => host.id} sort="host" empty="No hosts."
    tools={<><Creations of="host" />{offeredCreations("all-hosts").length > 0 && <Menu label="All hosts" of={offeredCreations("all-hosts")} it={undefined} />}</>}
    many={(hosts) => <BulkActions of="host" them={hosts} name={(host) => host.name} />}
    act={(host) => <ActionMenu of="host" it={host} name={host.name} />}
    columns={[
      ...hostColumns(summary),
      { title: "Domain", by: (host) => host.failure_domain ?? "", wide: true, rare: true },
      { title: "Given to VMs", by: memory, show: (host) => bytes(memory(host)), right: true, wide: true },
      { title: "Version", by: (host) => summaryOf(host, summary)?.live?.version ?? "unknown", wide: true },
      { title: "Address", by: (host) => host.address, wide: true },
    ]} />
);

/** Says how many of a host's VMs would restart if it failed, and why the first of the others would not. */
function failover({ vms }: HostLoss) {
  const stay = vms.filter((vm) => !vm.to);
  const share = `${vms.length - stay.length} of ${count(vms.length, "VM")} would restart`;
  if (!stay[0]) return vms.length > 0 && `${share} elsewhere`;
  return <><State of="warning">{share}</State><small>{stay[0].vm}{stay.length > 1 && ` and ${stay.length - 1} more`} would not; {stay[0].vm}: {stay[0].reason}</small></>;
}

/** Lists the open findings of a host's guard. */
function Guard({ of: { guard, name } }: { of: Host }) {
  if (!guard) return <p class="dim"><Text of="No guard has run on this host. Start it there with `systemctl start holdfast-guard`." /></p>;
  const unlisted = guard.total - guard.findings.length;
  const witnesses = guard.witnesses.map((id) => all("host").find((host) => host.id === id)?.name ?? `host ${id}`);
  return (
    <>
      {!guard.running && <p><State of="silent">The guard is not running. This is its last report.</State></p>}
      {guard.total === 0 && <p class="dim">No open findings.</p>}
      {guard.total > 0 && (
        <ul class="alarms">
          {guard.findings.map(({ id, severity, text, advice, since_ms }) => (
            <li key={id} class={severity}>
              <SeverityMark of={severity} />
              <div>
                <p>{text}</p>
                <p class="advice"><b>To do</b> <Text of={`on this host, ${advice}`} /></p>
              </div>
              <span class="since"><Age at={since_ms} isOngoing /><code>{id}</code></span>
            </li>
          ))}
        </ul>
      )}
      {unlisted > 0 && <p class="dim"><Text of={`${unlisted} more: run \`holdfast guard check\` on this host.`} /></p>}
      {guard.approvals.map(({ id, text, until_ms }) => <p key={id}><b>Planned work</b> is approved until {time(until_ms)} for {text} <code>{id}</code></p>)}
      {guard.not_checked.map((what) => <p key={what} class="dim">Not checked: {what}</p>)}
      <p class="dim"><Text of={`Witnessed by ${witnesses.join(" and ") || "nobody"}. To read this host's journal there, run \`holdfast guard changes --host ${name}\`.`} /></p>
    </>
  );
}

const Disks = ({ host }: { host: Host }) => (
  <Section title="Disks" tools={cluster.value?.answered_by === host.id && <Creations of="disk" />}>
    <Table rows={all("disk").filter((disk) => disk.host === host.id)} id={(disk) => disk.id} empty="No disks." sort="path"
      act={(disk: Objects["disk"]) => <ActionMenu of="disk" it={disk} name={file(disk.path)} />}
      columns={[
        { title: "Path", by: (disk) => disk.path, show: (disk) => <span title={disk.path}>{disk.path}</span>, shrinks: true },
        { title: "State", by: diskState, show: (disk) => <State of={diskState(disk)} /> },
        { title: "Used", by: (disk) => disk.free, show: (disk) => <UsageBar free={disk.free} size={disk.size} /> },
        { title: "Free", by: (disk) => disk.free, show: (disk) => bytes(disk.free), right: true, wide: true },
        { title: "Size", by: (disk) => disk.size, show: (disk) => bytes(disk.size), right: true, wide: true },
        { title: "Copies", by: (disk) => disk.copies, right: true, wide: true },
        { title: "Journal", by: (disk) => disk.journal?.fill_percent ?? -1, show: ({ journal }) => journal && <span title={`The share that copies and snapshots fill. The journal has ${bytes(journal.size)}.`}>{journal.fill_percent} %</span>, right: true, wide: true },
        { title: "Encrypted", by: ({ encrypted }) => (encrypted == null ? "" : encrypted ? "yes" : "no"), wide: true },
        { title: "Drive", by: drive, show: (disk) => <span title={drive(disk)}>{drive(disk)}</span>, wide: true, rare: true, short: true },
        { title: "Pool", by: (disk) => disk.pool, wide: true },
        { title: "ID", by: (disk) => disk.id, show: (disk) => <code>{disk.id.slice(0, 8)}</code>, wide: true },
      ]} />
  </Section>
);

function SummaryTab({ host, detail }: { host: Host; detail?: HostDetail }) {
  const live = useCurrent<HostDetail>(`/hosts/${host.id}`)?.live;
  const placement = [...all("host").map((host) => host.state), ...all("vm").map((vm) => vm.host)];
  const loss = useAnswer<HostLoss>(`/ha/what-if/${host.id}`, placement).is;
  const vms = all("vm").filter((vm) => vm.host === host.id).length;
  const hardware = detail?.hardware;
  const load = live?.load ?? undefined;
  return (
    <>
      <div class="cards">
        <Card title="Now" of={[
          ["CPU", hardware && <><LoadBar percent={load?.cpu_percent} label="CPU in use" /> <small>of {count(hardware.cpus, "CPU")}</small></>],
          ["Memory", hardware && <><LoadBar percent={load && (100 * load.memory_used) / hardware.memory} label="memory in use" /> <small>of {bytes(hardware.memory)}</small></>],
          ["VMs", vms ? <a href={`/hosts/${host.id}?tab=vms`}>{vms}, with {bytes(memory(host))} of memory</a> : "none"],
        ]} />
        <Card title="In the cluster" of={[
          ["If it fails", host.state === "up" && loss && failover(loss)], ["Votes", host.voter ? (host.state === "up" ? "yes" : "not now") : "no"], ["Domain", host.failure_domain], ["Address", host.address],
        ]} />
        <Card title="Software" of={[["Version", live ? `Holdfast ${live.version}` : <Unknown />], ["Kernel", live?.kernel]]} />
      </div>
      <Disks host={host} />
      <Charts of={`host:${host.id}`} />
    </>
  );
}

function HardwareTab({ host, detail }: { host: Host; detail?: HostDetail }) {
  const { hardware, encryption: files } = detail ?? {};
  return (
    <div class="cards settings">
      <Card title="Processor" of={[
        ["Model", hardware?.processor ?? <Unknown />], ["CPU models", hardware?.models.join(", ")],
        ["QEMU", hardware && (hardware.qemu ? `${hardware.qemu}, ${hardware.kvm ? "with" : "without"} KVM` : "not installed")],
      ]} />
      <Card title="Storage" of={[
        ["Owns", count(host.owned_segments, "segment")], ["Copies", host.copies],
        ["Data directory", files && encryption(files.data_directory)], ["Swap space", files && (files.swap == null ? "none" : encryption(files.swap))],
      ]} />
      <Card title="Network" of={[
        ["Host ID", host.id], ["API and console", detail?.api], ["iSCSI", detail?.iscsi], ["NBD", detail?.nbd], ["Client sessions", detail?.sessions.length],
      ]} />
    </div>
  );
}

/** Says whether a host in maintenance may be switched off now. */
function MaintenanceNotice({ host }: { host: Host }) {
  const again = [all("vm").filter((vm) => vm.host === host.id).length, cluster.value?.health, ...all("host").map(({ state }) => state), minute.value];
  const { is: now, wrong } = useAnswer<Maintenance>(`/hosts/${host.id}/maintenance`, again);
  if (!now || wrong || link.value !== "live") return null;

  const isReady = !now.vms.length && !now.stop_blocks_writes && !now.stop_loses_majority;
  if (!isReady) return <Notice><b>Do not switch this host off yet.</b> <EvacuationPlan of={now} /></Notice>;
  return <Notice tone="info"><b>You can switch this host off.</b> It runs no VMs, and all volumes keep working without it. {now.warnings?.map((warning) => <Text of={`${warning} `} />)}</Notice>;
}

export function HostPage({ id }: { id: string }) {
  const host = all("host").find((host) => String(host.id) === id || host.name === id);
  const detail = useAnswer<HostDetail>(`/hosts/${encodeURIComponent(id)}`, `${host?.state} ${host?.incarnation}`).is;
  if (!host) return <NotFound what="host" name={id} list="/hosts" />;

  const notices = (
    <>
      {host.fault && <Notice tone="critical"><b>Fault</b> <Text of={host.fault} /></Notice>}
      {host.maintenance && host.state === "up" && <MaintenanceNotice host={host} />}
      {host.quarantine_reason && <Notice>The host is the last choice for VMs, because {host.quarantine_reason}.</Notice>}
      {!!host.guard?.total && <Notice>The guard has <a href={`/hosts/${host.id}?tab=guard`}>{count(host.guard.total, "open finding")}</a>.</Notice>}
    </>
  );
  return (
    <ObjectPage type="host" it={host} name={host.name} state={hostState(host)} notices={notices} alarmsOf={[`/hosts/${host.id}`]}
      tabs={{
        summary: <SummaryTab host={host} detail={detail} />,
        vms: <HostedVms host={host.id} />,
        hardware: <HardwareTab host={host} detail={detail} />,
        guard: <Section title="Guard"><p class="dim">The guard watches this host's files and processes for tampering.</p><Guard of={host} /></Section>,
        events: <History type="host" id={String(host.id)} again={host.state} />,
      }} />
  );
}
