// The form and the description of a schedule of snapshots or backups.
import { Refused } from "../shared/api.js";
import { count, twoDigits } from "../shared/format.js";
import { DEFAULTS } from "../shared/rules.js";
const [MINUTE, HOUR, DAY] = [60, 3600, 86400];
const INTERVALS = [15 * MINUTE, HOUR, 4 * HOUR, 12 * HOUR, DAY, 7 * DAY];
const UNITS = [[DAY, "day"], [HOUR, "hour"], [MINUTE, "minute"], [1, "second"]];
export function interval(seconds) {
    const [unit, name] = UNITS.find(([unit]) => seconds % unit === 0);
    return `every ${seconds === unit ? name : count(seconds / unit, name)}`;
}
const timeOfDay = (seconds) => `${twoDigits(Math.floor(seconds / HOUR) % 24)}:${twoDigits(Math.floor(seconds / MINUTE) % 60)}`;
/** Describes a schedule, such as `every day at 02:00 UTC, keeping 7 daily`. */
export function scheduleText({ every_seconds = 0, offset_seconds = 0, keep, keep_daily, keep_weekly, keep_monthly, keep_yearly, zone }) {
    const at = offset_seconds > 0 || every_seconds % DAY === 0 ? ` at ${timeOfDay(offset_seconds)} ${zone ?? "UTC"}` : "";
    const rules = [keep && `${keep} latest`, keep_daily && `${keep_daily} daily`, keep_weekly && `${keep_weekly} weekly`,
        keep_monthly && `${keep_monthly} monthly`, keep_yearly && `${keep_yearly} yearly`];
    return `${interval(every_seconds)}${at}, keeping ${rules.filter(Boolean).join(" and ")}`;
}
/** Returns the fields of a schedule, filled with the current schedule or with a suggested retention, which has no default. */
export function scheduleFields(current) {
    const { every_seconds, offset_seconds = 0, keep, keep_daily, keep_weekly, keep_monthly, keep_yearly, zone } = current ?? { keep_daily: 7 };
    const intervals = [...new Set([...INTERVALS, ...(every_seconds ? [every_seconds] : [])])].sort((a, b) => a - b);
    return [
        { name: "every_seconds", label: "Interval", kind: "choice", value: String(every_seconds), fallback: current ? undefined : DEFAULTS.interval, options: intervals.map((seconds) => [String(seconds), interval(seconds)]) },
        { name: "at", label: "Time of day", value: timeOfDay(offset_seconds), sentAs: "offset_seconds", isShort: true, hint: "when a run starts; the others follow at the interval" },
        { name: "keep", label: "Keep the latest", kind: "number", value: keep || undefined },
        { name: "keep_daily", label: "Keep daily", kind: "number", value: keep_daily || undefined, hint: "the last one of this many days" },
        { name: "keep_weekly", label: "Keep weekly", kind: "number", value: keep_weekly || undefined, hint: "the last one of this many weeks" },
        { name: "keep_monthly", label: "Keep monthly", kind: "number", value: keep_monthly || undefined, hint: "the last one of this many months" },
        { name: "keep_yearly", label: "Keep yearly", kind: "number", value: keep_yearly || undefined, hint: "the last one of this many years", isRare: !keep_yearly },
        { name: "zone", label: "Time zone", value: zone ?? undefined, options: Intl.supportedValuesOf("timeZone"), isShort: true, hint: "like Europe/Berlin; defaults to UTC" },
    ];
}
/** Converts the values of `scheduleFields` to the API's format. */
export function readSchedule({ every_seconds, at = "00:00", ...retention }) {
    const [, hour, minute] = /^([01]?\d|2[0-3]):([0-5]\d)$/.exec(String(at)) ?? [];
    if (!hour)
        throw new Refused(0, "Time of day: enter a time like 02:30", "", "at");
    return { every_seconds: Number(every_seconds) || undefined, offset_seconds: Number(hour) * HOUR + Number(minute) * MINUTE, ...retention };
}
