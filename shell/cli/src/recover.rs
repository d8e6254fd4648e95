//! `holdfast recover`.

use clap::Args;

/// Recover the control plane after a majority of its hosts is permanently lost
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast recover
  holdfast recover --lost beta --dry-run
  holdfast recover --lost gamma,delta,epsilon --survivor beta=7.1234
  holdfast recover --survivor beta=0.0
  holdfast recover --follow 1-7.1234-00000001a5c3e2f0-6d1b84c7

Stop this host's daemon first. Without options, the command shows this host's position and changes
nothing. Run that on every remaining host. Then run the second example on only one host: the one
with the highest position. Make sure that the lost hosts are not running, or two control planes
would serve the same cluster.

A host that lost its control plane database is normally readmitted by a majority of the others. A
cluster of two hosts has no such majority. Run the fourth example on the intact host, then let the
host at position 0.0 follow it.")]
pub struct Recover {
    /// Permanently lost hosts, by name or ID
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub lost: Vec<String>,
    /// Another surviving host and its log position, as printed by `holdfast recover` on that host. May be
    /// repeated
    #[arg(long, value_name = "HOST=POSITION", value_parser = survivor)]
    pub survivor: Vec<(String, String)>,
    /// Proceed even if the lost hosts may hold the only copy of acknowledged writes
    #[arg(long, requires = "lost")]
    pub accept_loss: bool,
    /// Show which volumes could lose writes in the recovery, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Rejoin a control plane that was recovered on another host, using the ticket that `holdfast recover`
    /// printed there
    #[arg(long, value_name = "TICKET", conflicts_with_all = ["lost", "survivor", "dry_run"])]
    pub follow: Option<String>,
    /// With --follow: proceed even if this host has newer control plane state than the host that printed the
    /// ticket, and discard that state
    #[arg(long, requires = "follow")]
    pub discard: bool,
}

fn survivor(text: &str) -> Result<(String, String), String> {
    let (host, position) = text.split_once('=').ok_or("write HOST=POSITION, like beta=7.1234")?;
    Ok((host.to_owned(), position.to_owned()))
}
