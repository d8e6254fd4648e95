//! The approval of planned work, as the guards share it through the cluster map. `core/guard` decides what an approval
//! covers (docs/design/guard.md#approvals).

use alloc::string::String;
use core::fmt;
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};

/// Maximum length of an approval.
pub const MAX_APPROVAL_SECONDS: u64 = 8 * 3600;
/// Maximum number of approvals that one host offers at a time.
pub const MAX_APPROVALS: usize = 16;
/// Maximum length of each text in an approval.
pub const MAX_APPROVAL_TEXT_BYTES: usize = 200;

/// The way in which a person has entered a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Login {
    /// The account that logged in. sudo and su do not change it.
    pub account: String,
    /// The address of the ssh client. `None` for a login at the console.
    pub address: Option<String>,
    /// The fingerprint of the ssh key, as in `SHA256:...`. `None` for a password or any other method.
    pub key: Option<String>,
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.account, &self.address, &self.key) {
            (account, None, _) => write!(f, "{account} at the console"),
            (account, Some(address), None) => write!(f, "{account} from {address} without a key"),
            (account, Some(address), Some(key)) => write!(f, "{account} from {address} with the key {key}"),
        }
    }
}

/// The process whose descendants do approved work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApprovedCommand {
    pub pid: u32,
    /// The start of the process, in milliseconds since the boot.
    pub started_ms: u64,
}

/// An operator's statement that the coming changes of one author are intended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    pub reason: String,
    /// A description of the login or the process that gave the approval.
    pub approver: String,
    /// The login whose changes are covered on every host.
    pub login: Option<Login>,
    /// The command whose changes are covered on the host that gave the approval.
    pub command: Option<ApprovedCommand>,
    pub from: UnixSeconds,
    pub seconds: u64,
    /// The last covered second, if the approval was ended before its time.
    pub ended: Option<UnixSeconds>,
}

impl Approval {
    /// Returns the last covered second.
    pub fn until(&self) -> UnixSeconds {
        let planned = UnixSeconds(self.from.0.saturating_add(self.seconds));
        self.ended.map_or(planned, |ended| ended.min(planned))
    }

    /// Returns true if the approval keeps to the limits. An approval may come from a hostile host.
    pub fn is_valid(&self) -> bool {
        let of_login =
            self.login.iter().flat_map(|it| [&it.account].into_iter().chain(&it.address).chain(&it.key));
        let is_plain =
            |text: &String| text.len() <= MAX_APPROVAL_TEXT_BYTES && !text.contains(char::is_control);
        self.seconds <= MAX_APPROVAL_SECONDS
            && self.login.as_ref().is_none_or(|login| login.key.is_some() && login.address.is_some())
            && of_login.chain([&self.reason, &self.approver]).all(is_plain)
    }
}

/// Names the covered changes and the reason.
impl fmt::Display for Approval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the changes of ")?;
        if let Some(login) = &self.login {
            write!(f, "{login} on all hosts{}", if self.command.is_some() { ", and of " } else { "" })?;
        }
        write!(f, "{}: {}", if self.command.is_some() { "one command on this host" } else { "" }, self.reason)
    }
}
