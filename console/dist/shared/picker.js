import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { splitNames } from "./format.js";
import { Icon } from "./icons.js";
/** Number of choices that the list shows at once. */
const MAX_CHOICES = 50;
/** Greatest height of the list, in pixels. */
const LIST_HEIGHT = 200;
/** Places the list below its field, or above it if the window ends there. It is fixed, so that the form cannot clip it. */
function place(list, field) {
    const { left, width, top, bottom } = field.getBoundingClientRect();
    const isAbove = innerHeight - bottom < LIST_HEIGHT && top > innerHeight - bottom;
    Object.assign(list.style, {
        left: `${left}px`, width: `${width}px`, maxHeight: `${LIST_HEIGHT}px`,
        top: isAbove ? "auto" : `${bottom + 2}px`, bottom: isAbove ? `${innerHeight - top + 2}px` : "auto",
    });
}
export function NamePicker({ input, label, options, initial, allowsNew }) {
    const box = useRef(null);
    const list = useRef(null);
    const [picked, setPicked] = useState(initial);
    const first = useRef(picked);
    const [search, setSearch] = useState();
    const [active, setActive] = useState(0);
    const isOpen = search !== undefined;
    const typed = splitNames(search);
    const wanted = typed.at(-1) ?? "";
    const isAllowed = (name) => allowsNew || options.includes(name);
    const matches = options.filter((name) => name !== wanted && name.includes(wanted.toLowerCase()));
    const found = [...(wanted && isAllowed(wanted) ? [wanted] : []), ...matches].filter((name) => !picked.includes(name));
    const shown = found.slice(0, MAX_CHOICES);
    const open = () => {
        setSearch(box.current.value);
        setActive(0);
    };
    const pick = (name) => {
        // A pasted list has further names before the last one. Unknown ones stay in the box, where the form reports them.
        const pasted = typed.slice(0, -1);
        setPicked([...new Set([...picked, ...pasted.filter(isAllowed), name])]);
        box.current.value = pasted.filter((name) => !isAllowed(name)).join(", ");
        setSearch(undefined);
    };
    const remove = (name) => {
        setPicked(picked.filter((other) => other !== name));
        box.current.focus();
    };
    const onKeyDown = (event) => {
        const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
        if (step && !isOpen)
            open();
        else if (step)
            setActive(Math.max(0, Math.min(shown.length - 1, active + step)));
        else if (event.key === "Enter" && isOpen && shown[active])
            pick(shown[active]);
        else if (event.key === "Escape" && isOpen)
            setSearch(undefined);
        else
            return;
        event.preventDefault();
    };
    // The form learns of a pick as it does of any other change.
    useLayoutEffect(() => {
        if (picked !== first.current)
            box.current.dispatchEvent(new Event("change", { bubbles: true }));
    }, [picked]);
    useLayoutEffect(() => {
        if (!isOpen)
            return;
        const follow = () => place(list.current, box.current.parentElement);
        follow();
        list.current.children[active]?.scrollIntoView({ block: "nearest" });
        addEventListener("scroll", follow, true);
        return () => removeEventListener("scroll", follow, true);
    });
    const listId = `${input.id}-choices`;
    return (_jsxs("div", { class: "names", children: [picked.map((name) => (_jsxs("span", { class: "tag", children: [name, _jsx("input", { type: "hidden", name: input.name, value: name }), _jsx("button", { type: "button", class: "bare", "aria-label": `Remove ${name}`, onClick: () => remove(name), children: _jsx(Icon, { of: "close" }) })] }, name))), _jsx("input", { ...input, ref: box, role: "combobox", "aria-expanded": isOpen, "aria-controls": listId, "aria-autocomplete": "list", spellcheck: false, autocapitalize: "none", "aria-activedescendant": isOpen && shown.length ? `${listId}-${active}` : undefined, placeholder: allowsNew ? "Choose, or type a new one" : "Choose or search", onClick: open, onInput: open, onKeyDown: onKeyDown, onBlur: () => setSearch(undefined) }, "search"), _jsxs("ul", { ref: list, id: listId, role: "listbox", "aria-label": label, hidden: !isOpen, tabIndex: -1, onMouseDown: (event) => event.preventDefault(), children: [isOpen && shown.map((name, at) => (_jsxs("li", { id: `${listId}-${at}`, role: "option", "aria-selected": at === active, onClick: () => pick(name), children: [name, !options.includes(name) && _jsx("small", { children: " new" })] }, name))), found.length > shown.length && _jsxs("li", { role: "option", "aria-disabled": "true", children: [found.length - shown.length, " more; type to narrow the list"] }), found.length === 0 && _jsx("li", { role: "option", "aria-disabled": "true", children: wanted ? "Nothing else matches" : allowsNew ? "Type a name" : "Nothing to choose" })] }, "list")] }));
}
