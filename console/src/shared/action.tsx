// The type of an action, and the buttons and menus that offer actions. The actions themselves are in `actions/`.
import { signal } from "@preact/signals";
import { type Path, callApi, identity } from "./api.js";
import { type Question, showError, note, openDialog, warn } from "./dialog.js";
import { count } from "./format.js";
import { Icon, type Shape } from "./icons.js";
import { Text, outcome } from "./parts.js";
import { type Needs, permits } from "./rights.js";
import { type ObjectType, type Objects, all, readOnlyReason } from "./store.js";
import type { ActOnVms, Task, Vm } from "./types.js";

export interface Action<T> extends Needs<T> {
  label: string;
  /** Returns true if the action applies to the object in its current state. */
  fits?: (it: T) => boolean;
  isDangerous?: boolean;
  /** The section of the object's page that has a button for the action. */
  part?: string;
  /** True for an action that may be the one button in the head of the object's page. The first that is offered wins. */
  isMain?: boolean;
  /** The menu in the head of the object's page. Defaults to "Protect" for snapshots and backups, and otherwise to "More". */
  menu?: "Power" | "Protect" | "Edit";
  /** Starts an action that needs input or confirmation. */
  run?: (it: T) => void;
  /** Builds the request of an action that needs no input. These actions can also run in bulk. */
  order?: (it: T) => Order;
  /** Returns the warnings in the answer to `order`. They replace its notification. */
  warnings?: (answer: never) => string[];
  /** True if the action keeps disks busy, and so must not run in bulk. */
  isHeavy?: boolean;
  /** The name under which the API applies the action to several VMs at once. */
  bulk?: ActOnVms["action"];
}

/** An API request, with the notification to show when it succeeds. */
type Order = [method: "POST" | "PUT" | "PATCH" | "DELETE", path: Path, said: string, body?: object];

export function startAction<T>({ run, order, warnings }: Action<T>, it: T) {
  if (!order) return run?.(it);
  const [method, path, said, body] = order(it);
  const report = (answer: never) => {
    const found = warnings?.(answer) ?? [];
    if (found.length) warn(found);
    else note(said);
  };
  void callApi<never>(method, path, body).then(report, showError);
}

/** An action that needs no object. `type` names the group of buttons that offers it. */
export type Creation = Action<void> & { type: string };

/** All actions. The entry point loads them after the first view. */
export const registry = signal<{ actions: { [N in ObjectType]?: Action<Objects[N]>[] }; creations: Creation[] } | undefined>(undefined);
const actionsOn = <N extends ObjectType>(type: N) => (registry.value?.actions[type] ?? []) as Action<Objects[N]>[];
export const creations = () => registry.value?.creations;

const applies = <T,>(action: Action<T>, it: T) => permits(action, it) && (action.fits?.(it) ?? true);
const allowed = <T,>(them: Action<T>[], it: T) => them.filter((action) => applies(action, it));

/** Returns the actions that apply to the object and that the user's role allows. */
export const offered = <N extends ObjectType>(type: N, it: Objects[N]) => allowed(actionsOn(type), it);

export interface Menu {
  name: string;
  items: Item[];
}
/** The palette's scope: everything or one object. Undefined while it is closed. */
export const palette = signal<"all" | Menu | undefined>(undefined);

export interface Item {
  icon: Shape;
  text: string;
  isDangerous?: boolean;
  run: () => void;
}

export const doable = <T,>(allowed: Action<T>[], it: T, name: string): Item[] =>
  readOnlyReason.value ? [] : allowed.map((action) => ({ icon: "more", text: name + action.label, isDangerous: action.isDangerous, run: () => startAction(action, it) }));

/** Opens the palette with only the given actions on one object. The dangerous ones come last. */
function openMenu<T>(allowed: Action<T>[], it: T, name: string) {
  const items = doable(allowed, it, "").sort((a, b) => Number(!!a.isDangerous) - Number(!!b.isDangerous));
  palette.value = { name, items };
}

export const Button = ({ label, isDangerous, run }: { label: string; isDangerous?: boolean; run: () => void }) => (
  <button class={isDangerous ? "risky" : ""} disabled={!!readOnlyReason.value} title={readOnlyReason.value && `Unavailable: ${readOnlyReason.value}`} onClick={run}>
    {label}
  </button>
);

const MenuButton = <T,>({ of, it, name }: { of: Action<T>[]; it: T; name: string }) =>
  of.length > 0 && (
    <button class="bare" aria-label={`Actions for ${name}`} onClick={() => openMenu(of, it, name)}>
      <Icon of="more" />
    </button>
  );

/** Number of buttons that fit into a table row. */
const ROW_BUTTONS = 3;

/** Buttons for the allowed ones of the given actions. With a `name`, a menu offers them all where they do not fit. */
export function ActionButtons<T>({ of, it, name }: { of: Action<T>[]; it: T; name?: string }) {
  const offers = allowed(of, it);
  const isCrowded = name !== undefined && offers.length > ROW_BUTTONS;
  return (
    <>
      <span class={name ? "buttons wide" : "buttons"}>
        {(isCrowded ? offers.slice(0, ROW_BUTTONS - 1).filter((action) => !action.isDangerous) : offers).map((action) => <Button key={action.label} {...action} run={() => startAction(action, it)} />)}
        {isCrowded && <MenuButton of={offers} it={it} name={name} />}
      </span>
      {name && <span class="narrow"><MenuButton of={offers} it={it} name={name} /></span>}
    </>
  );
}

