//! `holdfast join-token` and `holdfast admin-token`.

use crate::credential::creator_text;
use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_api::access::{ApiToken, ROTATE_ADMIN_TOKEN, RotateTokens, Rotation};
use holdfast_api::joining::{CREATE_TOKEN, DELETE_JOIN_TOKEN, JOIN_TOKENS, ListedJoinToken};

/// Manage the tokens with which other hosts join
#[derive(Subcommand)]
pub enum JoinToken {
    /// Create a single-use join token, valid for one day
    #[command(after_help = "Examples:
  holdfast join-token create
  holdfast --json join-token create | jq -r .token")]
    Create,
    /// List the join tokens with their creator and state
    #[command(after_help = "Examples:\n  holdfast join-token ls")]
    Ls,
    /// Revoke a join token; a host that has joined with it stays
    #[command(after_help = "Examples:\n  holdfast join-token rm 5f1c0a9be2d47713")]
    Rm {
        /// ID of the token, from `holdfast join-token ls`
        id: String,
    },
}

/// Replace the token in admin.token, which gives full access
#[derive(Subcommand)]
pub enum AdminToken {
    /// Replace the admin token on every host and revoke the join tokens
    #[command(after_help = "Examples:
  holdfast admin-token rotate
  holdfast admin-token rotate --all

The admin token gives full access to the API. Rotate it after you remove a host or lose a copy of
admin.token. Named tokens stay valid without --all, and are listed. Each host stores the new
token in admin.token. A host that is down receives it when it returns.")]
    Rotate {
        /// Also revoke all named tokens, passwords and second factors, and turn the login providers off
        #[arg(long)]
        all: bool,
    },
}

impl JoinToken {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Create => {
                let token = context.ask(&CREATE_TOKEN, ())?;
                let until = output::time(token.expires_ms);
                let text =
                    format!("Run this on the new host (valid once, until {until}):\n  {}", token.command);
                output::done(context.json(), &token, &text)
            }

            Self::Ls => {
                let all = context.all_pages(&JOIN_TOKENS, ())?;
                if context.json() {
                    return output::json(&all);
                }
                let columns = ["ID", "STATE", "CREATOR", "CREATED", "EXPIRES"];
                let empty = "No join tokens; `holdfast join-token create` creates one.";
                output::table(columns, all.iter().map(join_token_row).collect(), empty)
            }

            Self::Rm { id } => {
                let done = context.ask(&DELETE_JOIN_TOKEN, &id)?;
                output::done(context.json(), &done, &format!("Join token {id} is revoked."))
            }
        }
    }
}

fn join_token_row(token: &ListedJoinToken) -> [String; 5] {
    let state = match &token.used_by {
        Some(host) => format!("used by {host}"),
        None if token.is_expired => "expired".into(),
        None => "unused".into(),
    };
    let created = output::or_dash(token.created_ms.map(output::time));
    [token.id.clone(), state, creator_text(&token.created_by), created, output::time(token.expires_ms)]
}

impl AdminToken {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let AdminToken::Rotate { all } = self;
        let rotation = context.send(&ROTATE_ADMIN_TOKEN, (), &RotateTokens { all })?;
        if context.json() {
            return output::json(&rotation);
        }
        print_rotation(&rotation)?;
        output::line(match all {
            true => {
                "All passwords and login providers are revoked; see `holdfast user ls` and `holdfast login-provider ls`."
            }
            false => "People must log in again. `holdfast grant ls` shows who has access.",
        })
    }
}

fn print_rotation(Rotation { revoked, remaining }: &Rotation) -> Result<(), Failure> {
    output::line("The admin token is rotated. Replace your copies of admin.token with the new file.")?;
    if !revoked.is_empty() {
        output::line(&format!("These named tokens are revoked: {}.", revoked.join(", ")))?;
    }
    if remaining.is_empty() {
        return Ok(());
    }
    output::line("These named tokens stay valid. A holder of the old token may have created them:")?;
    let row = |token: &ApiToken| {
        [token.name.clone(), crate::api_token::role_text(token), output::time(token.created_ms)]
    };
    output::table(["TOKEN", "ROLE", "CREATED"], remaining.iter().map(row).collect(), "")?;
    output::line(
        "Revoke one with `holdfast api-token rm NAME`, or all with `holdfast admin-token rotate --all`.",
    )
}
