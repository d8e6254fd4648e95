// Sends a file to the host while the user goes on working, and continues after a broken connection.
import { Refused, callApi } from "../shared/api.js";
import { type Values, note, showError } from "../shared/dialog.js";
import { now } from "../shared/format.js";
import { transfers } from "../shared/store.js";
import type { Upload } from "../shared/types.js";

/** Time without progress after which a connection counts as broken. */
const STALL_MS = 60_000;
const RETRY_MS = 2000;
/** The statuses of a host that does not answer, or has no majority. */
const PASSING = [0, 502, 503, 504];

/** Fails if the host refuses the image. Otherwise the transfer goes on in the background. */
export async function beginUpload(file: File, image: Values) {
  const upload = await callApi<Upload>("POST", "/uploads", { ...image, source: file.name, size: file.size });
  void transfer(file, `upload of ${image.name}`, upload, () => callApi("POST", `/uploads/${upload.id}/finish`));
}

/** Works like `beginUpload` for an OVA. `use` gets the ID of the complete upload, which the host keeps for its import. */
export async function beginOvaUpload(file: File, use: (upload: string) => Promise<unknown>) {
  const upload = await callApi<Upload>("POST", "/uploads", { name: "", source: file.name, size: file.size, for_import: true });
  void transfer(file, `upload of ${file.name}`, upload, () => use(upload.id));
}

async function transfer(file: File, what: string, { id, idle_timeout_ms }: Upload, finish: () => Promise<unknown>) {
  const [path, started_ms, end] = [`/uploads/${id}` as const, now.value, new AbortController()];
  const { signal } = end;
  let [sent, progressedAt] = [0, Date.now()];
  let isFinished = false;
  const show = (description: string) => {
    const shown = { description, started_ms, progress: { done_bytes: sent, total_bytes: file.size }, cancel: () => (end.abort(), note(`The ${what} is cancelled`)) };
    if (!signal.aborted) transfers.value = { ...transfers.value, [id]: shown };
  };
  const advance = (bytes: number) => {
    if (bytes > sent) [sent, progressedAt] = [bytes, Date.now()];
    show(what);
  };
  signal.addEventListener("abort", () => {
    transfers.value = Object.fromEntries(Object.entries(transfers.value).filter(([other]) => other !== id));
    // If this request fails, the host discards the upload later.
    if (!isFinished) fetch(`/v1${path}`, { method: "DELETE", keepalive: true }).catch(() => {});
  });
  addEventListener("beforeunload", (event) => event.preventDefault(), { signal });
  addEventListener("pagehide", () => end.abort(), { signal });
  show(what);
  while (!signal.aborted) {
    try {
      // This request also reports why the host has ended the upload.
      const { received } = await callApi<Upload>("GET", path);
      await send(`${path}?offset=${received}`, file.slice(received), signal, (bytes) => advance(received + bytes));
      await finish();
      isFinished = true;
      break;
    } catch (error) {
      const { status, message, hint } = error as Refused;
      if (signal.aborted) break;
      if (!PASSING.includes(status) || Date.now() - progressedAt > idle_timeout_ms) {
        showError(new Refused(status, `The ${what} has failed: ${message}`, hint));
        break;
      }
      show(`${what} is interrupted; trying again`);
      await new Promise((wake) => setTimeout(wake, RETRY_MS));
    }
  }
  end.abort();
}

/** Uses XMLHttpRequest, because `fetch` reports no progress. The browser reads the file piece by piece. */
async function send(path: string, content: Blob, signal: AbortSignal, tell: (bytes: number) => void) {
  // A file that was changed or deleted would otherwise look like a broken connection.
  await content.slice(0, 1).arrayBuffer();
  signal.throwIfAborted();
  const request = new XMLHttpRequest();
  const abort = () => request.abort();
  let stall = setTimeout(abort, STALL_MS);
  signal.addEventListener("abort", abort);
  request.upload.onprogress = ({ loaded }) => {
    clearTimeout(stall);
    stall = setTimeout(abort, STALL_MS);
    tell(loaded);
  };
  request.open("PUT", `/v1${path}`);
  request.responseType = "json";
  request.send(content);
  await new Promise((ended) => (request.onloadend = ended));
  clearTimeout(stall);
  signal.removeEventListener("abort", abort);
  if (request.status !== 200) throw new Refused(request.status, request.response?.detail ?? "the file did not reach the host", request.response?.hint);
}
