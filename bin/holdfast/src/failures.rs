//! Gives the errors of the daemon's crates their exit codes.

use holdfast_api::{ApiError, ErrorKind};
use holdfast_cli::failure::Failure;
use holdfast_daemon::recover::RecoverError;
use holdfast_daemon::setup::SetupError;
use holdfast_host::config::ConfigError;

/// Returns an error of the API, because the setup of a host shares its checks of disks with the server.
pub fn setup_failed(error: SetupError) -> Failure {
    match error {
        SetupError::Refused(error) => error.into(),
        other => {
            let kind = if other.exit_code() == 2 { ErrorKind::Invalid } else { ErrorKind::Refused };
            ApiError::new(kind, other.to_string()).into()
        }
    }
}

pub fn recovery_failed(error: RecoverError) -> Failure {
    Failure::Local { message: error.to_string(), exit_code: error.exit_code() }
}

pub fn config_failed(error: ConfigError) -> Failure {
    let is_invalid = matches!(error, ConfigError::Invalid { .. } | ConfigError::UnknownAccount { .. });
    Failure::Local { message: error.to_string(), exit_code: if is_invalid { 2 } else { 1 } }
}

pub fn daemon_failed(error: impl Into<anyhow::Error>) -> Failure {
    let error = error.into();
    let is_invalid = matches!(error.downcast_ref(), Some(ConfigError::Invalid { .. }));
    Failure::Local { message: format!("{error:#}"), exit_code: if is_invalid { 2 } else { 1 } }
}
