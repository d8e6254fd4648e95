// The fields in which the user picks names of the cluster's objects.
import type { Field } from "./dialog.js";
import { all } from "./store.js";

const sorted = (names: string[]) => [...new Set(names)].sort(new Intl.Collator("en", { numeric: true }).compare);

export const namesOf = (type: "vm" | "volume" | "image") => sorted(all(type).map(({ name }) => name));
export const tagNames = () => sorted(all("vm").flatMap((vm) => vm.tags ?? []));
export const domainNames = () => sorted(all("host").flatMap((host) => host.failure_domain ?? []));

export const namesField = (name: string, label: string, options: string[], value?: string[]): Field => ({ name, label, kind: "names", options, value });

/** Returns a field for tags. It accepts one that no VM has yet. */
export const tagsField = (value?: string[], hint?: string): Field => ({ ...namesField("tags", "Tags", tagNames(), value), allowsNew: true, hint });
