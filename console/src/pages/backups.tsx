// The backups page: the stored backups, the state of the schedules, and the targets.
import { useEffect, useState } from "preact/hooks";
import { coverage, planText, policyActions, verifiedText } from "../actions/policies.js";
import { changeTarget, noun, pageOf, storePassword, targetPath } from "../actions/protection.js";
import { LastBoot, rehearsalActions, rehearsalText } from "../actions/rehearsals.js";
import { scheduleText } from "../actions/schedule.js";
import { copies, poolField, withNumbers } from "../actions/shared.js";
import { networksField, replacements, siteActions } from "../actions/site-restore.js";
import { type Action, ActionButtons, Creations } from "../shared/action.js";
import { useList } from "../shared/answer.js";
import { type ObjectPath, type Refused, allPages } from "../shared/api.js";
import { type Field, openDialog } from "../shared/dialog.js";
import { bytes, span, time } from "../shared/format.js";
import { Icon } from "../shared/icons.js";
import { Attempt, Paused, State, Tabs, Text } from "../shared/parts.js";
import { go, param } from "../shared/place.js";
import { nameOfVm, permittedFields } from "../shared/rights.js";
import { all, lastTaskEnd, may } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { Backup, BackupPolicy, BackupStatus, BackupTarget } from "../shared/types.js";
import { BackupFiles, filesLink } from "./backup-files.js";

export function Backups() {
  const tabs = ["backups", "status", "rehearsals", ...(may("viewer") ? ["policies", "targets"] : [])];
  const tab = tabs.includes(param("tab")) ? param("tab") : "backups";
  if (param("files")) return <BackupFiles />;
  return (
    <>
      <Tabs page="/backups" label="Backups" tabs={tabs} current={tab} />
      {tab === "backups" ? <Stored /> : tab === "status" ? <Statuses /> : tab === "rehearsals" ? <Rehearsals /> : tab === "policies" ? <Policies /> : <Targets />}
    </>
  );
}

const shortId = (backup: Backup) => backup.id.slice(0, 8);
/** A backup with the target from which it was listed. */
type Listed = Backup & { listedIn: BackupTarget };
const backupPath = (backup: Listed): ObjectPath => `${targetPath(backup.listedIn)}/backups/${backup.id}`;
const describe = (backup: Backup) => `Backup ${shortId(backup)} of ${backup.name_reused ? "an earlier " : ""}${noun(backup.type)} ${backup.name} from ${time(backup.created_ms)}`;

const networkField = (): Field => ({
  name: "network", label: "Network", kind: "choice", hint: "For a VM with one network.", options: [["", "as in the backup"], "user", ...all("network").map((network) => network.name)],
});

const diskField: Field = { name: "disk", label: "Only this disk", hint: "The name that its volume had.", isRare: true };
const identityField: Field = { name: "new_identity", label: "New MAC addresses and UUID", kind: "check" };
const overwrittenField: Field = { name: "name", label: "Volume to overwrite, if not the original", isRare: true };
const forceField: Field = { name: "force", label: "Even if initiators are connected or a host does not answer; their caches are then wrong", kind: "check" };
const lossField: Field = { name: "accept_loss", label: "Write zeros for data that cannot be read", kind: "check", isRare: true };
const retentionField: Field = { name: "force", label: "Even if its policies then delete some of its backups", kind: "check", isRare: true };

const backupActions: Action<Listed>[] = [
  {
    label: "Restore…", role: "admin",
    run: (backup) =>
      openDialog({
        title: `Restore ${backup.name}`,
        about: `${describe(backup)} becomes a new ${noun(backup.type)}.${backup.type === "vm" ? " It is stopped, and keeps its MAC addresses and UUID unless the original still exists." : ""}`,
        fields: [
          { name: "name", label: "New name", value: `${backup.name}-restored`, required: true },
          copies(), ...poolField("as in the backup"), ...(backup.type === "vm" ? [networkField(), networksField, diskField, identityField, retentionField] : []), lossField,
        ],
        verb: "Restore",
        request: (values) => ["POST", `${backupPath(backup)}/restore`, { ...withNumbers(values, "copies"), networks: replacements(values.networks as string[] | undefined) }],
        done: (_, values) => `Restoring as ${values.name}`,
      }),
  },
  { label: "Verify", role: "operator", order: (backup) => ["POST", `${targetPath(backup.listedIn)}/verify`, `Reading backup ${shortId(backup)} back`, { backup: backup.id }] },
  { label: "Browse files", role: "admin", route: "GET /backup-targets/{target}/backups/{backup}/files", vm: nameOfVm, run: (backup) => go(filesLink(backup.target, backup.id)) },
  {
    label: "Restore in place…", role: "admin", route: "POST /backup-targets/{target}/backups/{backup}/restore", vm: nameOfVm, isDangerous: true,
    run: (backup) =>
      openDialog({
        title: `Overwrite ${backup.name_reused ? "the VM that was once named " : ""}${backup.name}?`, about: `${describe(backup)} is restored. The disks must not be in use.`,
        fields: permittedFields("POST /backup-targets/{target}/backups/{backup}/restore", [...(backup.type === "vm" ? [diskField] : []), overwrittenField, lossField, forceField]),
        verb: "Overwrite",
        request: (values) => ["POST", `${backupPath(backup)}/restore`, { ...values, in_place: true }],
        done: () => `Restoring ${backup.name}`,
      }),
  },
  {
    label: "Delete…", role: "admin", isDangerous: true,
    run: (backup) =>
      openDialog({
        title: `Delete a backup of ${backup.name}?`, about: `${describe(backup)} will be deleted. Its space is freed within two days.`,
        name: backup.name, verb: "Delete",
        request: () => ["DELETE", backupPath(backup)],
        done: () => `Backup ${shortId(backup)} is deleted`,
      }),
  },
];

