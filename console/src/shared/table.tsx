// Tables that take their search, filter, grouping and sort order from the URL. Long tables render only the visible rows.
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { Icon } from "./icons.js";
import { param, setParam } from "./place.js";

export interface Column<T> {
  title: string;
  /** Returns the value used for sorting and searching. */
  by: (it: T) => string | number;
  show?: (it: T) => ComponentChildren;
  /** Returns further texts by which a search finds the row. */
  keywords?: (it: T) => string[];
  /** Cuts long values short, in a table with many columns. */
  short?: boolean;
  /** Gives up its width when the table would otherwise be wider than the window. */
  shrinks?: boolean;
  /** Aligns the column to the right, for numbers. */
  right?: boolean;
  /** Hides the column on narrow screens. */
  wide?: boolean;
  /** Gives the column all remaining width. */
  grow?: boolean;
  /** Hides the column if no row has a value. */
  rare?: boolean;
  /** Offers a filter on the column's values. */
  pick?: boolean;
}

/** A way to divide the rows into groups. */
export interface Grouping<T> {
  title: string;
  /** Returns the groups of a row. The row is listed in each of them. */
  of: (it: T) => string[];
  /** The heading above the rows without a group. */
  rest: string;
}

interface Group<T> {
  name: string;
  rows: T[];
  isFolded: boolean;
}

/** A line of the table: a row, or the heading of a group. */
type Line<T> = { row: T; group?: Group<T> } | { heading: Group<T> };

interface Props<T> {
  rows: T[];
  columns: Column<T>[];
  id: (it: T) => string | number;
  /** Identifies a ticked row, if `id` is a name that may pass to another object. */
  identity?: (it: T) => string | number;
  /** Content shown when there are no rows. */
  empty: ComponentChildren;
  /** The page heading, if the table is the whole page. A title also enables the search field. */
  title?: string;
  /** Content between the heading and the rows. */
  subtitle?: ComponentChildren;
  tools?: ComponentChildren;
  /** Further controls for the choice of what is listed. */
  views?: ComponentChildren;
  /** Renders the bulk actions for the listed rows. */
  many?: (found: T[]) => ComponentChildren;
  /** Gives each row a checkbox, and renders the actions for the rows that are both ticked and listed. */
  selected?: (them: T[]) => ComponentChildren;
  /** Content that stays in sight below the rows, together with the actions for the ticked ones. */
  footer?: ComponentChildren;
  groupings?: Grouping<T>[];
  /** The initial sort column. `-size` sorts by size, largest first. */
  sort?: string;
  /** Lets cells span several lines. This limits the table to a few hundred rows. */
  texts?: boolean;
  act?: (it: T) => ComponentChildren;
}

const key = (title: string) => title.toLowerCase().replaceAll(" ", "-");

const collator = new Intl.Collator("en", { numeric: true });

function compare(a: string | number, b: string | number): number {
  if (typeof a === "number" && typeof b === "number") return a - b;
  return collator.compare(String(a), String(b));
}

/** Returns the names of the groups whose rows are hidden. */
const foldedGroups = () => param("fold").split(",").filter(Boolean);

function toggleFold({ name, isFolded }: { name: string; isFolded: boolean }) {
  const others = foldedGroups().filter((other) => other !== name);
  setParam("fold", (isFolded ? others : [...others, name]).join());
}

/** Returns the rows below the headings of their groups. The rows of a group keep their order. */
function groupedLines<T>(rows: T[], { of, rest }: Grouping<T>): Line<T>[] {
  const folded = foldedGroups();
  const groups = new Map<string, Group<T>>();
  for (const row of rows) {
    const names = of(row);
    for (const name of names.length ? names : [rest]) {
      if (!groups.has(name)) groups.set(name, { name, rows: [], isFolded: folded.includes(name) });
      groups.get(name)!.rows.push(row);
    }
  }

  const sorted = [...groups.values()].sort((a, b) => Number(a.name === rest) - Number(b.name === rest) || compare(a.name, b.name));
  return sorted.flatMap((group) => [{ heading: group }, ...(group.isFolded ? [] : group.rows.map((row) => ({ row, group })))]);
}

