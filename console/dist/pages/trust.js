import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The settings tab with the fingerprints of the authority and the hosts.
import { useAnswer } from "../shared/answer.js";
import { Age, Facts, Section, State, Text } from "../shared/parts.js";
import { Table } from "../shared/table.js";
/** Groups the digits, so that they are easy to compare and the line can wrap. */
const grouped = (hash) => hash?.match(/.{8}/g)?.join(" ") ?? "none";
export function Trust() {
    const { is: status, wrong } = useAnswer("/trust");
    const hosts = status?.hosts ?? [];
    return (_jsxs(_Fragment, { children: [_jsxs(Section, { title: "Trust", children: [wrong && _jsx("p", { class: "wrong", children: wrong.message }), status && _jsx(Facts, { of: [
                            ["Authority", grouped(status.authority)],
                            ["Last reset", status.phase ? `in progress: ${status.phase}` : status.reset_ms ? _jsx(Age, { at: status.reset_ms }) : "never"],
                        ] }), _jsx("p", { children: _jsx(Text, { of: "Compare with `holdfast trust show --local` on each host. After a break-in, run `holdfast trust reset` on a host." }) }), hosts.some((host) => host.state === "locked-out") && _jsx("p", { children: _jsx(Text, { of: "A host that is locked out needs `holdfast trust rejoin` with a join token." }) })] }), _jsx(Table, { title: "Host keys", rows: hosts, id: (host) => host.name, sort: "host", texts: true, empty: "No keys are known.", columns: [
                    { title: "Host", by: (host) => host.name },
                    { title: "State", by: (host) => host.state, show: (host) => (host.state === "trusted" ? host.state : _jsx(State, { of: "warning", children: host.state })) },
                    { title: "SHA-256", by: (host) => grouped(host.key) },
                ] })] }));
}
