import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
// The settings tabs that say who has access: users, grants, login providers, tokens, and the list of all credentials.
import { adoptCredential, deleteToken, providerActions, removeGrant, revokeJoinToken, setTotpPolicy, userActions } from "../actions/people.js";
import { ActionButtons, Button, Creations } from "../shared/action.js";
import { useAnswer, useList } from "../shared/answer.js";
import { time } from "../shared/format.js";
import { Age, State, Text } from "../shared/parts.js";
import { roleText } from "../shared/rights.js";
import { Table } from "../shared/table.js";
const emptyText = ({ is, wrong }, text) => _jsx(Text, { of: wrong?.message ?? (is ? text : "Loading…") });
const CREATED = {
    title: "Created", by: (it) => it.created_ms ?? 0, show: (it) => (it.created_ms ? _jsx(Age, { at: it.created_ms }) : "unknown"), right: true, wide: true,
};
const CREATOR = { title: "Creator", by: (it) => it.created_by ?? "unknown", wide: true };
const REACH = {
    title: "Applies to", by: ({ tag }) => tag ?? "",
    show: ({ tag }) => (tag ? _jsx("a", { class: "tag", href: `/vms?q=tag:${encodeURIComponent(tag)}`, children: tag }) : "whole cluster"),
};
export function Users() {
    const users = useList("/users");
    const policy = useAnswer("/login-policy").is;
    const policyButton = policy && (_jsx(Button, { label: policy.require_totp ? "Make second factor optional…" : "Require second factor…", run: () => setTotpPolicy(!policy.require_totp) }));
    const roles = (user) => user.grants.map(roleText).join(", ");
    const login = (user) => (!user.has_password ? "no password" : user.has_totp ? "password and code" : user.must_enrol ? "must add a second factor" : "password");
    return (_jsx(Table, { title: "Users", rows: users.is ?? [], id: (user) => user.name, sort: "user", tools: _jsxs(_Fragment, { children: [policyButton, _jsx(Creations, { of: "user" })] }), texts: true, empty: emptyText(users, "No users yet. Add one for each person, so that events say who did what."), act: (user) => _jsx(ActionButtons, { of: userActions, it: user, name: user.name }), columns: [
            { title: "User", by: (user) => user.name },
            { title: "Roles", by: roles, show: (user) => roles(user) || _jsx(State, { of: "warning", children: "no role" }) },
            { title: "Login", by: login, show: (user) => (user.has_password && !user.must_enrol ? login(user) : _jsx(State, { of: "warning", children: login(user) })), wide: true },
            CREATOR, CREATED,
        ] }));
}
export function Grants() {
    const grants = useList("/grants");
    const name = (grant) => grant.group ?? grant.user ?? "";
    const kind = ({ provider, group }) => (provider ? `${group ? "group" : "user"} of ${provider}` : "local user");
    return (_jsx(Table, { title: "Grants", rows: grants.is ?? [], id: (grant) => grant.id, sort: "name", tools: _jsx(Creations, { of: "grant" }), texts: true, empty: emptyText(grants, "No grants yet. A grant gives a role to a user, or to a group of a login provider."), act: (grant) => _jsx(ActionButtons, { of: [removeGrant], it: grant, name: name(grant) }), columns: [
            { title: "ID", by: (grant) => grant.id, wide: true },
            { title: "Name", by: name, keywords: (grant) => [kind(grant)], show: (grant) => _jsxs(_Fragment, { children: [name(grant), " ", _jsx("small", { children: kind(grant) })] }) },
            { title: "Role", by: (grant) => grant.role, pick: true },
            REACH, CREATOR, CREATED,
        ] }));
}
export function Providers() {
    const providers = useList("/login-providers");
    return (_jsx(Table, { title: "Login providers", rows: providers.is ?? [], id: (it) => it.name, sort: "provider", tools: _jsx(Creations, { of: "login-provider" }), texts: true, empty: emptyText(providers, "No providers yet. An OpenID Connect provider lets people log in with their company account."), act: (it) => _jsx(ActionButtons, { of: providerActions, it: it, name: it.name }), columns: [
            { title: "Provider", by: (it) => it.name, show: (it) => _jsxs(_Fragment, { children: [it.name, it.needs_secret && _jsx("div", { children: _jsx(State, { of: "warning", children: "needs a client secret" }) })] }) },
            { title: "Issuer", by: (it) => it.issuer },
            { title: "Client ID", by: (it) => it.client_id, wide: true },
            { title: "Redirect URL", by: (it) => it.redirect_url },
        ] }));
}
export function Tokens() {
    const tokens = useList("/api-tokens");
    return (_jsx(Table, { title: "API tokens", rows: tokens.is ?? [], id: (token) => token.name, sort: "token", tools: _jsx(Creations, { of: "token" }), empty: emptyText(tokens, "No named tokens. The admin token is in each host's data directory."), act: (token) => _jsx(ActionButtons, { of: [deleteToken], it: token, name: token.name }), columns: [
            { title: "Token", by: (token) => token.name },
            { title: "Role", by: (token) => token.role, pick: true },
            REACH, CREATOR, CREATED,
            { title: "Last used", by: (token) => token.last_used_ms ?? 0, show: (token) => _jsx(Age, { at: token.last_used_ms }), right: true, wide: true },
            { title: "Expires", by: (token) => token.expires_ms ?? Infinity, show: (token) => (token.expires_ms ? new Date(token.expires_ms).toISOString().slice(0, 10) : "never"), right: true },
        ] }));
}
export function JoinTokens() {
    const tokens = useList("/join-tokens");
    return (_jsx(Table, { title: "Join tokens", rows: tokens.is ?? [], id: (token) => token.id, sort: "expires", tools: _jsx(Creations, { of: "host" }), texts: true, empty: emptyText(tokens, "No join tokens. Adding a host creates one."), act: (token) => _jsx(ActionButtons, { of: [revokeJoinToken], it: token, name: token.id }), columns: [
            { title: "ID", by: (token) => token.id },
            { title: "State", by: (token) => (token.used_by ? `used by ${token.used_by}` : token.is_expired ? "expired" : "unused") },
            CREATOR, CREATED,
            { title: "Expires", by: (token) => token.expires_ms, show: (token) => time(token.expires_ms), right: true, wide: true },
        ] }));
}
export function Credentials() {
    const credentials = useList("/credentials");
    const state = (it) => (it.departed.length > 0 ? `orphaned by ${it.departed.join(", ")}` : it.is_orphaned ? "origin unknown" : "");
    return (_jsx(Table, { title: "Credentials", rows: credentials.is ?? [], id: (it) => `${it.kind} ${it.name}`, sort: "-state", texts: true, empty: emptyText(credentials, "No credentials but the admin token, which is in each host's data directory."), act: (it) => it.is_orphaned && _jsx(ActionButtons, { of: [adoptCredential], it: it, name: `${it.kind} ${it.name}` }), columns: [
            { title: "Kind", by: (it) => it.kind, pick: true },
            { title: "Name", by: (it) => it.name, show: (it) => _jsxs(_Fragment, { children: [it.name, " ", _jsx("small", { children: it.access })] }) },
            CREATOR,
            { title: "State", by: state, show: (it) => (it.is_orphaned ? _jsx(State, { of: "warning", children: state(it) }) : it.adopted_by && `adopted by ${it.adopted_by}`) },
            CREATED,
            { title: "To revoke", by: (it) => it.revoke_command, show: (it) => _jsx("code", { children: it.revoke_command }), wide: true },
        ] }));
}
