//! Builds a host's history around a given time from its flight recorder records, for an incident report.
//! Performs no I/O.

use crate::record::{DiskUse, Link, Peer, Record, RecordData, Vitals};
use holdfast_why::{KernelMessage, LinkChange, RecordedPeriod, RecorderHistory, Silence, StuckDisk};
use std::collections::BTreeMap;

/// Time span before and after `around_ms` for which `history` reports kernel messages, link changes, stuck
/// disks and silent peers.
const WINDOW_MS: u64 = 600_000;
/// Largest gap between samples that still counts as continuous recording. It exceeds the one-second sample
/// interval, because a busy host may skip samples.
const GAP_MS: u64 = 5_000;
/// Time without heartbeats after which a host counts as silent. `STUCK_SECONDS` is the corresponding
/// threshold for disks.
const SILENT_MS: u64 = 3_000;
const STUCK_SECONDS: u32 = 3;
/// Kernel log level of warnings. Lower levels are more severe.
const WARNING: u8 = 4;
/// Maximum length of each list in a `RecorderHistory`, such as the kernel messages. The newest entries are
/// kept.
const MAX_FACTS: usize = 500;

/// Builds the host's history around `around_ms`: recorded periods, silent peers, link changes, stuck disks
/// and kernel warnings. The records must be in write order.
pub fn history(records: impl Iterator<Item = Record>, around_ms: u64) -> RecorderHistory {
    let mut history = History::default();
    for Record { at_ms, data } in records {
        // Use disk and kernel records only near `around_ms`. Process all vitals, peer and link records,
        // because they track states that may have begun much earlier.
        let is_near = at_ms.abs_diff(around_ms) <= WINDOW_MS;
        match data {
            RecordData::Vitals(vitals) => history.add_vitals(at_ms, vitals),
            RecordData::Peers(peers) => peers.into_iter().for_each(|peer| history.add_peer(at_ms, peer)),
            RecordData::Link(link) => history.link(at_ms, link, is_near),
            RecordData::Disks(disks) if is_near => history.disks(at_ms, &disks),
            RecordData::Kernel(message) if is_near && message.level <= WARNING => {
                push(&mut history.recorded.kernel, KernelMessage::new(at_ms, message.text));
            }
            RecordData::Disks(_)
            | RecordData::Kernel(_)
            | RecordData::KernelLeftOut(_)
            | RecordData::Hour(_)
            | RecordData::Volumes { .. }
            | RecordData::Vms { .. } => {}
        }
    }

    let History { mut recorded, .. } = history;
    let is_near = |at: u64| at.abs_diff(around_ms) <= WINDOW_MS;
    recorded.silences.retain(|s| is_near(s.since_ms) || s.until_ms.is_some_and(is_near));
    recorded.disks.retain(|disk| disk.seconds >= STUCK_SECONDS);
    recorded
}

#[derive(Default)]
struct History {
    recorded: RecorderHistory,
    last: Vitals,
    /// Last known carrier state of each network interface.
    links: BTreeMap<String, bool>,
}

fn push<T>(facts: &mut Vec<T>, fact: T) {
    if facts.len() >= MAX_FACTS {
        facts.remove(0);
    }
    facts.push(fact);
}

impl History {
    fn add_vitals(&mut self, at_ms: u64, now: Vitals) {
        let before = std::mem::replace(&mut self.last, now);
        let goes_on = (now.boot, now.started_ms) == (before.boot, before.started_ms)
            && (now.up_ms.saturating_sub(before.up_ms) <= GAP_MS || now.lost > before.lost);
        match self.recorded.stretches.last_mut().filter(|_| goes_on) {
            Some(stretch) => (stretch.to_ms, stretch.memory_free_mib) = (at_ms, now.memory_free_mib),
            None => push(
                &mut self.recorded.stretches,
                RecordedPeriod {
                    boot: now.boot,
                    started_ms: now.started_ms,
                    from_ms: at_ms,
                    to_ms: at_ms,
                    memory_free_mib: now.memory_free_mib,
                },
            ),
        }
    }