export const Buttons = <N extends ObjectType>({ of, it, part }: { of: N; it: Objects[N]; part?: string }) => (
  <ActionButtons of={offered(of, it).filter((action) => action.part === part)} it={it} />
);

/** Action menu for a table row, which has no space for buttons. */
export const ActionMenu = <N extends ObjectType>({ of, it, name }: { of: N; it: Objects[N]; name: string }) => (
  <MenuButton of={offered(of, it)} it={it} name={name} />
);

const NAMED = 20;
const listed = (names: string[]) => names.slice(0, NAMED).join(", ") + (names.length > NAMED ? ` and ${names.length - NAMED} more` : "");

/** Builds a dialog that applies an action to each object in turn. A failure is reported and does not stop the rest. */
const bulkDialog = <T,>(action: Action<T>, them: T[], name: (it: T) => string): Question => ({
  title: `${action.label}: ${them.length}?`, about: listed(them.map(name)), verb: action.label,
  act: async (_, isOpen) => {
    const wrong: string[] = [];
    for (const [at, it] of them.entries()) {
      if (!isOpen()) return note(`${action.label}: cancelled after ${at} of ${them.length}`, "critical");
      const [method, path, , body] = action.order!(it);
      await callApi(method, path, body).catch(({ message }: Error) => wrong.push(`${name(it)}: ${message}`));
    }
    if (wrong.length) note(<Text of={`${action.label}: ${wrong.length} of ${them.length} failed. ${wrong.slice(0, 3).join("; ")}`} />, "critical");
    else return `${action.label}: all ${them.length}`;
  },
});

/** Buttons that apply an action to all listed objects. */
export const BulkActions = <N extends ObjectType>({ of, them, name }: { of: N; them: Objects[N][]; name: (it: Objects[N]) => string }) => (
  <>
    {actionsOn(of).map((action) => {
      const fitting = action.order && !action.isHeavy ? them.filter((it) => applies(action, it)) : [];
      const label = `${action.label}: all ${fitting.length}`;
      return fitting.length > 1 && <Button key={action.label} label={label} run={() => openDialog(bulkDialog(action, fitting, name))} />;
    })}
  </>
);

/** An answer that may warn of the restarts which its request leaves without a host. */
export type Warned<T> = T & { warnings?: string[] };

/** Returns the warnings of a start or a restart, after the reason why the VM waits or a request was cancelled or skipped. */
export const obstacles = ({ name, state, reason, starts_on, warnings = [] }: Warned<Vm>, action: Action<Vm>["bulk"] = "start") => {
  const isHindered = action === "start" ? starts_on == null : action === "restart" && state !== "restarting";
  return reason && isHindered ? [`${name}: ${reason}.`, ...warnings] : warnings;
};

/** Buttons that apply an action to those of the selected VMs that it fits. The server gets them all in one request. */
export const SelectedVms = ({ them }: { them: Vm[] }) => (
  <>
    <small>{them.length} selected</small>
    {actionsOn("vm").filter(({ bulk }) => bulk).map((action) => {
      const { label, bulk, isDangerous } = action;
      const verb = label.replace("…", "");
      const fitting = them.filter((vm) => applies(action, vm));
      const names = fitting.map((vm) => vm.name);
      const vms = count(names.length, "VM");
      const run = () =>
        openDialog({
          title: `${verb} ${vms}?`, about: listed(names), verb,
          request: () => ["POST", "/vm-actions", { action: bulk, names: fitting.map(identity) }],
          done: ({ items, warnings = [] }: Warned<{ items: Vm[] }>) => {
            const found = [...warnings, ...items.flatMap((vm) => obstacles(vm, bulk))];
            return found.length ? warn(found) : `The cluster will ${verb.toLowerCase()} ${vms}`;
          },
        });
      return names.length > 0 && <Button key={label} label={`${verb} ${names.length}…`} isDangerous={isDangerous} run={run} />;
    })}
  </>
);

/** Returns the allowed actions of a group that needs no object. */
export const offeredCreations = (of: string) => allowed(creations()?.filter((action) => action.type === of) ?? [], undefined);

export const Creations = ({ of }: { of: string }) => (
  <>
    {offeredCreations(of).map((action) => (
      <Button key={action.label} {...action} run={() => startAction(action, undefined)} />
    ))}
  </>
);

/** Shows a notification for each of this user's tasks that has just finished. */
export function notifyFinishedTasks(before: Map<number, Task>, who: string) {
  for (const task of all("task")) {
    if (before.get(task.id)?.state !== "running" || task.actor !== who) continue;
    // The page of an import shows the result itself.
    if (location.pathname === `/imports/${task.id}`) continue;
    if (task.state === "done") note(<>Done: <Text of={task.description} />{outcome(task) && ` – ${outcome(task)}`}</>);
    if (task.cancelled) note(<>Cancelled: <Text of={task.description} /></>);
    else if (task.state === "failed") note(<>Failed: <Text of={`${task.description}: ${task.error}`} /></>, "critical");
  }
}
