// The layout that the pages of all objects share: a head with the state and the actions, then whatever needs attention, then tabs.
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { type Action, offered, startAction } from "../shared/action.js";
import { alarms, isMuted, pageOf } from "../shared/alarms.js";
import { Icon } from "../shared/icons.js";
import { Facts, Tabs } from "../shared/parts.js";
import { param, place } from "../shared/place.js";
import { places, sectionOf } from "../shared/places.js";
import { type ObjectType, type Objects, readOnlyReason } from "../shared/store.js";
import { AlarmList } from "./alarm.js";

const MENUS = ["Power", "Protect", "Edit", "More"] as const;

const menuOf = <T,>({ menu, part }: Action<T>) => menu ?? (part === "snapshots" || part === "backups" ? "Protect" : "More");

/** Returns the attributes that disable a button while nothing can be changed. */
export const unlessReadOnly = () => ({ disabled: !!readOnlyReason.value, title: readOnlyReason.value && `Unavailable: ${readOnlyReason.value}` });

/** A button that opens a list of actions. The dangerous ones come last, below a line. */
export function Menu<T>({ label, of, it }: { label: string; of: Action<T>[]; it: T }) {
  const [isOpen, setOpen] = useState(false);
  const box = useRef<HTMLDivElement>(null);
  const opener = useRef<HTMLButtonElement>(null);
  const items = () => [...(box.current?.querySelectorAll<HTMLElement>("[role=menuitem]") ?? [])];

  useEffect(() => {
    if (!isOpen) return;
    items()[0]?.focus();

    const closeIfOutside = ({ target }: Event) => box.current?.contains(target as Node) || setOpen(false);
    const kinds = ["pointerdown", "focusin"];
    kinds.forEach((kind) => addEventListener(kind, closeIfOutside));
    return () => kinds.forEach((kind) => removeEventListener(kind, closeIfOutside));
  }, [isOpen]);

  // A dialog returns the focus to where it was, so the focus must leave the list before an action starts.
  const close = () => {
    opener.current?.focus();
    setOpen(false);
  };
  const press = (event: KeyboardEvent) => {
    const at = items().indexOf(event.target as HTMLElement);
    const next = { ArrowDown: (at + 1) % of.length, ArrowUp: Math.max(at, 0) - 1, Home: 0, End: -1 }[event.key];
    if (event.key === "Escape") close();
    else if (next === undefined) return;
    else if (isOpen) items().at(next)?.focus();
    else setOpen(true);
    event.preventDefault();
  };

  const item = (action: Action<T>) => (
    <button key={action.label} role="menuitem" tabIndex={-1} class={action.isDangerous ? "risky" : ""} {...unlessReadOnly()} onClick={() => (close(), startAction(action, it))}>
      {action.label}
    </button>
  );
  const harmless = of.filter((action) => !action.isDangerous);
  const dangerous = of.filter((action) => action.isDangerous);
  return (
    <div ref={box} class="menu" onKeyDown={press}>
      <button ref={opener} aria-haspopup="menu" aria-expanded={isOpen} {...unlessReadOnly()} onClick={() => setOpen(!isOpen)}>{label}<Icon of="unfold" /></button>
      {isOpen && (
        <div role="menu" aria-label={label}>
          {harmless.map(item)}
          {harmless.length > 0 && dangerous.length > 0 && <hr />}
          {dangerous.map(item)}
        </div>
      )}
    </div>
  );
}

/** The main action as a button, and all others in menus. */
function HeadActions<T>({ of, it }: { of: Action<T>[]; it: T }) {
  const main = of.find((action) => action.isMain);
  return (
    <div class="buttons">
      {main && <button key={main.label} class="main" {...unlessReadOnly()} onClick={() => startAction(main, it)}>{main.label}</button>}
      {MENUS.map((label) => {
        const actions = of.filter((action) => action !== main && menuOf(action) === label);
        return actions.length > 0 && <Menu key={label} label={label} of={actions} it={it} />;
      })}
    </div>
  );
}

/** Lists the alarms that belong to the given pages, each below its cause. */
function Alarms({ pages }: { pages: string[] }) {
  const own = alarms.value.filter((alarm) => !isMuted(alarm) && pages.includes(pageOf(alarm.subject)));
  const causes = alarms.value.filter((cause) => cause.id && !own.includes(cause) && own.some((alarm) => alarm.caused_by === cause.id));
  const shown = [...causes, ...own];

  // The list hides an effect without its cause, and a role on a tag may not see the cause.
  const isCauseShown = (id?: number | null) => shown.some((cause) => cause.id === id && !cause.caused_by);
  return shown.length > 0 && <AlarmList of={shown.map((alarm) => (isCauseShown(alarm.caused_by) ? alarm : { ...alarm, caused_by: undefined }))} />;
}

interface Props<N extends ObjectType> {
  type: N;
  it: Objects[N];
  name: string;
  state: ComponentChildren;
  /** The pages whose alarms concern the object. Defaults to this page. */
  alarmsOf?: string[];
  /** Notices about what needs attention without being an alarm. */
  notices?: ComponentChildren;
  /** The content of each tab, by its name in the URL. The first is the default, and `false` omits a tab. Only the open tab is mounted. */
  tabs: Record<string, ComponentChildren>;
}

export function ObjectPage<N extends ObjectType>({ type, it, name, state, alarmsOf, notices, tabs }: Props<N>) {
  const { path } = place.value;
  const list = places().find((list) => sectionOf(list.path) === sectionOf(path));
  const names = Object.keys(tabs).filter((tab) => tabs[tab]);
  const current = names.includes(param("tab")) ? param("tab") : names[0]!;
  return (
    <div key={path} class="object">
      <header class="page one">
        {list && <a class="dim" href={list.path}>{list.name} /</a>}
        <h1>{name}</h1>
        {state}
        <HeadActions of={offered(type, it)} it={it} />
      </header>
      <Alarms pages={alarmsOf ?? [path]} />
      {notices}
      <Tabs page={path} label={`Parts of ${name}`} tabs={names} current={current} titles={{ vms: "VMs" }} />
      <div key={current}>{tabs[current]}</div>
    </div>
  );
}

/** A line that asks for attention. `action` is the way to settle it. */
export const Notice = ({ tone = "warning", action, children }: { tone?: "info" | "warning" | "critical"; action?: ComponentChildren; children: ComponentChildren }) => (
  <div class={`notice ${tone}`}>
    <Icon of={tone} />
    <div>{children}</div>
    {action}
  </div>
);

/** A group of facts with a heading. */
export const Card = ({ title, tools, of }: { title: string; tools?: ComponentChildren; of: [string, ComponentChildren][] }) => (
  <section class="card">
    <header><h2>{title}</h2>{tools}</header>
    <Facts of={of} />
  </section>
);
