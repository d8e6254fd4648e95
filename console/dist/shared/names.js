import { all } from "./store.js";
const sorted = (names) => [...new Set(names)].sort(new Intl.Collator("en", { numeric: true }).compare);
export const namesOf = (type) => sorted(all(type).map(({ name }) => name));
export const tagNames = () => sorted(all("vm").flatMap((vm) => vm.tags ?? []));
export const domainNames = () => sorted(all("host").flatMap((host) => host.failure_domain ?? []));
export const namesField = (name, label, options, value) => ({ name, label, kind: "names", options, value });
/** Returns a field for tags. It accepts one that no VM has yet. */
export const tagsField = (value, hint) => ({ ...namesField("tags", "Tags", tagNames(), value), allowsNew: true, hint });
