import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The history of an object: the explanation from `holdfast why`, and its events.
import { useAnswer } from "../shared/answer.js";
import { time } from "../shared/format.js";
import { Section, State, Text } from "../shared/parts.js";
/** Number of events to fetch, and number to show after duplicates are dropped. */
const [FETCHED, SHOWN] = [200, 12];
export function History({ type, id, again }) {
    const about = encodeURIComponent(`${type}:${id}`);
    const why = useAnswer(`/why/${about}`, again);
    const events = useAnswer(`/events?last=${FETCHED}&about=${about}`, again);
    const all = events.is?.items ?? [];
    // Every host reports the same verdict of its failure detector.
    const verdicts = all.filter((event) => event.kind === "liveness");
    const repeats = verdicts.filter((event, at) => verdicts[at - 1]?.subjects?.["liveness"] === event.subjects?.["liveness"]);
    const told = all.filter((event) => !repeats.includes(event));
    return (_jsxs(Section, { title: "What happened", tools: _jsx("a", { href: `/events?about=${about}`, children: "all events" }), children: [why.is?.headline && _jsx("p", { children: _jsx(Text, { of: why.is.headline }) }), _jsxs("ol", { class: "events", children: [told.slice(-SHOWN).reverse().map(({ host, seq, time_ms, level, message, reason }) => (_jsxs("li", { children: [_jsx("time", { children: time(time_ms) }), _jsxs("span", { children: [level !== "info" && _jsx(State, { of: level, children: "" }), _jsx(Text, { of: message }), reason && _jsxs("small", { children: [" \u2013 ", _jsx(Text, { of: reason })] })] })] }, `${host}.${seq}`))), events.is && all.length === 0 && _jsx("li", { class: "dim", children: "No recent events." })] })] }));
}
