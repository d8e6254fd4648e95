// Tells which buttons and fields a role on a tag may use. The server enforces this; the console only avoids refusals.
import type { Field } from "./dialog.js";
import { TAG_FIELDS, type TagRoute } from "./rules.js";
import { includesRole, may, me, one } from "./store.js";
import type { Grant, Role } from "./types.js";

export interface Needs<T> {
  role: Role;
  /** The request behind an action for which a role on a tag is enough. It compiles only if the API says so too. */
  route?: TagRoute;
  /** Returns the name of the VM that must have the tag. Without this function, the role on any tag counts. */
  vm?: (it: T) => string | undefined;
}

/** Returns true if the user has the role on a VM, through one of its tags or in the whole cluster. */
export const mayOn = (role: Role, vm = "") => mayOnTags(role, one("vm", vm)?.tags);

export const mayOnTags = (role: Role, tags: string[] = []) => may(role) || tags.some((tag) => includesRole(me.value?.tag_roles[tag], role));

export const permits = <T>({ role, route, vm }: Needs<T>, it: T) =>
  may(role) || (!!route && includesRole(me.value?.role, role) && (!vm || mayOn(role, vm(it))));

/** Returns the name of an object if it is a VM. */
export const nameOfVm = ({ type, name }: { type: string; name: string }) => (type === "vm" ? name : undefined);

/** Returns the fields of an admin's form that the user may set. */
export const permittedFields = (route: keyof typeof TAG_FIELDS, fields: Field[]) =>
  may("admin") ? fields : fields.filter(({ name }) => TAG_FIELDS[route].includes(name));

export const roleText = ({ role, tag }: { role: Role; tag?: string | null }) => (tag ? `${role} on tag ${tag}` : role);

/** Describes all roles of the user. */
export function ownRoles() {
  const { cluster_role, tag_roles = {} } = me.value ?? {};
  return [cluster_role, ...Object.entries(tag_roles).map(([tag, role]) => roleText({ role, tag }))].filter(Boolean).join(", ");
}

export const isWholeAdmin = ({ role, tag }: Pick<Grant, "role" | "tag">) => role === "admin" && !tag;
