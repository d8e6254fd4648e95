import { jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The state of every network on every host, as `holdfast network check` prints it.
import { useAnswer } from "../shared/answer.js";
import { now } from "../shared/format.js";
import { Section, SeverityMark, State, Text } from "../shared/parts.js";
import { Table } from "../shared/table.js";
const REFRESH_MS = 5000;
const TONES = { ok: "ok", checking: "busy", untested: "unknown", missing: "off", unused: "off", faulty: "warning" };
function column(title, result) {
    const state = (host) => result(host)?.state ?? "untested";
    const by = (host) => result(host)?.code ?? state(host);
    return { title, by, show: (host) => _jsx(State, { of: by(host), tone: TONES[state(host)] }) };
}
export function NetworkChecks() {
    const { is, wrong } = useAnswer("/network-check", Math.floor(now.value / REFRESH_MS));
    // Old results must not stay green.
    const check = wrong ? undefined : is;
    return (_jsxs(Section, { title: "Network check", children: [_jsx("div", { class: "sideways", children: _jsx(Table, { rows: check?.hosts ?? [], id: (host) => host.host, texts: true, empty: wrong ? "No results: the leader does not answer." : "Waiting for the results.", columns: [
                        { title: "Host", by: (host) => host.name, show: (host) => _jsx("a", { href: `/hosts/${host.host}`, children: host.name }) },
                        column("Storage network", (host) => host.storage),
                        ...(check?.networks ?? []).map((name, at) => column(name, (host) => host.networks[at])),
                    ] }) }), check && check.faults.length > 0 && (_jsx("ul", { class: "alarms", children: check.faults.map(({ code, subject, severity, summary, advice }) => (_jsxs("li", { class: severity, children: [_jsx(SeverityMark, { of: severity }), _jsxs("div", { children: [_jsx("p", { children: _jsx(Text, { of: summary }) }), _jsxs("p", { class: "advice", children: [_jsx("b", { children: "To do" }), " ", _jsx(Text, { of: advice })] })] })] }, code + subject.id))) }))] }));
}
