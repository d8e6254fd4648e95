//! Local users, their passwords and second factors, and the grants that give roles to people.
//!
//! Types that hold a secret do not implement `Debug`.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::list::{List, ListQuery};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A local user, without secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct User {
    /// The name for logins and events.
    pub name: String,
    /// ID, which is never reused. A path takes it as `id:ID`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Creation time.
    pub created_ms: u64,
    /// The creator's name in events; null if it is unknown.
    #[serde(default)]
    pub created_by: Option<String>,
    /// False after a trust reset, an expulsion or a site restore. The user cannot log in until an admin sets a password.
    pub has_password: bool,
    /// True if a login also needs a one-time code.
    pub has_totp: bool,
    /// True if the login policy requires a second factor, and the user can do nothing but enrol one.
    #[serde(default)]
    pub must_enrol: bool,
    /// Number of unused recovery codes.
    pub recovery_codes: usize,
    /// The user's roles. A user without any cannot log in.
    pub grants: Vec<Grant>,
}

/// A request to add a local user.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddUser {
    /// User name: 1 to 63 characters from a-z, 0-9 and hyphens. No API token may have the same name.
    pub name: String,
    /// The password, of 12 to 128 characters. It is refused if it is easy to guess.
    pub password: String,
    /// Role of the user's first grant. Defaults to `$role`.
    #[serde(default, skip_serializing_if = "crate::defaults::is_unset")]
    pub role: Role,
    /// Limits that role to the VMs with this tag.
    #[serde(default)]
    pub tag: Option<String>,
}

/// An admin's request to reset a user's password or second factor. It ends the user's sessions.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeUser {
    /// The new password.
    #[serde(default)]
    pub password: Option<String>,
    /// Removes the second factor and its recovery codes.
    #[serde(default)]
    pub remove_totp: bool,
}

/// A role for a local user, or for a user or group of a login provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grant {
    /// The grant's ID.
    pub id: u64,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// The login provider; null for a local user.
    pub provider: Option<String>,
    /// The user; null for a group.
    pub user: Option<String>,
    /// The provider's group; null for a user.
    pub group: Option<String>,
    /// The granted role.
    pub role: Role,
    /// The tag of the VMs to which the role is limited; null for the whole cluster.
    pub tag: Option<String>,
    /// True if no other grant makes a user or a group an admin of the whole cluster.
    #[serde(default)]
    pub is_last_admin: bool,
    /// Creation time.
    pub created_ms: u64,
    /// The creator's name in events; null if it is unknown.
    #[serde(default)]
    pub created_by: Option<String>,
}

/// A request to grant a role to either a user or a group. If an equal grant exists, it is returned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddGrant {
    /// The login provider that knows the user or group. Omit it for a local user.
    #[serde(default)]
    pub provider: Option<String>,
    /// A local user's name, or a person's subject ID at the provider.
    #[serde(default)]
    pub user: Option<String>,
    /// The group's name at the provider.
    #[serde(default)]
    pub group: Option<String>,
    /// The role to grant.
    pub role: Role,
    /// Limits the role to the VMs with this tag.
    #[serde(default)]
    pub tag: Option<String>,
}

/// A user's request to change their own password. It ends all their sessions.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangePassword {
    /// The current password.
    pub old_password: String,
    /// The new password.
    pub password: String,
}

/// A new secret for an authenticator app. It has no effect until a code confirms it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TotpSecret {
    /// The secret in Base32.
    pub secret: String,
    /// The same secret as an `otpauth://` URL.
    pub url: String,
    /// The rows of the URL's QR code, without a margin. `1` is a dark module, and `0` a light one.
    pub qr_code: Vec<String>,
}

/// A user's request to turn on the second factor.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EnableTotp {
    /// The user's password.
    pub password: String,
    /// The secret from `POST /v1/me/totp-secret`.
    pub secret: String,
    /// The code that the app shows for this secret.
    pub code: String,
}

