//! `holdfast api-token`.

use crate::credential::{creator_text, remove_and_report};
use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::{Subcommand, ValueEnum};
use holdfast_api::access::{self, API_TOKENS, CREATE_API_TOKEN, CreateApiToken, DELETE_API_TOKEN};
use holdfast_api::cluster::ObjectType;
use holdfast_api::endpoint;

/// The role that a token grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RoleArg {
    /// View everything except tokens and virtual machine consoles
    Viewer,
    /// Do everything a viewer can; also start, stop, reset and migrate virtual machines, use their consoles,
    /// and evacuate hosts for maintenance
    Operator,
    /// Full access
    Admin,
}

impl From<RoleArg> for endpoint::Role {
    fn from(role: RoleArg) -> Self {
        match role {
            RoleArg::Viewer => Self::Viewer,
            RoleArg::Operator => Self::Operator,
            RoleArg::Admin => Self::Admin,
        }
    }
}

/// Manage API tokens for programs, each with its own name and role
#[derive(Subcommand)]
pub enum ApiToken {
    /// Create a token; it is printed only once
    #[command(after_help = "Examples:
  holdfast api-token create graphs --days 365
  holdfast api-token create night-shift --role operator --json | jq -r .token > token
  holdfast api-token create helpdesk --role operator --tag office
  holdfast status --connect 192.0.2.1 --token-file token
  curl -k -H \"Authorization: Bearer $(cat token)\" https://192.0.2.1:7402/v1/vms

Events record the token's name as the user who acted.")]
    Create {
        /// Token name: 1 to 63 characters from a-z, 0-9 and inner hyphens
        #[arg(value_parser = value::name)]
        name: String,
        /// Role that the token grants [default: $role]
        #[arg(long, value_enum)]
        role: Option<RoleArg>,
        /// Limit the role to the virtual machines with this tag
        #[arg(long, value_parser = value::name)]
        tag: Option<String>,
        /// Expire the token after this many days [default: never]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=36500))]
        days: Option<u32>,
    },
    /// List the tokens with their role, expiry, last use and creator
    #[command(after_help = "Examples:
  holdfast api-token ls
  holdfast --json api-token ls | jq -r '.[] | select(.last_used_ms == null).name'")]
    Ls,
    /// Show one token, without its secret
    #[command(after_help = "Examples:
  holdfast api-token show graphs")]
    Show {
        /// Token name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Revoke a token and its join tokens, and show what else was created with it
    #[command(after_help = "Examples:
  holdfast api-token rm graphs")]
    Rm {
        /// Token name
        name: String,
    },
}

impl ApiToken {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            ApiToken::Create { name, role, tag, days } => {
                let request =
                    CreateApiToken { name, role: role.map(Into::into).unwrap_or_default(), tag, days };
                let made = context.send(&CREATE_API_TOKEN, (), &request)?;
                if context.json() {
                    return output::json(&made);
                }

                let until = made.about.expires_ms.map(|at| format!(" and expires at {}", output::time(at)));
                output::line(&format!(
                    "{}\nToken {} has the role {}{}. Save it now; it is not shown again.",
                    made.token,
                    made.about.name,
                    role_text(&made.about),
                    until.unwrap_or_default()
                ))
            }

            ApiToken::Ls => {
                let all = context.all_pages(&API_TOKENS, ())?;
                if context.json() {
                    return output::json(&all);
                }
                let empty = "No named tokens; `holdfast api-token create NAME` creates one.";
                output::table(COLUMNS, all.iter().map(row).collect(), empty)
            }

            ApiToken::Show { name } => {
                let token = context.find(&API_TOKENS, ObjectType::ApiToken, &name, |it| it.name.clone())?;
                output::record(
                    context.json(),
                    &token,
                    COLUMNS,
                    row(&token),
                    &[("created", output::time(token.created_ms))],
                )
            }

            ApiToken::Rm { name } => {
                let remove = || context.ask(&DELETE_API_TOKEN, &name);
                remove_and_report(context, &format!("Token {name} is revoked."), remove)
            }
        }
    }
}

const COLUMNS: [&str; 5] = ["TOKEN", "ROLE", "EXPIRES", "LAST USED", "CREATOR"];

pub(crate) fn role_text(token: &access::ApiToken) -> String {
    token
        .tag
        .as_ref()
        .map_or_else(|| token.role.to_string(), |tag| format!("{} on the tag {tag}", token.role))
}

fn row(token: &access::ApiToken) -> [String; 5] {
    let time = |at: Option<u64>, none: &str| at.map_or_else(|| none.to_owned(), output::time);
    [
        token.name.clone(),
        role_text(token),
        time(token.expires_ms, "never"),
        time(token.last_used_ms, "never"),
        creator_text(&token.created_by),
    ]
}