/** Lists the backups of each target as soon as it answers, so that a failed or hung one hides only its own. */
function useStoredBackups() {
  const { is: targets, wrong } = useList<BackupTarget>("/backup-targets", lastTaskEnd.value);
  const [answers, setAnswers] = useState(new Map<string, Listed[] | string>());
  // A target gets one request at a time. The value is true if another one must follow.
  const [asked] = useState(new Map<string, boolean>());
  async function read(target: BackupTarget) {
    const { name } = target;
    if (asked.has(name)) return void asked.set(name, true);
    do {
      asked.set(name, false);
      const answer = await allPages<Backup>(`${targetPath(target)}/backups`).then(
        (backups) => backups.map((backup) => ({ ...backup, listedIn: target })),
        ({ message }: Refused) => `Target ${name} cannot be read: ${message}`,
      );
      setAnswers((old) => new Map(old).set(name, answer));
    } while (asked.get(name));
    asked.delete(name);
  }
  useEffect(() => targets?.forEach((target) => void read(target)), [targets]);
  const names = targets?.map(({ name }) => name) ?? [];
  const got = names.map((name) => answers.get(name) ?? []);
  const backups = got.flatMap((answer) => (typeof answer === "string" ? [] : answer));
  const failures = got.flatMap((answer) => (typeof answer === "string" ? [answer] : []));
  return { is: targets && { backups, failures, hasTargets: names.length > 0 }, wrong, awaited: names.filter((name) => !answers.has(name)) };
}

