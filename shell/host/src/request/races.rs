//! Repeats a handler that has lost a race with a simultaneous request, so that both succeed.

use holdfast_api::ApiError;

/// Maximum number of attempts. Each failed attempt means that another request has succeeded.
const MAX_ATTEMPTS: usize = 100;

/// The way in which an attempt can lose.
#[derive(Clone, Copy)]
pub enum Race {
    /// The attempt chooses a free name, unless the caller has given one.
    ForName { is_given: bool },
    /// The attempt replaces settings that it has read, and its command compares them.
    ForSettings,
}

impl Race {
    /// Runs `attempt`, which must read the latest map each time, until it has not lost.
    pub async fn run<T, F: Future<Output = Result<T, ApiError>>>(
        self,
        attempt: impl Fn() -> F,
    ) -> Result<T, ApiError> {
        for _ in 1..MAX_ATTEMPTS {
            match attempt().await {
                Err(error) if self.is_lost_with(&error) => {}
                result => return result,
            }
        }
        attempt().await
    }

    fn is_lost_with(self, error: &ApiError) -> bool {
        match self {
            Self::ForName { is_given } => !is_given && &*error.code == "name-taken",
            Self::ForSettings => &*error.code == "map-changed",
        }
    }
}
