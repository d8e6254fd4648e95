// The alarms page: active alarms, mutes and past alarms.
import { alarms } from "../shared/alarms.js";
import { useAnswer } from "../shared/answer.js";
import { callApi } from "../shared/api.js";
import { showError } from "../shared/dialog.js";
import { span, time } from "../shared/format.js";
import { Section, SeverityMark, Text } from "../shared/parts.js";
import { readOnlyReason, may, hostName } from "../shared/store.js";
import { Table } from "../shared/table.js";
import type { Alarm, Mute } from "../shared/types.js";
import { AlarmList } from "./alarm.js";

/** Describes a mute's subject. The IDs of hosts, paths and links begin with the numbers of their hosts. */
function subjectText({ type, id }: { type: string; id: string }) {
  if (!["host", "path", "link"].includes(type)) return `${type} ${id}`;
  const [hosts = "", link] = id.split("/");
  const names = hosts.split("-").map((host) => hostName(Number(host))).join(" and ");
  return type === "host" ? names : link ? `link ${link} of ${names}` : `the path between ${names}`;
}

export function Alarms() {
  const again = alarms.value.map((alarm) => `${alarm.id} ${alarm.muted_until_ms}`).join();
  const mutes = useAnswer<{ items: Mute[] }>(may("viewer") ? "/mutes" : undefined, again).is?.items ?? [];
  const past = (useAnswer<{ items: Alarm[] }>("/alarms", again).is?.items ?? []).filter((alarm) => alarm.ended_ms);
  const unmute = (mute: Mute) => void callApi("DELETE", `/mutes/${mute.id}`).catch(showError);
  return (
    <>
      <header class="page">
        <h1>Alarms</h1>
        {may("viewer") && <span class="tools"><a href="/settings?tab=alarms">Notification targets</a></span>}
      </header>
      {alarms.value.length ? <AlarmList of={alarms.value} /> : <p class="empty">No open alarms.</p>}
      {mutes.length > 0 && (
        <Section title="Muted">
          <Table rows={mutes} id={(mute) => mute.id} empty="" texts
            act={(mute) => may("operator") && <button disabled={!!readOnlyReason.value} onClick={() => unmute(mute)}>Unmute</button>}
            columns={[
              { title: "Matches", by: (mute) => [mute.code?.replaceAll("-", " "), mute.subject && subjectText(mute.subject)].filter(Boolean).join(", ") || "everything" },
              { title: "Reason", by: (mute) => mute.reason },
              { title: "Actor", by: (mute) => mute.actor, wide: true },
              { title: "Until", by: (mute) => mute.until_ms, show: (mute) => time(mute.until_ms) },
            ]} />
        </Section>
      )}
      {past.length > 0 && (
        <Section title="Resolved">
          <Table rows={past} id={(alarm) => alarm.id} empty="" sort="-ended" texts
            act={(alarm) => may("admin") && <a class="button" href={`/diagnosis?at=${alarm.since_ms}`}>Diagnose</a>}
            columns={[
              { title: "Severity", by: (alarm) => alarm.severity, show: (alarm) => <SeverityMark of={alarm.severity} /> },
              { title: "Summary", by: (alarm) => alarm.summary, show: (alarm) => <Text of={alarm.summary} /> },
              { title: "Duration", by: (alarm) => alarm.ended_ms! - alarm.since_ms, show: (alarm) => span(alarm.ended_ms! - alarm.since_ms), right: true, wide: true },
              { title: "Ended", by: (alarm) => alarm.ended_ms!, show: (alarm) => time(alarm.ended_ms!), wide: true },
            ]} />
        </Section>
      )}
    </>
  );
}
