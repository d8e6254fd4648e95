// The steps that remain until a new cluster is ready for use. Only admins see them, on the overview.
import { useState } from "preact/hooks";
import { Button, creations, startAction } from "../shared/action.js";
import { alarms } from "../shared/alarms.js";
import { useAnswer, useList } from "../shared/answer.js";
import { openDialog } from "../shared/dialog.js";
import { Section, State } from "../shared/parts.js";
import { isWholeAdmin } from "../shared/rights.js";
import { all, cluster } from "../shared/store.js";
import type { Grant, TestReport } from "../shared/types.js";

interface Step {
  title: string;
  /** Undefined until the host has answered. */
  isDone?: boolean;
  why: string;
  /** The button, and the type of the creations that it offers. Without them, the step links to its page. */
  action?: { label: string; type: string };
  page: string;
}

/** Returns true if a list has an item. */
function useHasItems(path: string) {
  const list = useAnswer<{ total: number }>(`${path}?limit=1`).is;
  return list && list.total > 0;
}

function testStep(): Step {
  const step = { title: "The cluster test", page: "/hosts" };
  const tasks = all("task").sort((a, b) => b.id - a.id);
  const test = tasks.find((task) => (task.result as Partial<TestReport> | null)?.rows);
  if (test?.state === "running") return { ...step, isDone: false, why: "The test is running." };

  const hasPassed = test?.state === "done" && (test.result as TestReport).rows.every((row) => row.verdict !== "failed");
  if (test) return { ...step, isDone: hasPassed, why: "The last test has not passed." };

  // A cluster that has forgotten its first tasks is not new, and may have forgotten its test too.
  const isDone = (tasks.at(-1)?.id ?? 1) > 1;
  return all("image").some((image) => !image.task)
    ? { ...step, isDone, why: "It checks disks, links and migration.", action: { label: "Test the cluster…", type: "cluster-test" } }
    : { ...step, isDone, why: "It needs an image for its temporary VM.", action: { label: "Add image…", type: "image" } };
}

function useSteps(): Step[] {
  const hasAdmin = useList<Grant>("/grants").is?.some(isWholeAdmin);
  const hasTarget = useHasItems("/alarm-targets");
  const isFailing = alarms.value.some(({ code }) => code === "notifications-failing");
  return [
    {
      title: "An admin", isDone: hasAdmin, why: "Each login of an admin needs a link so far.",
      action: { label: "Add user…", type: "user" }, page: "/settings?tab=users",
    },
    {
      title: "Notifications", isDone: hasTarget && !isFailing, why: isFailing ? "A target does not accept its messages." : "Nobody is told of an alarm yet.",
      action: { label: "Add notifications…", type: "target" }, page: "/settings",
    },
    {
      title: "A backup target", isDone: useHasItems("/backup-targets"), why: "All data exists only in this cluster.",
      action: { label: "Add backup target…", type: "backup-target" }, page: "/backups?tab=targets",
    },
    testStep(),
  ];
}

/** Starts the creation of this type. If there are several kinds, the user chooses one first. */
function begin({ label, type }: NonNullable<Step["action"]>) {
  const kinds = creations()?.filter((creation) => creation.type === type) ?? [];
  if (kinds.length === 1) return startAction(kinds[0], undefined);

  const options = kinds.map((kind, at): [string, string] => [String(at), kind.label.replace("…", "")]);
  openDialog({
    title: `${label.replace("…", "")}: which kind?`, verb: "Next",
    fields: [{ name: "kind", label: "Kind", kind: "one", options, value: "0" }],
    act: async ({ kind }) => startAction(kinds[Number(kind)], undefined),
  });
}

function Steps({ hide }: { hide: () => void }) {
  const steps = useSteps();
  const isKnown = creations() && steps.every((step) => step.isDone !== undefined);
  if (!isKnown || steps.every((step) => step.isDone)) return null;
  return (
    <Section title="Finish the setup" tools={<button class="bare" title="Hide these steps in this browser" onClick={hide}>Hide</button>}>
      <ol class="steps">
        {steps.map(({ title, isDone, why, action, page }) => (
          <li key={title}>
            <a href={page}><State of={title} tone={isDone ? "ok" : "off"}>{title}</State></a>
            <small>{isDone ? "Done." : why}</small>
            {!isDone && (action ? <Button label={action.label} run={() => begin(action)} /> : <a class="button" href={page}>Show the results</a>)}
          </li>
        ))}
      </ol>
    </Section>
  );
}

export function Setup() {
  const key = `setup-hidden-${cluster.value?.cluster}`;
  const [isHidden, setHidden] = useState(() => localStorage.getItem(key) !== null);
  const hide = () => {
    localStorage.setItem(key, "yes");
    setHidden(true);
  };
  return isHidden ? null : <Steps hide={hide} />;
}
