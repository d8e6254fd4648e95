import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { dryRun, objectPath } from "../shared/api.js";
import { openDialog } from "../shared/dialog.js";
import { bytes, span } from "../shared/format.js";
import { Text } from "../shared/parts.js";
import { hostName } from "../shared/store.js";
const poolPath = (pool) => objectPath("pools", pool);
const rebalancingPath = (pool) => `${poolPath(pool)}/rebalancing`;
/** Says why the pool is in its state, and lists the next moves. */
function rebalancingPlan({ reason, moves, excess }) {
    const disk = (d) => `${d.path} of ${hostName(d.host)} (${Math.round((100 * d.used) / d.size)} % used)`;
    return (_jsxs(_Fragment, { children: [_jsxs("p", { children: ["Without a pause: ", _jsx(Text, { of: reason }), ". ", moves.length ? `Up to about ${bytes(excess)} would move, beginning with:` : "No copy would move."] }), moves.length > 0 && _jsx("ul", { children: moves.slice(0, 5).map((move) => _jsxs("li", { children: [move.volume, ", segment ", move.segment, ": from ", disk(move.from), " to ", disk(move.to)] })) })] }));
}
const setRebalancing = (verb, paused, about) => ({
    label: `${verb} rebalancing…`, role: "operator", fits: (pool) => (pool.balance === "paused") !== paused,
    run: (pool) => openDialog({
        title: `${verb} the rebalancing of pool ${pool.name}?`, about,
        plan: async () => rebalancingPlan(await dryRun("PUT", rebalancingPath(pool), { paused: false })),
        verb, request: () => ["PUT", rebalancingPath(pool), { paused }],
    }),
});
const reclaimDelays = (pool) => [...new Set([600, 3600, 86400, pool.reclaim_after_seconds ?? 600])].sort((a, b) => a - b);
export const poolActions = [
    setRebalancing("Pause", true, "No further copies move to emptier disks. Rebuilds and evacuations continue."),
    setRebalancing("Resume", false, "Each copy is rebuilt on an emptier disk before it is dropped."),
    {
        label: "Early deletion…", role: "admin",
        run: (pool) => openDialog({
            title: `Delete early when a disk of pool ${pool.name} is short of space?`,
            about: "Holdfast can delete the bin and older scheduled snapshots to keep writes going. A guest that rewrites its whole disk, as ransomware does, can then cause the deletion of the snapshots that would undo it.",
            fields: [{
                    name: "after", label: "Delete", kind: "choice", value: String(pool.reclaim_after_seconds ?? "never"),
                    options: [["never", "Never; only raise an alarm"], ...reclaimDelays(pool).map((seconds) => [String(seconds), `After ${span(seconds * 1000)} of shortage`])],
                }],
            verb: "Save",
            request: ({ after }) => ["PUT", `${poolPath(pool)}/reclaim`, { after_seconds: after === "never" ? null : Number(after) }, pool],
        }),
    },
    {
        label: "Delete…", role: "admin", isDangerous: true, fits: (pool) => pool.name !== "default",
        run: (pool) => openDialog({
            title: `Delete the pool ${pool.name}?`, about: "The pool must have no disks and no volumes.",
            plan: async () => void (await dryRun("DELETE", poolPath(pool))),
            verb: "Delete", request: () => ["DELETE", poolPath(pool)],
        }),
    },
];
export const poolCreations = [
    {
        type: "pool", label: "New pool…", role: "admin",
        run: () => openDialog({
            title: "New pool", about: "A pool keeps one kind of disks apart. Add its disks on the pages of the hosts.",
            fields: [{ name: "name", label: "Name", required: true }],
            verb: "Create", request: (values) => ["POST", "/pools", values],
        }),
    },
];
