//! Limits and numbers the initiators' connections of all shards.

use holdfast_engine::ClientKind;
use holdfast_types::ConnectionId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of connections of one VM process, so that a compromised QEMU cannot use up the host's connections. QEMU
/// needs one connection for each disk and CD-ROM, and a second while a disk grows.
const MAX_VM_CONNECTIONS: usize = 64;

pub(crate) struct Quota {
    /// An idle connection costs a file descriptor and a few KiB.
    max_connections: usize,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    last_id: u64,
    open: BTreeMap<ClientKind, usize>,
}

/// The right to keep one connection open. Dropping it makes room for another.
pub(crate) struct Permit {
    id: ConnectionId,
    client: ClientKind,
    quota: Arc<Quota>,
}

impl Quota {
    pub(crate) fn new(max_connections: usize) -> Arc<Self> {
        Arc::new(Self { max_connections, counts: Mutex::default() })
    }

    /// Returns a permit for a new connection, or `None` if there are too many connections in total or from this client.
    pub(crate) fn admit(self: &Arc<Self>, client: ClientKind) -> Option<Permit> {
        let share = match client {
            ClientKind::Vm(_) => MAX_VM_CONNECTIONS,
            // The other half is reserved for VMs and the daemon's helpers.
            ClientKind::Initiator => self.max_connections / 2,
            ClientKind::Trusted => self.max_connections,
        };
        let mut counts = self.counts.lock();
        let own = counts.open.get(&client).copied().unwrap_or(0);
        if own >= share || counts.open.values().sum::<usize>() >= self.max_connections {
            return None;
        }
        counts.open.insert(client, own + 1);
        counts.last_id += 1;
        Some(Permit { id: ConnectionId(counts.last_id), client, quota: self.clone() })
    }
}

impl Permit {
    pub(crate) fn id(&self) -> ConnectionId {
        self.id
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.quota.counts.lock();
        if let Some(own @ 2..) = counts.open.remove(&self.client) {
            counts.open.insert(self.client, own - 1);
        }
    }
}
