//! `holdfast login-policy`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::{Subcommand, ValueEnum};
use holdfast_api::users::{self, LOGIN_POLICY, SET_LOGIN_POLICY, USERS};

/// The demand for a second factor.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Totp {
    /// A user without a second factor can log in only to enrol one
    Required,
    /// Each user decides
    Optional,
}

/// Require a second factor of all local users
#[derive(Subcommand)]
pub enum LoginPolicy {
    /// Show whether local users need a second factor, and who still has to enrol one
    #[command(after_help = "Examples:\n  holdfast login-policy show")]
    Show,
    /// Set whether local users need a second factor; this also applies to open sessions
    #[command(after_help = "Examples:
  holdfast login-policy set --totp required
  holdfast login-policy set --totp optional

API tokens, login links and the people of login providers are not affected.")]
    Set {
        /// Whether a login needs a code from an authenticator app
        #[arg(long, value_enum)]
        totp: Totp,
    },
}

impl LoginPolicy {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        // Ask first, because a caller without a second factor loses the right to ask.
        let mut lacking = context.all_pages(&USERS, ())?;
        lacking.retain(|user| !user.has_totp);

        let policy = match self {
            Self::Show => context.ask(&LOGIN_POLICY, ())?,
            Self::Set { totp } => {
                let policy = users::LoginPolicy { require_totp: totp == Totp::Required };
                context.send(&SET_LOGIN_POLICY, (), &policy)?
            }
        };

        let names = Vec::from_iter(lacking.into_iter().map(|user| user.name)).join(", ");
        let text = match (policy.require_totp, names.is_empty()) {
            (false, _) => "A second factor is optional.".to_owned(),
            (true, true) => "A second factor is required, and all local users have one.".to_owned(),
            (true, false) => format!(
                "A second factor is required. These users can log in only to enrol one, in the web console or with \
                 `holdfast user enable-totp`: {names}."
            ),
        };
        output::done(context.json(), &policy, &text)
    }
}
