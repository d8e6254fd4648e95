// The cluster's state, kept current by the watch stream. Pages read it here instead of calling the API.
import { batch, computed, signal, type Signal } from "@preact/signals";
import { type Identified, Refused, callApi, saved } from "./api.js";
import { now } from "./format.js";
import type * as api from "./types.js";

/** An alarm, or a problem that has not become one yet. */
export type Alarm = api.Problem & Partial<Omit<api.Alarm, keyof api.Problem>>;

export interface Objects {
  cluster: Omit<api.Status, "hosts" | "pools" | "volumes">;
  host: api.Host;
  disk: api.Disk;
  pool: api.Pool;
  volume: api.Volume;
  vm: api.Vm;
  image: api.Image;
  network: api.Network;
  task: api.Task;
  alarm: Alarm;
}
export type ObjectType = keyof Objects;

type Tables = { [N in ObjectType]: Signal<Map<string, Objects[N]>> };
const names: ObjectType[] = ["cluster", "host", "disk", "pool", "volume", "vm", "image", "network", "task", "alarm"];
const tables = Object.fromEntries(names.map((type) => [type, signal(new Map())])) as unknown as Tables;

export const all = <N extends ObjectType>(type: N): Objects[N][] => [...tables[type].value.values()];
export const one = <N extends ObjectType>(type: N, id: string | number): Objects[N] | undefined =>
  tables[type].value.get(String(id));
export const cluster = computed(() => one("cluster", ""));

/** End time of the task that ended last. It reloads data that tasks change. */
export const lastTaskEnd = computed(() => all("task").reduce((last, task) => Math.max(last, task.ended_ms ?? 0), 0));

/** State of the watch stream. The displayed data is current only while it is `live`. */
export const link = signal<"connecting" | "live" | "lost" | "logged-out" | "enrolling">("connecting");
/** Time of the host's last message, by the host's clock. */
export const lastMessageAt = signal(0);
export const me = signal<api.Me | undefined>(undefined);

/** The reason why changes are impossible now. Empty if they are possible. */
export const readOnlyReason = computed(() => {
  if (link.value !== "live") return "the host does not answer, so this page may be out of date";
  if (cluster.value?.control_quorum === false) return "the control plane has no majority";
  return me.value?.is_read_only ? "this session is read-only" : "";
});

interface WatchEvent {
  set?: { type: ObjectType; id: string; object: object };
  removed?: { type: ObjectType; id: string };
  current?: object;
}

/** Applies a batch of changes atomically, so that no page shows half of it. */
function applyChanges(said: WatchEvent[], isFirst: boolean) {
  // The cast is safe: the host sends each object under its own type.
  const known = tables as unknown as Record<ObjectType, Signal<Map<string, object>>>;
  const fresh = new Map<ObjectType, Map<string, object>>();
  if (isFirst) names.forEach((type) => fresh.set(type, new Map()));
  for (const { set, removed } of said) {
    const type = (set ?? removed)!.type;
    // A newer daemon may send kinds of objects that this page does not know.
    if (!(type in known)) continue;
    const table = fresh.get(type) ?? new Map(known[type].value);
    fresh.set(type, table);
    if (set) table.set(set.id, set.object);
    else table.delete(removed!.id);
  }
  batch(() => fresh.forEach((table, type) => (known[type].value = table)));
}

// The stream may be a second late, and a form that opens meanwhile would conflict with the user's own change. So the answer
// is shown at once, but only while the stream has yet to bring that change. It can then replace nothing newer.
saved.subscribe((last) => {
  if (!last) return;
  const { shown, answer } = last;
  if (answer.id !== shown.id || answer.name !== shown.name || answer.revision === shown.revision) return;
  for (const type of names) {
    const held = tables[type].peek().get(shown.name) as Identified | undefined;
    if (held?.revision && held.revision === shown.revision) applyChanges([{ set: { type, id: shown.name, object: answer } }], false);
  }
});

/** Timeout of the watch stream. The host sends a keepalive at least every 15 s. */
const STREAM_TIMEOUT_MS = 20_000;
const RECONNECT_MS = 2000;

/** Reloads the page if the daemon now serves another version of the console. */
async function reloadIfUpgraded() {
  const [ours] = /\/ui\/[^/]+\//.exec(import.meta.url) ?? [];
  const page = await (await fetch("/", { cache: "no-store" })).text();
  // Do not reload while a dialog is open: the user would lose input.
  if (ours && !page.includes(ours) && !document.querySelector("dialog")) location.reload();
}

/** Follows the watch stream for as long as the page is open. */
export async function listen(): Promise<void> {
  try {
    me.value = await callApi<api.Me>("GET", "/me");
    if (cluster.value) await reloadIfUpgraded();
  } catch (error) {
    const isStranger = (error as Refused).status === 401;
    link.value = isStranger ? "logged-out" : cluster.value ? "lost" : "connecting";
    if (!isStranger) setTimeout(listen, RECONNECT_MS);
    return;
  }
  if (me.value.user?.must_enrol) return void (link.value = "enrolling");
  const stream = new EventSource("/v1/watch");
  let [said, isFirst, last] = [[] as WatchEvent[], true, Date.now()];
  const opened = last;
  const again = () => {
    clearInterval(watch);
    stream.close();
    link.value = "lost";
    // The host also closes the stream when the session ends, so the first attempt does not wait.
    setTimeout(listen, Date.now() - opened > RECONNECT_MS ? 0 : RECONNECT_MS);
  };
  const watch = setInterval(() => Date.now() - last > STREAM_TIMEOUT_MS && again(), 1000);
  stream.onerror = again;
  stream.onmessage = ({ data }) => {
    last = Date.now();
    const change: WatchEvent = JSON.parse(data);
    if (!change.current) return said.push(change);
    applyChanges(said, isFirst);
    [said, isFirst] = [[], false];
    lastMessageAt.value = now.peek();
    link.value = "live";
  };
}

const ROLES: api.Role[] = ["viewer", "operator", "admin"];
export const includesRole = (held: api.Role | null | undefined, needed: api.Role) => !!held && ROLES.indexOf(held) >= ROLES.indexOf(needed);
/** Returns true if the user has the role in the whole cluster. A user who is limited to tags is not even a viewer there. */
export const may = (role: api.Role) => includesRole(me.value?.cluster_role, role);

export const hostName = (id?: number | null) => (id == null ? "" : (one("host", id)?.name ?? `host ${id}`));

/** An upload from this page. It becomes a task of the cluster when the whole file has arrived. */
export type Transfer = Pick<Objects["task"], "description" | "progress" | "started_ms"> & { cancel: () => void };
export const transfers = signal<Record<string, Transfer>>({});
