// The backups page: the stored backups, the state of the schedules, and the targets.
import { type Action, ActionButtons, Creations, copies, poolField, withNumbers } from "../actions.js";
import { useFetched, useList } from "../answer.js";
import { type Refused, allPages, callApi, pathSegment } from "../api.js";
import { type Field, openDialog } from "../dialog.js";
import { bytes, time } from "../format.js";
import { Icon } from "../icons.js";
import { Attempt, Paused, State, Tabs, Text } from "../parts.js";
import { go, param } from "../place.js";
import { noun, pathOf, targetPath, unscheduleBackups } from "../protection.js";
import { scheduleText } from "../schedule.js";
import { all, lastTaskEnd } from "../store.js";
import { Table } from "../table.js";
import type { Backup, BackupStatus, BackupTarget } from "../types.js";
import { BackupFiles, filesLink } from "./backup-files.js";

export function Backups() {
  const tabs = ["backups", "status", "targets"];
  const tab = tabs.includes(param("tab")) ? param("tab") : "backups";
  if (param("files")) return <BackupFiles />;
  return (
    <>
      <Tabs page="/backups" label="Backups" tabs={tabs} current={tab} />
      {tab === "backups" ? <Stored /> : tab === "status" ? <Statuses /> : <Targets />}
    </>
  );
}

const shortId = (backup: Backup) => backup.id.slice(0, 8);
const backupPath = (backup: Backup) => `${targetPath(backup.target)}/backups/${pathSegment(backup.id)}`;
const describe = (backup: Backup) => `Backup ${shortId(backup)} of ${noun(backup.type)} ${backup.name} from ${time(backup.created_ms)}`;

const networkField = (): Field => ({
  name: "network", label: "Network", kind: "choice", options: [["", "as in the backup"], "user", ...all("network").map((network) => network.name)],
});

const backupActions: Action<Backup>[] = [
  {
    label: "Restore…", role: "admin",
    run: (backup) =>
      openDialog({
        title: `Restore ${backup.name}`,
        about: `${describe(backup)} becomes a new ${noun(backup.type)}.${backup.type === "vm" ? " It is stopped, and has new MAC addresses and a new UUID." : ""}`,
        fields: [
          { name: "name", label: "New name", value: `${backup.name}-restored`, required: true },
          copies(), ...poolField("as in the backup"), ...(backup.type === "vm" ? [networkField()] : []),
        ],
        verb: "Restore",
        act: async (values) => {
          await callApi("POST", `${backupPath(backup)}/restore`, withNumbers(values, "copies"));
          return `Restoring as ${values.name}`;
        },
      }),
  },
  { label: "Verify", role: "operator", order: (backup) => ["POST", `${targetPath(backup.target)}/verify`, `Reading backup ${shortId(backup)} back`, { backup: backup.id }] },
  { label: "Browse files", role: "admin", run: (backup) => go(filesLink(backup.target, backup.id)) },
  {
    label: "Delete…", role: "admin", isDangerous: true,
    run: (backup) =>
      openDialog({
        title: `Delete a backup of ${backup.name}?`, about: `${describe(backup)} will be deleted. This cannot be undone. Its space is freed within two days.`,
        typed: backup.name, verb: "Delete", isDangerous: true,
        act: async () => {
          await callApi("DELETE", backupPath(backup));
          return `Backup ${shortId(backup)} is deleted`;
        },
      }),
  },
];

/** Lists the backups in all targets. A target that fails does not hide the backups in the others. */
async function storedBackups() {
  const targets = await allPages<BackupTarget>("/backup-targets");
  const failures: string[] = [];
  const read = ({ name }: BackupTarget) =>
    allPages<Backup>(`${targetPath(name)}/backups`).catch(({ message }: Refused) => (failures.push(`Target ${name} cannot be read: ${message}`), []));
  return { backups: (await Promise.all(targets.map(read))).flat(), failures, hasTargets: targets.length > 0 };
}

