// The history of an object: the explanation from `holdfast why`, and its events.
import { useAnswer } from "../shared/answer.js";
import { time } from "../shared/format.js";
import { Section, State, Text } from "../shared/parts.js";
import type { Explanation, Events } from "../shared/types.js";

/** Number of events to fetch, and number to show after duplicates are dropped. */
const [FETCHED, SHOWN] = [200, 12];

export function History({ type, id, again }: { type: "vm" | "volume" | "host"; id: string; again?: unknown }) {
  const about = encodeURIComponent(`${type}:${id}`);
  const why = useAnswer<Explanation>(`/why/${about}`, again);
  const events = useAnswer<Events>(`/events?last=${FETCHED}&about=${about}`, again);
  const all = events.is?.items ?? [];
  // Every host reports the same verdict of its failure detector.
  const verdicts = all.filter((event) => event.kind === "liveness");
  const repeats = verdicts.filter((event, at) => verdicts[at - 1]?.subjects?.["liveness"] === event.subjects?.["liveness"]);
  const told = all.filter((event) => !repeats.includes(event));
  return (
    <Section title="What happened" tools={<a href={`/events?about=${about}`}>all events</a>}>
      {why.is?.headline && <p><Text of={why.is.headline} /></p>}
      <ol class="events">
        {told.slice(-SHOWN).reverse().map(({ host, seq, time_ms, level, message, reason }) => (
          <li key={`${host}.${seq}`}>
            <time>{time(time_ms)}</time>
            <span>{level !== "info" && <State of={level}>{""}</State>}<Text of={message} />{reason && <small> – <Text of={reason} /></small>}</span>
          </li>
        ))}
        {events.is && all.length === 0 && <li class="dim">No recent events.</li>}
      </ol>
    </Section>
  );
}
