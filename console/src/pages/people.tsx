// The settings tabs that say who has access: users, grants, login providers, tokens, and the list of all credentials.
import { adoptCredential, deleteToken, providerActions, removeGrant, revokeJoinToken, setTotpPolicy, userActions } from "../actions/people.js";
import { ActionButtons, Button, Creations } from "../shared/action.js";
import { type Answer, useAnswer, useList } from "../shared/answer.js";
import { time } from "../shared/format.js";
import { Age, State, Text } from "../shared/parts.js";
import { roleText } from "../shared/rights.js";
import { type Column, Table } from "../shared/table.js";
import type { ApiToken, Credential, Grant, ListedJoinToken, LoginPolicy, LoginProvider, User } from "../shared/types.js";

const emptyText = ({ is, wrong }: Answer<unknown>, text: string) => <Text of={wrong?.message ?? (is ? text : "Loading…")} />;

const CREATED: Column<{ created_ms?: number | null }> = {
  title: "Created", by: (it) => it.created_ms ?? 0, show: (it) => (it.created_ms ? <Age at={it.created_ms} /> : "unknown"), right: true, wide: true,
};
const CREATOR: Column<{ created_by?: string | null }> = { title: "Creator", by: (it) => it.created_by ?? "unknown", wide: true };
const REACH: Column<{ tag?: string | null }> = {
  title: "Applies to", by: ({ tag }) => tag ?? "",
  show: ({ tag }) => (tag ? <a class="tag" href={`/vms?q=tag:${encodeURIComponent(tag)}`}>{tag}</a> : "whole cluster"),
};

export function Users() {
  const users = useList<User>("/users");
  const policy = useAnswer<LoginPolicy>("/login-policy").is;
  const policyButton = policy && (
    <Button label={policy.require_totp ? "Make second factor optional…" : "Require second factor…"} run={() => setTotpPolicy(!policy.require_totp)} />
  );
  const roles = (user: User) => user.grants.map(roleText).join(", ");
  const login = (user: User) => (!user.has_password ? "no password" : user.has_totp ? "password and code" : user.must_enrol ? "must add a second factor" : "password");
  return (
    <Table<User> title="Users" rows={users.is ?? []} id={(user) => user.name} sort="user" tools={<>{policyButton}<Creations of="user" /></>} texts
      empty={emptyText(users, "No users yet. Add one for each person, so that events say who did what.")}
      act={(user) => <ActionButtons of={userActions} it={user} name={user.name} />}
      columns={[
        { title: "User", by: (user) => user.name },
        { title: "Roles", by: roles, show: (user) => roles(user) || <State of="warning">no role</State> },
        { title: "Login", by: login, show: (user) => (user.has_password && !user.must_enrol ? login(user) : <State of="warning">{login(user)}</State>), wide: true },
        CREATOR, CREATED,
      ]} />
  );
}

export function Grants() {
  const grants = useList<Grant>("/grants");
  const name = (grant: Grant) => grant.group ?? grant.user ?? "";
  const kind = ({ provider, group }: Grant) => (provider ? `${group ? "group" : "user"} of ${provider}` : "local user");
  return (
    <Table<Grant> title="Grants" rows={grants.is ?? []} id={(grant) => grant.id} sort="name" tools={<Creations of="grant" />} texts
      empty={emptyText(grants, "No grants yet. A grant gives a role to a user, or to a group of a login provider.")}
      act={(grant) => <ActionButtons of={[removeGrant]} it={grant} name={name(grant)} />}
      columns={[
        { title: "ID", by: (grant) => grant.id, wide: true },
        { title: "Name", by: name, keywords: (grant) => [kind(grant)], show: (grant) => <>{name(grant)} <small>{kind(grant)}</small></> },
        { title: "Role", by: (grant) => grant.role, pick: true },
        REACH, CREATOR, CREATED,
      ]} />
  );
}

export function Providers() {
  const providers = useList<LoginProvider>("/login-providers");
  return (
    <Table title="Login providers" rows={providers.is ?? []} id={(it) => it.name} sort="provider" tools={<Creations of="login-provider" />} texts
      empty={emptyText(providers, "No providers yet. An OpenID Connect provider lets people log in with their company account.")}
      act={(it) => <ActionButtons of={providerActions} it={it} name={it.name} />}
      columns={[
        { title: "Provider", by: (it) => it.name, show: (it) => <>{it.name}{it.needs_secret && <div><State of="warning">needs a client secret</State></div>}</> },
        { title: "Issuer", by: (it) => it.issuer },
        { title: "Client ID", by: (it) => it.client_id, wide: true },
        { title: "Redirect URL", by: (it) => it.redirect_url },
      ]} />
  );
}

export function Tokens() {
  const tokens = useList<ApiToken>("/api-tokens");
  return (
    <Table<ApiToken> title="API tokens" rows={tokens.is ?? []} id={(token) => token.name} sort="token" tools={<Creations of="token" />}
      empty={emptyText(tokens, "No named tokens. The admin token is in each host's data directory.")}
      act={(token) => <ActionButtons of={[deleteToken]} it={token} name={token.name} />}
      columns={[
        { title: "Token", by: (token) => token.name },
        { title: "Role", by: (token) => token.role, pick: true },
        REACH, CREATOR, CREATED,
        { title: "Last used", by: (token) => token.last_used_ms ?? 0, show: (token) => <Age at={token.last_used_ms} />, right: true, wide: true },
        { title: "Expires", by: (token) => token.expires_ms ?? Infinity, show: (token) => (token.expires_ms ? new Date(token.expires_ms).toISOString().slice(0, 10) : "never"), right: true },
      ]} />
  );
}

export function JoinTokens() {
  const tokens = useList<ListedJoinToken>("/join-tokens");
  return (
    <Table<ListedJoinToken> title="Join tokens" rows={tokens.is ?? []} id={(token) => token.id} sort="expires" tools={<Creations of="host" />} texts
      empty={emptyText(tokens, "No join tokens. Adding a host creates one.")}
      act={(token) => <ActionButtons of={[revokeJoinToken]} it={token} name={token.id} />}
      columns={[
        { title: "ID", by: (token) => token.id },
        { title: "State", by: (token) => (token.used_by ? `used by ${token.used_by}` : token.is_expired ? "expired" : "unused") },
        CREATOR, CREATED,
        { title: "Expires", by: (token) => token.expires_ms, show: (token) => time(token.expires_ms), right: true, wide: true },
      ]} />
  );
}

export function Credentials() {
  const credentials = useList<Credential>("/credentials");
  const state = (it: Credential) => (it.departed.length > 0 ? `orphaned by ${it.departed.join(", ")}` : it.is_orphaned ? "origin unknown" : "");
  return (
    <Table<Credential> title="Credentials" rows={credentials.is ?? []} id={(it) => `${it.kind} ${it.name}`} sort="-state" texts
      empty={emptyText(credentials, "No credentials but the admin token, which is in each host's data directory.")}
      act={(it) => it.is_orphaned && <ActionButtons of={[adoptCredential]} it={it} name={`${it.kind} ${it.name}`} />}
      columns={[
        { title: "Kind", by: (it) => it.kind, pick: true },
        { title: "Name", by: (it) => it.name, show: (it) => <>{it.name} <small>{it.access}</small></> },
        CREATOR,
        { title: "State", by: state, show: (it) => (it.is_orphaned ? <State of="warning">{state(it)}</State> : it.adopted_by && `adopted by ${it.adopted_by}`) },
        CREATED,
        { title: "To revoke", by: (it) => it.revoke_command, show: (it) => <code>{it.revoke_command}</code>, wide: true },
      ]} />
  );
}
