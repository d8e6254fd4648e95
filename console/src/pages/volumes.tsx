// The list of volumes, and the detail page of a volume with its copies and clients.
import { Buttons, Creations, BulkActions, ActionMenu } from "../actions.js";
import { ownerOf } from "../actions/shared.js";
import { useAnswer } from "../answer.js";
import { Charts } from "../charts.js";
import { bytes } from "../format.js";
import { History } from "../history.js";
import { Age, Facts, NotFound, Section, State } from "../parts.js";
import { BackupSummary, Origin, Snapshots } from "../snapshots.js";
import { all, cluster, hostName, one, may, type Objects } from "../store.js";
import { Table } from "../table.js";
import type { RollbackState, SegmentCopy, VolumeDetail } from "../types.js";

/** Maps each volume to its VM or image, so that a list needs only one pass. */
function owners(): Map<string, string> {
  const of = new Map(all("image").map((image) => [image.volume, `image ${image.name}`]));
  for (const vm of all("vm")) for (const disk of vm.disks) of.set(disk.volume, vm.name);
  return of;
}

function RollbackMark({ of }: { of?: RollbackState | null }) {
  if (!of) return null;
  return of === "running" ? <State of={of} tone="busy">rolling back</State> : <State of={of} tone="critical">read-only (task interrupted)</State>;
}

export function Volumes() {
  const of = owners();
  return (
    <Table title="Volumes" rows={all("volume")} id={(volume) => volume.name} sort="volume" empty="No volumes yet." tools={<Creations of="volume" />}
      many={(volumes) => <BulkActions of="volume" them={volumes} name={(volume) => volume.name} />}
      act={(volume) => <ActionMenu of="volume" it={volume} name={volume.name} />}
      columns={[
        { title: "Volume", by: (volume) => volume.name, show: (volume) => <a href={`/volumes/${volume.name}`}>{volume.name}</a> },
        { title: "State", by: (volume) => volume.health, show: (volume) => <><State of={volume.health} /> <RollbackMark of={volume.rollback} /></>, pick: true },
        { title: "Size", by: (volume) => volume.size, show: (volume) => bytes(volume.size), right: true },
        { title: "Copies", by: (volume) => volume.copies, right: true, wide: true },
        { title: "Snapshots", by: (volume) => volume.snapshots ?? 0, right: true, wide: true, rare: true },
        { title: "Used by", by: (volume) => of.get(volume.name) ?? "", wide: true },
        { title: "Pool", by: (volume) => volume.pool, wide: true },
        { title: "Created", by: (volume) => volume.created_ms, show: (volume) => <Age at={volume.created_ms} />, right: true, wide: true },
      ]} />
  );
}

const Copy = ({ of: { host, state, resync } }: { of: SegmentCopy }) => (
  <State of={state}>
    {hostName(host)}
    {state !== "in-sync" && ` ${state}`}
    {resync && resync.total_bytes > 0 && ` ${Math.floor((100 * resync.done_bytes) / resync.total_bytes)} %`}
  </State>
);

/** The sections that need a role in the whole cluster. */
function Details({ volume }: { volume: Objects["volume"] }) {
  const { name } = volume;
  // Reload the segments when the cluster map changes, and poll while a copy resyncs.
  const again = `${volume.revision} ${volume.health} ${volume.reservations_version} ${JSON.stringify(cluster.value?.segments)}`;
  const detail = useAnswer<VolumeDetail>(`/volumes/${encodeURIComponent(name)}`, again);
  const { segments = [], sessions = [], urls = [], reservations } = detail.is ?? {};
  return (
    <>
      {reservations && (
        <Section title="SCSI reservations" tools={<Buttons of="volume" it={volume} part="reservations" />}>
          <p>{reservations.kind ? `Type: ${reservations.kind}` : "Nobody holds a reservation, so every client may write."}</p>
          <Table rows={reservations.initiators} id={(it) => it.port} empty="No keys are registered." texts
            columns={[
              { title: "Key", by: (it) => it.key ?? "" },
              { title: "Holder", by: (it) => (it.is_holder ? "yes" : "no") },
              { title: "Initiator port", by: (it) => it.port, grow: true },
            ]} />
        </Section>
      )}
      <Snapshots of={{ type: "volume", name, id: volume.id }} volumes={[name]} tools={<Buttons of="volume" it={volume} part="snapshots" />} />
      <BackupSummary of={{ type: "volume", name, id: volume.id }} tools={<Buttons of="volume" it={volume} part="backups" />} />
      <Section title="Segments">
        <Table rows={segments} id={(segment) => segment.index} empty="Loading…"
          columns={[
            { title: "Segment", by: (segment) => segment.index },
            { title: "Owner", by: (segment) => hostName(segment.owner) },
            { title: "Copies", by: () => "", show: (segment) => <span class="copies">{segment.copies.map((copy) => <Copy key={copy.disk} of={copy} />)}</span>, grow: true },
            { title: "Epoch", by: (segment) => segment.granted_epoch, show: (segment) => (segment.active_epoch === segment.granted_epoch ? segment.granted_epoch : `${segment.active_epoch} → ${segment.granted_epoch}`), right: true, wide: true },
          ]} />
      </Section>
      <Section title="Initiators">
        <Table rows={sessions} id={(session) => `${session.host} ${session.initiator}`} empty="No initiators are connected."
          columns={[
            { title: "Protocol", by: (session) => session.protocol },
            { title: "Host", by: (session) => hostName(session.host) },
            { title: "Initiator", by: (session) => session.initiator || "a client" },
          ]} />
      </Section>
      <Section title="Addresses for initiators">
        <Table rows={urls} id={(url) => url.host} empty="Loading…"
          columns={[
            { title: "Host", by: (url) => hostName(url.host) },
            { title: "NBD", by: (url) => url.nbd, show: (url) => <code>{url.nbd}</code> },
            { title: "iSCSI", by: (url) => url.iscsi, show: (url) => <code>{url.iscsi}</code>, wide: true },
          ]} />
      </Section>
    </>
  );
}

export function Volume({ name }: { name: string }) {
  const volume = one("volume", name);
  if (!volume) return <NotFound what="volume" name={name} list="/volumes" />;
  const owner = ownerOf(volume);
  return (
    <>
      <header class="page one">
        <h1>{volume.name}</h1>
        <State of={volume.health} />
        <RollbackMark of={volume.rollback} />
        <Buttons of="volume" it={volume} />
      </header>
      <Facts of={[
        ["Size", bytes(volume.size)], ["Copies", volume.copies], ["Pool", volume.pool],
        ["Used by", owner && (one("vm", owner) ? <a href={`/vms/${owner}`}>{owner}</a> : `image ${owner}`)],
        ["Clone of", volume.origin && <Origin of={volume.origin} />],
        ["Losses", !!volume.lost_segments && <>Blocks were given up in a salvage. <code>holdfast volume losses {volume.name}</code> lists those that are still unreadable.</>],
        ["Created", <Age at={volume.created_ms} />],
      ]} />
      {may("viewer") && <Details volume={volume} />}
      <Charts of={`volume:${volume.name}`} />
      <History type="volume" id={volume.name} again={[volume.health, volume.reservations_version]} />
    </>
  );
}
