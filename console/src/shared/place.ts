// Routing. The URL holds all page state, so links, reloads and the back button show the same view.
import { signal } from "@preact/signals";

const read = () => ({ path: decodeURI(location.pathname), query: new URLSearchParams(location.search) });

export const place = signal(read());
addEventListener("popstate", () => (place.value = read()));

export function go(to: string) {
  history.pushState(null, "", to);
  place.value = read();
  scrollTo(0, 0);
}

export const param = (name: string) => place.value.query.get(name) ?? "";

/** Sets a query parameter without adding a history entry. */
export function setParam(name: string, value: string) {
  const query = new URLSearchParams(location.search);
  if (value) query.set(name, value);
  else query.delete(name);
  const text = query.toString();
  history.replaceState(null, "", location.pathname + (text && `?${text}`));
  place.value = read();
}

// Intercept only plain clicks, so that links still open in another tab.
document.addEventListener("click", (event) => {
  const link = (event.target as Element).closest?.("a");
  const isPlain = event.button === 0 && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey;
  if (!link || !isPlain || link.target || link.origin !== location.origin || link.pathname.startsWith("/docs/")) return;
  event.preventDefault();
  go(link.pathname + link.search);
});
