//! Several engines on one host (docs/design/store.md#shards). Each is a *shard*.
//!
//! A shard runs the stores, replicas and owners of its disks, and the sessions and the gateway of its volumes. The
//! [`Dispatcher`] assigns both for the life of the process. Any shard may receive a frame or a login, and passes it on
//! as a [`ShardMessage`]. The shell keeps these in order for each pair of shards.

mod dispatcher;
mod forward;
mod layout;

pub use dispatcher::Dispatcher;
pub(crate) use forward::Content;
pub use forward::ShardMessage;
pub use layout::Layout;

/// Maximum number of shards of a host.
pub const MAX_SHARDS: u8 = 16;

/// The index of a shard on its host, from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardId(pub u8);

impl ShardId {
    /// Returns the shards of a host that has `count` of them.
    pub fn all(count: u8) -> impl Iterator<Item = ShardId> + Clone {
        (0..count).map(ShardId)
    }

    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    /// Turns a counter of this shard into a number that is unique on the host.
    pub(crate) fn number(self, counter: u64) -> u64 {
        counter * u64::from(MAX_SHARDS) + u64::from(self.0)
    }

    /// Returns the shard whose [`Self::number`] produced `number`.
    pub(crate) fn of_number(number: u64) -> ShardId {
        ShardId((number % u64::from(MAX_SHARDS)) as u8)
    }
}

/// Returns the number of shards for a host: one for each disk, up to a quarter of its logical processors.
pub fn default_count(disks: usize, processors: usize) -> u8 {
    disks.min(processors / 4).clamp(1, usize::from(MAX_SHARDS)) as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_disk_gets_a_shard_while_the_guests_keep_three_quarters_of_the_processors() {
        let hosts = [(0, 64), (1, 64), (8, 2), (8, 16), (8, 64), (60, 256)];
        assert_eq!(hosts.map(|(disks, processors)| default_count(disks, processors)), [1, 1, 1, 4, 8, 16]);
    }
}
