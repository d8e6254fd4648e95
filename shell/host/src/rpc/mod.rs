//! Sends requests to other hosts and to the data thread, and waits for their replies.

pub mod engine_replies;
pub mod fences;
pub mod peers;

use bytes::Bytes;
use holdfast_types::{SegmentId, SegmentIncarnation, SegmentKey, VolumeId};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A request from one host to another, outside consensus. Both directions use JSON, because the hosts may run
/// different versions during an upgrade.
pub trait HostRequest: Serialize + DeserializeOwned {
    const NAME: &'static str;
    type Reply: Serialize + DeserializeOwned;

    fn encode(&self) -> Bytes {
        format!("{} {}", Self::NAME, serde_json::to_string(self).unwrap_or_default()).into()
    }
}

/// The indexes and incarnations of some segments of one volume. This form keeps a request for thousands of them short.
pub type SegmentList = Vec<(u32, SegmentIncarnation)>;

pub fn segment_list(keys: &[SegmentKey]) -> SegmentList {
    keys.iter().map(|key| (key.segment.index, key.incarnation)).collect()
}

/// Reverses [`segment_list`].
pub fn segment_keys(volume: VolumeId, list: &[(u32, SegmentIncarnation)]) -> Vec<SegmentKey> {
    let key = |&(index, incarnation)| SegmentKey { segment: SegmentId { volume, index }, incarnation };
    list.iter().map(key).collect()
}

/// Declares a struct for each request, and the type of its reply. Other hosts know a request by the struct's name.
/// Each request also needs a line in the daemon's `dispatch/host_requests.rs`.
#[macro_export]
macro_rules! host_requests {
    ($($(#[$doc:meta])* $name:ident { $($field:ident: $kind:ty),* } -> $reply:ty;)*) => {$(
        $(#[$doc])*
        #[derive(serde::Serialize, serde::Deserialize)]
        pub struct $name { $(pub $field: $kind),* }

        impl $crate::rpc::HostRequest for $name {
            const NAME: &'static str = stringify!($name);
            type Reply = $reply;
        }
    )*};
}
pub use host_requests;
