//! What a host and what it serves did, step by step through time, by what is on record: what charts are drawn of.

use crate::record::{DiskUse, Io, Record, RecordData, Vitals, VmLoad};
use serde::{Deserialize, Serialize};

/// A minute: what is served is noted once in each.
pub const MINUTE_MS: u64 = 60_000;

/// What is asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatsRequest {
    /// When the first step begins, in milliseconds since 1970.
    pub from_ms: u64,
    /// How long each is: whole minutes.
    pub step_ms: u64,
    /// How many there are.
    pub steps: usize,
    /// What is served counts up to the minute that was over then: later ones are not on every host's record yet.
    pub noted_ms: u64,
    /// Whose reads and writes count. None: those of all volumes.
    pub volumes: Option<Vec<u64>>,
    /// Which virtual machine's load counts, if one's.
    pub vm: Option<u64>,
}

/// What adds up in a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sums {
    /// Seconds of the host on record. What follows up to the free memory is each second's, added up.
    pub seconds: u64,
    /// Thousandths of its processors at work.
    pub busy: u64,
    /// Thousandths that had nothing but waiting for disks.
    pub waiting: u64,
    /// Free memory in MiB.
    pub memory_free_mib: u64,
    /// Requests that Holdfast's disks answered.
    pub disk_requests: u64,
    /// Microseconds that these took together.
    pub disk_us: u64,
    /// Minutes of what is served on record.
    pub minutes: u64,
    /// The volumes' reads and writes.
    pub io: Io,
    /// The virtual machine's load.
    pub load: VmLoad,
}

/// Adds up what there is of each step.
pub fn stats(records: impl Iterator<Item = Record>, asked: &StatsRequest) -> Vec<Sums> {
    let mut steps = vec![Sums::default(); asked.steps];
    let mut last_minute = 0;
    for Record { at_ms, what } in records {
        // A minute is noted when it is over.
        let at_ms = match &what {
            RecordData::Volumes { minute, .. } | RecordData::Vms { minute, .. } => {
                if (minute + 1) * MINUTE_MS > asked.noted_ms {
                    continue;
                }
                minute * MINUTE_MS
            }
            _ => at_ms,
        };
        let step = at_ms.checked_sub(asked.from_ms).map(|since| (since / asked.step_ms.max(1)) as usize);
        let Some(step) = step.and_then(|step| steps.get_mut(step)) else { continue };
        match what {
            RecordData::Vitals(vitals) => step.add_vitals(&vitals),
            RecordData::Disks(disks) => {
                disks.iter().filter(|disk| disk.is_ours).for_each(|disk| step.disk(disk))
            }
            RecordData::Volumes { minute, uses } => {
                step.minutes += u64::from(minute != last_minute);
                last_minute = minute;
                let counts = |volume| asked.volumes.as_ref().is_none_or(|only| only.contains(volume));
                uses.iter().filter(|its| counts(&its.volume)).for_each(|its| step.io += its.io);
            }
            RecordData::Vms { uses, .. } => {
                uses.iter().filter(|its| Some(its.vm) == asked.vm).for_each(|its| step.load += its.load);
            }
            RecordData::Peers(_)
            | RecordData::Link(_)
            | RecordData::Kernel(_)
            | RecordData::KernelLeftOut(_) => {}
        }
    }
    steps
}

impl Sums {
    fn add_vitals(&mut self, vitals: &Vitals) {
        self.seconds += 1;
        self.busy += u64::from(vitals.busy);
        self.waiting += u64::from(vitals.waiting);
        self.memory_free_mib += u64::from(vitals.memory_free_mib);
    }

    fn disk(&mut self, disk: &DiskUse) {
        self.disk_requests += u64::from(disk.answered);
        self.disk_us += u64::from(disk.answered) * u64::from(disk.took_us);
    }

    /// Whether nothing was served.
    pub fn is_idle(&self) -> bool {
        self.io == Io::default() && self.load == VmLoad::default()
    }

    /// Adds what another host has of what is served in the same step. Its own state is no part of that.
    pub fn add_workload(&mut self, other: &Self) {
        self.minutes = self.minutes.max(other.minutes);
        self.io += other.io;
        self.load += other.load;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{VmUse, VolumeUse};

    const MINUTE: u64 = 30_000_000;

    #[test]
    fn each_step_has_what_was_done_in_it_and_none_what_is_not_asked_for() {
        let volume = |volume, reads| VolumeUse { volume, io: Io { reads, ..Io::default() } };
        let vm = |vm, cpu_ms| VmUse { vm, load: VmLoad { cpu_ms, ..VmLoad::default() } };
        let vitals = |busy| RecordData::Vitals(Vitals { busy, ..Vitals::default() });
        let disk = |is_ours| DiskUse { is_ours, answered: 2, took_us: 5, ..DiskUse::default() };
        let notes = [
            (0, vitals(100)),
            (1, vitals(300)),
            (1, RecordData::Disks(vec![disk(true), disk(false)])),
            // Of the first minute, in two notes, when it is over.
            (60, RecordData::Volumes { minute: MINUTE, uses: vec![volume(1, 10), volume(2, 100)] }),
            (60, RecordData::Volumes { minute: MINUTE, uses: vec![volume(3, 5)] }),
            (60, RecordData::Vms { minute: MINUTE, uses: vec![vm(1, 7), vm(2, 9)] }),
            (60, vitals(500)),
            (120, RecordData::Volumes { minute: MINUTE + 1, uses: vec![] }),
            (180, RecordData::Volumes { minute: MINUTE + 2, uses: vec![volume(1, 10)] }),
            (900, vitals(1)),
        ];
        let records = notes.map(|(at, what)| Record { at_ms: MINUTE * 60_000 + at * 1000, what });
        let asked = StatsRequest {
            from_ms: MINUTE * 60_000,
            step_ms: 60_000,
            steps: 3,
            noted_ms: (MINUTE + 2) * 60_000,
            volumes: Some(vec![1, 3]),
            vm: Some(2),
        };
        let told = stats(records.into_iter(), &asked);
        let first = Sums {
            seconds: 2,
            busy: 400,
            disk_requests: 2,
            disk_us: 10,
            minutes: 1,
            io: Io { reads: 15, ..Io::default() },
            load: VmLoad { cpu_ms: 9, ..VmLoad::default() },
            ..Sums::default()
        };
        let second = Sums { seconds: 1, busy: 500, minutes: 1, ..Sums::default() };
        assert_eq!(told, [first, second, Sums::default()]);
    }
}
