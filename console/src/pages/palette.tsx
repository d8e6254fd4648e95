// The command palette, which finds any page, object or action by a few letters. An object's menu is the palette limited to that object.
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { type Item, type Menu, creations, doable, offered, palette, startAction } from "../shared/action.js";
import { Icon, type Shape } from "../shared/icons.js";
import { go } from "../shared/place.js";
import { mayOpen, places } from "../shared/places.js";
import { type ObjectType, type Objects, all, readOnlyReason, may, hostName } from "../shared/store.js";

/** The icon, display name and page for each kind of object. */
const THINGS: { type: ObjectType; icon: Shape; named: (it: never) => [name: string, page: string] }[] = [
  { type: "host", icon: "hosts", named: (it: Objects["host"]) => [it.name, `/hosts/${it.id}`] },
  { type: "vm", icon: "vms", named: (it: Objects["vm"]) => [it.name, `/vms/${it.name}`] },
  { type: "volume", icon: "volumes", named: (it: Objects["volume"]) => [it.name, `/volumes/${it.name}`] },
  { type: "alarm", icon: "alarms", named: (it: Objects["alarm"]) => [it.summary, "/alarms"] },
  { type: "disk", icon: "hosts", named: (it: Objects["disk"]) => [`disk ${it.path} of ${hostName(it.host)}`, `/hosts/${it.host}`] },
  { type: "pool", icon: "volumes", named: (it: Objects["pool"]) => [`pool ${it.name}`, "/"] },
  { type: "network", icon: "networks", named: (it: Objects["network"]) => [`network ${it.name}`, `/networks/${it.name}`] },
  { type: "image", icon: "images", named: (it: Objects["image"]) => [`image ${it.name}`, `/images/${it.name}`] },
];

function everything(): Item[] {
  const items: Item[] = places().map(({ path, name, icon }) => ({ icon, text: name, run: () => go(path) }));
  for (const action of readOnlyReason.value ? [] : (creations() ?? []).filter((it) => it.fits?.() ?? true)) {
    if (may(action.role)) items.push({ icon: "more", text: action.label, run: () => startAction(action, undefined) });
  }
  const deeds: Item[] = [];
  for (const { type, icon, named } of THINGS) {
    for (const it of all(type)) {
      const [name, page] = named(it as never);
      if (mayOpen(page)) items.push({ icon, text: name, run: () => go(page) });
      deeds.push(...doable(offered(type, it), it, `${name}: `));
    }
  }
  return [...items, ...deeds];
}

/** Maximum number of search results shown. An object's menu is always complete. */
const SHOWN = 12;

export function Palette() {
  const open = palette.value;
  return open ? <Opened menu={open} /> : null;
}

function Opened({ menu }: { menu: "all" | Menu }) {
  const box = useRef<HTMLDialogElement>(null);
  const [words, setWords] = useState("");
  const [at, setAt] = useState(0);
  const items = useMemo(() => (menu === "all" ? everything() : menu.items), [creations()]);
  useEffect(() => box.current?.showModal(), []);
  const wanted = words.toLowerCase().split(/\s+/).filter(Boolean);
  const found = items.filter(({ text }) => wanted.every((word) => text.toLowerCase().includes(word))).slice(0, menu === "all" ? SHOWN : undefined);
  const choose = (item?: Item) => {
    palette.value = undefined;
    item?.run();
  };
  const press = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) setAt((at + step + found.length) % Math.max(1, found.length));
    else if (event.key === "Enter") choose(found[at]);
    else return;
    event.preventDefault();
  };
  const name = menu === "all" ? "Search pages and actions" : menu.name;
  return (
    <dialog ref={box} class={menu === "all" ? "palette" : "palette actions"} aria-label={name} onClose={() => (palette.value = undefined)} onClick={(event) => event.target === box.current && box.current?.close()}>
      <input role="combobox" aria-expanded="true" aria-controls="found" aria-activedescendant={`found-${at}`} aria-label={name} autofocus
        placeholder={menu === "all" ? "Search for a host, VM, volume or action" : `Actions for ${menu.name}`} value={words} onKeyDown={press}
        onInput={(event) => (setWords(event.currentTarget.value), setAt(0))} />
      <ul id="found" role="listbox" aria-label="Found">
        {found.map((item, index) => (
          <li key={item.text} id={`found-${index}`} role="option" class={item.isDangerous ? "risky" : ""} aria-selected={index === at} onClick={() => choose(item)} onMouseMove={() => setAt(index)}>
            {menu === "all" && <Icon of={item.icon} />}
            {item.text}
          </li>
        ))}
        {found.length === 0 && <li class="dim" role="option" aria-selected="false">Nothing matches.</li>}
      </ul>
    </dialog>
  );
}
