// Charts of the past load on the cluster or on one object, from the hosts' flight recorders.
import { computed, signal } from "@preact/signals";
import { useAnswer } from "./answer.js";
import { bytes, date, now } from "./format.js";
import { Section } from "./parts.js";
import { param, setParam } from "./place.js";
import { hostName } from "./store.js";
import type { Chart, Stats, Unit } from "./types.js";

/** Size of a chart's SVG view box, which is stretched to fit. Plain SVG uses the page's colours and needs no library. */
const [WIDTH, HEIGHT] = [600, 100];

const SHOWN: Record<Unit, (value: number) => string> = {
  "per-second": (value) => `${short(value)}/s`,
  "bytes-per-second": (value) => `${bytes(Math.round(value))}/s`,
  bytes,
  milliseconds: (value) => `${short(value)} ms`,
  percent: (value) => `${short(value)} %`,
};

const short = (value: number) => value.toFixed(value >= 100 || Number.isInteger(value) ? 0 : value >= 1 ? 1 : 2);

/** The time step under the pointer. All charts share it, so that simultaneous values can be compared. */
const hoveredStep = signal<number | undefined>(undefined);

/** Triggers a reload of the charts a few seconds after each minute, when all hosts have recorded the new point. */
const minute = computed(() => Math.floor((now.value - 6000) / 60_000));

/** Rounds the axis maximum up: in powers of two for bytes, otherwise to a round decimal number. */
function top(most: number, unit: Unit): number {
  if (most <= 0) return 1;
  const base = unit.startsWith("bytes") ? 2 : 10;
  const power = base ** Math.floor(Math.log(most) / Math.log(base));
  return [1, 2, 5, 10].map((n) => n * power).find((n) => n >= most) ?? most;
}

/** Returns the SVG path of a line. Missing points leave a gap, and an isolated point is still drawn. */
function path(points: (number | null)[], top: number): string {
  const step = WIDTH / points.length;
  const part = (point: number | null, at: number) => {
    if (point === null) return "";
    const [x, y] = [at * step, (HEIGHT - (point / top) * HEIGHT).toFixed(1)];
    const goesOn = at > 0 && points[at - 1] !== null;
    return goesOn ? `L${(x + step / 2).toFixed(1)} ${y}` : `M${x.toFixed(1)} ${y}h${(step / 2).toFixed(1)}`;
  };
  return points.map(part).join("");
}

const [HOUR_MS, DAY_MS] = [3_600_000, 86_400_000];
const RANGES = [["1", "hour"], ["4", "4 hours"], ["24", "day"], ["168", "week"], ["720", "month"], ["8760", "year"]];

/** Formats a time on the axis as precisely as the chart's steps need. */
function axisTime(ms: number, stepMs: number): string {
  const [day, clock] = [date(new Date(ms)), new Date(ms).toTimeString().slice(0, 5)];
  return stepMs < HOUR_MS ? clock : stepMs < DAY_MS ? `${day.slice(5)} ${clock}` : day;
}

function ChartView({ of: { title, unit, lines }, stats }: { of: Chart; stats: Stats }) {
  const known = lines.flatMap((line) => line.points).filter((point) => point !== null);
  const most = unit === "percent" ? Math.max(100, ...known) : top(Math.max(0, ...known), unit);
  const steps = lines[0]?.points.length ?? 0;
  const at = hoveredStep.value;
  const value = (points: (number | null)[]) => {
    // The last two steps may not be recorded yet. A point before the third is too old to stand for the present.
    const point = at === undefined ? points.slice(-3).findLast((point) => point !== null) : points[at];
    return point == null ? "–" : SHOWN[unit](point);
  };
  const point = ({ offsetX, currentTarget }: { offsetX: number; currentTarget: Element }) =>
    (hoveredStep.value = Math.min(steps - 1, Math.max(0, Math.floor((offsetX / currentTarget.clientWidth) * steps))));
  const step = ({ key }: KeyboardEvent) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (by) hoveredStep.value = Math.min(steps - 1, Math.max(0, (at ?? steps) + by));
  };
  const begins = (step: number) => axisTime(stats.from_ms + step * stats.step_ms, stats.step_ms);
  return (
    <figure class="chart">
      <figcaption>
        <b>{title}</b>
        {lines.map((line, nth) => (
          <span key={line.name} class={`line${nth}`}>{line.name} <output>{value(line.points)}</output></span>
        ))}
      </figcaption>
      <div tabIndex={0} role="group" aria-label={`${title}: use the arrow keys to select a time`} onKeyDown={step}
        onPointerDown={point} onPointerMove={point} onPointerLeave={() => (hoveredStep.value = undefined)} onBlur={() => (hoveredStep.value = undefined)}>
        <small>{known.length ? SHOWN[unit](most) : "no data"}</small>
        <svg viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" role="img" aria-label={`${title}, ${lines.map((line) => `${line.name}: ${value(line.points)}`).join(", ")}`}>
          <path class="grid" d={`M0 0H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}M0 ${HEIGHT}H${WIDTH}`} />
          {at !== undefined && <path class="grid" d={`M${((at + 0.5) * WIDTH) / steps} 0V${HEIGHT}`} />}
          {lines.map((line, nth) => <path key={line.name} class={`line${nth}`} d={path(line.points, most)} />)}
        </svg>
      </div>
      <footer>
        <small>{begins(0)}</small>
        <small>{at === undefined ? begins(Math.floor(steps / 2)) : <b>{begins(at)}</b>}</small>
        <small>{begins(steps)}</small>
      </footer>
    </figure>
  );
}

/** Charts for `of`: a VM, a host or a volume, such as `volume:web`. Empty means the whole cluster. */
export function Charts({ of = "" }: { of?: string }) {
  const hours = param("hours") || "1";
  // Each host reads its whole archive for a chart of more than a day, and such a chart changes slowly.
  const again = Number(hours) > 24 ? Math.floor(minute.value / 60) : minute.value;
  const { is: stats, wrong } = useAnswer<Stats>(`/stats${of && `/${encodeURIComponent(of)}`}?hours=${hours}`, again);
  const picker = (
    <span class="picker">
      {RANGES.map(([value = "", name]) => (
        <button key={value} aria-pressed={hours === value} onClick={() => setParam("hours", value === "1" ? "" : value)}>{name}</button>
      ))}
    </span>
  );
  return (
    <Section title="Statistics" tools={picker}>
      <div class="charts">{stats?.charts.map((chart) => <ChartView key={chart.title} of={chart} stats={stats} />)}</div>
      {wrong && <p class="dim">{wrong.message}</p>}
      {!!stats?.unreachable_hosts.length && <p class="dim">Data from unreachable hosts is missing: {stats.unreachable_hosts.map(hostName).join(", ")}.</p>}
    </Section>
  );
}
