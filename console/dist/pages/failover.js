import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// High availability on the page of the hosts: its state, and the actions that change it.
import { Creations } from "../shared/action.js";
import { Unknown, useCurrent } from "../shared/load.js";
import { Section } from "../shared/parts.js";
import { Failover } from "./summary.js";
export function HighAvailability() {
    const status = useCurrent("/ha");
    const tools = _jsxs(_Fragment, { children: [_jsx(Creations, { of: status?.disarmed_until_ms ? "arm" : "disarm" }), _jsx(Creations, { of: "ha" })] });
    return (_jsxs(Section, { title: "High availability", tools: tools, children: [_jsx("p", { children: status ? _jsx(Failover, { of: status }) : _jsx(Unknown, {}) }), status && _jsxs("p", { class: "dim", children: ["The takeover time is ", status.takeover_seconds, " s."] })] }));
}
