//! Keeps other accounts of this computer from using the provider's token.
//!
//! The library for the plugin protocol listens on a loopback port, and accepts clients without a certificate. Linux
//! shows the owner of each connection, so the provider sends nothing to the cluster while another account is connected.
//! A call ends with its connection. Other systems have no such check (docs/decisions/0176).

use crate::error::{Error, Result};
use std::collections::BTreeSet;
use std::sync::OnceLock;

/// The state of a listening socket in the kernel's table.
const LISTENING: &str = "0A";
/// Number of reads of the table before a missing row counts. The kernel can skip a row while sockets come and go.
const READS: usize = 3;

/// A row of the kernel's table of TCP sockets.
#[derive(Clone)]
struct Socket {
    local: String,
    remote: String,
    state: String,
    owner: String,
    inode: String,
}

/// Fails if the provider has accepted a connection from another account.
pub fn check_clients() -> Result<()> {
    if !cfg!(target_os = "linux") {
        return Ok(());
    }
    for _ in 0..READS {
        let cannot_tell =
            |error| Error::new(format!("the provider cannot read its connections in /proc: {error}"));
        if has_only_own_clients().map_err(cannot_tell)? {
            return Ok(());
        }
    }
    Err(Error::new("another account of this computer is connected to the provider, and could use its token")
        .hint("find it with `ss -tnpe`, and run Terraform again when it is gone"))
}

fn has_only_own_clients() -> std::io::Result<bool> {
    // The listener closes at Ctrl-C, while the running changes go on.
    static LISTENER: OnceLock<Socket> = OnceLock::new();

    let links = std::fs::read_dir("/proc/self/fd")?.filter_map(|entry| entry.ok()?.path().read_link().ok());
    let inodes: BTreeSet<String> =
        links.filter_map(|link| Some(link.to_str()?.strip_prefix("socket:[")?.replace(']', ""))).collect();
    let table = std::fs::read_to_string("/proc/self/net/tcp")?;
    let sockets = Vec::from_iter(table.lines().filter_map(parse));
    let own = || sockets.iter().filter(|socket| inodes.contains(&socket.inode));

    if let Some(found) = own().find(|socket| socket.state == LISTENING) {
        LISTENER.get_or_init(|| found.clone());
    }
    let Some(listener) = LISTENER.get() else { return Ok(false) };

    let has_own_peer = |accepted: &Socket| {
        let is_peer = |peer: &&Socket| peer.local == accepted.remote && peer.remote == accepted.local;
        sockets.iter().find(is_peer).is_some_and(|peer| peer.owner == listener.owner)
    };
    Ok(own().filter(|socket| socket.local == listener.local && socket.state != LISTENING).all(has_own_peer))
}

fn parse(row: &str) -> Option<Socket> {
    let columns = Vec::from_iter(row.split_whitespace());
    let column = |index: usize| columns.get(index).map(|text| (*text).to_owned());
    Some(Socket {
        local: column(1)?,
        remote: column(2)?,
        state: column(3)?,
        owner: column(7)?,
        inode: column(9)?,
    })
}
