// Displays an alarm with its impact and advice.
import { Buttons, Creations } from "../shared/action.js";
import { causeOf, impact, isMuted, pageOf } from "../shared/alarms.js";
import { time } from "../shared/format.js";
import { Age, SeverityMark, Text } from "../shared/parts.js";
import type { Alarm } from "../shared/store.js";

/** The group of actions that ends an alarm, by the alarm's code. */
const REMEDIES: Record<string, string> = { "ha-disarmed": "arm", "backup-missing": "backup-policy" };

export const AlarmList = ({ of }: { of: Alarm[] }) => (
  <ul class="alarms">
    {of.filter((alarm) => !causeOf(alarm)).map((alarm) => (
      <AlarmItem
        key={`${alarm.code} ${alarm.subject.type} ${alarm.subject.id} ${alarm.id}`} of={alarm}
        effects={of.filter((effect) => causeOf(effect) === alarm)}
      />
    ))}
  </ul>
);

function AlarmItem({ of: alarm, effects }: { of: Alarm; effects: Alarm[] }) {
  const { severity, summary, advice, subject, acknowledged, muted_until_ms, since_ms, code } = alarm;
  const meaning = impact(alarm);
  const page = ["backup-unverified", "backup-description-failed", "backup-prune-failed", "backup-password-unconfirmed"].includes(code) ? "/backups?tab=targets" : code === "backup-missing" || code === "backup-overdue" ? "/backups?tab=status" : code.startsWith("rehearsal-") ? "/backups?tab=rehearsals" : pageOf(subject);
  return (
    <li class={isMuted(alarm) ? "muted" : severity}>
      <SeverityMark of={severity} />
      <div>
        <h2><a href={page}><Text of={summary} /></a></h2>
        {meaning && <p>{meaning}</p>}
        {advice && <p class="advice"><b>To do</b> <Text of={advice} /></p>}
        {effects.map((effect) => (
          <p key={effect.id ?? effect.summary} class="advice"><b>Effect</b> <a href={pageOf(effect.subject)}><Text of={effect.summary} /></a></p>
        ))}
        {acknowledged && <p class="dim">{acknowledged.actor} acknowledged this at {time(acknowledged.at_ms)}</p>}
        {isMuted(alarm) && <p class="dim">Muted until {time(muted_until_ms!)}</p>}
      </div>
      <span class="since">
        <Age at={since_ms} isOngoing />
        <a class="dim" href={`/docs/problems/${code}`} target="_blank" rel="noreferrer">{code}</a>
        <span class="buttons">
          {(subject.type !== "cluster" || page !== "/") && page !== location.pathname && <a class="button" href={page}>Open</a>}
          {REMEDIES[code] && <Creations of={REMEDIES[code]} />}
          <Buttons of="alarm" it={alarm} />
        </span>
      </span>
    </li>
  );
}
