// Active alarms, most severe first. The cluster detects them; the console only displays them.
import { computed, signal } from "@preact/signals";
import { now } from "./format.js";
import { all, cluster, one } from "./store.js";
const ORDER = ["critical", "warning", "info"];
const same = (a, b) => a.code === b.code && a.subject.type === b.subject.type && a.subject.id === b.subject.id;
export const isShutDown = () => !!cluster.value?.problems.some(({ code }) => code === "cluster-shutdown");
export const isMuted = (alarm) => (alarm.muted_until_ms ?? 0) > now.peek();
/** Active alarms, and problems that have not become alarms yet. */
export const alarms = computed(() => {
    const known = all("alarm").filter((alarm) => !alarm.ended_ms);
    const problems = (cluster.value?.problems ?? []);
    const news = problems.filter((problem) => !known.some((alarm) => same(alarm, problem)));
    const place = (alarm) => ORDER.indexOf(alarm.severity) + (isMuted(alarm) ? ORDER.length : 0);
    return [...known, ...news].sort((a, b) => place(a) - place(b) || (b.since_ms ?? 0) - (a.since_ms ?? 0));
});
const keyOf = ({ code, subject }) => `${code} ${subject.type} ${subject.id}`;
/** The causes of the listed effects. A problem has its cause at once, long before the two become alarms. */
const causes = computed(() => {
    const { problems = [], effects = [] } = cluster.value ?? {};
    const byKey = new Map(alarms.value.map((alarm) => [keyOf(alarm), alarm]));
    const byId = new Map(alarms.value.map((alarm) => [alarm.id, alarm]));
    const ofProblems = new Map(effects.map(({ problem, cause }) => [keyOf(problems[problem]), byKey.get(keyOf(problems[cause]))]));
    return new Map(alarms.value.map((alarm) => [alarm, alarm.caused_by ? byId.get(alarm.caused_by) : ofProblems.get(keyOf(alarm))]));
});
/** Returns the start of the chain of causes that leads to the alarm, if it is the effect of another one. */
export function causeOf(alarm) {
    const cause = causes.value.get(alarm);
    return cause && (causeOf(cause) ?? cause);
}
/** Returns true if another alarm stands for this one. A muted cause does not stand for a critical effect. */
function isCovered(alarm) {
    const cause = causeOf(alarm);
    return !!cause && !(isMuted(cause) && alarm.severity === "critical");
}
/** Alarms that need attention: neither muted nor informational, nor covered by their cause. */
export const urgentAlarms = computed(() => alarms.value.filter((alarm) => !isMuted(alarm) && alarm.severity !== "info" && !isCovered(alarm)));
const impacts = signal({});
/** Returns an alarm's impact on VMs and data. Falls back to the host's help page for the alarm code. */
export function impact(alarm) {
    if (alarm.impact !== undefined)
        return alarm.impact;
    const { code } = alarm;
    if (!(code in impacts.value)) {
        impacts.peek()[code] = "";
        void fetch(`/docs/problems/${code}/impact`)
            .then((answer) => (answer.ok ? answer.text() : ""))
            .then((text) => {
            impacts.value = { ...impacts.peek(), [code]: text };
        });
    }
    return impacts.value[code] ?? "";
}
/** Returns the path of the page that shows the subject. */
export function pageOf({ type, id }) {
    switch (type) {
        case "host":
            return `/hosts/${id}`;
        case "disk":
            return `/hosts/${one("disk", id)?.host ?? ""}`;
        case "path":
            return `/hosts/${id.split("-")[0]}`;
        case "link":
            return "/networks";
        case "rule":
            return "/placement";
        case "finding":
            return `/hosts/${all("host").find((host) => host.guard?.findings.some((finding) => finding.id === id))?.id ?? ""}`;
        case "image":
        case "network":
        case "vm":
        case "volume":
            return `/${type}s/${id}`;
        case "task":
            return `/tasks?q=${id}`;
        default:
            return "/";
    }
}
