import { jsx as _jsx, Fragment as _Fragment, jsxs as _jsxs } from "preact/jsx-runtime";
// The parts of a host's row that the overview and the pages of the hosts share.
import { bytes } from "./format.js";
import { State, UsageBar } from "./parts.js";
import { one } from "./store.js";
export const hostState = (host) => (_jsxs(_Fragment, { children: [_jsx(State, { of: host.state }), host.maintenance && _jsx(State, { of: "maintenance" }), host.leader && _jsx("small", { class: "tag", title: "Control plane leader", children: "leader" })] }));
export const file = (path) => path.split("/").at(-1) ?? path;
/** Returns a disk's last reported state, or "unknown" while its host is down. */
export const diskState = (disk) => (one("host", disk.host)?.state === "down" ? "unknown" : disk.state);
/** Shows a disk's usage and state in its host's row. */
export const DiskMark = ({ of: disk }) => (_jsxs("span", { class: `disk ${diskState(disk)}`, title: `${disk.path}: ${diskState(disk)}, ${bytes(disk.free)} of ${bytes(disk.size)} free`, children: [diskState(disk) !== "ok" && _jsx(State, { of: diskState(disk) }), file(disk.path), " ", _jsx(UsageBar, { free: disk.free, size: disk.size })] }));
