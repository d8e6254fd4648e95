//! Decides which accounts of this host may use a TCP port that has no authentication (docs/design/security.md#local-accounts).
//!
//! A client with any address of this host is admitted only if the kernel names an admitted owner for its socket.
//! Clients on other hosts, or in other network namespaces, are not judged here.

use crate::RefusalReason;
use crate::netlink::{self, Socket};
use holdfast_types::ClientOrigin;
use std::collections::BTreeMap;
use std::io;
use std::process::Command;
use thiserror::Error;
use tokio::net::TcpStream;

const ROOT: u32 = 0;
/// Time limit for resolving a name. A directory server may be a VM that waits for this daemon.
const LOOKUP_SECONDS: &str = "5";

/// The admitted accounts by their user IDs. Root and this process's user are always among them.
#[derive(Clone, Debug)]
pub struct LocalUsers(BTreeMap<u32, ClientOrigin>);

/// The reason why a client on this host is not admitted.
#[derive(Debug, Error)]
pub enum NotAdmitted {
    #[error("the local account with user ID {0} is not admitted")]
    Account(u32),
    #[error("the client's socket has no known owner: it is closed, bound to a device, or behind NAT")]
    NoOwner,
    #[error("the kernel does not tell who owns the client's socket ({0}); load its module tcp_diag")]
    Lookup(#[from] io::Error),
}

impl NotAdmitted {
    pub fn reason(&self) -> RefusalReason {
        match self {
            NotAdmitted::Account(_) => RefusalReason::LocalUser,
            NotAdmitted::NoOwner => RefusalReason::Closed,
            NotAdmitted::Lookup(_) => RefusalReason::OwnerUnknown,
        }
    }

    /// Returns the text for the client. `setting` is the key in `[listen]` that would admit it.
    pub fn explain(&self, setting: &str) -> String {
        match self {
            NotAdmitted::Account(_) => {
                format!("{self}; add it to `[listen] {setting}` in holdfast.toml, and restart the daemon")
            }
            NotAdmitted::NoOwner | NotAdmitted::Lookup(_) => self.to_string(),
        }
    }
}

impl LocalUsers {
    /// Admits `accounts`, which are names or user IDs. An unknown name is logged and skipped, so that a deleted
    /// account does not stop the storage. This may block.
    pub fn resolve(accounts: &[String]) -> Self {
        let mut names = BTreeMap::<u32, Vec<String>>::new();
        for account in accounts {
            match user_id(account) {
                Some(uid) => names.entry(uid).or_default().push(account.clone()),
                None => {
                    tracing::warn!(account, "cannot find an account that [listen] names; it is not admitted")
                }
            }
        }

        let listed = names.into_iter().map(|(uid, names)| (uid, ClientOrigin::Account(names)));
        let privileged =
            [ROOT, rustix::process::geteuid().as_raw()].map(|uid| (uid, ClientOrigin::Privileged));
        Self(listed.chain(privileged).collect())
    }

    /// Checks the client of an accepted connection, and returns its origin.
    pub fn check(&self, stream: &TcpStream) -> Result<ClientOrigin, NotAdmitted> {
        let connected = || stream.peer_addr().map_err(|_| NotAdmitted::NoOwner);
        let client = connected()?;
        let server = stream.local_addr()?;
        if !client.ip().to_canonical().is_loopback() && !netlink::is_local(client)? {
            return Ok(ClientOrigin::Remote(client.ip()));
        }
        let socket = netlink::find_socket(client, server)?;
        // After a reset, the client's port may belong to another account, while its requests can still be read.
        connected()?;
        match socket {
            Some(Socket::Established { uid }) => self.0.get(&uid).cloned().ok_or(NotAdmitted::Account(uid)),
            // A kernel without the module `tcp_diag` does not even find the server's end of the connection.
            None if netlink::find_socket(server, client)?.is_none() => {
                Err(NotAdmitted::Lookup(io::ErrorKind::Unsupported.into()))
            }
            Some(Socket::Other) | None => Err(NotAdmitted::NoOwner),
        }
    }
}

/// Returns the owner of a connection's other end, if that is on this host.
pub fn client_uid(stream: &TcpStream) -> Option<u32> {
    match netlink::find_socket(stream.peer_addr().ok()?, stream.local_addr().ok()?).ok()?? {
        Socket::Established { uid } => Some(uid),
        Socket::Other => None,
    }
}

/// Returns the user ID for a name or a number, or `None` if this host does not know the name. This may block.
pub fn user_id(account: &str) -> Option<u32> {
    account.parse().ok().or_else(|| {
        let output =
            Command::new("timeout").args([LOOKUP_SECONDS, "id", "-u", "--", account]).output().ok()?;
        String::from_utf8_lossy(&output.stdout).trim().parse().ok()
    })
}

/// Returns the account whose login started a process, also under sudo. Returns `None` for root and for services.
/// This may block.
pub fn login_name(pid: i32) -> Option<String> {
    let uid = std::fs::read_to_string(format!("/proc/{pid}/loginuid")).ok()?;
    uid.parse::<u32>().ok().filter(|uid| ![0, u32::MAX].contains(uid))?;
    // A directory server is not asked, because it may be a VM that is down.
    let accounts = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let line = accounts.lines().find(|line| line.split(':').nth(2) == Some(&uid));
    Some(line.and_then(|line| line.split(':').next()).map_or_else(|| format!("uid {uid}"), String::from))
}
