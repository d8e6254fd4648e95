//! `holdfast join`.

use crate::failure::Failure;
use crate::init::SetupArguments;
use crate::terminal;
use clap::Args;
use holdfast_api::token::{JoinToken, TokenError};
use holdfast_api::{ApiError, ErrorKind};
use std::str::FromStr;

/// Add this host to a running cluster
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast join - --addr 192.0.2.2 --disk /dev/sdb
  echo hf1… | holdfast join - --dir ./two --addr 127.0.0.2 --disk ./two/disk0:6G
  holdfast join - --addr 192.0.2.2 --disk /dev/sdb < token
  holdfast join - --addr 192.0.2.3 --tie-breaker

`holdfast init` and `holdfast join-token create` print a token. It is valid for one host and one day.
If a join is interrupted, repeat it with the same token and options.")]
pub struct Join {
    /// The join token, or - to keep it out of the process list: the command then asks for it, or reads standard input
    pub token: TokenArgument,
    #[command(flatten)]
    pub setup: SetupArguments,
    /// Join as the third vote for two hosts; this host never gets disks or virtual machines
    #[arg(long, conflicts_with_all = ["disk", "wipe_disk"])]
    pub tie_breaker: bool,
}

/// The argument that gives a join token. `None` stands for `-`.
#[derive(Clone)]
pub struct TokenArgument(Option<JoinToken>);

impl FromStr for TokenArgument {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        (text != "-").then(|| text.parse()).transpose().map(Self)
    }
}

impl TokenArgument {
    /// Returns the token. For `-`, asks for it on the terminal, or else reads it from the standard input.
    pub fn read(self) -> Result<JoinToken, Failure> {
        if let Some(token) = self.0 {
            return Ok(token);
        }
        let text = match terminal::ask_secret("Join token")? {
            Some(typed) => typed,
            None => crate::value::read_text("-".as_ref())?,
        };
        holdfast_text::trim(&text).parse().map_err(|error: TokenError| {
            ApiError::new(ErrorKind::Invalid, format!("invalid join token on standard input: {error}")).into()
        })
    }
}
