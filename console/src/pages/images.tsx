// The list of images, and the page of an image with the VMs that use it.
import { settingFacts } from "../actions/vm-settings.js";
import { ActionMenu, Buttons, Creations } from "../shared/action.js";
import { bytes } from "../shared/format.js";
import { limitsText } from "../shared/load.js";
import { Age, NotFound, State } from "../shared/parts.js";
import { all, may, one } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { Image, Template } from "../shared/types.js";
import { Card, ObjectPage } from "./object.js";
import { BackupSummary } from "./snapshots.js";
import { UsedBy } from "./vm-list.js";

const kind = (image: Image) => (image.template ? "template" : image.kind === "iso" ? "ISO" : "disk");
const state = (image: Image) => (image.task ? <State of="creating" /> : <State of="ready" tone="ok" />);

export const Images = () => (
  <Table title="Images" rows={all("image")} id={(image) => image.name} sort="image" tools={<Creations of="image" />}
    empty="No images yet. Add an installer's ISO or a disk image to create VMs from it."
    act={(image) => <ActionMenu of="image" it={image} name={image.name} />}
    columns={[
      { title: "Image", by: (image) => image.name, show: (image) => <a href={`/images/${image.name}`}>{image.name}</a> },
      { title: "Kind", by: kind, pick: true },
      { title: "State", by: (image) => image.task ?? 0, show: state },
      { title: "Size", by: (image) => image.size, show: (image) => bytes(image.size), right: true, wide: true },
      { title: "VMs", by: (image) => new Set([...image.vms, ...image.inserted_in]).size, right: true, wide: true },
      { title: "Source", by: (image) => image.source, show: (image) => <span title={image.source}>{image.source.split("/").pop()}</span>, wide: true },
      { title: "Verified", by: (image) => (image.checksum && !image.task ? "yes" : "no"), wide: true },
      { title: "Created", by: (image) => image.created_ms, show: (image) => <Age at={image.created_ms} />, right: true, wide: true },
    ]} />
);

const SummaryTab = ({ image }: { image: Image }) => (
  <>
    <div class="cards">
      <Card title="Image" of={[["Kind", kind(image)], ["Size", bytes(image.size)], ["Volume", <a href={`/volumes/${image.volume}`}>{image.volume}</a>]]} />
      <Card title="Origin" of={[
        ["Source", image.source], ["Checksum", image.checksum ? <span title={image.checksum}>{image.checksum.slice(0, 17)}…</span> : "not verified"],
        ["Created", <Age at={image.created_ms} />],
      ]} />
    </div>
    {(image.kind === "iso" || image.inserted_in.length > 0) && <UsedBy title="VMs that have it in a CD-ROM drive" names={image.inserted_in} />}
    {(image.kind === "disk" || image.vms.length > 0) && <UsedBy title="VMs created from it" names={image.vms} />}
  </>
);

const HardwareTab = ({ of }: { of: Template }) => (
  <div class="cards settings">
    <Card title="Devices" of={[
      ["Disks", of.disks.map((disk) => `${bytes(disk.size)} (${[disk.bus, limitsText(disk)].filter(Boolean).join(", at most ")})`).join(", ")],
      ["Networks", of.interfaces.map((it) => `${it.network} (${it.model})`).join(", ")],
    ]} />
    <Card title="Settings" of={settingFacts(of)} />
  </div>
);

export function ImagePage({ name }: { name: string }) {
  const image = one("image", name);
  if (!image) return <NotFound what="image" name={name} list="/images" />;
  return (
    <ObjectPage type="image" it={image} name={name} state={state(image)}
      tabs={{
        summary: <SummaryTab image={image} />, hardware: image.template && <HardwareTab of={image.template} />,
        backups: may("viewer") && <BackupSummary of={{ type: "image", name, id: image.id }} tools={<Buttons of="image" it={image} part="backups" />} />,
      }} />
  );
}
