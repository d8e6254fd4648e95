import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { useEffect, useRef, useState } from "preact/hooks";
import { offered, startAction } from "../shared/action.js";
import { alarms, isMuted, pageOf } from "../shared/alarms.js";
import { Icon } from "../shared/icons.js";
import { Facts, Tabs } from "../shared/parts.js";
import { param, place } from "../shared/place.js";
import { places, sectionOf } from "../shared/places.js";
import { readOnlyReason } from "../shared/store.js";
import { AlarmList } from "./alarm.js";
const MENUS = ["Power", "Protect", "Edit", "More"];
const menuOf = ({ menu, part }) => menu ?? (part === "snapshots" || part === "backups" ? "Protect" : "More");
/** Returns the attributes that disable a button while nothing can be changed. */
export const unlessReadOnly = () => ({ disabled: !!readOnlyReason.value, title: readOnlyReason.value && `Unavailable: ${readOnlyReason.value}` });
/** A button that opens a list of actions. The dangerous ones come last, below a line. */
export function Menu({ label, of, it }) {
    const [isOpen, setOpen] = useState(false);
    const box = useRef(null);
    const opener = useRef(null);
    const items = () => [...(box.current?.querySelectorAll("[role=menuitem]") ?? [])];
    useEffect(() => {
        if (!isOpen)
            return;
        items()[0]?.focus();
        const closeIfOutside = ({ target }) => box.current?.contains(target) || setOpen(false);
        const kinds = ["pointerdown", "focusin"];
        kinds.forEach((kind) => addEventListener(kind, closeIfOutside));
        return () => kinds.forEach((kind) => removeEventListener(kind, closeIfOutside));
    }, [isOpen]);
    // A dialog returns the focus to where it was, so the focus must leave the list before an action starts.
    const close = () => {
        opener.current?.focus();
        setOpen(false);
    };
    const press = (event) => {
        const at = items().indexOf(event.target);
        const next = { ArrowDown: (at + 1) % of.length, ArrowUp: Math.max(at, 0) - 1, Home: 0, End: -1 }[event.key];
        if (event.key === "Escape")
            close();
        else if (next === undefined)
            return;
        else if (isOpen)
            items().at(next)?.focus();
        else
            setOpen(true);
        event.preventDefault();
    };
    const item = (action) => (_jsx("button", { role: "menuitem", tabIndex: -1, class: action.isDangerous ? "risky" : "", ...unlessReadOnly(), onClick: () => (close(), startAction(action, it)), children: action.label }, action.label));
    const harmless = of.filter((action) => !action.isDangerous);
    const dangerous = of.filter((action) => action.isDangerous);
    return (_jsxs("div", { ref: box, class: "menu", onKeyDown: press, children: [_jsxs("button", { ref: opener, "aria-haspopup": "menu", "aria-expanded": isOpen, ...unlessReadOnly(), onClick: () => setOpen(!isOpen), children: [label, _jsx(Icon, { of: "unfold" })] }), isOpen && (_jsxs("div", { role: "menu", "aria-label": label, children: [harmless.map(item), harmless.length > 0 && dangerous.length > 0 && _jsx("hr", {}), dangerous.map(item)] }))] }));
}
/** The main action as a button, and all others in menus. */
function HeadActions({ of, it }) {
    const main = of.find((action) => action.isMain);
    return (_jsxs("div", { class: "buttons", children: [main && _jsx("button", { class: "main", ...unlessReadOnly(), onClick: () => startAction(main, it), children: main.label }, main.label), MENUS.map((label) => {
                const actions = of.filter((action) => action !== main && menuOf(action) === label);
                return actions.length > 0 && _jsx(Menu, { label: label, of: actions, it: it }, label);
            })] }));
}
/** Lists the alarms that belong to the given pages, each below its cause. */
function Alarms({ pages }) {
    const own = alarms.value.filter((alarm) => !isMuted(alarm) && pages.includes(pageOf(alarm.subject)));
    const causes = alarms.value.filter((cause) => cause.id && !own.includes(cause) && own.some((alarm) => alarm.caused_by === cause.id));
    const shown = [...causes, ...own];
    // The list hides an effect without its cause, and a role on a tag may not see the cause.
    const isCauseShown = (id) => shown.some((cause) => cause.id === id && !cause.caused_by);
    return shown.length > 0 && _jsx(AlarmList, { of: shown.map((alarm) => (isCauseShown(alarm.caused_by) ? alarm : { ...alarm, caused_by: undefined })) });
}
export function ObjectPage({ type, it, name, state, alarmsOf, notices, tabs }) {
    const { path } = place.value;
    const list = places().find((list) => sectionOf(list.path) === sectionOf(path));
    const names = Object.keys(tabs).filter((tab) => tabs[tab]);
    const current = names.includes(param("tab")) ? param("tab") : names[0];
    return (_jsxs("div", { class: "object", children: [_jsxs("header", { class: "page one", children: [list && _jsxs("a", { class: "dim", href: list.path, children: [list.name, " /"] }), _jsx("h1", { children: name }), state, _jsx(HeadActions, { of: offered(type, it), it: it })] }), _jsx(Alarms, { pages: alarmsOf ?? [path] }), notices, _jsx(Tabs, { page: path, label: `Parts of ${name}`, tabs: names, current: current, titles: { vms: "VMs" } }), _jsx("div", { children: tabs[current] }, current)] }, path));
}
/** A line that asks for attention. `action` is the way to settle it. */
export const Notice = ({ tone = "warning", action, children }) => (_jsxs("div", { class: `notice ${tone}`, children: [_jsx(Icon, { of: tone }), _jsx("div", { children: children }), action] }));
/** A group of facts with a heading. */
export const Card = ({ title, tools, of }) => (_jsxs("section", { class: "card", children: [_jsxs("header", { children: [_jsx("h2", { children: title }), tools] }), _jsx(Facts, { of: of })] }));
