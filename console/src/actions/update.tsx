// The plan and the progress of an update of the hosts.
import { Creations } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { now, time } from "../shared/format.js";
import { Section, State, Text } from "../shared/parts.js";
import { link } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { UpdateStatus, UpgradeStatus } from "../shared/types.js";

const POLL_MS = 3000;
const TONES = { pending: "off", running: "info", stopped: "warning", cancelled: "off", skipped: "warning", done: "ok" } as const;

export const UpdatePlan = ({ of }: { of: UpdateStatus }) => (
  <>
    {of.reason && <p><b>{of.state === "stopped" ? "Cause:" : of.state === "done" ? "Next:" : "Waiting:"}</b> <Text of={of.reason} /></p>}
    <Table rows={of.hosts} id={(host) => host.name} empty="" sort="turn" texts
      columns={[
        { title: "Turn", by: (host) => of.hosts.indexOf(host) + 1 },
        { title: "Host", by: (host) => host.name },
        { title: "State", by: (host) => host.state, show: (host) => <State of={host.state} tone={TONES[host.state]} /> },
        {
          title: "Details", by: (host) => host.summary,
          show: (host) => <>{host.summary}{host.downtime.map((loss) => <div key={loss}><b>Downtime if it reboots:</b> <Text of={loss} /></div>)}</>,
        },
      ]} />
  </>
);

export function UpdateProgress() {
  const { is } = useAnswer<UpdateStatus>(link.value === "live" ? "/cluster/update" : undefined, Math.floor(now.value / POLL_MS));
  if (is?.state !== "running" && is?.state !== "stopped") {
    return is?.number ? <Section title={`Last update, ${time(is.started_ms)}`}><UpdatePlan of={is} /></Section> : null;
  }
  const tools = <>{is.state === "stopped" && <Creations of="stopped-update" />}<Creations of="update" /></>;
  return <Section title={is.state === "stopped" ? "The update has stopped" : "The hosts are being updated"} tools={tools}><UpdatePlan of={is} /></Section>;
}

/** Offers the confirmation of an upgrade of Holdfast, or names the hosts that it waits for. */
export function UpgradeReminder() {
  const { is } = useAnswer<UpgradeStatus>(link.value === "live" ? "/cluster/upgrade" : undefined, Math.floor(now.value / POLL_MS));
  if (!is || is.state === "confirmed") return null;
  return (
    <Section title="The upgrade is not confirmed" tools={is.state === "ready" && <Creations of="upgrade" />}>
      {is.state === "ready" && <p>Every running host has the new version. Until you confirm it, any host can go back to the earlier one.</p>}
      {is.earlier_hosts.length > 0 && <p>An earlier version still runs on {is.earlier_hosts.join(", ")}.</p>}
      {is.silent_hosts.length > 0 && <p>No heartbeat shows the version of {is.silent_hosts.join(", ")}.</p>}
      {is.missing_abilities.length > 0 && <p>The cluster still lacks: {is.missing_abilities.join(", ")}.</p>}
    </Section>
  );
}
