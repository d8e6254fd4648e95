//! The VLANs of a network (IEEE 802.1Q).

use alloc::{string::String, string::ToString, vec::Vec};
use core::{fmt, ops::RangeInclusive, str::FromStr};
use serde::{Deserialize, Serialize};

/// Valid VLAN IDs.
pub const VLAN_IDS: RangeInclusive<u16> = 1..=4094;
/// Maximum number of ranges in a set. It limits the size of the set in the cluster map and on command lines.
const MAX_RANGES: usize = 128;

/// The frames on a bridge or uplink that belong to a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Vlans {
    #[default]
    Untagged,
    /// A single VLAN. The host adds and removes the tag.
    Access(u16),
    /// Several VLANs. The guest tags every frame itself.
    Trunk(VlanSet),
}

impl Vlans {
    /// Returns true if frames with this tag belong to the network.
    pub fn contains(&self, id: u16) -> bool {
        match self {
            Self::Untagged => false,
            Self::Access(own) => *own == id,
            Self::Trunk(set) => set.contains(id),
        }
    }
}

impl fmt::Display for Vlans {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Untagged => f.write_str("untagged"),
            Self::Access(id) => write!(f, "VLAN {id}"),
            Self::Trunk(set) => write!(f, "VLANs {set}"),
        }
    }
}

/// A set of at least one VLAN ID. Its text has the form `10,20-29`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct VlanSet(Vec<(u16, u16)>);

/// The reason why a text is no [`VlanSet`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VlanSetError {
    #[error("{part:?} is no VLAN or range of VLANs from 1 to 4094; write a list such as 10,20-29")]
    BadPart { part: String },
    #[error("a trunk has at most {MAX_RANGES} separate VLANs or ranges; combine them into wider ranges")]
    TooLong,
}

impl VlanSet {
    /// Returns the first and last ID of each range, in ascending order. No two ranges touch.
    pub fn ranges(&self) -> &[(u16, u16)] {
        &self.0
    }

    /// Returns all IDs in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u16> + Clone {
        self.0.iter().flat_map(|(first, last)| *first..=*last)
    }

    pub fn contains(&self, id: u16) -> bool {
        self.0.iter().any(|(first, last)| (*first..=*last).contains(&id))
    }
}

impl FromStr for VlanSet {
    type Err = VlanSetError;

    fn from_str(text: &str) -> Result<Self, VlanSetError> {
        let id = |text: &str| text.trim().parse().ok().filter(|id| VLAN_IDS.contains(id));
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let range = id(first).zip(id(last)).filter(|(first, last)| first <= last);
            range.ok_or_else(|| VlanSetError::BadPart { part: part.chars().take(20).collect() })
        };
        let mut ranges = text.split(',').map(range).collect::<Result<Vec<(u16, u16)>, _>>()?;
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1 + 1;
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
        if ranges.len() > MAX_RANGES { Err(VlanSetError::TooLong) } else { Ok(Self(ranges)) }
    }
}

impl fmt::Display for VlanSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (first, last)) in self.0.iter().enumerate() {
            write!(f, "{}{first}", if position == 0 { "" } else { "," })?;
            if first != last {
                write!(f, "-{last}")?;
            }
        }
        Ok(())
    }
}

impl TryFrom<String> for VlanSet {
    type Error = VlanSetError;

    fn try_from(text: String) -> Result<Self, VlanSetError> {
        text.parse()
    }
}

impl From<VlanSet> for String {
    fn from(set: VlanSet) -> String {
        set.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_is_sorted_and_merged_and_bad_ids_are_refused() {
        let set: VlanSet = "25-29, 10,20-24,22,4094".parse().unwrap();
        assert_eq!(set.to_string(), "10,20-29,4094");
        assert_eq!(set.iter().count(), 12);
        assert!(set.contains(29) && !set.contains(30));
        for text in ["", "0", "4095", "29-20", "10,", "1-2-3", "ten"] {
            assert!(matches!(text.parse::<VlanSet>(), Err(VlanSetError::BadPart { .. })), "{text}");
        }
        let even: Vec<String> = (1..200).map(|n| (2 * n).to_string()).collect();
        assert_eq!(even.join(",").parse::<VlanSet>(), Err(VlanSetError::TooLong));
    }
}
