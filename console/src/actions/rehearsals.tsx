// The rehearsals of backups: the fields of a policy, the last boot of a VM, and its screen.
import type { Action } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { type Path, objectPath } from "../shared/api.js";
import { type Field, openDialog } from "../shared/dialog.js";
import { span, time } from "../shared/format.js";
import { State, Text } from "../shared/parts.js";
import { nameOfVm } from "../shared/rights.js";
import { DEFAULTS } from "../shared/rules.js";
import { one } from "../shared/store.js";
import type { BackupStatus, Rehearsal, RehearsalPlan, RehearsalScreen } from "../shared/types.js";
import { interval } from "./schedule.js";

const INTERVALS = [1, 7, 30].map((days) => days * 86400);
const pathOf = ({ name, target }: BackupStatus): Path => `${objectPath("backups", one("vm", name) ?? { name })}/rehearsals/${encodeURIComponent(target!)}`;

export const rehearsalText = (plan?: RehearsalPlan | null) => (plan ? interval(plan.every_seconds) : "never");

export function rehearsalFields(plan?: RehearsalPlan | null): Field[] {
  const intervals = [...new Set([...INTERVALS, ...(plan ? [plan.every_seconds] : [])])].sort((a, b) => a - b);
  return [
    {
      name: "rehearse", label: "Rehearse", kind: "choice", value: String(plan?.every_seconds ?? ""), hint: "boots each VM from its backup",
      options: [["", "never"], ...intervals.map((seconds): [string, string] => [String(seconds), interval(seconds)])],
    },
    { name: "wait_seconds", label: "Seconds to boot", kind: "number", value: plan?.wait_seconds ?? undefined, fallback: DEFAULTS.boot_time },
  ];
}

const Verdict = ({ of: { error, confirmed, ended_ms } }: { of: Rehearsal }) => (
  <State of={error ? "failed" : confirmed ? "done" : "unknown"}>{error ? "failed" : confirmed ? "booted" : "unconfirmed"} {time(ended_ms)}</State>
);

/** Shows when a VM last booted from its backup, and what went wrong since. */
export function LastBoot({ of: { rehearsals } }: { of: BackupStatus }) {
  const { planned, last, passed, postponed } = rehearsals ?? {};
  return (
    <div>
      {last ? <Verdict of={last} /> : <span class="dim">{planned ? "none yet" : "not rehearsed"}</span>}
      {last?.error && <><p><Text of={last.error} /></p>{passed && <Verdict of={passed} />}</>}
      {postponed && <p class="dim">The last attempt did not finish: <Text of={postponed} /></p>}
    </div>
  );
}

function Screen({ path, last }: { path: Path; last: Rehearsal }) {
  const { is, wrong } = useAnswer<RehearsalScreen>(`${path}/screen`);
  const ran = span(last.boot_seconds * 1000);
  return (
    <>
      The backup from {time(last.backup_ms)} was restored in {span(last.restore_seconds * 1000)}.{" "}
      {last.error ? `The boot failed: ${last.error}.` : last.confirmed ? `Its guest agent answered after ${ran}.` : `It began to load a system and ran for ${ran}, but no guest agent confirms the boot.`}{" "}
      {is ? <img class="picture" src={`data:image/png;base64,${is.base64}`} alt="The guest's screen at the end of the rehearsal" /> : <Text of={wrong?.message ?? "Loading…"} />}
    </>
  );
}

const startedText = ({ name }: BackupStatus) => `Rehearsing the backup of ${name}`;

export const rehearsalActions: Action<BackupStatus>[] = [
  {
    label: "Show screen", role: "operator", route: "GET /backups/{name}/rehearsals/{target}/screen", vm: nameOfVm, fits: ({ rehearsals }) => !!rehearsals?.last?.has_screen,
    run: (status) => {
      const path = pathOf(status);
      openDialog({
        title: `Last rehearsal of ${status.name}`, about: <Screen path={path} last={status.rehearsals!.last!} />, dismiss: "Close", verb: "Rehearse again",
        request: () => ["POST", path, {}], done: () => startedText(status),
      });
    },
  },
  { label: "Rehearse", role: "operator", route: "POST /backups/{name}/rehearsals/{target}", vm: nameOfVm, fits: ({ type, last_ms }) => type === "vm" && !!last_ms, order: (status) => ["POST", pathOf(status), startedText(status), {}] },
];
