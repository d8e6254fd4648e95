import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The bin: deleted volumes, VMs and images that can be restored, and deleted data that clones keep in use.
import { freedNote, holderText, noun, pathOf } from "../actions/protection.js";
import { ActionButtons } from "../shared/action.js";
import { useAnswer, useList } from "../shared/answer.js";
import { openDialog, warn } from "../shared/dialog.js";
import { bytes, minute, time } from "../shared/format.js";
import { Age, Section, Text } from "../shared/parts.js";
import { mayOnTags } from "../shared/rights.js";
import { all, lastTaskEnd, may } from "../shared/store.js";
import { Table } from "../shared/table.js";
const holdersText = (holders) => holders.map(holderText).join(", ");
const fits = ({ tags }) => mayOnTags("admin", tags);
const entryActions = [
    {
        label: "Restore…", role: "admin", route: "POST /bin/{entry}/restore", fits,
        run: ({ id, type, name }) => openDialog({
            title: `Restore ${name}`,
            about: `The ${noun(type)} returns with its snapshots and their schedule.${type === "vm" ? " It is stopped." : ""}`,
            fields: !may("admin") ? [] : [
                { name: "name", label: "Name", value: name, required: true },
                ...(type === "vm" ? [{ name: "new_identity", label: "New MAC addresses and UUID", kind: "check" }] : []),
                { name: "force", label: "Even if its policies then delete some of its backups", kind: "check", isRare: true },
            ],
            verb: "Restore",
            request: (values) => ["POST", `/bin/${id}/restore`, values],
            done: (restored) => {
                warn(restored.warnings);
                return _jsxs(_Fragment, { children: [_jsx("a", { href: pathOf(restored), children: restored.name }), " is restored"] });
            },
        }),
    },
    {
        label: "Delete permanently…", role: "admin", isDangerous: true,
        run: ({ id, name, held_by }) => openDialog({
            title: `Delete ${name} permanently?`,
            about: `Its snapshots are deleted too.${held_by.length ? ` Its space is not freed: it is held by ${holdersText(held_by)}.` : ""}`,
            name, verb: "Delete",
            request: () => ["DELETE", `/bin/${id}`],
            done: (deleted) => freedNote(`${name} is deleted permanently`, deleted),
        }),
    },
];
function HeldSpace({ entries }) {
    const list = useAnswer("/held-space", [entries, all("volume").length, lastTaskEnd.value, minute.value]);
    const items = list.is?.items ?? [];
    // Fetch the sizes separately and less often, because counting them reads the metadata of every segment.
    const sized = useAnswer(items.length ? "/held-space?sizes=true" : undefined, items.map(({ volume, deleted }) => [volume, deleted]));
    const sizes = new Map(sized.is?.items.map((held) => [held.volume, held.bytes]));
    const link = (holder) => (holder.type === "bin-entry" ? holderText(holder) : _jsx("a", { href: `/volumes/${holder.name.split("@")[0]}`, children: holderText(holder) }));
    return (_jsxs(Section, { title: "Held by clones", children: [_jsx(Table, { rows: items, id: (held) => held.volume, empty: list.is ? "Clones hold no deleted data." : _jsx(Text, { of: list.wrong?.message ?? "Loading…" }), columns: [
                    { title: "Volume", by: (held) => held.volume },
                    { title: "Kept", by: (held) => (held.deleted ? "deleted volume" : "nameless snapshots"), wide: true },
                    { title: "Space per copy", by: (held) => sizes.get(held.volume) ?? 0, show: ({ volume }) => (sizes.get(volume) == null ? _jsx("span", { class: "dim", children: "\u2013" }) : bytes(sizes.get(volume))), right: true },
                    { title: "Held by", by: (held) => holdersText(held.held_by), show: (held) => _jsx(_Fragment, { children: held.held_by.map((holder, position) => _jsxs(_Fragment, { children: [position > 0 && ", ", link(holder)] })) }) },
                ] }), items.length > 0 && _jsx("p", { class: "empty", children: "To free the space, flatten these clones, and delete these snapshots and bin entries." })] }));
}
export function Bin() {
    // Also reload each minute: the watch stream does not report that an entry has expired.
    const entries = useList("/bin", [all("volume").length, all("vm").length, all("image").length, minute.value]);
    return (_jsxs(_Fragment, { children: [_jsx(Table, { title: "Bin", rows: entries.is ?? [], id: (entry) => entry.id, sort: "-deleted", empty: entries.is ? "The bin is empty." : _jsx(Text, { of: entries.wrong?.message ?? "Loading…" }), act: (entry) => _jsx(ActionButtons, { of: entryActions, it: entry, name: entry.name }), columns: [
                    { title: "Name", by: (entry) => entry.name },
                    { title: "Type", by: (entry) => noun(entry.type), pick: true },
                    { title: "Size", by: (entry) => entry.size, show: (entry) => bytes(entry.size), right: true, wide: true },
                    { title: "Deleted", by: (entry) => entry.deleted_ms, show: (entry) => _jsx(Age, { at: entry.deleted_ms }), right: true },
                    { title: "Expires", by: (entry) => entry.expires_ms, show: (entry) => time(entry.expires_ms), right: true, wide: true },
                    { title: "Held by", by: (entry) => holdersText(entry.held_by), wide: true },
                ] }), _jsx("p", { class: "empty", children: "Deleted volumes, VMs and images stay here for 7 days." }), may("viewer") && _jsx(HeldSpace, { entries: entries.is?.length })] }));
}
