//! `holdfast pool`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_api::pools;
use holdfast_api::size::show;

/// Inspect pools, the groups of disks on which volumes are placed
#[derive(Subcommand)]
pub enum Pool {
    /// List pools
    #[command(after_help = "Examples:
  holdfast pool ls
  holdfast --json pool ls | jq '.[].free'")]
    Ls,
}

impl Pool {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let Pool::Ls = self;
        let pools = context.call(|c| async move { c.pools().await })?;
        if context.json() {
            return output::json(&pools);
        }
        output::table(COLUMNS, rows(&pools), "No pools.")
    }
}

pub const COLUMNS: [&str; 6] = ["POOL", "DISKS", "SIZE", "FREE", "PROVISIONED", "VOLUMES"];

pub fn rows(pools: &[pools::Pool]) -> Vec<[String; 6]> {
    let row = |p: &pools::Pool| {
        let sizes = [show(p.size), show(p.free), show(p.provisioned)];
        let [size, free, promised] = sizes;
        [p.name.clone(), p.disks.to_string(), size, free, promised, p.volumes.to_string()]
    };
    pools.iter().map(row).collect()
}
