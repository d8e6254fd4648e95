// The frame around every page: navigation, cluster health and running tasks.
import { effect } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { Buttons, notifyFinishedTasks, palette } from "../shared/action.js";
import { isShutDown, urgentAlarms } from "../shared/alarms.js";
import { Dialog, Notes } from "../shared/dialog.js";
import { count, now, span } from "../shared/format.js";
import { Icon } from "../shared/icons.js";
import { isIncomplete } from "../shared/lazy.js";
import { logOut } from "../shared/login.js";
import { Text } from "../shared/parts.js";
import { place } from "../shared/place.js";
import { places, sectionOf } from "../shared/places.js";
import { ownRoles } from "../shared/rights.js";
import { type Transfer, all, cluster, transfers, readOnlyReason, lastMessageAt, link, me, hostName } from "../shared/store.js";
import type { Task } from "../shared/types.js";
import { Palette } from "./palette.js";

export function Frame({ children }: { children: ComponentChildren }) {
  useEffect(() => {
    addEventListener("keydown", shortcut);
    return () => removeEventListener("keydown", shortcut);
  }, []);
  return (
    <div class={link.value === "live" ? "frame" : "frame stale"}>
      <nav aria-label="Pages">
        <a class="brand" href="/">
          <b>Holdfast</b> <span>{cluster.value?.name}</span>
        </a>
        {places().map(({ path, name, icon }) => (
          <a key={path} href={path} aria-current={isHere(path) ? "page" : undefined}>
            <Icon of={icon} />
            <span>{name}</span>
            <Count of={path} />
          </a>
        ))}
        <button class="bare search" title="Go to…" onClick={() => (palette.value = "all")}>
          <Icon of="search" />
          <span>Go to…</span>
          <kbd>Ctrl K</kbd>
        </button>
        <CurrentUser />
      </nav>
      <main>
        <Banner />
        {isShutDown() && sectionOf(place.value.path) !== "" && <p class="banner" role="status">The cluster shuts down, or waits for its hosts. No VM starts meanwhile.</p>}
        {isIncomplete.value && <p class="banner" role="alert">The host did not send all pages and forms. Reload the console when the host answers.</p>}
        {children}
      </main>
      <Running />
      <Notes />
      <Palette />
      <Dialog />
    </div>
  );
}

const isHere = (path: string) => sectionOf(place.value.path) === sectionOf(path);

function shortcut(event: KeyboardEvent) {
  const isTyping = (event.target as Element).matches?.("input, textarea, select");
  if (document.querySelector("dialog")) return;
  if ((event.ctrlKey || event.metaKey) && event.key === "k") palette.value = "all";
  else if (event.key !== "/" || isTyping) return;
  else {
    const search = document.querySelector<HTMLInputElement>("input[type=search]");
    if (search) search.focus();
    else palette.value = "all";
  }
  event.preventDefault();
}

function Count({ of }: { of: string }) {
  const running = () => all("task").filter((task) => task.state === "running").length;
  const counts: Record<string, () => number> = {
    "/hosts": () => all("host").length, "/vms": () => all("vm").length, "/volumes": () => all("volume").length,
    "/alarms": () => urgentAlarms.value.length, "/tasks": running,
  };
  const number = counts[of]?.();
  const gravest = of === "/alarms" ? urgentAlarms.value[0]?.severity : "";
  return number ? <small class={`count ${gravest}`}>{number}</small> : null;
}

function CurrentUser() {
  const { actor = "", session_user, until_ms } = me.value ?? {};
  const left = until_ms ? until_ms - now.value : Infinity;
  return (
    <p class="visitor">
      <a href="/settings?tab=account" title="Your account">{session_user ?? actor}</a> <small>{ownRoles()}</small>
      <button class="bare" onClick={() => logOut("/")}>Log out</button>
      {left < 600_000 && <small class="soon">session expires in {span(left)}</small>}
    </p>
  );
}

/** Warns that the data on the page may be out of date. */
function Banner() {
  if (link.value === "lost") {
    const age = lastMessageAt.value ? ` for ${span(now.value - lastMessageAt.value)}` : "";
    return (
      <p class="banner" role="alert">
        <Icon of="unknown" />
        <span>
          <b>{hostName(cluster.value?.answered_by)} has not answered{age}.</b> This page may be out of date. You can log in to the console of any other host.
        </span>
      </p>
    );
  }
  const { control_quorum = true, map_age_ms } = cluster.value ?? {};
  if (control_quorum && me.value?.is_read_only) {
    return (
      <p class="banner" role="status">
        <Icon of="info" />
        <span><b>This session is read-only,</b> because the cluster had no majority when you logged in. It has one now.</span>
        <button onClick={() => logOut(location.pathname + location.search)}>Log in again</button>
      </p>
    );
  }
  return control_quorum ? null : (
    <p class="banner critical" role="alert">
      <Icon of="critical" />
      <span>
        <b>The control plane has no majority{map_age_ms ? ` (for ${span(map_age_ms)})` : ""}.</b> Changes are blocked. Reads and writes continue where enough copies answer.
      </span>
    </p>
  );
}

export const Progress = ({ of }: { of: Task | Transfer }) => {
  const { done_bytes = 0, total_bytes = 0, remaining_seconds } = of.progress ?? {};
  const share = total_bytes ? done_bytes / total_bytes : undefined;
  // A task's host estimates its time. Only this tab knows an upload.
  const uploadLeft = () => (share && share > 0.02 ? ((now.value - of.started_ms) * (1 - share)) / share : 0);
  const left = "cancel" in of ? uploadLeft() : (remaining_seconds ?? 0) * 1000;
  return (
    <span class="progress">
      <progress max={1} value={share} aria-label={of.description} />
      {share !== undefined && `${Math.floor(share * 100)} %`} {left > 5000 && <small>{span(left)} left</small>}
    </span>
  );
};

/** Lists the running tasks, on every page. */
function Running() {
  const running = all("task").filter((task) => task.state === "running");
  const uploads = Object.entries(transfers.value);
  if (!running.length && !uploads.length) return null;
  const row = (task: Task) => (
    <li key={task.id}>
      <Progress of={task} />
      <span class="what"><Text of={task.description} /></span>
      <small>{task.actor ?? "the cluster"}</small>
      <Buttons of="task" it={task} />
    </li>
  );
  return (
    <aside class="running" aria-label="Running tasks">
      <ul>
        {uploads.map(([id, upload]) => (
          <li key={id}>
            <Progress of={upload} />
            <span class="what">{upload.description}</span>
            <small>keep this tab open</small>
            <span class="buttons"><button onClick={upload.cancel}>Cancel</button></span>
          </li>
        ))}
      </ul>
      {running.length <= 1 ? (
        <ul>{running.map(row)}</ul>
      ) : (
        <details>
          <summary>{count(running.length, "task")} under way</summary>
          <ul>{running.map(row)}</ul>
        </details>
      )}
    </aside>
  );
}

let before = new Map<number, Task>();
effect(() => {
  notifyFinishedTasks(before, me.value?.actor ?? "");
  before = new Map(all("task").map((task) => [task.id, task]));
});

effect(() => {
  const { name = "" } = cluster.value ?? {};
  const here = places().find(({ path }) => isHere(path))?.name ?? "";
  const news = readOnlyReason.value ? "? " : urgentAlarms.value.length ? `(${urgentAlarms.value.length}) ` : "";
  document.title = link.value === "logged-out" ? "Log in – Holdfast" : `${news}${here} – ${name || "Holdfast"}`;
});
