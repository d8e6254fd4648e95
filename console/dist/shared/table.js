import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { useEffect, useRef, useState } from "preact/hooks";
import { Icon } from "./icons.js";
import { param, setParam } from "./place.js";
const key = (title) => title.toLowerCase().replaceAll(" ", "-");
const collator = new Intl.Collator("en", { numeric: true });
function compare(a, b) {
    if (typeof a === "number" && typeof b === "number")
        return a - b;
    return collator.compare(String(a), String(b));
}
/** Returns the names of the groups whose rows are hidden. */
const foldedGroups = () => param("fold").split(",").filter(Boolean);
function toggleFold({ name, isFolded }) {
    const others = foldedGroups().filter((other) => other !== name);
    setParam("fold", (isFolded ? others : [...others, name]).join());
}
/** Returns the rows below the headings of their groups. The rows of a group keep their order. */
function groupedLines(rows, { of, rest }) {
    const folded = foldedGroups();
    const groups = new Map();
    for (const row of rows) {
        const names = of(row);
        for (const name of names.length ? names : [rest]) {
            if (!groups.has(name))
                groups.set(name, { name, rows: [], isFolded: folded.includes(name) });
            groups.get(name).rows.push(row);
        }
    }
    const sorted = [...groups.values()].sort((a, b) => Number(a.name === rest) - Number(b.name === rest) || compare(a.name, b.name));
    return sorted.flatMap((group) => [{ heading: group }, ...(group.isFolded ? [] : group.rows.map((row) => ({ row, group })))]);
}
export function Table(props) {
    const { rows, id, identity = id, title, sort = "" } = props;
    const columns = props.columns.filter((column) => !column.rare || rows.some((it) => column.by(it)));
    const by = (title && param("sort")) || sort;
    const [words, picked] = title ? [param("q").toLowerCase().split(/\s+/).filter(Boolean), param("is")] : [[], ""];
    const facet = columns.find((column) => column.pick);
    const has = (it) => {
        // Do not search numbers: byte counts and timestamps would match almost any digits.
        const values = words.length ? columns.flatMap((column) => [column.by(it), ...(column.keywords?.(it) ?? [])]) : [];
        const texts = values.filter((value) => typeof value === "string").map((text) => text.toLowerCase());
        // A word like `tag:prod` must match in full, or an action on the result would also hit `tag:production`.
        return words.every((word) => texts.some((text) => (/^(tag|backup|changes):/.test(text) ? text === word : text.includes(word))));
    };
    const found = rows.filter(has);
    const shown = picked && facet ? found.filter((it) => facet.by(it) === picked) : found;
    const sorter = columns.find((column) => key(column.title) === by.replace(/^-/, ""));
    const order = by.startsWith("-") ? -1 : 1;
    if (sorter)
        shown.sort((a, b) => order * compare(sorter.by(a), sorter.by(b)) || compare(id(a), id(b)));
    const grouping = props.groupings?.find((it) => key(it.title) === param("group"));
    const lines = grouping ? groupedLines(shown, grouping) : shown.map((row) => ({ row }));
    const [ticked, setTicked] = useState(new Set());
    const chosen = shown.filter((it) => ticked.has(identity(it)));
    const toggle = (them) => setTicked((old) => {
        const next = new Set(old);
        const isComplete = them.every((it) => old.has(identity(it)));
        for (const it of them)
            next[isComplete ? "delete" : "add"](identity(it));
        return next;
    });
    const checkbox = (them, name) => {
        const count = them.filter((it) => ticked.has(identity(it))).length;
        return _jsx("input", { type: "checkbox", "aria-label": `Select ${name}`, checked: count === them.length, indeterminate: count > 0 && count < them.length, onChange: () => toggle(them) });
    };
    return (_jsxs(_Fragment, { children: [title && (_jsxs("header", { class: "page", children: [_jsx("h1", { children: title }), _jsxs("label", { class: "search", children: [_jsx(Icon, { of: "search" }), _jsx("input", { type: "search", placeholder: "Search  /", "aria-label": `Search ${title.toLowerCase()}`, value: param("q"), onInput: (event) => setParam("q", event.currentTarget.value) })] }), props.groupings && _jsx(GroupPicker, { of: props.groupings, chosen: grouping }), props.views, facet && _jsx(Picker, { rows: found, facet: facet, picked: picked }), _jsxs("span", { class: "tools", children: [props.many?.(shown), props.tools] })] })), props.subtitle, shown.length ? (_jsxs("table", { class: props.texts ? "texts" : "", "aria-rowcount": lines.length + 1, children: [_jsx("thead", { children: _jsxs("tr", { children: [props.selected && (_jsx("th", { class: "tick", children: _jsx("input", { type: "checkbox", "aria-label": "Select all listed rows", checked: chosen.length === shown.length, indeterminate: chosen.length > 0 && chosen.length < shown.length, onChange: () => setTicked(new Set(chosen.length ? [] : shown.map(identity))) }) })), columns.map((column) => (_jsx(Head, { column: column, by: by, canSort: !!title }, column.title))), props.act && _jsx("th", { class: "act", children: _jsx("span", { class: "hidden", children: "Actions" }) })] }) }), _jsx(Rows, { ...props, lines: lines, columns: columns, checkbox: props.selected && checkbox })] })) : (_jsx("p", { class: "empty", children: rows.length ? "Nothing matches." : props.empty })), (props.footer || props.selected) && (_jsxs("div", { class: "dock", children: [props.footer, chosen.length > 0 && _jsx("div", { class: "selection", role: "group", "aria-label": "Selected rows", children: props.selected?.(chosen) })] }))] }));
}
function Head({ column, by, canSort }) {
    const name = key(column.title);
    const sorted = by === name ? "ascending" : by === `-${name}` ? "descending" : undefined;
    // The first click on a column of numbers brings the largest to the top.
    const isNextDescending = sorted ? sorted === "ascending" : column.right;
    return (_jsx("th", { class: kind(column), "aria-sort": sorted, scope: "col", children: canSort ? (_jsx("button", { onClick: () => setParam("sort", isNextDescending ? `-${name}` : name), children: column.title })) : (column.title) }));
}
const kind = ({ right, wide, grow, short, shrinks }) => [right && "right", wide && "wide", grow && "grow", short && "short", shrinks && "shrinks"].filter(Boolean).join(" ");
/** A filter that lists a column's values with their row counts. */
function Picker({ rows, facet, picked }) {
    const counts = new Map();
    for (const it of rows)
        counts.set(String(facet.by(it)), (counts.get(String(facet.by(it))) ?? 0) + 1);
    if (picked)
        counts.set(picked, counts.get(picked) ?? 0);
    if (counts.size < 2 && !picked)
        return null;
    const all = [["", rows.length], ...counts];
    return (_jsx("span", { class: "picker", role: "group", "aria-label": facet.title, children: all.map(([value, count]) => (_jsxs("button", { "aria-pressed": picked === value, onClick: () => setParam("is", value), children: [value ? value.replaceAll("-", " ") : "all", " ", _jsx("small", { children: count })] }, value))) }));
}
function GroupPicker({ of, chosen }) {
    const choose = (name) => {
        setParam("fold", "");
        setParam("group", name);
    };
    return (_jsxs("select", { class: "grouping", "aria-label": "Grouping", value: chosen ? key(chosen.title) : "", onChange: (event) => choose(event.currentTarget.value), children: [_jsx("option", { value: "", children: "No groups" }), of.map(({ title }) => _jsxs("option", { value: key(title), children: ["By ", title] }, title))] }));
}
/** Row count from which only visible rows are rendered. */
const VIRTUAL_FROM_ROWS = 80;
/** Number of extra rows rendered above and below the visible ones. */
const OVERSCAN_ROWS = 15;
function Rows({ lines, columns, id, act, texts, checkbox }) {
    const body = useRef(null);
    const [[first, last], setRange] = useState([0, 80]);
    const isLong = lines.length > VIRTUAL_FROM_ROWS && !texts;
    const height = useRef(28);
    useEffect(() => {
        if (!isLong)
            return;
        const look = () => {
            const row = body.current?.querySelector("tr:not(.gap)");
            height.current = row?.offsetHeight || height.current;
            const above = Math.floor(-(body.current?.getBoundingClientRect().top ?? 0) / height.current);
            const from = Math.max(0, above - OVERSCAN_ROWS);
            const to = from + Math.ceil(innerHeight / height.current) + 2 * OVERSCAN_ROWS;
            setRange((old) => (old[0] === from && old[1] === to ? old : [from, to]));
        };
        look();
        addEventListener("scroll", look, { passive: true });
        addEventListener("resize", look);
        return () => {
            removeEventListener("scroll", look);
            removeEventListener("resize", look);
        };
    }, [isLong]);
    const made = isLong ? lines.slice(first, last) : lines;
    const gap = (count) => count > 0 && _jsx("tr", { class: "gap", "aria-hidden": "true", style: { height: `${count * height.current}px` } });
    // A heading is as high as a row, because the gaps count lines.
    const heading = (group) => (_jsxs("tr", { class: "group", children: [checkbox && _jsx("td", { class: "tick", children: checkbox(group.rows, `group ${group.name}`) }), _jsx("td", { colSpan: columns.length + (act ? 1 : 0), children: _jsxs("button", { class: "bare", "aria-expanded": !group.isFolded, onClick: () => toggleFold(group), children: [group.name, " ", _jsx("small", { children: group.rows.length })] }) })] }, `group ${group.name}`));
    const row = (it, group) => (_jsxs("tr", { children: [checkbox && _jsx("td", { class: "tick", children: checkbox([it], id(it)) }), columns.map((column) => (_jsx("td", { class: kind(column), children: column.show ? column.show(it) : column.by(it) }, column.title))), act && _jsx("td", { class: "act", children: act(it) })] }, `${group?.name}/${id(it)}`));
    return (_jsxs("tbody", { ref: body, children: [isLong && gap(first), made.map((line) => ("heading" in line ? heading(line.heading) : row(line.row, line.group))), isLong && gap(lines.length - last)] }));
}
