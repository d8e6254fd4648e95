// The settings tab with the fingerprints of the authority and the hosts.
import { useAnswer } from "../shared/answer.js";
import { Age, Facts, Section, State, Text } from "../shared/parts.js";
import { Table } from "../shared/table.js";
import type { TrustStatus } from "../shared/types.js";

/** Groups the digits, so that they are easy to compare and the line can wrap. */
const grouped = (hash?: string | null) => hash?.match(/.{8}/g)?.join(" ") ?? "none";

export function Trust() {
  const { is: status, wrong } = useAnswer<TrustStatus>("/trust");
  const hosts = status?.hosts ?? [];
  return (
    <>
      <Section title="Trust">
        {wrong && <p class="wrong">{wrong.message}</p>}
        {status && <Facts of={[
          ["Authority", grouped(status.authority)],
          ["Last reset", status.phase ? `in progress: ${status.phase}` : status.reset_ms ? <Age at={status.reset_ms} /> : "never"],
        ]} />}
        <p><Text of="Compare with `holdfast trust show --local` on each host. After a break-in, run `holdfast trust reset` on a host." /></p>
        {hosts.some((host) => host.state === "locked-out") && <p><Text of="A host that is locked out needs `holdfast trust rejoin` with a join token." /></p>}
      </Section>
      <Table title="Host keys" rows={hosts} id={(host) => host.name} sort="host" texts empty="No keys are known."
        columns={[
          { title: "Host", by: (host) => host.name },
          { title: "State", by: (host) => host.state, show: (host) => (host.state === "trusted" ? host.state : <State of="warning">{host.state}</State>) },
          { title: "SHA-256", by: (host) => grouped(host.key) },
        ]} />
    </>
  );
}
