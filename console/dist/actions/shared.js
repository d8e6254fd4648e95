import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// Fields and texts that the actions of several kinds of objects use.
import { dryRun } from "../shared/api.js";
import { warn } from "../shared/dialog.js";
import { go, place } from "../shared/place.js";
import { DEFAULTS } from "../shared/rules.js";
import { all } from "../shared/store.js";
import { freedNote } from "./protection.js";
/** Navigates to `to` if the page of the deleted object is still open. */
export const leavePage = (page, to) => place.value.path === page && go(to);
export const PERMANENTLY = { name: "now", label: "Delete permanently; this cannot be undone", kind: "check" };
export const binNotice = (what) => `The ${what} goes to the bin with its snapshots. You can restore it for 7 days${all("pool").some((pool) => pool.reclaim_after_seconds != null) ? ", unless its pool deletes it early to free space" : ""}.`;
/** Warns of the policies and rules that have lost a deleted object, and returns the note that says where it is. */
export function deletedNote(name, deleted) {
    warn(deleted.losses?.map((loss) => loss.text));
    return deleted.bin_entry ? _jsxs(_Fragment, { children: [name, " is in the ", _jsx("a", { href: "/bin", children: "bin" })] }) : freedNote(`${name} is deleted permanently`, deleted);
}
const workingHosts = () => all("host").filter((host) => !host.tie_breaker);
const upHosts = () => workingHosts().filter((host) => host.state === "up");
export const hostChoices = (but) => upHosts().filter((host) => host.id !== but).map((host) => [String(host.id), host.name]);
const pools = () => all("pool").map((pool) => pool.name);
export const poolField = (inherited) => pools().length > 1 ? [{ name: "pool", label: "Pool", kind: "choice", options: [["", inherited ?? DEFAULTS.pool], ...pools().filter((pool) => inherited || pool !== DEFAULTS.pool)] }] : [];
export const copies = () => ({
    name: "copies", label: "Copies", kind: "choice", fallback: DEFAULTS.copies,
    options: [1, 2, 3, 5].filter((n) => n <= Math.max(1, workingHosts().length)).map((n) => [String(n), n === 1 ? "1 – lost with its disk" : String(n)]),
});
/** Converts the named values to numbers: a select element yields strings. */
export const withNumbers = (values, ...names) => Object.fromEntries(Object.entries(values).map(([name, value]) => [name, names.includes(name) && value !== undefined ? Number(value) : value]));
/** Returns the name of the VM or image that the volume belongs to. */
export const ownerOf = (volume) => all("vm").find((vm) => vm.disks.some((disk) => disk.volume === volume.name))?.name ??
    (templateOf(volume) ?? all("image").find((image) => image.volume === volume.name))?.name;
export const templateOf = (volume) => all("image").find((image) => image.template?.disks.some((disk) => disk.volume === volume.name));
export const giveUp = (what, path, name) => ({
    title: `Mark ${what} as lost?`,
    fields: [{ name: "accept_loss", label: "Even if acknowledged writes may be lost", kind: "check" }],
    plan: async (values) => void (await dryRun("POST", `${path}/lost`, values)),
    name, verb: "Mark as lost",
    request: (values) => ["POST", `${path}/lost`, values],
});
