// The diagnosis of the logs of all hosts around one time, with a timeline.
import { useEffect, useState } from "preact/hooks";
import type { Answer } from "../shared/answer.js";
import { callApi } from "../shared/api.js";
import { count, time } from "../shared/format.js";
import { Section, State, Text } from "../shared/parts.js";
import { param } from "../shared/place.js";
import { all } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type * as api from "../shared/types.js";

/** Number of lines that are shown. They are the most important ones. */
const SHOWN = 20;
/** Height of a host's lane in the timeline, in pixels. */
const LANE = 24;

const capitalised = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
const cited = ({ evidence: { file, line } }: api.QuotedLine) => file.slice(file.lastIndexOf("/") + 1).replace(/^00+/, "events/*") + (line ? `:${line}` : "");
const quoted = (line: api.QuotedLine) => (line.speaker ? `${line.speaker}: ` : "") + line.message;

export function Diagnosis() {
  const at = param("at");
  // Each request makes every host collect its logs, so only the operator asks for another one.
  const [run, setRun] = useState(0);
  const [{ is, wrong }, setAnswer] = useState<Answer<api.Diagnosis>>({});
  useEffect(() => {
    let isWanted = true;
    setAnswer({});
    callApi<api.Diagnosis>("GET", `/diagnosis${at && `?at_ms=${encodeURIComponent(at)}`}`)
      .then((is) => isWanted && setAnswer({ is }), (wrong) => isWanted && setAnswer({ wrong }));
    return () => void (isWanted = false);
  }, [at, run]);
  return (
    <>
      <header class="page">
        <h1>Diagnosis{Number(at) > 0 && ` of ${time(Number(at))}`}</h1>
        <span class="tools"><button disabled={!is && !wrong} onClick={() => setRun(run + 1)}>Collect again</button></span>
      </header>
      {wrong && <p class="empty" role="alert"><Text of={capitalised(wrong.message)} />{wrong.hint && <>; <Text of={wrong.hint} /></>}</p>}
      {!is && !wrong && <p class="empty" role="status">Collecting and reading the logs of {count(all("host").length, "host")}…</p>}
      {is && <Report of={is} />}
    </>
  );
}

function Report({ of: { summary, conclusion, causes, lines, other_moments, missing_evidence, recommendations, silent_hosts = [] } }: { of: api.Diagnosis }) {
  const shown = lines.filter((line) => line.rank <= SHOWN);
  const main = causes[(summary.main_cause ?? 0) - 1];
  return (
    <div class="diagnosis">
      {causes.filter((cause) => cause.is_break_in).map((cause) => <p key={cause.title}><State of="critical">Act first: {cause.title}</State></p>)}
      {summary.outcome && <h2>{summary.outcome}</h2>}
      {!main?.is_break_in && <h2>{main && summary.verdict === "cause-found" ? `Cause (${main.confidence}): ${main.title}` : capitalised(summary.headline)}</h2>}
      {conclusion?.other_faults.map((fault) => <p key={fault}>Also: <Text of={fault} /></p>)}
      {conclusion && causes.filter((cause) => !cause.is_break_in).slice(0, 2).map((cause) => <p key={cause.title}>In the logs ({cause.confidence}): {cause.title}</p>)}
      {silent_hosts.length > 0 && <p><State of="warning">No logs came from {silent_hosts.join(", ")}</State></p>}
      <p class="dim">{count(summary.lines, "line")} read</p>
      <List title="Evidence" of={(conclusion?.causes ?? []).flatMap((claim) => claim.evidence).map((it) => <><time>{time(it.at_ms)}</time> {it.host_name} <samp>{it.text}</samp></>)} />
      {shown.length > 0 && (
        <Section title="Timeline">
          <Lanes of={shown} />
          <Table rows={shown} id={(line) => line.rank} empty="" texts
            columns={[
              { title: "Time", by: (line) => line.micros ?? 0, show: (line) => <time>{line.micros == null ? "" : time(line.micros / 1000)}</time> },
              { title: "Host", by: (line) => [line.host, ...line.also_on].join(", ") },
              { title: "Line", by: quoted, show: (line) => <Line of={line} />, grow: true },
              { title: "Source", by: cited, wide: true },
            ]} />
        </Section>
      )}
      <List title="To do" of={recommendations.map((it) => <><b>{it.urgency}</b> <Text of={it.text} /></>)} />
      <List title="Missing evidence" of={missing_evidence.slice(0, 5).map((it) => <>{it.file}: {it.would_show}. <span class="dim"><Text of={it.how} /></span></>)} />
      <List title="Other moments" of={other_moments.flatMap((moment) => moment.lines.slice(0, 1)).map((line) => (
        <>{line.micros != null && <a href={`/diagnosis?at=${Math.floor(line.micros / 1000)}`}>{time(line.micros / 1000)}</a>} {line.host} <samp>{quoted(line)}</samp></>
      ))} />
    </div>
  );
}

const List = ({ title, of }: { title: string; of: preact.JSX.Element[] }) =>
  of.length ? <Section title={title}><ul>{of.map((item, at) => <li key={at}>{item}</li>)}</ul></Section> : null;

const Line = ({ of: line }: { of: api.QuotedLine }) => (
  <>
    {line.severity !== "info" && <State of={line.severity}>{line.title ?? line.severity}</State>}
    {line.severity === "info" && line.title}
    <samp>{quoted(line)}{line.count > 1 && ` (×${line.count})`}</samp>
    {line.reason && <small>{line.reason.name}: {line.reason.meaning}{line.reason.other_meaning && `, or ${line.reason.other_meaning}`}. Check: {line.reason.check}</small>}
  </>
);

/** Draws one lane for each host, with a mark for each line. The table has the same in words. */
function Lanes({ of }: { of: api.QuotedLine[] }) {
  const marks = of.filter((line) => line.micros != null).flatMap((line) => [line.host, ...line.also_on].map((host) => ({ host, line, ms: line.micros! / 1000 })));
  if (!marks.length) return null;
  const hosts = [...new Set(marks.map((mark) => mark.host))].sort();
  const [from, to] = [Math.min(...marks.map((mark) => mark.ms)), Math.max(...marks.map((mark) => mark.ms))];
  const y = (host: string) => (hosts.indexOf(host) + 0.5) * LANE;
  return (
    <div class="lanes" aria-hidden="true">
      <div>{hosts.map((host) => <div key={host}>{host}</div>)}</div>
      <svg height={(hosts.length + 1) * LANE}>
        {hosts.map((host) => <line key={host} x1="0" x2="100%" y1={y(host)} y2={y(host)} />)}
        {marks.map(({ host, line, ms }) => (
          <circle key={`${host} ${line.rank}`} class={line.severity} cx={`${2 + (96 * (ms - from)) / (to - from || 1)}%`} cy={y(host)} r={line.severity === "info" ? 3 : 6}>
            <title>{time(ms)} {line.title ?? quoted(line)}</title>
          </circle>
        ))}
        <text x="0" y={(hosts.length + 0.7) * LANE}>{time(from)}</text>
        <text x="100%" y={(hosts.length + 0.7) * LANE} text-anchor="end">{time(to)}</text>
      </svg>
    </div>
  );
}
