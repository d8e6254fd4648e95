// The first tab of a VM's page: its screen, its addresses, its load, and what protects it.
import { computed } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { openScreen } from "../actions/vms.js";
import { startAction } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { identity } from "../shared/api.js";
import { Charts } from "../shared/charts.js";
import { bytes, count, now, time } from "../shared/format.js";
import { BACKUP_TONES, BACKUP_WORDS, LoadBar, Unknown, latencyText, useCurrent } from "../shared/load.js";
import { Age, Facts, HostLink, State, Text } from "../shared/parts.js";
import { permits } from "../shared/rights.js";
import { hostName, link, may, one } from "../shared/store.js";
import type { DiskLoad, HaStatus, Thumbnail, Vm, VmSummaries, VmSummary } from "../shared/types.js";
import { Card } from "./object.js";
import { Origin } from "./snapshots.js";

const PICTURE_INTERVAL_MS = 15_000;
/** A number that changes when the next picture is due. It stands still while the browser's tab is hidden. */
const pictureTurn = computed(() => Math.floor(now.value / PICTURE_INTERVAL_MS));

const hasGuest = (vm: Vm) => ["running", "paused", "shutting-down", "restarting"].includes(vm.state);

/** A picture of the screen. A click opens the screen itself. */
function Screen({ vm }: { vm: Vm }) {
  const isWanted = hasGuest(vm) && link.value === "live";
  const { is, wrong } = useAnswer<Thumbnail>(isWanted ? `/vms/${identity(vm)}/thumbnail` : undefined, [pictureTurn.value, vm.generation]);
  if (!isWanted) return <p class="screen">{hasGuest(vm) ? "No current picture" : `No picture: the VM is ${vm.state.replaceAll("-", " ")}`}</p>;
  return (
    <button class="screen" title="Open the screen" onClick={() => startAction(openScreen, vm)}>
      {wrong ? `No picture: ${wrong.message}` : is ? <img src={`data:image/png;base64,${is.base64}`} alt={`The screen of ${vm.name}`} /> : "Loading…"}
    </button>
  );
}

function Addresses({ vm }: { vm: Vm }) {
  if (!vm.interfaces.length) return <span class="dim">no network interfaces</span>;
  return (
    <>
      {vm.interfaces.map(({ mac, network, addresses, static_address }) => (
        <div key={mac}>
          {addresses.join(", ") || <span class="dim">{static_address ? `created with ${static_address}` : "not reported by a guest agent"}</span>} <small>on {network === "user" ? "the NAT network" : `network ${network}`}</small>
        </div>
      ))}
    </>
  );
}

/** Says whether the VM would restart if its host failed now. */
function Failover({ vm }: { vm: Vm }) {
  const ha = useCurrent<HaStatus>(may("viewer") && vm.high_availability && vm.host != null ? "/ha" : undefined);
  const verdict = (tone: "ok" | "info" | "warning" | "off", word: string, why: string) => <><State of={tone} tone={tone}>{word}</State><small><Text of={why} /></small></>;

  if (!vm.high_availability) return verdict("off", "off", "It waits for its host.");
  if (vm.host == null) return verdict("info", "on", "It applies while the VM runs.");
  if (!may("viewer")) return verdict("info", "on", "It restarts on another host, if one can run it.");
  if (!ha || vm.state === "unknown") return <Unknown />;

  if (ha.disarmed_until_ms) return verdict("warning", "disarmed", `No VM restarts elsewhere until ${time(ha.disarmed_until_ms)}.`);
  if (ha.is_shut_down) return verdict("warning", "not protected", "No VM restarts until the cluster resumes.");
  if (ha.failure_loses_majority) return verdict("warning", "not protected", "Too few hosts would be left if its host failed now.");

  const stranded = ha.unprotected_vms.flatMap((loss) => loss.vms).find((it) => it.vm === vm.name);
  if (stranded) return verdict("warning", "not protected", `It could not restart: ${stranded.reason ?? "no other host can run it"}.`);
  return verdict("ok", "protected", `It restarts elsewhere if ${hostName(vm.host)} fails.`);
}

