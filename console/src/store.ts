// Everything that the cluster says of itself, kept up to date by one stream: no page asks for what is here.
import { batch, computed, signal, type Signal } from "@preact/signals";
import type * as api from "./types.js";
import { Refused, ask } from "./api.js";
import { now } from "./format.js";

/** An alarm, or a problem that has not become one yet. */
export type Alarm = api.Problem & Partial<Omit<api.Alarm, keyof api.Problem>>;

export interface Nouns {
  cluster: Omit<api.Status, "nodes" | "pools" | "volumes">;
  node: api.Node;
  disk: api.Disk;
  pool: api.Pool;
  volume: api.Volume;
  vm: api.Vm;
  image: api.Image;
  network: api.Network;
  task: api.Task;
  alarm: Alarm;
}
export type Noun = keyof Nouns;

type Tables = { [N in Noun]: Signal<Map<string, Nouns[N]>> };
const names: Noun[] = ["cluster", "node", "disk", "pool", "volume", "vm", "image", "network", "task", "alarm"];
const tables = Object.fromEntries(names.map((noun) => [noun, signal(new Map())])) as unknown as Tables;

export const all = <N extends Noun>(noun: N): Nouns[N][] => [...tables[noun].value.values()];
export const one = <N extends Noun>(noun: N, id: string | number): Nouns[N] | undefined =>
  tables[noun].value.get(String(id));
export const cluster = computed(() => one("cluster", ""));

/** `live`: what is shown is so now. `lost`: it was so, and nobody says what is. */
export const link = signal<"connecting" | "live" | "lost" | "logged-out">("connecting");
/** When the node was last heard, by its clock. */
export const heard = signal(0);
export const me = signal<api.Me | undefined>(undefined);

/** Why nothing can be changed now; empty: it can. */
export const frozen = computed(() => {
  if (link.value !== "live") return "the node is not heard: what is shown may be old";
  return cluster.value?.control_quorum === false ? "the control plane has no majority" : "";
});

interface WatchEvent {
  set?: { noun: Noun; id: string; object: object };
  gone?: { noun: Noun; id: string };
  current?: object;
}

/** Takes over what was said together, so that no page ever shows half of it. */
function take(said: WatchEvent[], isFirst: boolean) {
  // What belongs to which noun, the node has seen to.
  const known = tables as unknown as Record<Noun, Signal<Map<string, object>>>;
  const fresh = new Map<Noun, Map<string, object>>();
  if (isFirst) names.forEach((noun) => fresh.set(noun, new Map()));
  for (const { set, gone } of said) {
    const noun = (set ?? gone)!.noun;
    // A later version may tell of what this page does not know.
    if (!(noun in known)) continue;
    const table = fresh.get(noun) ?? new Map(known[noun].value);
    fresh.set(noun, table);
    if (set) table.set(set.id, set.object);
    else table.delete(gone!.id);
  }
  batch(() => fresh.forEach((table, noun) => (known[noun].value = table)));
}

/** The node says at least each 15 s that it lives. */
const SILENT_MS = 20_000;
const AGAIN_MS = 2000;

/** Takes the pages of the daemon that runs now: it may be of a later version than the one that served these. */
async function keepUp() {
  const [ours] = /\/ui\/[^/]+\//.exec(import.meta.url) ?? [];
  const page = await (await fetch("/", { cache: "no-store" })).text();
  // Nobody loses what he is typing.
  if (ours && !page.includes(ours) && !document.querySelector("dialog")) location.reload();
}

/** Listens for as long as the page is open. */
export async function listen(): Promise<void> {
  try {
    me.value = await ask<api.Me>("GET", "/me");
    if (cluster.value) await keepUp();
  } catch (error) {
    const isStranger = (error as Refused).status === 401;
    link.value = isStranger ? "logged-out" : cluster.value ? "lost" : "connecting";
    if (!isStranger) setTimeout(listen, AGAIN_MS);
    return;
  }
  const stream = new EventSource("/v1/watch");
  let [said, isFirst, last] = [[] as WatchEvent[], true, Date.now()];
  const again = () => {
    clearInterval(watch);
    stream.close();
    link.value = "lost";
    setTimeout(listen, AGAIN_MS);
  };
  const watch = setInterval(() => Date.now() - last > SILENT_MS && again(), 1000);
  stream.onerror = again;
  stream.onmessage = ({ data }) => {
    last = Date.now();
    const change: WatchEvent = JSON.parse(data);
    if (!change.current) return said.push(change);
    take(said, isFirst);
    [said, isFirst] = [[], false];
    heard.value = now.peek();
    link.value = "live";
  };
}

const ROLES: api.Role[] = ["viewer", "operator", "admin"];
export const may = (role: api.Role) => ROLES.indexOf(me.value?.role ?? "viewer") >= ROLES.indexOf(role);

export const nodeName = (id?: number | null) => (id == null ? "" : (one("node", id)?.name ?? `node ${id}`));
