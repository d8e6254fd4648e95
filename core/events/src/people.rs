//! Changes to users and grants, and their logins. No event may hold a secret, or a name that is not a user's.

use crate::entry::{Entry, info, warning};
use alloc::{format, string::String};
use core::net::IpAddr;

/// A change to users or grants, or a login.
#[derive(Clone, Debug)]
pub enum PeopleAction {
    UserAdded { user: String },
    UserRemoved { user: String },
    PasswordSet { user: String },
    TotpSet { user: String, is_on: bool },
    TotpRequired { is_required: bool },
    RecoveryCodeUsed { user: String, left: usize },
    Granted { grant: String },
    GrantRemoved { grant: String },
    CodeRequested { user: String },
    LoggedIn { user: String, subject: Option<String>, is_read_only: bool },
    LoggedOut,
    LoginFailed { user: Option<String>, from: Option<IpAddr>, fault: LoginFault },
}

/// The reason why a login failed.
#[derive(Clone, Copy, Debug)]
pub enum LoginFault {
    Password,
    Code,
    TooMany,
    NoGrant,
}

impl PeopleAction {
    pub(crate) fn describe(self) -> Entry {
        match self {
            Self::UserAdded { user } => info("user-added", format!("user {user} was added")),
            Self::UserRemoved { user } => info("user-removed", format!("user {user} was removed")),
            Self::PasswordSet { user } => info("password-set", format!("user {user} got a new password")),
            Self::TotpSet { user, is_on } => {
                let state = if is_on { "on" } else { "off" };
                info("totp-set", format!("the second factor of user {user} was turned {state}"))
            }
            Self::TotpRequired { is_required } => {
                let state = if is_required { "required" } else { "optional" };
                info("login-policy-set", format!("a second factor is now {state} for local users"))
            }
            Self::RecoveryCodeUsed { user, left } => {
                warning("recovery-code-used", format!("{user} used a recovery code, and has {left} left"))
                    .by(user)
            }
            Self::Granted { grant } => info("grant-added", format!("{grant} was granted")),
            Self::GrantRemoved { grant } => info("grant-removed", format!("{grant} was removed")),
            Self::CodeRequested { user } => info(
                "code-requested",
                format!("the password of {user} was right, and the login asked for a one-time code"),
            ),
            Self::LoggedIn { user, subject, is_read_only } => {
                let limit = if is_read_only { " for reading, because there is no majority" } else { "" };
                let subject = subject.map(|id| format!(" (subject ID {id:?})")).unwrap_or_default();
                info("logged-in", format!("{user}{subject} logged in{limit}"))
            }
            Self::LoggedOut => info("logged-out", "a session was ended by its logout"),
            Self::LoginFailed { user, from, fault } => {
                let reason = match fault {
                    LoginFault::Password => "wrong name or password",
                    LoginFault::Code => "the password was right, but the one-time code was not",
                    LoginFault::TooMany => "too many attempts",
                    LoginFault::NoGrant => "no role is granted",
                };

                let user = user.as_deref().unwrap_or("an unknown user");
                let source = from.map(|from| format!(" from {from}")).unwrap_or_default();
                let entry = warning("login-failed", format!("a login as {user}{source} failed: {reason}"));
                from.into_iter().fold(entry.by("console"), |entry, from| entry.about("from", from))
            }
        }
    }
}
