//! The I/O backends and the choice between them.

use crate::error::{DiskError, DiskErrorKind};
use std::path::Path;

/// The mechanism for submitting I/O to the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// A single io_uring for all disks of the data thread.
    Uring,
    /// A pool of threads with plain system calls, for hosts and containers that refuse io_uring.
    Threads,
}

impl Backend {
    /// The environment variable that selects the backend.
    pub const VARIABLE: &str = "HOLDFAST_IO";

    /// Returns the backend that `HOLDFAST_IO` selects (`auto`, `uring` or `threads`; default `auto`) and a
    /// text that explains the choice. `uring` has no fallback: [`crate::Disks::new`] fails if the kernel
    /// refuses io_uring.
    pub fn from_env() -> Result<(Backend, String), DiskError> {
        let value = std::env::var_os(Self::VARIABLE).map(|v| v.to_string_lossy().into_owned());
        Self::choose(value.as_deref())
    }

    fn choose(value: Option<&str>) -> Result<(Backend, String), DiskError> {
        match value {
            Some("uring") => Ok((Backend::Uring, "io_uring, as HOLDFAST_IO says".into())),
            Some("threads") => Ok((Backend::Threads, "threads, as HOLDFAST_IO says".into())),
            None | Some("auto" | "") => Ok(match crate::uring::probe() {
                Ok(()) => (Backend::Uring, "io_uring, which the kernel allows".into()),
                Err(e) => (Backend::Threads, format!("threads, because the kernel refuses io_uring: {e}")),
            }),
            Some(other) => Err(DiskError::new(
                Path::new(""),
                DiskErrorKind::BadSetting(other.chars().take(40).collect()),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_chooses_the_backend() {
        assert_eq!(Backend::choose(Some("uring")).unwrap().0, Backend::Uring);
        assert_eq!(Backend::choose(Some("threads")).unwrap().0, Backend::Threads);
    }

    #[test]
    fn auto_says_which_backend_it_took_and_why() {
        let (backend, why) = Backend::choose(None).unwrap();
        match backend {
            Backend::Uring => assert!(why.starts_with("io_uring"), "{why}"),
            Backend::Threads => assert!(why.contains("because"), "{why}"),
        }
    }

    #[test]
    fn an_unknown_setting_is_refused_by_name() {
        let error = Backend::choose(Some("aio")).unwrap_err();
        assert_eq!(error.to_string(), "HOLDFAST_IO is \"aio\"; it must be one of auto, uring, threads");
    }
}
