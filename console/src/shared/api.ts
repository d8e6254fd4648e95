// Client for the API of the host that served this page.
import { signal } from "@preact/signals";
import { riskOf } from "./danger.js";
import type { Collection } from "./rules.js";

export type Method = "GET" | "POST" | "PUT" | "PATCH" | "DELETE";

/** The collections whose objects have names. A name can pass to another object at any time. */
type Named = "alarm-targets" | "api-tokens" | "backup-policies" | "backup-targets" | "backups" | "hosts" | "images" | "login-providers" | "networks" | "pools" | "rules" | "users" | "vms" | "volumes";
export type ObjectPath = `/${Named}/id:${string}`;
/** The path of a change. It compiles only if `objectPath` has addressed its object (docs/design/api.md#clients). */
export type Path = ObjectPath | `/${Collection}` | `/${Collection}?${string}` | `/${Exclude<Collection, Named>}/${string}`;

/** A request. With `shown`, the host refuses it if that object has changed since. */
export type ApiRequest = [method: "GET", path: string] | [method: Method, path: Path, body?: object, shown?: Identified];

/** An object as a page has shown it. Some objects have no `id` until the cluster's upgrade is confirmed. */
export interface Identified {
  name: string;
  id?: number | string | null;
  revision?: string | null;
}

/** Returns the text by which the API finds exactly this object. */
export const identity = ({ id, name }: Identified) => (id == null ? name : `id:${id}`);

/** Returns the path segment of an object. The name follows a bar for the dialog's warnings, and is not sent. */
export const objectSegment = (it: Identified) => `${encodeURIComponent(identity(it)).replace("%3A", ":")}|${encodeURIComponent(it.name)}`;

export const objectPath = (collection: Named, it: Identified) => `/${collection}/${objectSegment(it)}` as ObjectPath;

/** Returns a path as the host receives it. */
export const sentPath = (path: string) => path.replace(/\|[^/?]*/g, "");

/** An error response from the API. */
export class Refused extends Error {
  constructor(
    readonly status: number,
    message: string,
    readonly hint = "",
    /** The invalid field of the request, if any. */
    readonly field = "",
  ) {
    super(message);
  }
}

/** Milliseconds by which the host's clock is ahead of the browser's. Ages use the host's clock. */
export let clockOffsetMs = 0;

function compareClocks(date: string | null) {
  const ms = date ? Date.parse(date) - Date.now() : 0;
  // Ignore small differences: the header has whole seconds, and the response took some time.
  clockOffsetMs = Math.abs(ms) > 3000 ? ms : 0;
}

/** Counts the changes made from this page. Each one reloads the data that the watch stream does not contain. */
export const changed = signal(0);

/** The last object whose settings this page has replaced, with the host's answer. */
export const saved = signal<{ shown: Identified; answer: Identified } | undefined>(undefined);

/** The dangerous request that waits for the user's answer. The dialog sends it. */
export const unconfirmed = signal<{ request: ApiRequest; done: (answer: never) => void; cancel: () => void } | undefined>(undefined);

/** The failure of a request that the user has not confirmed. */
export const CANCELLED = new Refused(0, "you did not confirm, so nothing was changed");

/** Sends a request. If the server has recorded a danger for it, a dialog asks the user first. */
export function callApi<T>(...request: ApiRequest): Promise<T> {
  const { warnings, mayLose } = riskOf(request);
  if (!warnings.length && !mayLose) return sendConfirmed(...request);
  return new Promise((done, fail) => (unconfirmed.value = { request, done, cancel: () => fail(CANCELLED) }));
}

/** Sends a request without a question. Only the dialog may use this, after it has shown the risk. */
export async function sendConfirmed<T>(...request: ApiRequest): Promise<T> {
  const [method, path, body, shown] = request;
  const headers = shown?.revision ? { "If-Match": `"${shown.revision}"` } : undefined;
  let response: Response;
  try {
    response = await fetch(`/v1${sentPath(path)}`, { method, headers, cache: "no-store", ...(body && { body: JSON.stringify(body) }) });
  } catch {
    const hint = method === "GET" ? "" : "the request may have succeeded; check before you retry";
    throw new Refused(0, "the host does not answer", hint);
  }
  compareClocks(response.headers.get("date"));
  const answer = await response.json().catch(() => ({}));
  if (!response.ok) {
    if (answer.kind === "unfinished") return sendConfirmed(...request);
    if (response.status === 412 && shown) {
      changed.value++;
      throw new Refused(412, `${shown.name} has changed since you opened this form, so nothing was saved`, "close the form, and open it again to see the current settings");
    }
    throw new Refused(response.status, answer.detail ?? response.statusText, answer.hint, answer.field);
  }
  if (method === "GET" || path.includes(DRY_RUN)) return answer;
  if (shown) saved.value = { shown, answer };
  changed.value++;
  return answer;
}

const DRY_RUN = "dry_run=true";

/** Sends a request as a dry run. */
export const dryRun = <T,>(...[method, path, body, shown]: ApiRequest) =>
  sendConfirmed<T>(method, `${path}${path.includes("?") ? "&" : "?"}${DRY_RUN}` as Path, body, shown);

/** Fetches all pages of a list. */
export async function allPages<T>(path: string): Promise<T[]> {
  const all: T[] = [];
  for (let after = ""; ; ) {
    const page = await callApi<{ items: T[]; next?: string | null }>("GET", `${path}${path.includes("?") ? "&" : "?"}limit=1000${after}`);
    all.push(...page.items);
    if (!page.next) return all;
    after = `&after=${encodeURIComponent(page.next)}`;
  }
}
