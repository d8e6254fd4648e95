// Loads the backups page at its first use, which keeps the first view small.
import { signal } from "@preact/signals";
import type { FunctionComponent } from "preact";

const page = signal<FunctionComponent | undefined>(undefined);
const Failed = () => <p class="wrong" role="alert">The host did not send this page. Reload the console.</p>;

export function Backups() {
  const Page = page.value;
  if (Page) return <Page />;
  import("./backups.js").then((loaded) => (page.value = loaded.Backups), () => (page.value = Failed));
  return <p class="dim">Loading…</p>;
}
