// Formats numbers and times for display.
import { computed, signal } from "@preact/signals";
import { clockOffsetMs } from "./api.js";
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
export function bytes(count) {
    let unit = 0;
    for (; count >= 1024 && unit < UNITS.length - 1; unit++)
        count /= 1024;
    const digits = Number.isInteger(count) || count >= 100 ? 0 : count >= 10 ? 1 : 2;
    return `${count.toFixed(digits)} ${UNITS[unit]}`;
}
/** Parses `40G`, `512 MiB` or `4096B` into bytes. As on the command line, only 0 needs no unit. */
export function parseBytes(text) {
    if (Number(text))
        return undefined;
    const [, number, unit = ""] = /^([\d.]+)\s*([KMGTP]?)(?:i?B)?$/i.exec(text.trim()) ?? [];
    const count = Number(number) * 1024 ** " KMGTP".indexOf(unit.toUpperCase() || " ");
    return Number.isFinite(count) ? Math.round(count) : undefined;
}
/** Formats a byte count without rounding, for an editable field. */
export function exactBytes(count) {
    const unit = [4, 3, 2, 1].find((unit) => count % 1024 ** unit === 0) ?? 0;
    return `${count / 1024 ** unit}${["B", "K", "M", "G", "T"][unit]}`;
}
/** The host's current time, updated while the tab is visible. */
export const now = signal(Date.now());
setInterval(() => {
    if (!document.hidden)
        now.value = Date.now() + clockOffsetMs;
}, 1000);
/** A value that changes once a minute while the tab is visible. It reloads data that changes without notice. */
export const minute = computed(() => Math.floor(now.value / 60_000));
export function span(ms) {
    const seconds = Math.max(0, Math.round(ms / 1000));
    const [minutes, hours, days] = [60, 3600, 86400].map((unit) => Math.floor(seconds / unit));
    if (minutes < 1)
        return `${seconds} s`;
    if (hours < 1)
        return `${minutes} min`;
    return days < 1 ? `${hours} h ${minutes % 60} min` : `${days} d ${hours % 24} h`;
}
/** Formats a duration in its largest unit only, for a narrow column. */
export const roughSpan = (ms) => span(ms).split(" ", 2).join(" ");
export const twoDigits = (n) => String(n).padStart(2, "0");
export const date = (at) => `${at.getFullYear()}-${twoDigits(at.getMonth() + 1)}-${twoDigits(at.getDate())}`;
/** Formats a time in the browser's time zone. Omits the date if it is today. */
export function time(ms) {
    const at = new Date(ms);
    const clock = `${twoDigits(at.getHours())}:${twoDigits(at.getMinutes())}:${twoDigits(at.getSeconds())}`;
    if (at.toDateString() === new Date().toDateString())
        return clock;
    return `${date(at)} ${clock}`;
}
export const count = (n, one, many = `${one}s`) => `${n} ${n === 1 ? one : many}`;
/** Splits the text of a field at commas and spaces. */
export const splitNames = (text) => String(text ?? "").split(/[\s,]+/).filter(Boolean);
