import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The hosts' CPUs and the last test of the cluster, as `holdfast cpu show` and `holdfast cluster test` print them.
import { Creations } from "../shared/action.js";
import { useAnswer } from "../shared/answer.js";
import { bytes } from "../shared/format.js";
import { Age, Section, State, Text } from "../shared/parts.js";
import { all } from "../shared/store.js";
import { Table } from "../shared/table.js";
const TONES = { ok: "ok", skipped: "off", warning: "warning", failed: "critical" };
export function CpuModels() {
    const { is } = useAnswer("/cpus", all("host").map((host) => host.incarnation));
    return (_jsxs(Section, { title: "CPUs", tools: is?.baselines.some((it) => it.after_update) && _jsx(Creations, { of: "cpu" }), children: [is?.baselines.map(({ vendor, model, limited_by, after_update }) => (_jsxs("p", { class: "dim", children: ["Guests on ", vendor, " hosts get the baseline ", _jsx("b", { children: model }), limited_by.length > 0 && `, limited by ${limited_by.join(", ")}`, ".", after_update && ` An update would choose ${after_update}, with the flags that all hosts have.`] }, vendor))), _jsx(Table, { rows: is?.hosts ?? [], id: (host) => host.name, texts: true, empty: "No host has reported its hardware.", columns: [
                    { title: "Host", by: (host) => host.name },
                    { title: "Guests", by: (host) => (!host.qemu ? "no QEMU" : host.kvm ? "KVM" : "emulated") },
                    { title: "Best model", by: (host) => host.models[0] ?? "", show: (host) => _jsxs(_Fragment, { children: [host.models[0], host.below_baseline && _jsxs("p", { class: "wrong", children: ["This host ", host.below_baseline, "."] })] }) },
                    { title: "Processor", by: (host) => host.processor, wide: true },
                    { title: "CPUs", by: (host) => host.cpus, right: true, wide: true },
                    { title: "Memory", by: (host) => host.memory, show: (host) => bytes(host.memory), right: true, wide: true },
                ] })] }));
}
const reportOf = (task) => task?.result;
export function ClusterTest() {
    const task = all("task").filter((task) => reportOf(task)?.rows).sort((a, b) => b.id - a.id)[0];
    const rows = (reportOf(task)?.rows ?? []).map((row, at) => ({ ...row, at }));
    return (_jsxs(Section, { title: "Cluster test", tools: _jsx(Creations, { of: "cluster-test" }), children: [task && (_jsxs("p", { class: "dim", children: ["Started ", _jsx(Age, { at: task.started_ms }), ". ", task.state === "running" && `The test is ${reportOf(task)?.step}.`, task.error && `The test did not end: ${task.error}.`] })), _jsx(Table, { rows: rows, id: (row) => row.at, texts: true, empty: "No recent results.", columns: [
                    { title: "Check", by: (row) => row.at, show: (row) => _jsxs(_Fragment, { children: [row.check, " ", _jsx("small", { children: row.subject })] }) },
                    { title: "Verdict", by: (row) => row.verdict, show: (row) => _jsx(State, { of: row.verdict, tone: TONES[row.verdict] }) },
                    { title: "Result", by: (row) => row.result, show: (row) => _jsxs(_Fragment, { children: [_jsx(Text, { of: row.result }), row.advice && _jsxs("p", { class: "advice", children: [_jsx("b", { children: "To do" }), " ", _jsx(Text, { of: row.advice })] })] }) },
                ] })] }));
}
