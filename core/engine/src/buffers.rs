//! Reusable vectors for the outputs of the engine's components, so that calling a component allocates no memory.

use crate::gateway::GatewayOutput;
use alloc::vec::Vec;
use holdfast_replication::{OwnerOutput, ReplicaOutput};
use holdfast_store::StoreOutput;
use holdfast_types::SessionOutput;

/// Maximum capacity of a vector that is kept.
const MAX_CAPACITY: usize = 1024;

#[derive(Default)]
pub(crate) struct Buffers {
    pub(crate) session: Pool<SessionOutput>,
    pub(crate) gateway: Pool<GatewayOutput>,
    pub(crate) owner: Pool<OwnerOutput>,
    pub(crate) replica: Pool<ReplicaOutput>,
    pub(crate) store: Pool<StoreOutput>,
}

/// A stock of empty vectors. Several are needed, because calls to components nest.
pub(crate) struct Pool<T>(Vec<Vec<T>>);

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Pool<T> {
    pub(crate) fn take(&mut self) -> Vec<T> {
        self.0.pop().unwrap_or_default()
    }

    pub(crate) fn put(&mut self, drained: Vec<T>) {
        assert!(drained.is_empty(), "all outputs were executed");
        if drained.capacity() <= MAX_CAPACITY {
            self.0.push(drained);
        }
    }
}
