//! `holdfast config`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_control::config::{EXPLANATION, Reads, render};

/// Explain and check the configuration of a host
#[derive(Subcommand)]
pub enum ConfigCommand {
    /// Print every option of holdfast.toml with its meaning and default
    #[command(after_help = "Examples:
  holdfast config explain")]
    Explain,
    /// Validate holdfast.toml in the data directory and print the effective configuration
    #[command(after_help = "Examples:
  holdfast config check
  holdfast config check --dir ./one")]
    Check,
}

impl ConfigCommand {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            ConfigCommand::Explain => {
                output::raw(EXPLANATION.as_bytes())?;
                // The explanation needs no data directory.
                let config = context.local_dir().ok().and_then(|dir| dir.load_config().ok());
                config.map_or(Ok(()), |config| output::line(&format!("\n# {}", Reads::here(config.reads))))
            }
            ConfigCommand::Check => {
                let config = context.local_dir()?.load_config()?;
                config.check_accounts()?;
                config.check_address()?;
                for address in config.missing_listen_addresses() {
                    output::line(&format!(
                        "# Warning: this host lacks {address} of [listen], so no client reaches it there."
                    ))?;
                }
                output::raw(render(&config).as_bytes())?;
                output::line(&format!("# {}", Reads::here(config.reads)))
            }
        }
    }
}