export function Table<T>(props: Props<T>) {
  const { rows, id, identity = id, title, sort = "" } = props;
  const columns = props.columns.filter((column) => !column.rare || rows.some((it) => column.by(it)));
  const by = (title && param("sort")) || sort;
  const [words, picked] = title ? [param("q").toLowerCase().split(/\s+/).filter(Boolean), param("is")] : [[], ""];
  const facet = columns.find((column) => column.pick);
  const has = (it: T) => {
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
  if (sorter) shown.sort((a, b) => order * compare(sorter.by(a), sorter.by(b)) || compare(id(a), id(b)));
  const grouping = props.groupings?.find((it) => key(it.title) === param("group"));
  const lines = grouping ? groupedLines(shown, grouping) : shown.map((row) => ({ row }));

  const [ticked, setTicked] = useState(new Set<string | number>());
  const chosen = shown.filter((it) => ticked.has(identity(it)));
  const toggle = (them: T[]) =>
    setTicked((old) => {
      const next = new Set(old);
      const isComplete = them.every((it) => old.has(identity(it)));
      for (const it of them) next[isComplete ? "delete" : "add"](identity(it));
      return next;
    });
  const checkbox = (them: T[], name: string | number) => {
    const count = them.filter((it) => ticked.has(identity(it))).length;
    return <input type="checkbox" aria-label={`Select ${name}`} checked={count === them.length} indeterminate={count > 0 && count < them.length} onChange={() => toggle(them)} />;
  };
  return (
    <>
      {title && (
        <header class="page">
          <h1>{title}</h1>
          <label class="search">
            <Icon of="search" />
            <input type="search" placeholder="Search  /" aria-label={`Search ${title.toLowerCase()}`} value={param("q")}
              onInput={(event) => setParam("q", event.currentTarget.value)} />
          </label>
          {props.groupings && <GroupPicker of={props.groupings} chosen={grouping} />}
          {props.views}
          {facet && <Picker rows={found} facet={facet} picked={picked} />}
          <span class="tools">{props.many?.(shown)}{props.tools}</span>
        </header>
      )}
      {props.subtitle}
      {shown.length ? (
        <table class={props.texts ? "texts" : ""} aria-rowcount={lines.length + 1}>
          <thead>
            <tr>
              {props.selected && (
                <th class="tick">
                  <input type="checkbox" aria-label="Select all listed rows" checked={chosen.length === shown.length} indeterminate={chosen.length > 0 && chosen.length < shown.length}
                    onChange={() => setTicked(new Set(chosen.length ? [] : shown.map(identity)))} />
                </th>
              )}
              {columns.map((column) => (
                <Head key={column.title} column={column} by={by} canSort={!!title} />
              ))}
              {props.act && <th class="act"><span class="hidden">Actions</span></th>}
            </tr>
          </thead>
          <Rows {...props} lines={lines} columns={columns} checkbox={props.selected && checkbox} />
        </table>
      ) : (
        <p class="empty">{rows.length ? "Nothing matches." : props.empty}</p>
      )}
      {(props.footer || props.selected) && (
        <div class="dock">
          {props.footer}
          {chosen.length > 0 && <div class="selection" role="group" aria-label="Selected rows">{props.selected?.(chosen)}</div>}
        </div>
      )}
    </>
  );
}

function Head<T>({ column, by, canSort }: { column: Column<T>; by: string; canSort: boolean }) {
  const name = key(column.title);
  const sorted = by === name ? "ascending" : by === `-${name}` ? "descending" : undefined;
  // The first click on a column of numbers brings the largest to the top.
  const isNextDescending = sorted ? sorted === "ascending" : column.right;
  return (
    <th class={kind(column)} aria-sort={sorted} scope="col">
      {canSort ? (
        <button onClick={() => setParam("sort", isNextDescending ? `-${name}` : name)}>{column.title}</button>
      ) : (
        column.title
      )}
    </th>
  );
}

const kind = <T,>({ right, wide, grow, short, shrinks }: Column<T>) => [right && "right", wide && "wide", grow && "grow", short && "short", shrinks && "shrinks"].filter(Boolean).join(" ");

/** A filter that lists a column's values with their row counts. */
function Picker<T>({ rows, facet, picked }: { rows: T[]; facet: Column<T>; picked: string }) {
  const counts = new Map<string, number>();
  for (const it of rows) counts.set(String(facet.by(it)), (counts.get(String(facet.by(it))) ?? 0) + 1);
  if (picked) counts.set(picked, counts.get(picked) ?? 0);
  if (counts.size < 2 && !picked) return null;
  const all = [["", rows.length] as const, ...counts];
  return (
    <span class="picker" role="group" aria-label={facet.title}>
      {all.map(([value, count]) => (
        <button key={value} aria-pressed={picked === value} onClick={() => setParam("is", value)}>
          {value ? value.replaceAll("-", " ") : "all"} <small>{count}</small>
        </button>
      ))}
    </span>
  );
}

function GroupPicker<T>({ of, chosen }: { of: Grouping<T>[]; chosen?: Grouping<T> }) {
  const choose = (name: string) => {
    setParam("fold", "");
    setParam("group", name);
  };
  return (
    <select class="grouping" aria-label="Grouping" value={chosen ? key(chosen.title) : ""} onChange={(event) => choose(event.currentTarget.value)}>
      <option value="">No groups</option>
      {of.map(({ title }) => <option key={title} value={key(title)}>By {title}</option>)}
    </select>
  );
}

/** Row count from which only visible rows are rendered. */
const VIRTUAL_FROM_ROWS = 80;
/** Number of extra rows rendered above and below the visible ones. */
const OVERSCAN_ROWS = 15;

interface RowsProps<T> extends Props<T> {
  lines: Line<T>[];
  checkbox?: (them: T[], name: string | number) => ComponentChildren;
}

function Rows<T>({ lines, columns, id, act, texts, checkbox }: RowsProps<T>) {
  const body = useRef<HTMLTableSectionElement>(null);
  const [[first, last], setRange] = useState<[number, number]>([0, 80]);
  const isLong = lines.length > VIRTUAL_FROM_ROWS && !texts;
  const height = useRef(28);
  useEffect(() => {
    if (!isLong) return;
    const look = () => {
      const row = body.current?.querySelector<HTMLElement>("tr:not(.gap)");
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
  const gap = (count: number) => count > 0 && <tr class="gap" aria-hidden="true" style={{ height: `${count * height.current}px` }} />;

  // A heading is as high as a row, because the gaps count lines.
  const heading = (group: Group<T>) => (
    <tr key={`group ${group.name}`} class="group">
      {checkbox && <td class="tick">{checkbox(group.rows, `group ${group.name}`)}</td>}
      <td colSpan={columns.length + (act ? 1 : 0)}>
        <button class="bare" aria-expanded={!group.isFolded} onClick={() => toggleFold(group)}>{group.name} <small>{group.rows.length}</small></button>
      </td>
    </tr>
  );
  const row = (it: T, group?: Group<T>) => (
    <tr key={`${group?.name}/${id(it)}`}>
      {checkbox && <td class="tick">{checkbox([it], id(it))}</td>}
      {columns.map((column) => (
        <td key={column.title} class={kind(column)}>{column.show ? column.show(it) : column.by(it)}</td>
      ))}
      {act && <td class="act">{act(it)}</td>}
    </tr>
  );
  return (
    <tbody ref={body}>
      {isLong && gap(first)}
      {made.map((line) => ("heading" in line ? heading(line.heading) : row(line.row, line.group)))}
      {isLong && gap(lines.length - last)}
    </tbody>
  );
}
