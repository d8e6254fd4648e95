// The connection to the files in a backup. shell/api/src/backup_files.rs defines the protocol.

export interface Entry {
  name: string;
  kind: "file" | "folder" | "link" | "special";
  size: number;
  modified_ms: number;
  link: string | null;
}

/** The replies to one request. */
export interface Replies {
  filesystems: { device: string; format: string; disk?: string | null }[];
  mounts: { path: string; device: string; disk: string | null }[];
  /** The listed path itself, and then its entries. */
  entries: Entry[];
  unreadable: { path: string; reason: string }[];
  data: BlobPart[];
  failure?: string;
}

const NEWLINE = 10;

/** An open backup. The host keeps it open until the socket closes. */
export class Session {
  private socket: WebSocket;
  private queue: Promise<unknown>;
  private received: Uint8Array<ArrayBuffer>[] = [];
  private wake = () => {};
  private ending = "The backup could not be opened. The host may have too many open ones; `holdfast backup files` shows the reason.";

  constructor(path: string) {
    this.socket = new WebSocket(`${location.origin.replace("http", "ws")}/v1${path}/files`);
    this.socket.binaryType = "arraybuffer";
    this.socket.onmessage = ({ data }) => (this.received.push(new Uint8Array(data)), this.wake());
    this.socket.onopen = () => ((this.ending = "The backup was closed. Reload the page to open it again."), this.wake());
    this.socket.onclose = () => this.wake();
    this.queue = this.news();
  }

  close() {
    this.socket.close();
  }

  /** Sends a request after all earlier ones have ended. */
  ask(request: object): Promise<Replies> {
    const replies = this.queue.then(() => this.exchange(request));
    this.queue = replies;
    return replies;
  }

  private news() {
    return new Promise<void>((resolve) => (this.wake = resolve));
  }

  private async exchange(request: object) {
    const all: Replies = { filesystems: [], mounts: [], entries: [], unreadable: [], data: [] };
    if (this.socket.readyState === WebSocket.OPEN) this.socket.send(`${JSON.stringify(request)}\n`);
    try {
      for (;;) {
        const it = JSON.parse(await this.line());
        if (it.reply === "done" || it.reply === "failed") return { ...all, failure: it.message };
        if (it.reply === "filesystem") all.filesystems.push(it);
        if (it.reply === "mounted") all.mounts.push(it);
        if (it.reply === "hole") all.data.push(new Uint8Array(it.length));
        if (it.reply === "entry") all.entries.push(it);
        if (it.reply === "unreadable") all.unreadable.push(it);
        for (let left = it.bytes ?? 0; left > 0; ) {
          const piece = await this.take(() => left);
          all.data.push(piece);
          left -= piece.length;
        }
      }
    } catch {
      return { ...all, failure: this.ending };
    }
  }

  private async line() {
    const decoder = new TextDecoder();
    let text = "";
    while (!text.endsWith("\n")) text += decoder.decode(await this.take((next) => next.indexOf(NEWLINE) + 1 || next.length), { stream: true });
    return text;
  }

  /** Removes bytes from the next message, up to the count that `most` chooses. */
  private async take(most: (next: Uint8Array) => number) {
    while (!this.received.length) {
      if (this.socket.readyState === WebSocket.CLOSED) throw new Error(this.ending);
      await this.news();
    }
    const next = this.received.shift()!;
    const count = most(next);
    if (count < next.length) this.received.unshift(next.subarray(count));
    return next.subarray(0, count);
  }
}
