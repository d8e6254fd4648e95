//! Estimates the work that remains until all copies are spread over the failure domains.
//!
//! The estimate reads every segment, so only an operator's request may ask for it.

use crate::promise::{MAX_NAMED, single_copy_volumes, unspreadable_advice, volume_names};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::{format, vec, vec::Vec};
use holdfast_cluster::{ClusterMap, misplaced_copies};
use holdfast_types::text::name_some;
use holdfast_types::{Size, VolumeId};

/// The moves that a cluster needs, and what they cannot mend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpreadPlan {
    /// The number of copies that must move.
    pub copies: u64,
    /// Their sizes as last reported.
    pub bytes: u64,
    pub shortages: Vec<Shortage>,
    /// The volumes whose pools have too few domains for their number of copies.
    pub unspreadable: Vec<VolumeId>,
}

/// The space that a pool lacks for its spread copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortage {
    pub pool: String,
    /// The domains in which further space would help.
    pub domains: Vec<String>,
    pub bytes: u64,
}

impl SpreadPlan {
    /// Returns the plan for a cluster that spreads over domains.
    pub fn of(map: &ClusterMap) -> Self {
        let mut plan = Self::default();
        map.pools.keys().for_each(|pool| plan.add_pool(map, pool));
        plan
    }

    fn add_pool(&mut self, map: &ClusterMap, pool: &str) {
        let spread = map.spread(pool);
        let mut data = BTreeMap::<usize, u64>::new();
        let mut held = BTreeMap::new();
        let moves_before = self.copies;
        for volume in map.volumes.values().filter(|volume| volume.pool == pool) {
            let copies = usize::from(volume.copies);
            self.unspreadable.extend((copies > 1 && !spread.is_safe(copies)).then_some(volume.id));
            for info in map.segments_of(volume.id) {
                let bytes = map.copy_bytes(info.key.segment);
                let misplaced = misplaced_copies(info, volume, &spread) as u64;
                self.copies += misplaced;
                self.bytes += misplaced * bytes;
                *data.entry(copies).or_default() += bytes;
                info.members.iter().for_each(|copy| *held.entry(copy.disk).or_insert(0) += bytes);
            }
        }
        if self.copies == moves_before {
            return;
        }

        // A domain's room is its free space, and the space of the copies that it holds now.
        let mut rooms = BTreeMap::<&str, (BTreeSet<_>, u64)>::new();
        for disk in map.disks.values().filter(|disk| disk.pool == pool && !disk.is_lost()) {
            let Some(domain) = map.domain_of(disk.host) else { continue };
            let (hosts, room) = rooms.entry(domain).or_default();
            hosts.insert(disk.host);
            if !disk.is_evacuating && map.intact(&disk.copy()) {
                *room +=
                    (disk.free + held.get(&disk.id).unwrap_or(&0)).saturating_sub(disk.reserve_for_guests());
            }
        }

        // Volumes with more copies have less choice, so they must also fit when the others are left out.
        let shortage_from = |fewest: &usize| {
            let kinds = Vec::from_iter(data.range(fewest..).map(|(copies, bytes)| (*copies, *bytes)));
            let rooms = rooms.iter().map(|(domain, (hosts, room))| (*domain, hosts.len(), *room));
            let (bytes, full) = spread.shortage(&kinds, rooms);
            let domains = Vec::from_iter(full.into_iter().map(String::from));
            (bytes > 0 && !domains.is_empty()).then(|| Shortage { pool: pool.into(), domains, bytes })
        };
        self.shortages.extend(data.keys().filter_map(shortage_from).max_by_key(|shortage| shortage.bytes));
    }

    /// Describes the plan in whole sentences.
    pub fn sentences(&self, map: &ClusterMap) -> Vec<String> {
        let size = if self.bytes == 0 { String::new() } else { format!(" with about {}", Size(self.bytes)) };
        let mut sentences = vec![match self.copies {
            0 => "No copy has to move.".into(),
            1 => format!("1 copy{size} has to move to another domain."),
            copies => format!("{copies} copies{size} have to move to other domains."),
        }];
        if self.copies > 0 && self.bytes == 0 {
            sentences.push("No size is reported yet, because the data is new or very small.".into());
        } else if self.copies > 0 && self.shortages.is_empty() {
            sentences.push("Each domain has the space.".into());
        }
        sentences.extend(self.shortages.iter().map(|Shortage { pool, domains, bytes }| {
            let domains = domains.join(" or ");
            format!(
                "Pool {pool} lacks about {} in {domains}, so some moves wait for a further disk.",
                Size(*bytes)
            )
        }));

        sentences.extend(self.unspreadable_sentence(map));
        if map.has_two_rooms() && !self.unspreadable.is_empty() {
            sentences.push(format!("To protect them, {}.", unspreadable_advice(map, &self.unspreadable)));
        }
        let single = name_some(single_copy_volumes(map), MAX_NAMED);
        if !single.is_empty() {
            sentences.push(format!("These volumes stay unprotected, because they have one copy: {single}."));
        }
        sentences
    }

    pub fn unspreadable_sentence(&self, map: &ClusterMap) -> Option<String> {
        (!self.unspreadable.is_empty()).then(|| {
            let names = volume_names(map, self.unspreadable.iter().copied());
            format!("These volumes stay unprotected, because their pools have too few domains for their copies: {names}.")
        })
    }
}