    fn add_peer(&mut self, at_ms: u64, peer: Peer) {
        let Some(silent_ms) = peer.silent_ms else { return };
        let heard_ms = at_ms.saturating_sub(silent_ms);
        let silences = &mut self.recorded.silences;
        let open = silences.iter_mut().rfind(|s| s.host == peer.host).filter(|s| s.until_ms.is_none());
        match (open, silent_ms >= SILENT_MS) {
            (None, true) => push(silences, Silence { host: peer.host, since_ms: heard_ms, until_ms: None }),
            (Some(silence), false) => silence.until_ms = Some(heard_ms),
            _ => {}
        }
    }

    fn link(&mut self, at_ms: u64, link: Link, is_near: bool) {
        let before = self.links.insert(link.name.clone(), link.up);
        if is_near && before.is_some_and(|was_up| was_up != link.up) {
            push(&mut self.recorded.links, LinkChange { at_ms, name: link.name, up: link.up });
        }
    }

    fn disks(&mut self, at_ms: u64, disks: &[DiskUse]) {
        for disk in disks.iter().filter(|disk| disk.is_ours && disk.answered == 0) {
            let stuck = &mut self.recorded.disks;
            let goes_on = |s: &&mut StuckDisk| {
                s.name == disk.name && at_ms <= s.since_ms + u64::from(s.seconds) * 1000 + GAP_MS
            };
            match stuck.iter_mut().rfind(goes_on) {
                Some(stuck) => {
                    stuck.seconds = (at_ms.saturating_sub(stuck.since_ms) / 1000) as u32;
                    stuck.queue = stuck.queue.max(disk.queue);
                }
                None => {
                    let name = disk.name.clone();
                    push(stuck, StuckDisk { name, since_ms: at_ms, seconds: 0, queue: disk.queue });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 1_800_000_000_000;

    /// Returns a vitals record for second `at`, with the given boot ID and daemon start time.
    fn second(at: u64, boot: u32, started_ms: u64) -> Record {
        let vitals = Vitals { boot, started_ms, up_ms: at * 1000, memory_free_mib: 100, ..Vitals::default() };
        Record { at_ms: NOON + at * 1000, data: RecordData::Vitals(vitals) }
    }

    #[test]
    fn a_gap_a_boot_or_a_daemon_restart_begins_a_new_stretch() {
        let seconds = [(0, 1, 0), (1, 1, 0), (4, 1, 0), (30, 1, 0), (31, 1, 9), (32, 2, 9)];
        let records = seconds.into_iter().map(|(at, boot, began)| second(at, boot, began));
        let told = history(records, NOON).stretches.into_iter();
        let told: Vec<_> = told.map(|s| ((s.from_ms - NOON) / 1000, (s.to_ms - NOON) / 1000)).collect();
        assert_eq!(told, [(0, 4), (30, 30), (31, 31), (32, 32)]);
    }

    #[test]
    fn silent_peers_and_stuck_disks_are_reported_once_with_their_times() {
        let mut records = Vec::new();
        for at in 0..20 {
            let at_ms = NOON + at * 1000;
            // Heartbeats stop after second 5 and resume in second 12.
            let silent_ms = if (5..12).contains(&at) { (at - 5) * 1000 } else { 0 };
            let peer = Peer { host: 2, silent_ms: Some(silent_ms), sent: 0, lost: 0 };
            let answered = u32::from(at < 8);
            let disk = DiskUse { name: "sdb".into(), is_ours: true, answered, took_us: 0, queue: 7 };
            let link = Link { name: "eth0".into(), up: at < 9, ..Link::default() };
            let notes =
                [RecordData::Peers(vec![peer]), RecordData::Disks(vec![disk]), RecordData::Link(link)];
            records.extend(notes.map(|data| Record { at_ms, data }));
        }
        let told = history(records.into_iter(), NOON);
        let silence = Silence { host: 2, since_ms: NOON + 5_000, until_ms: Some(NOON + 12_000) };
        assert_eq!(told.silences, [silence]);
        let stuck = StuckDisk { name: "sdb".into(), since_ms: NOON + 8_000, seconds: 11, queue: 7 };
        assert_eq!(told.disks, [stuck]);
        assert_eq!(told.links, [LinkChange { at_ms: NOON + 9_000, name: "eth0".into(), up: false }]);
    }
}