function Stored() {
  const { is, wrong, awaited } = useStoredBackups();
  const empty = !is || awaited.length ? <Text of={wrong?.message ?? "Loading…"} />
    : is.failures.length ? "No backups could be listed."
    : !may("viewer") ? "No backups yet."
    : is.hasTargets ? "No backups yet. Start one on the page of a VM or a volume."
    : <>No backups yet. To store one, first <a href="/backups?tab=targets">add a target</a>.</>;
  return (
    <>
      {is?.failures.map((failure) => <p key={failure} class="wrong" role="alert"><Icon of="critical" /><span><Text of={failure} /></span></p>)}
      {awaited.length > 0 && <p class="dim">Waiting for {awaited.join(", ")}…</p>}
      <Table title="Backups" rows={is?.backups ?? []} id={(backup) => `${backup.target} ${backup.id}`} sort="-created" empty={empty}
        act={(backup) => <ActionButtons of={backupActions} it={backup} name={`backup ${shortId(backup)} of ${backup.name}`} />}
        columns={[
          { title: "Name", by: (backup) => backup.name, show: ({ name, name_reused, warning }) => <>{name}{name_reused && <small class="tag">an earlier VM</small>}{warning && <div><State of="critical">{warning}</State></div>}</> },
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

function Policies() {
  const policies = useList<BackupPolicy>("/backup-policies");
  return (
    <Table title="Backup policies" rows={policies.is ?? []} id={(policy) => policy.name} sort="policy" tools={<Creations of="backup-policy" />} texts
      empty={policies.is ? "No policies yet. A policy backs up many VMs and volumes regularly." : <Text of={policies.wrong?.message ?? "Loading…"} />}
      act={(policy) => <ActionButtons of={policyActions} it={policy} name={policy.name} />}
      columns={[
        { title: "Policy", by: (policy) => policy.name },
        { title: "Covers", by: coverage },
        { title: "Target", by: (policy) => policy.target, wide: true },
        { title: "Schedule", by: (policy) => scheduleText(policy.schedule), wide: true },
        { title: "Rehearsal", by: (policy) => rehearsalText(policy.rehearse), wide: true },
      ]} />
  );
}

function Statuses() {
  const statuses = useList<BackupStatus>("/backups", lastTaskEnd.value);
  return (
    <Table title="Backup status" rows={statuses.is ?? []} id={(status) => `${status.type} ${status.name} ${status.target}`} sort="name" texts
      empty={statuses.is ? "Nothing is backed up. Add a policy." : <Text of={statuses.wrong?.message ?? "Loading…"} />}
      columns={[
        { title: "Name", by: (status) => status.name, show: (status) => <a href={pageOf(status)}>{status.name}</a> },
        { title: "Type", by: (status) => noun(status.type), pick: true, wide: true },
        { title: "Target", by: (status) => status.target ?? "none", pick: true, wide: true },
        { title: "Verified backup", by: (status) => status.verified_age_seconds ?? Number.MAX_SAFE_INTEGER, show: verifiedText },
        { title: "Policy", by: planText, wide: true },
        { title: "Target checked", by: (status) => status.target_check?.ended_ms ?? 0, show: (status) => <Attempt of={status.target_check} />, wide: true },
        { title: "Last backup", by: (status) => status.last_ms ?? 0, show: ({ last_ms }) => (last_ms ? time(last_ms) : "none"), right: true, wide: true },
        { title: "Next backup", by: (status) => status.next_ms ?? 0, show: ({ next_ms }) => next_ms && time(next_ms), right: true, wide: true },
        { title: "Last attempt", by: ({ attempt }) => attempt?.error ?? "", show: ({ attempt, damage }) => <><Attempt of={attempt} /><Paused by={damage} /></> },
      ]} />
  );
}

function Rehearsals() {
  const statuses = useList<BackupStatus>("/backups", lastTaskEnd.value);
  const seconds = ({ rehearsals }: BackupStatus) => (rehearsals?.last ? rehearsals.last.restore_seconds + rehearsals.last.boot_seconds : 0);
  return (
    <Table title="Rehearsals" rows={statuses.is?.filter(({ type, target }) => type === "vm" && target) ?? []} id={(status) => `${status.name} ${status.target}`} sort="name" texts
      empty={statuses.is ? "No VM is backed up. A rehearsal boots a temporary copy of a VM from its last backup." : <Text of={statuses.wrong?.message ?? "Loading…"} />}
      act={(status) => <ActionButtons of={rehearsalActions} it={status} name={status.name} />}
      columns={[
        { title: "Name", by: (status) => status.name, show: (status) => <a href={pageOf(status)}>{status.name}</a> },
        { title: "Target", by: (status) => status.target ?? "", pick: true, wide: true },
        { title: "Last rehearsal", by: ({ rehearsals }) => rehearsals?.last?.ended_ms ?? 0, show: (status) => <LastBoot of={status} /> },
        { title: "Duration", by: seconds, show: (status) => status.rehearsals?.last && span(seconds(status) * 1000), right: true, wide: true },
      ]} />
  );
}

const targetActions: Action<BackupTarget>[] = [
  storePassword,
  { label: "Verify", role: "operator", order: (target) => ["POST", `${targetPath(target)}/verify`, `Checking the backups in ${target.name}`, {}] },
  { label: "Verify all data", role: "operator", order: (target) => ["POST", `${targetPath(target)}/check`, `Reading all data in ${target.name}`] },
  changeTarget,
  ...siteActions,
  {
    label: "Prune…", role: "admin", fits: ({ append_only, damage }) => !append_only && !damage,
    run: (target) =>
      openDialog({
        title: `Prune ${target.name}`, about: "Pruning applies the retention, and frees the space of deleted backups within two days.",
        fields: [{ name: "now", label: "Free the space at once", kind: "check", hint: "interrupted backups lose their progress" }],
        verb: "Prune",
        request: (values) => ["POST", `${targetPath(target)}/prune`, values],
        done: () => `Pruning ${target.name}`,
      }),
  },
  {
    label: "Give up vanished backups…", role: "admin", isDangerous: true, fits: ({ damage }) => Boolean(damage),
    run: (target) =>
      openDialog({
        title: `Give up the backups that have vanished from ${target.name}?`,
        about: "A verification of all data can then pass without them, and pruning deletes their data. If you have a copy of their files, put it back instead.",
        verb: "Give up",
        request: () => ["DELETE", `${targetPath(target)}/vanished`],
      }),
  },
  {
    label: "Remove…", role: "admin", isDangerous: true,
    run: (target) =>
      openDialog({
        title: `Remove backup target ${target.name}?`, about: "Its repository stays.",
        verb: "Remove",
        request: () => ["DELETE", targetPath(target)],
        done: () => `Backup target ${target.name} is removed`,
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
        { title: "Target", by: (target) => target.name, show: ({ name, password_unconfirmed }) => <>{name}{password_unconfirmed && <div><State of="warning">password not stored yet</State></div>}</> },
        { title: "Location", by: (target) => target.location },
        { title: "Used", by: (target) => target.used_bytes ?? 0, show: ({ used_bytes }) => used_bytes != null && bytes(used_bytes), right: true },
        { title: "Last verification", by: (target) => target.verified?.ended_ms ?? 0, show: (target) => <><Attempt of={target.verified} /><Paused by={target.damage} /></> },
        { title: "Cluster described", by: (target) => target.described?.ended_ms ?? 0, show: (target) => <Attempt of={target.described} />, wide: true },
        { title: "Last pruning", by: (target) => target.pruned?.ended_ms ?? 0, show: (target) => (target.append_only ? "append-only" : <Attempt of={target.pruned} />), wide: true },
      ]} />
  );
}
