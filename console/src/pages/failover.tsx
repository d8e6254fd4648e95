// High availability on the page of the hosts: its state, and the actions that change it.
import { Creations } from "../actions.js";
import { Unknown, useCurrent } from "../load.js";
import { Section } from "../parts.js";
import { Failover } from "../summary.js";
import type { HaStatus } from "../types.js";

export function HighAvailability() {
  const status = useCurrent<HaStatus>("/ha");
  const tools = <><Creations of={status?.disarmed_until_ms ? "arm" : "disarm"} /><Creations of="ha" /></>;
  return (
    <Section title="High availability" tools={tools}>
      <p>{status ? <Failover of={status} /> : <Unknown />}</p>
      {status && <p class="dim">The takeover time is {status.takeover_seconds} s.</p>}
    </Section>
  );
}
