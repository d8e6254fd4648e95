//! Aggregates the records of a host and its workload into time steps for charts.

use crate::record::{DiskUse, Io, Record, RecordData, Vitals, VmLoad, VmUse, VolumeUse};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Length of a minute, the interval at which volume and VM activity is recorded.
pub const MINUTE_MS: u64 = 60_000;
/// Length of an hour, the interval of the archive.
pub const HOUR_MS: u64 = 60 * MINUTE_MS;

/// The time range and objects to aggregate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatsRequest {
    /// Start of the first step, in milliseconds since 1970.
    pub from_ms: u64,
    /// Length of each time step in milliseconds. Must be a whole number of minutes, or of hours for the archive.
    pub step_ms: u64,
    /// Number of steps.
    pub steps: usize,
    /// Cut-off time for the per-minute volume and VM records, in milliseconds since 1970. Minutes that end
    /// later are ignored, because some hosts may not have recorded them yet.
    pub noted_ms: u64,
    /// IDs of the volumes whose I/O is counted; `None` counts all volumes.
    pub volumes: Option<Vec<u64>>,
    /// ID of the VM whose load is counted, if any.
    pub vm: Option<u64>,
}

/// The totals of one time step. The archive stores this type, so a new field changes its format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sums {
    /// Number of one-second host samples. `busy`, `waiting` and `memory_free_mib` are sums over these
    /// samples.
    pub seconds: u64,
    /// Sum of `Vitals::busy` over the samples: the share of CPU time spent working, in thousandths.
    pub busy: u64,
    /// Sum of `Vitals::waiting` over the samples: the share of CPU time spent waiting for I/O, in
    /// thousandths.
    pub waiting: u64,
    /// Sum of the available memory over the samples, in MiB. Divide by `seconds` for the mean.
    pub memory_free_mib: u64,
    /// Number of requests that Holdfast's disks completed.
    pub disk_requests: u64,
    /// Total duration of the disk requests, in microseconds.
    pub disk_us: u64,
    /// Number of minutes for which volume activity was recorded.
    pub minutes: u64,
    /// Reads and writes of the volumes selected by `StatsRequest::volumes`.
    pub io: Io,
    /// CPU time and network traffic of the VM selected by `StatsRequest::vm`.
    pub load: VmLoad,
}

