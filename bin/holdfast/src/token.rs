//! `holdfast token`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_api::access::ROTATE_ADMIN_TOKEN;
use holdfast_api::joining::CREATE_TOKEN;

/// Create join tokens and rotate the admin token
#[derive(Subcommand)]
pub enum Token {
    /// Create a single-use join token, valid for one day
    #[command(after_help = "Examples:
  holdfast token create
  holdfast --json token create | jq -r .token")]
    Create,
    /// Replace the admin token on every node and revoke unused join tokens
    #[command(after_help = "Examples:
  holdfast token rotate

The admin token gives full access to the API. Rotate it after you remove a host or lose a copy of
admin.token. Named tokens stay valid; `holdfast api-token ls` lists them. Each node stores the new
token in admin.token. A node that is down receives it when it returns.")]
    Rotate,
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
            Token::Rotate => {
                let done = context.ask(&ROTATE_ADMIN_TOKEN, ())?;
                let said =
                    "The admin token is rotated. Replace your copies of admin.token with the new file.";
                output::done(context.json(), &done, said)
            }
        }
    }
}
