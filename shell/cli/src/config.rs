//! `holdfast config`.

use clap::Subcommand;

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
