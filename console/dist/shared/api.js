// Client for the API of the host that served this page.
import { signal } from "@preact/signals";
import { riskOf } from "./danger.js";
/** Returns the text by which the API finds exactly this object. */
export const identity = ({ id, name }) => (id == null ? name : `id:${id}`);
/** Returns the path segment of an object. The name follows a bar for the dialog's warnings, and is not sent. */
export const objectSegment = (it) => `${encodeURIComponent(identity(it)).replace("%3A", ":")}|${encodeURIComponent(it.name)}`;
export const objectPath = (collection, it) => `/${collection}/${objectSegment(it)}`;
/** Returns a path as the host receives it. */
export const sentPath = (path) => path.replace(/\|[^/?]*/g, "");
/** An error response from the API. */
export class Refused extends Error {
    status;
    hint;
    field;
    constructor(status, message, hint = "", 
    /** The invalid field of the request, if any. */
    field = "") {
        super(message);
        this.status = status;
        this.hint = hint;
        this.field = field;
    }
}
/** Milliseconds by which the host's clock is ahead of the browser's. Ages use the host's clock. */
export let clockOffsetMs = 0;
function compareClocks(date) {
    const ms = date ? Date.parse(date) - Date.now() : 0;
    // Ignore small differences: the header has whole seconds, and the response took some time.
    clockOffsetMs = Math.abs(ms) > 3000 ? ms : 0;
}
/** Counts the changes made from this page. Each one reloads the data that the watch stream does not contain. */
export const changed = signal(0);
/** The last object whose settings this page has replaced, with the host's answer. */
export const saved = signal(undefined);
/** The dangerous request that waits for the user's answer. The dialog sends it. */
export const unconfirmed = signal(undefined);
/** The failure of a request that the user has not confirmed. */
export const CANCELLED = new Refused(0, "you did not confirm, so nothing was changed");
/** Sends a request. If the server has recorded a danger for it, a dialog asks the user first. */
export function callApi(...request) {
    const { warnings, mayLose } = riskOf(request);
    if (!warnings.length && !mayLose)
        return sendConfirmed(...request);
    return new Promise((done, fail) => (unconfirmed.value = { request, done, cancel: () => fail(CANCELLED) }));
}
/** Sends a request without a question. Only the dialog may use this, after it has shown the risk. */
export async function sendConfirmed(...request) {
    const [method, path, body, shown] = request;
    const headers = shown?.revision ? { "If-Match": `"${shown.revision}"` } : undefined;
    let response;
    try {
        response = await fetch(`/v1${sentPath(path)}`, { method, headers, cache: "no-store", ...(body && { body: JSON.stringify(body) }) });
    }
    catch {
        const hint = method === "GET" ? "" : "the request may have succeeded; check before you retry";
        throw new Refused(0, "the host does not answer", hint);
    }
    compareClocks(response.headers.get("date"));
    const answer = await response.json().catch(() => ({}));
    if (!response.ok) {
        if (answer.kind === "unfinished")
            return sendConfirmed(...request);
        if (response.status === 412 && shown) {
            changed.value++;
            throw new Refused(412, `${shown.name} has changed since you opened this form, so nothing was saved`, "close the form, and open it again to see the current settings");
        }
        throw new Refused(response.status, answer.detail ?? response.statusText, answer.hint, answer.field);
    }
    if (method === "GET" || path.includes(DRY_RUN))
        return answer;
    if (shown)
        saved.value = { shown, answer };
    changed.value++;
    return answer;
}
const DRY_RUN = "dry_run=true";
/** Sends a request as a dry run. */
export const dryRun = (...[method, path, body, shown]) => sendConfirmed(method, `${path}${path.includes("?") ? "&" : "?"}${DRY_RUN}`, body, shown);
/** Fetches all pages of a list. */
export async function allPages(path) {
    const all = [];
    for (let after = "";;) {
        const page = await callApi("GET", `${path}${path.includes("?") ? "&" : "?"}limit=1000${after}`);
        all.push(...page.items);
        if (!page.next)
            return all;
        after = `&after=${encodeURIComponent(page.next)}`;
    }
}