/// A user's request to turn off the second factor.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DisableTotp {
    /// The user's password.
    pub password: String,
    /// A code from the app, or a recovery code.
    pub code: String,
}

/// The codes that replace a lost authenticator app. They are returned only once.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecoveryCodes {
    /// Each code works for one login.
    pub recovery_codes: Vec<String>,
}

/// The rules for the logins of local users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoginPolicy {
    /// True if a user without a second factor can log in only to enrol one.
    pub require_totp: bool,
}

pub const LOGIN_POLICY: Endpoint<(), Empty, Empty, LoginPolicy> =
    Endpoint::get("/v1/login-policy", "Get the rules for the logins of local users")
        .require_role(Role::Admin);
pub const SET_LOGIN_POLICY: Endpoint<(), Empty, LoginPolicy, LoginPolicy> =
    Endpoint::put("/v1/login-policy", Role::Admin, "Set whether local users need a second factor").dangerous(
        &[Danger::disruptive(
            "Users without a second factor can do nothing else until they have enrolled one.",
        )
        .when("require_totp")],
    );
pub const USERS: Endpoint<(), ListQuery, Empty, List<User>> =
    Endpoint::get("/v1/users", "List local users").require_role(Role::Admin);
pub const USER: Endpoint<String, Empty, Empty, User> =
    Endpoint::get("/v1/users/{user}", "Get a local user").require_role(Role::Admin);
pub const ADD_USER: Endpoint<(), Empty, AddUser, User> =
    Endpoint::post("/v1/users", Role::Admin, "Add a local user").dry_run().harmless();
pub const CHANGE_USER: Endpoint<String, Empty, ChangeUser, User> =
    Endpoint::patch("/v1/users/{user}", Role::Admin, "Reset a user's password or second factor")
        .dry_run()
        .harmless();
pub const DELETE_USER: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/users/{user}", Role::Admin, "Remove a local user").dry_run().dangerous(&[
        Danger::disruptive("User {user} loses all roles, and their sessions and join tokens end."),
    ]);
pub const GRANTS: Endpoint<(), ListQuery, Empty, List<Grant>> =
    Endpoint::get("/v1/grants", "List the roles of users and groups").require_role(Role::Admin);
pub const GRANT: Endpoint<u64, Empty, Empty, Grant> =
    Endpoint::get("/v1/grants/{grant}", "Get a grant").require_role(Role::Admin);
pub const ADD_GRANT: Endpoint<(), Empty, AddGrant, Grant> =
    Endpoint::post("/v1/grants", Role::Admin, "Grant a role to a user or group").dry_run().harmless();
pub const DELETE_GRANT: Endpoint<u64, Empty, Empty, Empty> =
    Endpoint::delete("/v1/grants/{grant}", Role::Admin, "Remove a grant").dry_run().dangerous(&[
        Danger::disruptive("The holders of grant {grant} lose its role, and their sessions end."),
    ]);
pub const CHANGE_PASSWORD: Endpoint<(), Empty, ChangePassword, Empty> =
    Endpoint::put("/v1/me/password", Role::Viewer, "Change the caller's password")
        .open_to_limited()
        .harmless();
pub const CREATE_TOTP_SECRET: Endpoint<(), Empty, Empty, TotpSecret> =
    Endpoint::post("/v1/me/totp-secret", Role::Viewer, "Create a secret for an authenticator app")
        .returns_secret()
        .open_before_enrolment()
        .harmless();
pub const ENABLE_TOTP: Endpoint<(), Empty, EnableTotp, RecoveryCodes> =
    Endpoint::post("/v1/me/totp/enable", Role::Viewer, "Turn on the caller's second factor")
        .returns_secret()
        .open_before_enrolment()
        .harmless();
pub const DISABLE_TOTP: Endpoint<(), Empty, DisableTotp, Empty> =
    Endpoint::post("/v1/me/totp/disable", Role::Viewer, "Turn off the caller's second factor")
        .open_to_limited()
        .harmless();
