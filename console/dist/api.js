// Client for the API of the host that served this page.
import { signal } from "@preact/signals";
import { riskOf } from "./danger.js";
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
export async function sendConfirmed(method, path, body) {
    let response;
    try {
        response = await fetch(`/v1${path}`, { method, cache: "no-store", ...(body && { body: JSON.stringify(body) }) });
    }
    catch {
        const hint = method === "GET" ? "" : "the request may have succeeded; check before you retry";
        throw new Refused(0, "the host does not answer", hint);
    }
    compareClocks(response.headers.get("date"));
    const answer = await response.json().catch(() => ({}));
    if (!response.ok) {
        if (answer.kind === "unfinished")
            return sendConfirmed(method, path, body);
        throw new Refused(response.status, answer.detail ?? response.statusText, answer.hint, answer.field);
    }
    if (method !== "GET" && !path.includes(DRY_RUN))
        changed.value++;
    return answer;
}
const DRY_RUN = "dry_run=true";
/** Sends a request as a dry run. */
export const dryRun = (method, path, body) => sendConfirmed(method, `${path}${path.includes("?") ? "&" : "?"}${DRY_RUN}`, body);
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
/** Escapes a URL path segment. */
export const pathSegment = encodeURIComponent;
