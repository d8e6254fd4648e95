//! `holdfast token`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_api::access::{ApiToken, ROTATE_ADMIN_TOKEN, RotateTokens, Rotation};
use holdfast_api::joining::CREATE_TOKEN;

/// Create join tokens and rotate the admin token
#[derive(Subcommand)]
pub enum Token {
    /// Create a single-use join token, valid for one day
    #[command(after_help = "Examples:
  holdfast token create
  holdfast --json token create | jq -r .token")]
    Create,
    /// Replace the admin token on every host and revoke unused join tokens
    #[command(after_help = "Examples:
  holdfast token rotate
  holdfast token rotate --all

The admin token gives full access to the API. Rotate it after you remove a host or lose a copy of
admin.token. Named tokens stay valid without --all, and are listed. Each host stores the new
token in admin.token. A host that is down receives it when it returns.")]
    Rotate {
        /// Also revoke all named tokens
        #[arg(long)]
        all: bool,
    },
}

impl Token {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Token::Create => {
                let token = context.ask(&CREATE_TOKEN, ())?;
                if context.json() {
                    return output::json(&token);
                }
                output::line(&format!(
                    "Run this on the new host (valid once, until {}):\n  {}",
                    output::time(token.expires_ms),
                    token.command
                ))
            }
            Token::Rotate { all } => {
                let rotation = context.send(&ROTATE_ADMIN_TOKEN, (), &RotateTokens { all })?;
                if context.json() {
                    return output::json(&rotation);
                }
                print_rotation(&rotation)
            }
        }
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
        [token.name.clone(), output::api_name(&token.role), output::time(token.created_ms)]
    };
    output::table(["TOKEN", "ROLE", "CREATED"], remaining.iter().map(row).collect(), "")?;
    output::line("Revoke one with `holdfast api-token rm NAME`, or all with `holdfast token rotate --all`.")
}
