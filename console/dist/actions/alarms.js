import { jsx as _jsx } from "preact/jsx-runtime";
import { openDialog, warn } from "../shared/dialog.js";
import { Text } from "../shared/parts.js";
import { go } from "../shared/place.js";
import { DEFAULTS } from "../shared/rules.js";
import { all, may } from "../shared/store.js";
import { withNumbers } from "./shared.js";
const vmOf = ({ subject: { type, id } }) => type === "vm" ? id : type === "volume" ? all("vm").find((vm) => vm.disks.some((disk) => disk.volume === id))?.name : undefined;
export const alarmActions = [
    {
        label: "Acknowledge", role: "operator", route: "POST /alarms/{alarm}/acknowledge", vm: vmOf,
        fits: (alarm) => !!alarm.id && !alarm.acknowledged && (may("operator") || alarm.code.startsWith("vm-")),
        order: (alarm) => ["POST", `/alarms/${alarm.id}/acknowledge`, "Alarm acknowledged"],
    },
    {
        label: "Mute…", role: "operator", fits: (alarm) => !!alarm.id,
        run: (alarm) => openDialog({
            title: "Mute this alarm", about: _jsx(Text, { of: alarm.summary }),
            fields: [
                { name: "seconds", label: "Duration", kind: "choice", fallback: DEFAULTS.mute_time, options: [["3600", "1 hour"], ["14400", "4 hours"], ["86400", "1 day"], ["604800", "7 days"]] },
                { name: "reason", label: "Reason", required: true },
            ],
            verb: "Mute",
            request: (values) => ["POST", "/mutes", { code: alarm.code, subject: alarm.subject, ...withNumbers(values, "seconds") }],
        }),
    },
    { label: "Diagnose", role: "admin", run: (alarm) => go(`/diagnosis?at=${alarm.since_ms}`), fits: (alarm) => alarm.since_ms != null },
];
/** Returns the notification for a saved target. If its test has failed, shows a warning instead, which stays on the page. */
export function savedTarget({ test }, saved) {
    if (test?.reason)
        return warn([`${saved}.`, `Its test notification failed: ${test.reason}`]);
    return test ? `${saved}. It accepted a test notification.` : saved;
}
/** Builds the action that adds an alarm target of the given kind. */
const target = (kind, label, fields) => ({
    type: "target", label, role: "admin",
    run: () => openDialog({
        title: label.replace("…", ""),
        fields: [
            { name: "name", label: "Name", required: true, hint: "letters, digits and hyphens" }, ...fields,
            { name: "min_severity", label: "Minimum severity", kind: "choice", fallback: DEFAULTS.min_severity, options: ["warning", "critical"] },
        ],
        verb: "Add",
        request: ({ name, min_severity, ...via }) => ["POST", "/alarm-targets", { name, via: { [kind]: via }, min_severity }],
        done: (added) => savedTarget(added, `Target ${added.name} is added`),
    }),
});
export const alarmCreations = [
    target("mail", "Add mail target…", [
        { name: "server", label: "Server", required: true, hint: "smtp://HOST:PORT, or smtps://HOST:PORT" },
        { name: "from", label: "From", required: true }, { name: "to", label: "To", kind: "lines", required: true, hint: "one address per line" },
        { name: "user", label: "User", isRare: true }, { name: "password", label: "Password", kind: "secret", isRare: true },
    ]),
    target("chat", "Add chat target…", [{ name: "url", label: "Incoming webhook", required: true, hint: "of Slack, Mattermost, Rocket.Chat or Teams" }]),
    target("webhook", "Add webhook…", [{ name: "url", label: "URL", required: true }, { name: "secret", label: "Secret", kind: "secret", hint: "used to sign requests" }]),
    target("alertmanager", "Add Alertmanager…", [{ name: "url", label: "URL", required: true, hint: "http://HOST:9093" }]),
];
