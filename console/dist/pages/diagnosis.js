import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The diagnosis of the logs of all hosts around one time, with a timeline.
import { useEffect, useState } from "preact/hooks";
import { callApi } from "../shared/api.js";
import { count, time } from "../shared/format.js";
import { Section, State, Text } from "../shared/parts.js";
import { param } from "../shared/place.js";
import { all } from "../shared/store.js";
import { Table } from "../shared/table.js";
/** Number of lines that are shown. They are the most important ones. */
const SHOWN = 20;
/** Height of a host's lane in the timeline, in pixels. */
const LANE = 24;
const capitalised = (text) => text.charAt(0).toUpperCase() + text.slice(1);
const cited = ({ evidence: { file, line } }) => file.slice(file.lastIndexOf("/") + 1).replace(/^00+/, "events/*") + (line ? `:${line}` : "");
const quoted = (line) => (line.speaker ? `${line.speaker}: ` : "") + line.message;
export function Diagnosis() {
    const at = param("at");
    // Each request makes every host collect its logs, so only the operator asks for another one.
    const [run, setRun] = useState(0);
    const [{ is, wrong }, setAnswer] = useState({});
    useEffect(() => {
        let isWanted = true;
        setAnswer({});
        callApi("GET", `/diagnosis${at && `?at_ms=${encodeURIComponent(at)}`}`)
            .then((is) => isWanted && setAnswer({ is }), (wrong) => isWanted && setAnswer({ wrong }));
        return () => void (isWanted = false);
    }, [at, run]);
    return (_jsxs(_Fragment, { children: [_jsxs("header", { class: "page", children: [_jsxs("h1", { children: ["Diagnosis", Number(at) > 0 && ` of ${time(Number(at))}`] }), _jsx("span", { class: "tools", children: _jsx("button", { disabled: !is && !wrong, onClick: () => setRun(run + 1), children: "Collect again" }) })] }), wrong && _jsxs("p", { class: "empty", role: "alert", children: [_jsx(Text, { of: capitalised(wrong.message) }), wrong.hint && _jsxs(_Fragment, { children: ["; ", _jsx(Text, { of: wrong.hint })] })] }), !is && !wrong && _jsxs("p", { class: "empty", role: "status", children: ["Collecting and reading the logs of ", count(all("host").length, "host"), "\u2026"] }), is && _jsx(Report, { of: is })] }));
}
function Report({ of: { summary, conclusion, causes, lines, other_moments, missing_evidence, recommendations, silent_hosts = [] } }) {
    const shown = lines.filter((line) => line.rank <= SHOWN);
    const main = causes[(summary.main_cause ?? 0) - 1];
    return (_jsxs("div", { class: "diagnosis", children: [causes.filter((cause) => cause.is_break_in).map((cause) => _jsx("p", { children: _jsxs(State, { of: "critical", children: ["Act first: ", cause.title] }) }, cause.title)), summary.outcome && _jsx("h2", { children: summary.outcome }), !main?.is_break_in && _jsx("h2", { children: main && summary.verdict === "cause-found" ? `Cause (${main.confidence}): ${main.title}` : capitalised(summary.headline) }), conclusion?.other_faults.map((fault) => _jsxs("p", { children: ["Also: ", _jsx(Text, { of: fault })] }, fault)), conclusion && causes.filter((cause) => !cause.is_break_in).slice(0, 2).map((cause) => _jsxs("p", { children: ["In the logs (", cause.confidence, "): ", cause.title] }, cause.title)), silent_hosts.length > 0 && _jsx("p", { children: _jsxs(State, { of: "warning", children: ["No logs came from ", silent_hosts.join(", ")] }) }), _jsxs("p", { class: "dim", children: [count(summary.lines, "line"), " read"] }), _jsx(List, { title: "Evidence", of: (conclusion?.causes ?? []).flatMap((claim) => claim.evidence).map((it) => _jsxs(_Fragment, { children: [_jsx("time", { children: time(it.at_ms) }), " ", it.host_name, " ", _jsx("samp", { children: it.text })] })) }), shown.length > 0 && (_jsxs(Section, { title: "Timeline", children: [_jsx(Lanes, { of: shown }), _jsx(Table, { rows: shown, id: (line) => line.rank, empty: "", texts: true, columns: [
                            { title: "Time", by: (line) => line.micros ?? 0, show: (line) => _jsx("time", { children: line.micros == null ? "" : time(line.micros / 1000) }) },
                            { title: "Host", by: (line) => [line.host, ...line.also_on].join(", ") },
                            { title: "Line", by: quoted, show: (line) => _jsx(Line, { of: line }), grow: true },
                            { title: "Source", by: cited, wide: true },
                        ] })] })), _jsx(List, { title: "To do", of: recommendations.map((it) => _jsxs(_Fragment, { children: [_jsx("b", { children: it.urgency }), " ", _jsx(Text, { of: it.text })] })) }), _jsx(List, { title: "Missing evidence", of: missing_evidence.slice(0, 5).map((it) => _jsxs(_Fragment, { children: [it.file, ": ", it.would_show, ". ", _jsx("span", { class: "dim", children: _jsx(Text, { of: it.how }) })] })) }), _jsx(List, { title: "Other moments", of: other_moments.flatMap((moment) => moment.lines.slice(0, 1)).map((line) => (_jsxs(_Fragment, { children: [line.micros != null && _jsx("a", { href: `/diagnosis?at=${Math.floor(line.micros / 1000)}`, children: time(line.micros / 1000) }), " ", line.host, " ", _jsx("samp", { children: quoted(line) })] }))) })] }));
}
const List = ({ title, of }) => of.length ? _jsx(Section, { title: title, children: _jsx("ul", { children: of.map((item, at) => _jsx("li", { children: item }, at)) }) }) : null;
const Line = ({ of: line }) => (_jsxs(_Fragment, { children: [line.severity !== "info" && _jsx(State, { of: line.severity, children: line.title ?? line.severity }), line.severity === "info" && line.title, _jsxs("samp", { children: [quoted(line), line.count > 1 && ` (×${line.count})`] }), line.reason && _jsxs("small", { children: [line.reason.name, ": ", line.reason.meaning, line.reason.other_meaning && `, or ${line.reason.other_meaning}`, ". Check: ", line.reason.check] })] }));
/** Draws one lane for each host, with a mark for each line. The table has the same in words. */
function Lanes({ of }) {
    const marks = of.filter((line) => line.micros != null).flatMap((line) => [line.host, ...line.also_on].map((host) => ({ host, line, ms: line.micros / 1000 })));
    if (!marks.length)
        return null;
    const hosts = [...new Set(marks.map((mark) => mark.host))].sort();
    const [from, to] = [Math.min(...marks.map((mark) => mark.ms)), Math.max(...marks.map((mark) => mark.ms))];
    const y = (host) => (hosts.indexOf(host) + 0.5) * LANE;
    return (_jsxs("div", { class: "lanes", "aria-hidden": "true", children: [_jsx("div", { children: hosts.map((host) => _jsx("div", { children: host }, host)) }), _jsxs("svg", { height: (hosts.length + 1) * LANE, children: [hosts.map((host) => _jsx("line", { x1: "0", x2: "100%", y1: y(host), y2: y(host) }, host)), marks.map(({ host, line, ms }) => (_jsx("circle", { class: line.severity, cx: `${2 + (96 * (ms - from)) / (to - from || 1)}%`, cy: y(host), r: line.severity === "info" ? 3 : 6, children: _jsxs("title", { children: [time(ms), " ", line.title ?? quoted(line)] }) }, `${host} ${line.rank}`))), _jsx("text", { x: "0", y: (hosts.length + 0.7) * LANE, children: time(from) }), _jsx("text", { x: "100%", y: (hosts.length + 0.7) * LANE, "text-anchor": "end", children: time(to) })] })] }));
}
