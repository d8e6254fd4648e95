// Tables that take their search, filter and sort order from the URL. Long tables render only the visible rows.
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
  tools?: ComponentChildren;
  /** Renders the bulk actions for the listed rows. */
  many?: (found: T[]) => ComponentChildren;
  /** Gives each row a checkbox, and renders the actions for the rows that are both ticked and listed. */
  selected?: (them: T[]) => ComponentChildren;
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
    return words.every((word) => texts.some((text) => (/^(tag|backup):/.test(text) ? text === word : text.includes(word))));
  };
  const found = rows.filter(has);
  const shown = picked && facet ? found.filter((it) => facet.by(it) === picked) : found;
  const sorter = columns.find((column) => key(column.title) === by.replace(/^-/, ""));
  const order = by.startsWith("-") ? -1 : 1;
  if (sorter) shown.sort((a, b) => order * compare(sorter.by(a), sorter.by(b)) || compare(id(a), id(b)));
  const [ticked, setTicked] = useState(new Set<string | number>());
  const chosen = shown.filter((it) => ticked.has(identity(it)));
  const toggle = (it: T) =>
    setTicked((old) => {
      const next = new Set(old);
      return next.delete(identity(it)) ? next : next.add(identity(it));
    });
  const checkbox = (it: T) => <input type="checkbox" aria-label={`Select ${id(it)}`} checked={ticked.has(identity(it))} onChange={() => toggle(it)} />;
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
          {facet && <Picker rows={found} facet={facet} picked={picked} />}
          <span class="tools">{props.many?.(shown)}{props.tools}</span>
        </header>
      )}
      {shown.length ? (
        <table class={props.texts ? "texts" : ""} aria-rowcount={shown.length + 1}>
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
          <Rows {...props} rows={shown} columns={columns} checkbox={props.selected && checkbox} />
        </table>
      ) : (
        <p class="empty">{rows.length ? "Nothing matches." : props.empty}</p>
      )}
      {chosen.length > 0 && <div class="selection" role="group" aria-label="Selected rows">{props.selected?.(chosen)}</div>}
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

const kind = <T,>({ right, wide, grow, short }: Column<T>) => [right && "right", wide && "wide", grow && "grow", short && "short"].filter(Boolean).join(" ");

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

/** Row count from which only visible rows are rendered. */
const VIRTUAL_FROM_ROWS = 80;
/** Number of extra rows rendered above and below the visible ones. */
const OVERSCAN_ROWS = 15;

function Rows<T>({ rows, columns, id, act, texts, checkbox }: Props<T> & { checkbox?: (it: T) => ComponentChildren }) {
  const body = useRef<HTMLTableSectionElement>(null);
  const [[first, last], setRange] = useState<[number, number]>([0, 80]);
  const isLong = rows.length > VIRTUAL_FROM_ROWS && !texts;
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
  const made = isLong ? rows.slice(first, last) : rows;
  const gap = (count: number) => count > 0 && <tr class="gap" aria-hidden="true" style={{ height: count * height.current }} />;
  return (
    <tbody ref={body}>
      {isLong && gap(first)}
      {made.map((it) => (
        <tr key={id(it)}>
          {checkbox && <td class="tick">{checkbox(it)}</td>}
          {columns.map((column) => (
            <td key={column.title} class={kind(column)}>{column.show ? column.show(it) : column.by(it)}</td>
          ))}
          {act && <td class="act">{act(it)}</td>}
        </tr>
      ))}
      {isLong && gap(rows.length - last)}
    </tbody>
  );
}
