import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The alarms page: active alarms, mutes and past alarms.
import { alarms } from "../shared/alarms.js";
import { useAnswer } from "../shared/answer.js";
import { callApi } from "../shared/api.js";
import { showError } from "../shared/dialog.js";
import { span, time } from "../shared/format.js";
import { Section, SeverityMark, Text } from "../shared/parts.js";
import { readOnlyReason, may, hostName } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { AlarmList } from "./alarm.js";
/** Describes a mute's subject. The IDs of hosts, paths and links begin with the numbers of their hosts. */
function subjectText({ type, id }) {
    if (!["host", "path", "link"].includes(type))
        return `${type} ${id}`;
    const [hosts = "", link] = id.split("/");
    const names = hosts.split("-").map((host) => hostName(Number(host))).join(" and ");
    return type === "host" ? names : link ? `link ${link} of ${names}` : `the path between ${names}`;
}
export function Alarms() {
    const again = alarms.value.map((alarm) => `${alarm.id} ${alarm.muted_until_ms}`).join();
    const mutes = useAnswer(may("viewer") ? "/mutes" : undefined, again).is?.items ?? [];
    const past = (useAnswer("/alarms", again).is?.items ?? []).filter((alarm) => alarm.ended_ms);
    const unmute = (mute) => void callApi("DELETE", `/mutes/${mute.id}`).catch(showError);
    return (_jsxs(_Fragment, { children: [_jsxs("header", { class: "page", children: [_jsx("h1", { children: "Alarms" }), may("viewer") && _jsx("span", { class: "tools", children: _jsx("a", { href: "/settings?tab=alarms", children: "Notification targets" }) })] }), alarms.value.length ? _jsx(AlarmList, { of: alarms.value }) : _jsx("p", { class: "empty", children: "No open alarms." }), mutes.length > 0 && (_jsx(Section, { title: "Muted", children: _jsx(Table, { rows: mutes, id: (mute) => mute.id, empty: "", texts: true, act: (mute) => may("operator") && _jsx("button", { disabled: !!readOnlyReason.value, onClick: () => unmute(mute), children: "Unmute" }), columns: [
                        { title: "Matches", by: (mute) => [mute.code?.replaceAll("-", " "), mute.subject && subjectText(mute.subject)].filter(Boolean).join(", ") || "everything" },
                        { title: "Reason", by: (mute) => mute.reason },
                        { title: "Actor", by: (mute) => mute.actor, wide: true },
                        { title: "Until", by: (mute) => mute.until_ms, show: (mute) => time(mute.until_ms) },
                    ] }) })), past.length > 0 && (_jsx(Section, { title: "Resolved", children: _jsx(Table, { rows: past, id: (alarm) => alarm.id, empty: "", sort: "-ended", texts: true, act: (alarm) => may("admin") && _jsx("a", { class: "button", href: `/diagnosis?at=${alarm.since_ms}`, children: "Diagnose" }), columns: [
                        { title: "Severity", by: (alarm) => alarm.severity, show: (alarm) => _jsx(SeverityMark, { of: alarm.severity }) },
                        { title: "Summary", by: (alarm) => alarm.summary, show: (alarm) => _jsx(Text, { of: alarm.summary }) },
                        { title: "Duration", by: (alarm) => alarm.ended_ms - alarm.since_ms, show: (alarm) => span(alarm.ended_ms - alarm.since_ms), right: true, wide: true },
                        { title: "Ended", by: (alarm) => alarm.ended_ms, show: (alarm) => time(alarm.ended_ms), wide: true },
                    ] }) }))] }));
}
