//! The provider for Terraform and OpenTofu. It uses only the public API, and `docs/manual/terraform.md` describes it.
//!
//! `kinds` is a table of the resources, and `plan` decides from it what changes. `objects` carries that out for every
//! kind, with `creation` and `vm` for the hard parts. `client` faces the cluster. `server` faces Terraform, and
//! `protocol` answers its calls with `messages` and `schema`.

mod client;
mod copies;
mod creation;
mod dangers;
mod disks;
mod error;
mod kinds;
mod messages;
mod model;
mod network;
mod objects;
mod plan;
mod protocol;
mod schema;
mod server;
mod spelling;
#[cfg(test)]
mod tests;
mod vm;

use std::process::ExitCode;
use std::time::Duration;

/// Interval at which the provider checks that Terraform still runs.
const PARENT_INTERVAL: Duration = Duration::from_millis(100);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    if std::env::var_os("TF_PLUGIN_MAGIC_COOKIE").is_none() {
        eprintln!(
            "Terraform or OpenTofu starts this program. See \"Terraform and OpenTofu\" in Holdfast's manual."
        );
        return ExitCode::FAILURE;
    }

    // Ctrl-C reaches the whole process group. Terraform then waits for the running changes, so that it can record them.
    tokio::spawn(async { while tokio::signal::ctrl_c().await.is_ok() {} });

    let parent = std::os::unix::process::parent_id();
    tokio::select! {
        ended = server::serve(parent) => match ended {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                // Terraform shows the line that it gets in place of the handshake.
                println!("{}; {}", error.detail, error.hint.unwrap_or_default());
                ExitCode::FAILURE
            }
        },
        () = parent_ended(parent) => ExitCode::FAILURE,
    }
}

/// Returns when Terraform was killed. Nobody would record further changes, and the token should not stay in memory.
async fn parent_ended(parent: u32) {
    while std::os::unix::process::parent_id() == parent {
        tokio::time::sleep(PARENT_INTERVAL).await;
    }
}
