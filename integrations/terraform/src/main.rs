//! The provider for Terraform and OpenTofu. It uses only the public API, and `docs/manual/terraform.md` describes it.
//!
//! `kinds` is a table of the resources, and `plan` decides from it what changes. `objects` carries that out for every
//! kind, with `creation` and `vm` for the hard parts. `protocol` faces Terraform, and `client` faces the cluster.

mod client;
mod creation;
mod error;
mod kinds;
mod model;
mod objects;
mod plan;
mod port;
mod protocol;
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

    tokio::select! {
        ended = tf_provider::serve("holdfast", protocol::Holdfast::default()) => match ended {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("The provider cannot serve Terraform: {error}");
                ExitCode::FAILURE
            }
        },
        () = parent_ended() => ExitCode::FAILURE,
    }
}

/// Returns when Terraform was killed. Nobody would record further changes, and the token should not stay in memory.
async fn parent_ended() {
    let parent = std::os::unix::process::parent_id();
    while std::os::unix::process::parent_id() == parent {
        tokio::time::sleep(PARENT_INTERVAL).await;
    }
}
