// The sections on snapshots and backups, for the page of a volume or a VM.
import type { ComponentChildren } from "preact";
import { changePolicy, planText, verifiedText } from "../actions/policies.js";
import { type Named, backupStatusesOf, pathOf, snapshotActions, unscheduleSnapshots } from "../actions/protection.js";
import { LastBoot, rehearsalActions } from "../actions/rehearsals.js";
import { scheduleText } from "../actions/schedule.js";
import { ActionButtons } from "../shared/action.js";
import { useAnswer, useList } from "../shared/answer.js";
import { bytes, count, minute, time } from "../shared/format.js";
import { Attempt, Facts, Paused, Section, State, Text } from "../shared/parts.js";
import { all, lastTaskEnd, one, may } from "../shared/store.js";
import { type Column, Table } from "../shared/table.js";
import type { BackupPolicy, BackupStatus, Snapshot, SnapshotList } from "../shared/types.js";
import { StoredBackups } from "./stored-backups.js";

/** Shows a clone's origin, which is `VOLUME` or `VOLUME@SNAPSHOT`. Names an image, or links to the volume if it still exists. */
export function Origin({ of }: { of: string }) {
  const [volume = "", snapshot] = of.split("@");
  const image = all("image").find((image) => image.volume === volume);
  if (image) return <>image {image.name}</>;
  return <>{snapshot && `snapshot ${snapshot} of `}{one("volume", volume) ? <a href={`/volumes/${volume}`}>{volume}</a> : volume}</>;
}

const notes = ({ frozen, clones, detached, missing }: Snapshot) =>
  [frozen && "file systems frozen", clones.length && `origin of ${clones.length === 1 ? clones[0] : count(clones.length, "clone")}`,
    detached.length && `includes detached ${detached.join(" and ")}`, missing.length && `lacks ${missing.join(" and ")}`].filter(Boolean).join(", ");

export function Snapshots({ of, volumes, tools }: { of: Named; volumes: string[]; tools: ComponentChildren }) {
  // Also reload each minute: a schedule that replaces a snapshot leaves the count as it is.
  const again = [volumes.map((name) => one("volume", name)?.snapshots), lastTaskEnd.value, minute.value];
  const list = useAnswer<SnapshotList>(`${pathOf(of)}/snapshots`, again);
  const { items = [], schedule } = list.is ?? {};
  // Fetch the sizes separately and less often, because counting them reads the metadata of every segment.
  const sized = useAnswer<SnapshotList>(items.length ? `${pathOf(of)}/snapshots?sizes=true` : undefined, items.map(({ name }) => name));
  const usage = new Map(sized.is?.items.map(({ name, usage }) => [name, usage]));
  const size = (title: string, part: "exclusive" | "total"): Column<Snapshot> => ({
    title, by: ({ name }) => usage.get(name)?.[part] ?? 0, right: true, wide: true,
    show: ({ name }) => (usage.get(name) ? bytes(usage.get(name)![part]) : <span class="dim">–</span>),
  });
  return (
    <Section title="Snapshots" tools={<>{tools}{schedule && <ActionButtons of={[unscheduleSnapshots]} it={of} />}</>}>
      {schedule && <p>Scheduled {scheduleText(schedule)}.</p>}
      <Table rows={[...items].reverse()} id={(snapshot) => snapshot.name} empty={list.is ? "No snapshots." : <Text of={list.wrong?.message ?? "Loading…"} />}
        act={(snapshot) => <ActionButtons of={snapshotActions(of)} it={snapshot} name={snapshot.name} />}
        columns={[
          { title: "Snapshot", by: (snapshot) => snapshot.name, show: ({ name, doubtful }) => <>{name} {doubtful && <State of="warning">may be inconsistent</State>}</> },
          { title: "Description", by: (snapshot) => snapshot.description ?? "", wide: true, rare: true },
          { title: "Kind", by: (snapshot) => snapshot.kind, wide: true },
          { title: "Created", by: (snapshot) => snapshot.created_ms, show: (snapshot) => time(snapshot.created_ms), right: true },
          size("Exclusive", "exclusive"), size("Total", "total"),
          { title: "Notes", by: notes, wide: true, rare: true },
        ]} />
    </Section>
  );
}

export function BackupSummary({ of, tools }: { of: Named; tools: ComponentChildren }) {
  const statuses = useList<BackupStatus>(`/backups?type=${of.type}&name=${encodeURIComponent(of.name)}`, lastTaskEnd.value);
  const targets = backupStatusesOf(statuses.is ?? [], of).filter(({ target }) => target);
  const policies = useList<BackupPolicy>(may("viewer") ? "/backup-policies" : undefined);
  const policiesOf = (status: BackupStatus) => policies.is?.filter(({ name }) => status.policies.includes(name)) ?? [];
  const schedules = (status: BackupStatus) => policiesOf(status).map(({ name, schedule }) => `${name} (${scheduleText(schedule)})`).join(", ");
  return (
    <>
      <Section title="Backups" tools={tools}><StoredBackups of={of} /></Section>
      {targets.map((it) => (
        <Section key={it.target} title={`Target ${it.target}`} tools={<ActionButtons of={[...rehearsalActions, ...policiesOf(it).map(changePolicy)]} it={it} />}>
          <Paused by={it.damage} />
          <Facts of={[
            ["Policy", schedules(it) || planText(it)], ["Verified backup", verifiedText(it)], ["Last backup", it.last_ms ? time(it.last_ms) : "none"],
            ["Last attempt", it.attempt && <Attempt of={it.attempt} />], ["Next backup", it.next_ms && time(it.next_ms)],
            ["Last rehearsal", it.type === "vm" ? <LastBoot of={it} /> : undefined],
          ]} />
        </Section>
      ))}
      {statuses.wrong && <p class="empty"><Text of={statuses.wrong.message} /></p>}
    </>
  );
}
