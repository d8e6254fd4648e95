import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// Displays an alarm with its impact and advice.
import { Buttons, Creations } from "../shared/action.js";
import { causeOf, impact, isMuted, pageOf } from "../shared/alarms.js";
import { time } from "../shared/format.js";
import { Age, SeverityMark, Text } from "../shared/parts.js";
/** The group of actions that ends an alarm, by the alarm's code. */
const REMEDIES = { "ha-disarmed": "arm", "backup-missing": "backup-policy" };
export const AlarmList = ({ of }) => (_jsx("ul", { class: "alarms", children: of.filter((alarm) => !causeOf(alarm)).map((alarm) => (_jsx(AlarmItem, { of: alarm, effects: of.filter((effect) => causeOf(effect) === alarm) }, `${alarm.code} ${alarm.subject.type} ${alarm.subject.id} ${alarm.id}`))) }));
function AlarmItem({ of: alarm, effects }) {
    const { severity, summary, advice, subject, acknowledged, muted_until_ms, since_ms, code } = alarm;
    const meaning = impact(alarm);
    const page = ["backup-unverified", "backup-description-failed", "backup-prune-failed", "backup-password-unconfirmed"].includes(code) ? "/backups?tab=targets" : code === "backup-missing" || code === "backup-overdue" ? "/backups?tab=status" : code.startsWith("rehearsal-") ? "/backups?tab=rehearsals" : pageOf(subject);
    return (_jsxs("li", { class: isMuted(alarm) ? "muted" : severity, children: [_jsx(SeverityMark, { of: severity }), _jsxs("div", { children: [_jsx("h2", { children: _jsx("a", { href: page, children: _jsx(Text, { of: summary }) }) }), meaning && _jsx("p", { children: meaning }), advice && _jsxs("p", { class: "advice", children: [_jsx("b", { children: "To do" }), " ", _jsx(Text, { of: advice })] }), effects.map((effect) => (_jsxs("p", { class: "advice", children: [_jsx("b", { children: "Effect" }), " ", _jsx("a", { href: pageOf(effect.subject), children: _jsx(Text, { of: effect.summary }) })] }, effect.id ?? effect.summary))), acknowledged && _jsxs("p", { class: "dim", children: [acknowledged.actor, " acknowledged this at ", time(acknowledged.at_ms)] }), isMuted(alarm) && _jsxs("p", { class: "dim", children: ["Muted until ", time(muted_until_ms)] })] }), _jsxs("span", { class: "since", children: [_jsx(Age, { at: since_ms, isOngoing: true }), _jsx("a", { class: "dim", href: `/docs/problems/${code}`, target: "_blank", rel: "noreferrer", children: code }), _jsxs("span", { class: "buttons", children: [(subject.type !== "cluster" || page !== "/") && page !== location.pathname && _jsx("a", { class: "button", href: page, children: "Open" }), REMEDIES[code] && _jsx(Creations, { of: REMEDIES[code] }), _jsx(Buttons, { of: "alarm", it: alarm })] })] })] }));
}
