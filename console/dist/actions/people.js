import { Fragment as _Fragment, jsx as _jsx, jsxs as _jsxs } from "preact/jsx-runtime";
import { allPages, objectPath } from "../shared/api.js";
import { note, openDialog, showError } from "../shared/dialog.js";
import { count } from "../shared/format.js";
import { tagNames } from "../shared/names.js";
import { isWholeAdmin, roleText } from "../shared/rights.js";
import { DEFAULTS } from "../shared/rules.js";
import { all, me } from "../shared/store.js";
export const newPassword = (label) => ({ name: "password", label, kind: "password", autocomplete: "new-password", required: true, hint: "at least 12 characters and hard to guess, such as four random words" });
const roleFields = (role = DEFAULTS.role) => [
    { name: "role", label: "Role", kind: "one", value: role, options: [["viewer", "viewer: read only"], ["operator", "operator: also start, stop and use VMs"], ["admin", "admin: also change and delete"]] },
    { name: "tag", label: "Only VMs with this tag", options: tagNames(), hint: "leave empty for the whole cluster" },
];
/** Describes a new role with the number of its VMs, which reveals a mistyped tag. */
const reachText = (it) => it.tag ? `${roleText(it)} (${count(all("vm").filter((vm) => vm.tags?.includes(it.tag)).length, "VM")})` : `${it.role} in the whole cluster`;
const granteeText = ({ provider, user, group }) => `${group ? `group ${group}` : `user ${user}`}${provider ? ` of ${provider}` : ""}`;
const isOwn = (name) => !!name && name === me.value?.user?.name;
const OWN_ACCOUNT = "This is your own account, so you will be logged out.";
const NO_ADMIN = "No admin will be left. Only root on a host, or an API token, can then grant that role again.";
/** Says what follows from the removal of these grants. */
const consequences = (isOwnAccount, grants) => [isOwnAccount && OWN_ACCOUNT, grants.some((grant) => grant.is_last_admin) && NO_ADMIN].filter(Boolean).join(" ");
const userPath = (user) => objectPath("users", user);
/** Warns of the orphaned credentials. The request fails if the user has just removed their own access. */
function warnOfOrphans() {
    const warn = ({ length }) => length > 0 && note(_jsxs(_Fragment, { children: ["Nobody answers for ", count(length, "credential"), ". ", _jsx("a", { href: "/settings?tab=credentials", children: "Review them" })] }), "warning");
    allPages("/credentials?is_orphaned=true").then(warn, () => { });
}
export const setTotpPolicy = (require_totp) => openDialog({
    title: require_totp ? "Require a second factor of all local users?" : "Make the second factor optional?", verb: require_totp ? "Require" : "Make optional",
    request: () => ["PUT", "/login-policy", { require_totp }], done: () => `A second factor is now ${require_totp ? "required" : "optional"}`,
});
const addGrant = (title, fields, grantee) => openDialog({
    title, fields: [...fields, ...roleFields()], verb: "Grant",
    request: (values) => ["POST", "/grants", { ...grantee(values), role: values.role, tag: values.tag }],
    done: (grant) => `Granted to ${granteeText(grant)}: ${reachText(grant)}`,
});
/** Opens the form for any grantee. It proposes a group of the first provider. */
function chooseGrantee(providers) {
    const kinds = providers.flatMap(({ name }) => ["group", "user"].map((kind) => [`${kind} ${name}`, `a ${kind} of ${name}`]));
    const fields = [
        { name: "kind", label: "To", kind: "choice", options: [...kinds, ["user", "a local user"]] },
        { name: "name", label: "Name", required: true, hint: kinds.length > 0 && "for a user of a provider, enter the subject ID instead" },
    ];
    addGrant("Grant a role", fields, ({ kind, name }) => {
        const [field, provider] = String(kind).split(" ");
        return { provider, [field]: name };
    });
}
export const userActions = [
    { label: "Grant role…", role: "admin", run: ({ name }) => addGrant(`Grant a role to ${name}`, [], () => ({ user: name })) },
    {
        label: "Reset login…", role: "admin",
        run: (user) => openDialog({
            title: `Reset the login of ${user.name}`, about: isOwn(user.name) ? OWN_ACCOUNT : "The user's sessions end.", account: user.name,
            fields: user.has_totp
                ? [{ ...newPassword("New password"), required: false, hint: "leave empty to keep the password" }, { name: "remove_totp", label: "Remove the second factor and its recovery codes", kind: "check" }]
                : [newPassword("New password")],
            verb: "Reset", request: (values) => ["PATCH", userPath(user), values], done: () => `The login of ${user.name} is reset`,
        }),
    },
    {
        label: "Remove…", role: "admin", isDangerous: true,
        run: (user) => openDialog({
            title: `Remove user ${user.name}?`, about: consequences(isOwn(user.name), user.grants),
            verb: "Remove", request: () => ["DELETE", userPath(user)],
            done: () => {
                warnOfOrphans();
                return `User ${user.name} is removed`;
            },
        }),
    },
];
export const removeGrant = {
    label: "Remove…", role: "admin", isDangerous: true,
    run: (grant) => openDialog({
        title: `Take the role ${roleText(grant)} from ${granteeText(grant)}?`, about: consequences(!grant.provider && isOwn(grant.user), [grant]),
        verb: "Remove", request: () => ["DELETE", `/grants/${grant.id}`], done: warnOfOrphans,
    }),
};
const providerPath = (provider) => objectPath("login-providers", provider);
function providerFields(now) {
    const hasSecret = now && !now.needs_secret;
    const preset = (value, fallback) => ({ isRare: true, ...(now ? { value } : { fallback }) });
    return [
        { name: "client_id", label: "Client ID", value: now?.client_id, required: true },
        { name: "client_secret", label: "Client secret", kind: "secret", required: !hasSecret, hint: hasSecret && "leave empty to keep the secret" },
        { name: "groups_claim", label: "Claim with the groups", ...preset(now?.groups_claim, DEFAULTS.groups_claim) },
        { name: "name_claim", label: "Claim with the name", ...preset(now?.name_claim, DEFAULTS.name_claim) },
        { name: "scopes", label: "Scopes", ...preset(now?.scopes, DEFAULTS.login_scopes) },
        { name: "ca", label: "Private certificate authority", kind: "lines", value: now?.ca ?? "", hint: "in PEM; leave empty to use the hosts' authorities", isRare: true },
    ];
}
const pem = ({ ca }) => ca.join("\n");
export const providerActions = [
    { label: "Grant role…", role: "admin", run: (provider) => chooseGrantee([provider]) },
    {
        label: "Change…", role: "admin",
        run: (provider) => openDialog({
            title: `Change login provider ${provider.name}`, fields: providerFields(provider), verb: "Save",
            request: (values) => ["PATCH", providerPath(provider), { scopes: "", ...values, ca: pem(values) }, provider], done: () => `Login provider ${provider.name} is saved`,
        }),
    },
    {
        label: "Remove…", role: "admin", isDangerous: true,
        run: (provider) => openDialog({ title: `Remove login provider ${provider.name}?`, verb: "Remove", request: () => ["DELETE", providerPath(provider)], done: warnOfOrphans }),
    },
];
export const deleteToken = {
    label: "Delete…", role: "admin", isDangerous: true,
    run: (token) => openDialog({ title: `Delete token ${token.name}?`, verb: "Delete", request: () => ["DELETE", objectPath("api-tokens", token)], done: warnOfOrphans }),
};
export const revokeJoinToken = {
    label: "Revoke…", role: "admin", isDangerous: true,
    run: ({ id }) => openDialog({ title: `Revoke join token ${id}?`, verb: "Revoke", request: () => ["DELETE", `/join-tokens/${id}`] }),
};
export const adoptCredential = {
    label: "Adopt…", role: "admin",
    run: ({ kind, name }) => openDialog({
        title: `Adopt the credential ${kind} ${name}?`, verb: "Adopt",
        about: "You take the place of its creator. No secret changes, so replace the credential instead if a former admin may still use it.",
        request: () => ["POST", "/credentials/adopt", { kind, name }], done: () => `The credential ${kind} ${name} is adopted`,
    }),
};
/** Opens the form for a new user. It proposes an admin until the cluster has one. */
const addUser = (grants) => openDialog({
    title: "Add a user", about: "The user can later change the password and add a second factor.",
    fields: [
        { name: "name", label: "User name", required: true, hint: "lower-case letters, digits and hyphens; shown in events" }, newPassword("Password"),
        ...roleFields(grants.some(isWholeAdmin) ? undefined : "admin"),
    ],
    verb: "Add", request: (values) => ["POST", "/users", values], done: ({ name, grants }) => `User ${name} is ${grants.map(reachText).join(", ")}`,
});
export const peopleCreations = [
    { type: "user", label: "Add user…", role: "admin", run: () => void allPages("/grants").then(addUser, showError) },
    { type: "grant", label: "Grant role…", role: "admin", run: () => void allPages("/login-providers").then(chooseGrantee, showError) },
    {
        type: "login-provider", label: "Add login provider…", role: "admin",
        run: () => openDialog({
            title: "Add a login provider",
            about: "First create a confidential OpenID Connect client at the provider. The next step shows its redirect URL.",
            fields: [
                { name: "name", label: "Name", required: true, hint: "lower-case letters, digits and hyphens; shown on the login form" },
                { name: "issuer", label: "Issuer URL", required: true, hint: "like https://id.example.org/realms/corp" }, ...providerFields(),
            ],
            verb: "Add", request: (values) => ["POST", "/login-providers", { ...values, ca: pem(values) || undefined }],
            done: (provider) => void openDialog({
                title: `Login provider ${provider.name} is added`,
                about: _jsxs(_Fragment, { children: ["Register this redirect URL at the provider: ", _jsx("code", { class: "secret", children: provider.redirect_url }), " Nobody can log in with it until you grant a role."] }),
                verb: "Grant role…", dismiss: "Later", act: async () => chooseGrantee([provider]),
            }),
        }),
    },
    {
        type: "token", label: "New API token…", role: "admin",
        run: () => openDialog({
            title: "New API token",
            fields: [
                { name: "name", label: "Name", required: true, hint: "shown as the actor in events" }, ...roleFields(),
                { name: "days", label: "Days until expiry", kind: "number", hint: "leave empty for no expiry" },
            ],
            verb: "Create",
            request: (values) => ["POST", "/api-tokens", values],
            done: ({ token }, values) => {
                openDialog({ title: `Save token ${values.name} now`, about: _jsx("code", { class: "secret", children: token }), verb: "Done", dismiss: "", act: async () => "The token is not shown again" });
            },
        }),
    },
];
