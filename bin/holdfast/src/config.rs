//! `holdfast config`.

use super::failures::config_failed;
use holdfast_cli::config::ConfigCommand;
use holdfast_cli::failure::Failure;
use holdfast_cli::global::Context;
use holdfast_cli::output;
use holdfast_host::config::{DataDir, EXPLANATION, Reads, render};

pub fn run(command: ConfigCommand, context: &Context) -> Result<(), Failure> {
    match command {
        ConfigCommand::Explain => {
            output::raw(EXPLANATION.as_bytes())?;
            // The explanation needs no data directory.
            let config = context.local_dir().ok().and_then(|dir| DataDir::new(dir).load_config().ok());
            config.map_or(Ok(()), |config| output::line(&format!("\n# {}", Reads::here(config.reads))))
        }
        ConfigCommand::Check => {
            let config = DataDir::new(context.local_dir()?).load_config().map_err(config_failed)?;
            config.check_accounts().map_err(config_failed)?;
            config.check_address().map_err(config_failed)?;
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