/// Returns the totals of each requested step.
///
/// A step is one of `asked.steps` equal intervals from `asked.from_ms` on. Per-minute records count only if their minute
/// had ended by `asked.noted_ms`.
pub fn stats(records: impl Iterator<Item = Record>, asked: &StatsRequest) -> Vec<Sums> {
    let mut steps = vec![Sums::default(); asked.steps];
    let mut last_minute = 0;
    let mut counted = BTreeSet::new();
    for Record { at_ms, data } in records {
        // Date a per-minute record by the start of the minute that it covers. Its own timestamp is too late,
        // because it is written after that minute ends.
        let at_ms = match &data {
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

        match data {
            RecordData::Vitals(vitals) => step.add_vitals(&vitals),
            RecordData::Disks(disks) => step.add_disks(&disks),
            RecordData::Volumes { minute, uses } => {
                // A minute may be spread over several records, but is counted once.
                step.minutes += u64::from(minute != last_minute);
                last_minute = minute;
                step.add_volumes(&uses, asked);
            }
            RecordData::Vms { uses, .. } => step.add_vms(&uses, asked),
            // An interrupted write of an hour is repeated, so the archive may hold a part twice.
            RecordData::Hour(part) => {
                if counted.insert((at_ms, part.begun, part.number)) {
                    step.add_host(&part.host);
                    // If this host's clock repeated an hour, the extra minutes must not lower the averages of other hosts'
                    // VMs.
                    step.minutes = step.minutes.min(asked.step_ms / MINUTE_MS);
                    step.add_volumes(&part.volumes, asked);
                    step.add_vms(&part.vms, asked);
                }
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
    pub(crate) fn add_vitals(&mut self, vitals: &Vitals) {
        self.seconds += 1;
        self.busy += u64::from(vitals.busy);
        self.waiting += u64::from(vitals.waiting);
        self.memory_free_mib += u64::from(vitals.memory_free_mib);
    }

    pub(crate) fn add_disks(&mut self, disks: &[DiskUse]) {
        for disk in disks.iter().filter(|disk| disk.is_ours) {
            self.disk_requests += u64::from(disk.answered);
            self.disk_us += u64::from(disk.answered) * u64::from(disk.took_us);
        }
    }

    fn add_volumes(&mut self, uses: &[VolumeUse], asked: &StatsRequest) {
        let counts = |volume| asked.volumes.as_ref().is_none_or(|only| only.contains(volume));
        uses.iter().filter(|its| counts(&its.volume)).for_each(|its| self.io += its.io);
    }

    fn add_vms(&mut self, uses: &[VmUse], asked: &StatsRequest) {
        uses.iter().filter(|its| Some(its.vm) == asked.vm).for_each(|its| self.load += its.load);
    }

    /// Adds the same host's measurements of another period.
    pub(crate) fn add_host(&mut self, other: &Self) {
        self.seconds += other.seconds;
        self.busy += other.busy;
        self.waiting += other.waiting;
        self.memory_free_mib += other.memory_free_mib;
        self.disk_requests += other.disk_requests;
        self.disk_us += other.disk_us;
        self.minutes += other.minutes;
    }

    /// Returns true if there was no volume or VM activity.
    pub fn is_idle(&self) -> bool {
        self.io == Io::default() && self.load == VmLoad::default()
    }

    /// Adds another host's volume and VM activity for the same step. Host measurements are not merged.
    pub fn add_workload(&mut self, other: &Self) {
        self.minutes = self.minutes.max(other.minutes);
        self.io += other.io;
        self.load += other.load;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 30_000_000;

    /// Asks for three steps of one minute, for volumes 1 and 3 and for VM 2. Each note is a record with its second. The
    /// third step stays empty, because its minute ends after `noted_ms`, and second 900 is out of range.
    #[test]
    fn each_step_holds_its_own_activity_within_the_requested_range() {
        let volume = |volume, reads| VolumeUse { volume, io: Io { reads, ..Io::default() } };
        let vm = |vm, cpu_ms| VmUse { vm, load: VmLoad { cpu_ms, ..VmLoad::default() } };
        let vitals = |busy| RecordData::Vitals(Vitals { busy, ..Vitals::default() });
        let disk = |is_ours| DiskUse { is_ours, answered: 2, took_us: 5, ..DiskUse::default() };

        let notes = [
            (0, vitals(100)),
            (1, vitals(300)),
            (1, RecordData::Disks(vec![disk(true), disk(false)])),
            // The first minute's volume activity, written as two records after the minute ends.
            (60, RecordData::Volumes { minute: MINUTE, uses: vec![volume(1, 10), volume(2, 100)] }),
            (60, RecordData::Volumes { minute: MINUTE, uses: vec![volume(3, 5)] }),
            (60, RecordData::Vms { minute: MINUTE, uses: vec![vm(1, 7), vm(2, 9)] }),
            (60, vitals(500)),
            (120, RecordData::Volumes { minute: MINUTE + 1, uses: vec![] }),
            (180, RecordData::Volumes { minute: MINUTE + 2, uses: vec![volume(1, 10)] }),
            (900, vitals(1)),
        ];
        let records = notes.map(|(at, data)| Record { at_ms: MINUTE * 60_000 + at * 1000, data });

        let asked = StatsRequest {
            from_ms: MINUTE * 60_000,
            step_ms: 60_000,
            steps: 3,
            noted_ms: (MINUTE + 2) * 60_000,
            volumes: Some(vec![1, 3]),
            vm: Some(2),
        };

        let sums = stats(records.into_iter(), &asked);

        // The first minute sums two samples (100 + 300), only Holdfast's own disk, and the reads of the two volumes (10 +
        // 5).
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
        assert_eq!(sums, [first, second, Sums::default()]);
    }
}