const Backups = ({ vm, of: { backup, last_backup_ms } }: { vm: Vm; of: VmSummary }) => (
  <>
    <State of={backup} tone={BACKUP_TONES[backup]}>{BACKUP_WORDS[backup]}</State>
    <small><a href={`/vms/${vm.name}?tab=backups`}>{last_backup_ms ? <>Last backup <Age at={last_backup_ms} /></> : "No backup yet"}</a></small>
  </>
);

/** Shows the state of the VM's worst disk, and the smallest number of copies. */
function Copies({ vm }: { vm: Vm }) {
  const volumes = vm.disks.flatMap((disk) => one("volume", disk.volume) ?? []);
  if (!volumes.length) return <span class="dim">no disks</span>;

  const worst = volumes.find(({ health }) => health === "stalled") ?? volumes.find(({ health }) => health !== "healthy");
  const copies = Math.min(...volumes.map((volume) => volume.copies));
  return <><State of={worst?.health ?? "healthy"} /><small>{copies === 1 ? "Only one copy." : worst ? `Not all of its ${copies} copies are usable.` : `${copies} copies.`}</small></>;
}

const DiskUse = ({ vm, of }: { vm: Vm; of: DiskLoad }) => (
  <>
    {of.latency_us != null ? `${of.iops} IOPS, ${bytes(of.bandwidth)}/s, ${latencyText(of)}` : "idle"}
    {of.at_limit && <> <a href={`/vms/${vm.name}?tab=hardware`}><State of="warning">at its limit</State></a></>}
  </>
);

function lastStop({ ended }: Vm) {
  if (!ended) return undefined;
  const reason = ended.reason && ended.reason !== ended.cause ? ` (${ended.reason})` : "";
  return `${time(ended.at_ms)} on ${hostName(ended.host)}: ${ended.cause.replaceAll("-", " ")}${reason}`;
}

export function VmSummaryTab({ vm }: { vm: Vm }) {
  const summary = useCurrent<VmSummaries>("/summary/vms")?.vms.find(({ id }) => id === vm.id);
  const load = (hasGuest(vm) && summary?.load) || undefined;
  const usage = (bar: ComponentChildren, size: string) => (vm.host == null ? size : <>{bar} <small>of {size}</small></>);
  // A guest fills its memory with caches, so a bar would always look like a shortage.
  const memory = load ? bytes(Math.min(load.memory_used, vm.memory)) : <Unknown />;

  const origins = new Set(vm.disks.flatMap((disk) => one("volume", disk.volume)?.origin ?? []));
  const diskSizes = vm.disks.filter((disk) => !disk.cloud_init).map((disk) => bytes(disk.size)).join(", ");
  return (
    <>
      <div class="cards">
        {permits(openScreen, vm) && <Screen vm={vm} />}
        <Card title="Now" of={[
          ["Addresses", <Addresses vm={vm} />],
          ["CPU", usage(<LoadBar percent={load?.cpu_percent} label="CPU in use" />, count(vm.cpus, "CPU"))],
          ["Memory", usage(memory, `${bytes(vm.memory)}${load ? " occupied on its host, including the guest's caches" : ""}`)],
          ["Disks", diskSizes && <a href={`/vms/${vm.name}?tab=hardware`}>{diskSizes}</a>],
          ["Disk load", vm.host != null && (load && summary?.disk_load ? <DiskUse vm={vm} of={summary.disk_load} /> : <Unknown />)],
          ["Host", vm.host && <HostLink id={vm.host} />],
          ["Started", vm.started_ms && <Age at={vm.started_ms} />],
        ]} />
        <Card title="Protection" of={[
          ["Failover", <Failover vm={vm} />],
          ["Backups", summary ? <Backups vm={vm} of={summary} /> : <Unknown />],
          ["Storage", <Copies vm={vm} />],
        ]} />
      </div>
      <Facts of={[
        ["Tags", vm.tags?.join(", ") || undefined],
        ["Note", !!vm.note && vm.note.split("\n").map((line) => <div>{line}</div>)],
        [one("image", vm.image ?? "")?.template ? "Template" : "Image", vm.image],
        ["Clone of", !vm.image && origins.size > 0 && [...origins].map((origin) => <div key={origin}><Origin of={origin} /></div>)],
        ["Created", <Age at={vm.created_ms} />],
        ["Last stopped", lastStop(vm)],
      ]} />
      <Charts of={`vm:${vm.name}`} />
    </>
  );
}
