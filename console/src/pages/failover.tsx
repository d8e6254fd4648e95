// High availability on the page of the hosts: its state, and the actions that change it.
import { Creations } from "../shared/action.js";
import { Unknown, useCurrent } from "../shared/load.js";
import { Section } from "../shared/parts.js";
import type { HaStatus } from "../shared/types.js";
import { Failover } from "./summary.js";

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
