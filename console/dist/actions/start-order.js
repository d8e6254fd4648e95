import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { span } from "../shared/format.js";
import { namesField, namesOf } from "../shared/names.js";
import { all } from "../shared/store.js";
export const startOrderFields = ({ name, start_order: now }) => [
    { ...namesField("after", "Start after these VMs", namesOf("vm").filter((other) => other !== name), now.after), hint: "a VM that is switched off holds nothing up" },
    { name: "wait_seconds", label: "Longest wait, in seconds", kind: "number", value: now.wait_seconds, required: true, hint: `after this time, ${name} starts anyway and raises an alarm` },
    {
        name: "ready", label: "This VM is ready when", kind: "choice", options: [["running", "it runs"], ["agent", "its guest agent answers"]], value: now.ready,
        hint: `the VMs that start after ${name} wait for this`,
    },
    { name: "ready_delay_seconds", label: "Further delay, in seconds", kind: "number", value: now.ready_delay_seconds, required: true, hint: "time for the guest's programs to start" },
];
/** Returns only what the user has edited, so that the form does not undo somebody else's change. */
export const changedStartOrder = ({ start_order: now }, values) => Object.fromEntries(Object.entries(values).filter(([name, value]) => String(value) !== String(now[name])));
const links = (names) => names.map((name, at) => _jsxs(_Fragment, { children: [at > 0 && ", ", _jsx("a", { href: `/vms/${name}`, children: name })] }));
export function startOrderFacts({ name, start_order: { after, wait_seconds, ready, ready_delay_seconds: delay, is_ready } }) {
    const followers = all("vm").filter((vm) => vm.start_order.after.includes(name)).map((vm) => vm.name);
    const when = `${delay ? `${span(delay * 1000)} after` : "when"} ${ready === "agent" ? "its guest agent answers" : "it starts"}`;
    return [
        ["Starts after", after.length > 0 && _jsxs(_Fragment, { children: [links(after), " (waits up to ", span(wait_seconds * 1000), ")"] })],
        ["Starts before", followers.length > 0 && links(followers)],
        ["Ready", typeof is_ready === "boolean" ? `${when} (${is_ready ? "ready" : "not ready"} now)` : (ready === "agent" || delay > 0) && when],
    ];
}
