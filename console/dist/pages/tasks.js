import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The tasks page: running and finished tasks.
import { Buttons, BulkActions } from "../shared/action.js";
import { span } from "../shared/format.js";
import { Age, State, Text, outcome } from "../shared/parts.js";
import { all, hostName } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { Progress } from "./frame.js";
export const Tasks = () => (_jsx(Table, { title: "Tasks", rows: all("task"), id: (task) => task.id, sort: "-id", empty: "No tasks yet.", texts: true, many: (tasks) => _jsx(BulkActions, { of: "task", them: tasks, name: (task) => task.description }), act: (task) => _jsx(Buttons, { of: "task", it: task }), columns: [
        { title: "ID", by: (task) => task.id, wide: true },
        { title: "Description", by: (task) => task.description, show: (task) => _jsxs(_Fragment, { children: [_jsx(Text, { of: task.description }), outcome(task) && _jsxs("small", { children: [" \u2013 ", outcome(task)] }), task.error && !task.cancelled && _jsx("p", { class: "wrong", children: _jsx(Text, { of: task.error }) })] }) },
        { title: "State", by: (task) => (task.cancelled ? "cancelled" : task.state), show: (task) => (task.state === "running" ? _jsx(Progress, { of: task }) : _jsx(State, { of: task.cancelled ? "cancelled" : task.state })), pick: true },
        { title: "Actor", by: (task) => task.actor ?? "the cluster", wide: true },
        { title: "Host", by: (task) => hostName(task.host), wide: true },
        { title: "Duration", by: (task) => (task.ended_ms ?? 0) - task.started_ms, show: (task) => task.ended_ms && span(task.ended_ms - task.started_ms), right: true, wide: true },
        { title: "Started", by: (task) => task.started_ms, show: (task) => _jsx(Age, { at: task.started_ms }), right: true },
    ] }));
