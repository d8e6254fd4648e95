// The settings tab with the fingerprints of the authority and the nodes.
import { useAnswer } from "../answer.js";
import { Age, Facts, Section, State, Text } from "../parts.js";
import { Table } from "../table.js";
import type { TrustStatus } from "../types.js";

/** Groups the digits, so that they are easy to compare and the line can wrap. */
const grouped = (hash?: string | null) => hash?.match(/.{8}/g)?.join(" ") ?? "none";

export function Trust() {
  const { is: status, wrong } = useAnswer<TrustStatus>("/trust");
  const nodes = status?.nodes ?? [];
  return (
    <>
      <Section title="Trust">
        {wrong && <p class="wrong">{wrong.message}</p>}
        {status && <Facts of={[
          ["Authority", grouped(status.authority)],
          ["Last reset", status.phase ? `in progress: ${status.phase}` : status.reset_ms ? <Age at={status.reset_ms} /> : "never"],
        ]} />}
        <p><Text of="Compare with `holdfast trust status --local` on each host. After a break-in, run `holdfast trust reset` on a host." /></p>
        {nodes.some((node) => node.state === "locked-out") && <p><Text of="A host that is locked out needs `holdfast trust rejoin` with a join token." /></p>}
      </Section>
      <Table title="Host keys" rows={nodes} id={(node) => node.name} sort="host" texts empty="No keys are known."
        columns={[
          { title: "Host", by: (node) => node.name },
          { title: "State", by: (node) => node.state, show: (node) => (node.state === "trusted" ? node.state : <State of="warning">{node.state}</State>) },
          { title: "SHA-256", by: (node) => grouped(node.key) },
        ]} />
    </>
  );
}
