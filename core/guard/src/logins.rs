//! Finds the logins by password that followed a burst of failures.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};

/// Number of wrong passwords that no person types by mistake. sshd ends a connection after 6.
const BURST_FAILURES: usize = 10;
/// Time within which failures count as one burst.
pub const BURST_SECONDS: u64 = 3600;

/// An attempt to log in with a password.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LoginAttempt {
    pub at: UnixSeconds,
    pub address: String,
    /// The account, if the password was right. The name of a failed attempt is not kept, because it may be a mistyped
    /// password.
    pub user: Option<String>,
}

/// Returns each successful attempt that came after a burst from its address, with the number of failures. The
/// attempts are in the order of time.
pub fn logins_after_failures(attempts: &[LoginAttempt]) -> Vec<(&LoginAttempt, usize)> {
    let mut failures = BTreeMap::<&str, VecDeque<u64>>::new();
    let mut logins = Vec::new();
    for attempt in attempts {
        let recent = failures.entry(&attempt.address).or_default();
        while recent.pop_front_if(|at| *at + BURST_SECONDS < attempt.at.0).is_some() {}
        if attempt.user.is_none() {
            recent.push_back(attempt.at.0);
        } else if recent.len() >= BURST_FAILURES {
            logins.push((attempt, core::mem::take(recent).len()));
        }
    }
    logins
}
