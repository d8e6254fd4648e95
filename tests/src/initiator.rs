//! A common interface to NBD and iSCSI connections, for tests that cover both protocols. Automatic
//! reconnection in libiscsi is disabled, so a lost connection is visible just as with NBD.

use crate::cluster::VOLUME;
use crate::libiscsi::{INITIATOR, Session};
use crate::namespaces;
use crate::nbd::Client;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The protocol used to access the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Uses the harness's own NBD client.
    Nbd,
    /// Uses libiscsi.
    Iscsi,
}

/// A connection to the test volume.
pub enum Initiator {
    Nbd(Client),
    /// An iSCSI session and its response timeout.
    Iscsi(Session, Duration),
}

/// The next iSCSI initiator session ID (ISID), which distinguishes the sessions of one initiator. Small
/// values are left for tests that choose their own.
static NEXT_ISID: AtomicU32 = AtomicU32::new(0x1000);

impl Initiator {
    /// Connects to the volume. `limit` is the response timeout.
    pub fn connect(protocol: Protocol, address: &str, limit: Duration) -> io::Result<Initiator> {
        Self::connect_as(INITIATOR, protocol, address, limit)
    }

    /// Connects with the given iSCSI initiator name. NBD has no such name.
    pub(crate) fn connect_as(
        name: &str,
        protocol: Protocol,
        address: &str,
        limit: Duration,
    ) -> io::Result<Initiator> {
        match protocol {
            Protocol::Nbd => Client::connect(address, VOLUME, limit).map(Initiator::Nbd),
            Protocol::Iscsi => {
                let target = format!("iqn.2026-11.io.holdfast:{VOLUME}");
                let isid = NEXT_ISID.fetch_add(1, Ordering::Relaxed);
                let session = Session::login_with(
                    name,
                    &format!("{}:3260", namespaces::enter(address)),
                    &target,
                    Some(isid),
                );
                session.map(|s| Initiator::Iscsi(s, limit)).map_err(io::Error::other)
            }
        }
    }

    pub fn read(&mut self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        match self {
            Initiator::Nbd(client) => client.read(offset, len),
            Initiator::Iscsi(session, limit) => session.read(offset, len, *limit).map_err(io::Error::other),
        }
    }

    pub fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        match self {
            Initiator::Nbd(client) => client.write(offset, data),
            Initiator::Iscsi(session, limit) => session.write(offset, data, *limit).map_err(io::Error::other),
        }
    }
}
