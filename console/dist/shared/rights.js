import { TAG_FIELDS } from "./rules.js";
import { includesRole, may, me, one } from "./store.js";
/** Returns true if the user has the role on a VM, through one of its tags or in the whole cluster. */
export const mayOn = (role, vm = "") => mayOnTags(role, one("vm", vm)?.tags);
export const mayOnTags = (role, tags = []) => may(role) || tags.some((tag) => includesRole(me.value?.tag_roles[tag], role));
export const permits = ({ role, route, vm }, it) => may(role) || (!!route && includesRole(me.value?.role, role) && (!vm || mayOn(role, vm(it))));
/** Returns the name of an object if it is a VM. */
export const nameOfVm = ({ type, name }) => (type === "vm" ? name : undefined);
/** Returns the fields of an admin's form that the user may set. */
export const permittedFields = (route, fields) => may("admin") ? fields : fields.filter(({ name }) => TAG_FIELDS[route].includes(name));
export const roleText = ({ role, tag }) => (tag ? `${role} on tag ${tag}` : role);
/** Describes all roles of the user. */
export function ownRoles() {
    const { cluster_role, tag_roles = {} } = me.value ?? {};
    return [cluster_role, ...Object.entries(tag_roles).map(([tag, role]) => roleText({ role, tag }))].filter(Boolean).join(", ");
}
export const isWholeAdmin = ({ role, tag }) => role === "admin" && !tag;
