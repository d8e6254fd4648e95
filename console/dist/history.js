import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The history of an object: the explanation from `holdfast why`, and its events.
import { useAnswer } from "./answer.js";
import { time } from "./format.js";
import { Section, State, Text } from "./parts.js";
/** Number of events to search, and number of matches to show. */
const [LOOKED, SHOWN] = [2000, 12];
export function History({ type, id, named, again }) {
    const why = useAnswer(`/why/${type === "volume" ? "volume:" : ""}${encodeURIComponent(id)}`, again);
    const events = useAnswer(`/events?last=${LOOKED}`, again);
    const about = (events.is?.items ?? []).filter((event) => event.subjects?.[type] === id || event.message.split(/[\s,:]+/).includes(named ?? id));
    // Drop duplicates: several hosts may report the same event.
    const told = about.filter((event, at) => !about.slice(at + 1, at + 4).some((other) => other.message === event.message && other.node !== event.node));
    return (_jsxs(Section, { title: "What happened", tools: _jsx("a", { href: `/events?q=${encodeURIComponent(named ?? id)}`, children: "all events" }), children: [why.is?.headline && _jsx("p", { children: _jsx(Text, { of: why.is.headline }) }), _jsxs("ol", { class: "events", children: [told.slice(-SHOWN).reverse().map(({ node, seq, time_ms, level, message, reason }) => (_jsxs("li", { children: [_jsx("time", { children: time(time_ms) }), _jsxs("span", { children: [level !== "info" && _jsx(State, { of: level, children: "" }), _jsx(Text, { of: message }), reason && _jsxs("small", { children: [" \u2013 ", _jsx(Text, { of: reason })] })] })] }, `${node}.${seq}`))), events.is && about.length === 0 && _jsx("li", { class: "dim", children: "No recent events." })] })] }));
}
