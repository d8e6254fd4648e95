// The history of an object: the explanation from `holdfast why`, and its events.
import { useAnswer } from "./answer.js";
import { time } from "./format.js";
import { Section, State, Text } from "./parts.js";
import type { Explanation, Events } from "./types.js";

/** Number of events to search, and number of matches to show. */
const [LOOKED, SHOWN] = [2000, 12];

export function History({ type, id, named, again }: { type: "vm" | "volume" | "node"; id: string; named?: string; again?: unknown }) {
  const why = useAnswer<Explanation>(`/why/${type === "volume" ? "volume:" : ""}${encodeURIComponent(id)}`, again);
  const events = useAnswer<Events>(`/events?last=${LOOKED}`, again);
  const about = (events.is?.items ?? []).filter((event) => event.subjects?.[type] === id || event.message.split(/[\s,:]+/).includes(named ?? id));
  // Drop duplicates: several hosts may report the same event.
  const told = about.filter((event, at) => !about.slice(at + 1, at + 4).some((other) => other.message === event.message && other.node !== event.node));
  return (
    <Section title="What happened" tools={<a href={`/events?q=${encodeURIComponent(named ?? id)}`}>all events</a>}>
      {why.is?.headline && <p><Text of={why.is.headline} /></p>}
      <ol class="events">
        {told.slice(-SHOWN).reverse().map(({ node, seq, time_ms, level, message, reason }) => (
          <li key={`${node}.${seq}`}>
            <time>{time(time_ms)}</time>
            <span>{level !== "info" && <State of={level}>{""}</State>}<Text of={message} />{reason && <small> – <Text of={reason} /></small>}</span>
          </li>
        ))}
        {events.is && about.length === 0 && <li class="dim">No recent events.</li>}
      </ol>
    </Section>
  );
}