function Stored() {
  const { is, wrong } = useFetched("backups", storedBackups, lastTaskEnd.value);
  const empty = !is ? <Text of={wrong?.message ?? "Loading…"} />
    : is.failures.length ? "No backups could be listed."
    : is.hasTargets ? "No backups yet. Start one on the page of a VM or a volume."
    : <>No backups yet. To store one, first <a href="/backups?tab=targets">add a target</a>.</>;
  return (
    <>
      {is?.failures.map((failure) => <p key={failure} class="wrong" role="alert"><Icon of="critical" /><span><Text of={failure} /></span></p>)}
      <Table title="Backups" rows={is?.backups ?? []} id={(backup) => `${backup.target} ${backup.id}`} sort="-created" empty={empty}
        act={(backup) => <ActionButtons of={backupActions} it={backup} name={`backup ${shortId(backup)} of ${backup.name}`} />}
        columns={[
          { title: "Name", by: (backup) => backup.name, show: ({ name, warning }) => <>{name}{warning && <div><State of="critical">{warning}</State></div>}</> },
          { title: "Type", by: (backup) => noun(backup.type), wide: true },
          { title: "Created", by: (backup) => backup.sequence, show: (backup) => time(backup.created_ms), right: true },
          { title: "Size", by: (backup) => backup.size, show: (backup) => bytes(backup.size), right: true, wide: true },
          { title: "Kind", by: (backup) => (backup.scheduled ? "scheduled" : "manual"), wide: true },
          { title: "Target", by: (backup) => backup.target, pick: true, wide: true },
          { title: "ID", by: shortId, show: (backup) => <code>{shortId(backup)}</code>, wide: true },
        ]} />
    </>
  );
}

function Statuses() {
  const statuses = useList<BackupStatus>("/backups", lastTaskEnd.value);
  return (
    <Table title="Backup status" rows={statuses.is ?? []} id={(status) => `${status.type} ${status.name}`} sort="name" texts
      empty={statuses.is ? "Nothing is backed up. Schedule backups on the page of a VM or a volume." : <Text of={statuses.wrong?.message ?? "Loading…"} />}
      act={(status) => status.schedule && <ActionButtons of={[unscheduleBackups]} it={status} name={status.name} />}
      columns={[
        { title: "Name", by: (status) => status.name, show: (status) => <a href={pathOf(status)}>{status.name}</a> },
        { title: "Type", by: (status) => noun(status.type), pick: true, wide: true },
        { title: "Schedule", by: ({ schedule }) => (schedule ? `to ${schedule.target} ${scheduleText(schedule.schedule)}` : "none") },
        { title: "Last backup", by: (status) => status.last_ms ?? 0, show: ({ last_ms }) => (last_ms ? time(last_ms) : "none"), right: true, wide: true },
        { title: "Next backup", by: (status) => status.next_ms ?? 0, show: ({ next_ms }) => next_ms && time(next_ms), right: true, wide: true },
        { title: "Last attempt", by: ({ attempt }) => attempt?.error ?? "", show: ({ attempt, damage }) => <><Attempt of={attempt} /><Paused by={damage} /></> },
      ]} />
  );
}

const targetActions: Action<BackupTarget>[] = [
  { label: "Verify", role: "operator", order: ({ name }) => ["POST", `${targetPath(name)}/verify`, `Checking the backups in ${name}`, {}] },
  { label: "Verify all data", role: "operator", order: ({ name }) => ["POST", `${targetPath(name)}/check`, `Reading all data in ${name}`] },
  {
    label: "Give up vanished backups…", role: "admin", isDangerous: true, fits: ({ damage }) => Boolean(damage),
    run: ({ name }) =>
      openDialog({
        title: `Give up the backups that have vanished from ${name}?`,
        about: "A verification of all data can then pass without them, and pruning deletes their data. If you have a copy of their files, put it back instead.",
        typed: name, verb: "Give up", isDangerous: true,
        act: async () => void (await callApi("DELETE", `${targetPath(name)}/vanished`)),
      }),
  },
  {
    label: "Remove…", role: "admin", isDangerous: true,
    run: ({ name }) =>
      openDialog({
        title: `Remove backup target ${name}?`, about: "Its repository stays. The cluster forgets the password, without which nothing can be restored.",
        typed: name, verb: "Remove", isDangerous: true,
        act: async () => {
          await callApi("DELETE", targetPath(name));
          return `Backup target ${name} is removed`;
        },
      }),
  },
];

function Targets() {
  const targets = useList<BackupTarget>("/backup-targets", lastTaskEnd.value);
  return (
    <Table title="Backup targets" rows={targets.is ?? []} id={(target) => target.name} sort="target" tools={<Creations of="backup-target" />} texts
      empty={targets.is ? "No targets yet. A target is a place outside the cluster that stores backups." : <Text of={targets.wrong?.message ?? "Loading…"} />}
      act={(target) => <ActionButtons of={targetActions} it={target} name={target.name} />}
      columns={[
        { title: "Target", by: (target) => target.name },
        { title: "Location", by: (target) => target.location },
        { title: "Last verification", by: (target) => target.verified?.ended_ms ?? 0, show: (target) => <><Attempt of={target.verified} /><Paused by={target.damage} /></> },
        { title: "Last pruning", by: (target) => target.pruned?.ended_ms ?? 0, show: (target) => <Attempt of={target.pruned} />, wide: true },
      ]} />
  );
}
