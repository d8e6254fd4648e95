// The list of volumes, and the detail page of a volume with its copies and clients.
import { ownerOf } from "../actions/shared.js";
import { Buttons, Creations, BulkActions, ActionMenu } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { Charts } from "../shared/charts.js";
import { bytes } from "../shared/format.js";
import { Age, NotFound, Section, State } from "../shared/parts.js";
import { all, cluster, hostName, one, may, type Objects } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { RollbackState, SegmentCopy, VolumeDetail } from "../shared/types.js";
import { History } from "./history.js";
import { Card, Notice, ObjectPage } from "./object.js";
import { BackupSummary, Origin, Snapshots } from "./snapshots.js";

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

const copiesText = ({ copies, health }: Objects["volume"]) => (health === "healthy" ? copies : `${copies} wanted`);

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
        { title: "Copies", by: (volume) => volume.copies, show: copiesText, right: true, wide: true },
        { title: "Snapshots", by: (volume) => volume.snapshots ?? 0, right: true, wide: true, rare: true },
        { title: "Used by", by: (volume) => of.get(volume.name) ?? "", wide: true },
        { title: "Pool", by: (volume) => volume.pool, wide: true },
        { title: "Created", by: (volume) => volume.created_ms, show: (volume) => <Age at={volume.created_ms} />, right: true, wide: true },
      ]} />
  );
}

function Copy({ of: { host, state: reported, resync } }: { of: SegmentCopy }) {
  const state = one("host", host)?.state === "down" ? "unavailable" : reported;
  return (
    <State of={state}>
      {hostName(host)}
      {state !== "in-sync" && ` ${state}`}
      {resync && resync.total_bytes > 0 && ` ${Math.floor((100 * resync.done_bytes) / resync.total_bytes)} %`}
    </State>
  );
}

/** Fetches the details of a volume. They need a role in the whole cluster. */
function useDetail(volume: Objects["volume"]): Partial<VolumeDetail> {
  // Reload the segments when the cluster map changes, and poll while a copy resyncs.
  const again = `${volume.revision} ${volume.health} ${volume.reservations_version} ${JSON.stringify(cluster.value?.segments)}`;
  return useAnswer<VolumeDetail>(`/volumes/${encodeURIComponent(volume.name)}`, again).is ?? {};
}

function CopiesTab({ volume }: { volume: Objects["volume"] }) {
  const { segments = [] } = useDetail(volume);
  return (
    <Section title="Segments">
      <Table rows={segments} id={(segment) => segment.index} empty="Loading…"
        columns={[
          { title: "Segment", by: (segment) => segment.index },
          { title: "Owner", by: (segment) => hostName(segment.owner) },
          { title: "Copies", by: () => "", show: (segment) => <span class="copies">{segment.copies.map((copy) => <Copy key={copy.disk} of={copy} />)}</span>, grow: true },
          { title: "Epoch", by: (segment) => segment.granted_epoch, show: (segment) => (segment.active_epoch === segment.granted_epoch ? segment.granted_epoch : `${segment.active_epoch} → ${segment.granted_epoch}`), right: true, wide: true },
        ]} />
    </Section>
  );
}

function ClientsTab({ volume }: { volume: Objects["volume"] }) {
  const { sessions = [], urls = [], reservations, is_open_to_all } = useDetail(volume);
  return (
    <>
      <Section title="Open to" tools={<Buttons of="volume" it={volume} part="clients" />}>
        <Table rows={volume.clients ?? []} id={(client) => client} texts
          empty={is_open_to_all ? "Every client that a host admits, until the upgrade is confirmed." : "No client but root on a host."}
          columns={[{ title: "Client", by: (client) => client, grow: true }]} />
      </Section>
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

function SummaryTab({ volume }: { volume: Objects["volume"] }) {
  const owner = ownerOf(volume);
  return (
    <>
      <div class="cards">
        <Card title="Storage" of={[["Size", bytes(volume.size)], ["Pool", volume.pool], ["Copies", copiesText(volume)], ["Snapshots", volume.snapshots]]} />
        <Card title="Use" of={[
          ["Used by", !owner ? "no VM" : one("vm", owner) ? <a href={`/vms/${owner}`}>{owner}</a> : `image ${owner}`],
          ["Clone of", volume.origin && <Origin of={volume.origin} />],
          ["Created", <Age at={volume.created_ms} />],
        ]} />
      </div>
      <Charts of={`volume:${volume.name}`} />
    </>
  );
}

/** Leads to the backups of the VM whose disk the volume is. They are not listed among the volume's own. */
function VmBackups({ of }: { of: Objects["volume"] }) {
  const vm = all("vm").find(({ disks }) => disks.some(({ volume }) => volume === of.name));
  if (!vm) return null;
  return <Notice tone="info">This is a disk of {vm.name}, so look at the <a href={`/vms/${vm.name}?tab=backups`}>backups of that VM</a> first. This tab has only backups of the volume alone.</Notice>;
}

export function Volume({ name }: { name: string }) {
  const volume = one("volume", name);
  if (!volume) return <NotFound what="volume" name={name} list="/volumes" />;

  const named = { type: "volume", name, id: volume.id } as const;
  const losses = !!volume.lost_segments && <Notice>Blocks were given up in a salvage. <code>holdfast volume losses {name}</code> lists those that are still unreadable.</Notice>;
  return (
    <ObjectPage type="volume" it={volume} name={name} state={<><State of={volume.health} /><RollbackMark of={volume.rollback} /></>} notices={losses}
      tabs={{
        summary: <SummaryTab volume={volume} />,
        snapshots: may("viewer") && <Snapshots of={named} volumes={[name]} tools={<Buttons of="volume" it={volume} part="snapshots" />} />,
        backups: may("viewer") && <><VmBackups of={volume} /><BackupSummary of={named} tools={<Buttons of="volume" it={volume} part="backups" />} /></>,
        copies: may("viewer") && <CopiesTab volume={volume} />,
        clients: may("viewer") && <ClientsTab volume={volume} />,
        events: <History type="volume" id={name} again={[volume.health, volume.reservations_version]} />,
      }} />
  );
}
