//! The archive of hourly totals, from which the charts of up to a year are drawn (docs/design/alarms.md#load).
//!
//! Finished hours go to a second ring. That ring overwrites records in the order of their writing, so no date can
//! delete anything. The current hour has a small file of its own, which is replaced every minute. A crash or a
//! power cut therefore loses only the minute that was not saved yet.

use crate::block::{Block, records};
use crate::record::{HourPart, Io, Record, RecordData, VmLoad, VmUse, VolumeUse};
use crate::recorder::{RingFile, open_file};
use crate::stats::{HOUR_MS, MINUTE_MS, StatsRequest, Sums, stats};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io, mem};

/// Size up to which the ring's file grows.
const RING_BYTES: u64 = 128 << 20;
const RING_FILE: &str = "charts.ring";
const CURRENT_FILE: &str = "charts.current";
/// Number of volumes, and of VMs, in one record. Small records leave little of a block unused.
const ENTRIES_PER_PART: usize = 24;

/// Returns the totals of each requested step from the archive beside the flight recorder's file `recorder`.
pub fn archived_stats(recorder: &Path, asked: &StatsRequest) -> io::Result<Vec<Sums>> {
    let read = |name| match fs::read(recorder.with_file_name(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        content => content,
    };
    // Read the current hour before the ring. The other order would miss an hour that moves to the ring between the two
    // reads.
    let current = read(CURRENT_FILE)?;
    let ring = read(RING_FILE)?;
    Ok(stats(records(&ring).chain(records(&current)), asked))
}

/// The totals of one hour.
#[derive(Default)]
struct Hour {
    from_ms: u64,
    /// See [`HourPart::begun`].
    begun: (u32, u64),
    host: Sums,
    volumes: BTreeMap<u64, Io>,
    vms: BTreeMap<u64, VmLoad>,
}

impl Hour {
    fn add(&mut self, volumes: &[VolumeUse], vms: &[VmUse]) {
        volumes.iter().for_each(|its| *self.volumes.entry(its.volume).or_default() += its.io);
        vms.iter().for_each(|its| *self.vms.entry(its.vm).or_default() += its.load);
    }

    fn records(&self) -> Vec<Record> {
        let mut volumes = self.volumes.iter().map(|(&volume, &io)| VolumeUse { volume, io });
        let mut vms = self.vms.iter().map(|(&vm, &load)| VmUse { vm, load });
        let parts = volumes.len().max(vms.len()).div_ceil(ENTRIES_PER_PART).max(1);
        let part = |number| HourPart {
            begun: self.begun,
            number,
            host: if number == 0 { self.host } else { Sums::default() },
            volumes: volumes.by_ref().take(ENTRIES_PER_PART).collect(),
            vms: vms.by_ref().take(ENTRIES_PER_PART).collect(),
        };
        let record = |part| Record { at_ms: self.from_ms, data: RecordData::Hour(Box::new(part)) };
        (0..parts).map(part).map(record).collect()
    }
}

/// The writer of the archive.
#[derive(Default)]
pub(crate) struct Archive {
    recorder: PathBuf,
    /// `None` until the first hour ends, and after a failed write.
    ring: Option<RingFile>,
    hour: Hour,
    /// The host's measurements since the last full minute.
    pending: Sums,
    /// The boot ID and the uptime of the last sample.
    uptime: (u32, u64),
    last_minute: u64,
    is_failing: bool,
}

impl Archive {
    /// Continues the archive beside the flight recorder's file `recorder`.
    pub(crate) fn open(recorder: &Path) -> Self {
        let mut hour = Hour::default();
        let saved = fs::read(recorder.with_file_name(CURRENT_FILE)).unwrap_or_default();
        for Record { at_ms, data } in records(&saved) {
            if let RecordData::Hour(part) = data {
                hour.from_ms = at_ms;
                hour.begun = part.begun;
                hour.host.add_host(&part.host);
                hour.add(&part.volumes, &part.vms);
            }
        }
        Self { recorder: recorder.to_owned(), hour, ..Self::default() }
    }

    /// Counts the records of one sample. Logs once when writing starts to fail.
    pub(crate) fn add(&mut self, sample: &[Record]) {
        if let Err(error) = self.count(sample)
            && !mem::replace(&mut self.is_failing, true)
        {
            tracing::warn!(%error, "cannot save the hourly load; charts of more than a day will have a gap");
        }
    }

    fn count(&mut self, sample: &[Record]) -> io::Result<()> {
        let saved_minute = self.last_minute;
        for record in sample {
            match &record.data {
                RecordData::Vitals(vitals) => {
                    self.pending.add_vitals(vitals);
                    self.uptime = (vitals.boot, vitals.up_ms);
                }
                RecordData::Disks(disks) => self.pending.add_disks(disks),
                RecordData::Volumes { minute, uses } => self.hour_of(*minute)?.add(uses, &[]),
                RecordData::Vms { minute, uses } => self.hour_of(*minute)?.add(&[], uses),
                _ => {}
            }
        }
        if self.last_minute != saved_minute {
            self.save_current()?;
            self.is_failing = false;
        }
        Ok(())
    }

    /// Returns the hour to which `minute` belongs. The first record of a minute adds the pending measurements.
    fn hour_of(&mut self, minute: u64) -> io::Result<&mut Hour> {
        if minute != self.last_minute {
            let measured = Sums { minutes: 1, ..mem::take(&mut self.pending) };
            let from_ms = minute * MINUTE_MS / HOUR_MS * HOUR_MS;
            if from_ms != self.hour.from_ms {
                if self.hour.host.minutes > 0 {
                    self.append_hour()?;
                }
                self.hour = Hour { from_ms, begun: self.uptime, ..Hour::default() };
            }
            self.hour.host.add_host(&measured);
            self.last_minute = minute;
        }
        Ok(&mut self.hour)
    }

    fn append_hour(&mut self) -> io::Result<()> {
        let mut ring = match self.ring.take() {
            Some(ring) => ring,
            None => RingFile::resume(open_file(&self.recorder.with_file_name(RING_FILE))?, RING_BYTES)?.0,
        };
        ring.append(&self.hour.records())?;
        self.ring = Some(ring);
        Ok(())
    }

    fn save_current(&self) -> io::Result<()> {
        let mut content = Vec::new();
        for (number, record) in (0..).zip(self.hour.records()) {
            let mut block = Block::new(number);
            block.push(&postcard::to_vec(&record).map_err(|error| io::Error::other(error.to_string()))?);
            content.extend(block.bytes());
        }
        holdfast_atomic::write(&self.recorder.with_file_name(CURRENT_FILE), &content, 0o600)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Vitals;
    use crate::ring::Ring;

    /// The first minute of an hour.
    const START: u64 = 30_000_000;
    const YEAR_HOURS: u64 = 365 * 24;

    /// Starts a writer, and records minutes in each of which 30 VMs use 10 ms of CPU time.
    fn run(recorder: &Path, boot: u32, minutes: &[u64]) {
        let mut archive = Archive::open(recorder);
        for (up_ms, &minute) in (0..).zip(minutes) {
            let uses = (0..30).map(|vm| VmUse { vm, load: VmLoad { cpu_ms: 10, ..VmLoad::default() } });
            let sample = [
                RecordData::Vitals(Vitals { boot, up_ms, busy: 100, ..Vitals::default() }),
                RecordData::Volumes { minute, uses: Vec::new() },
                RecordData::Vms { minute, uses: uses.collect() },
            ];
            archive.count(&sample.map(|data| Record { at_ms: (minute + 1) * MINUTE_MS, data })).unwrap();
        }
    }

    /// Checks how many minutes of `run` each of the first three hours holds.
    #[track_caller]
    fn check(recorder: &Path, minutes: [u64; 3]) {
        let asked = StatsRequest {
            from_ms: START * MINUTE_MS,
            step_ms: HOUR_MS,
            steps: 3,
            vm: Some(29),
            ..StatsRequest::default()
        };
        let hours = archived_stats(recorder, &asked).unwrap();
        let found = Vec::from_iter(hours.iter().map(|hour| (hour.minutes, hour.busy, hour.load.cpu_ms)));
        assert_eq!(found, minutes.map(|count| (count, count * 100, count * 10)));
    }

    #[test]
    fn hours_survive_restarts_and_a_clock_that_jumps_by_years() {
        let folder = tempfile::tempdir().unwrap();
        let recorder = folder.path().join("recorder.ring");
        check(&recorder, [0, 0, 0]);
        run(&recorder, 1, &[START, START + 1]);
        run(&recorder, 2, &[START + 2, START + 120]);
        check(&recorder, [3, 0, 1]);
        run(&recorder, 3, &[START + 600 * YEAR_HOURS, 5, START + 121]);
        check(&recorder, [3, 0, 2]);
    }

    #[test]
    fn a_power_cut_at_the_end_of_an_hour_neither_loses_nor_doubles_it() {
        for is_torn in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let [recorder, current, ring] =
                ["recorder.ring", CURRENT_FILE, RING_FILE].map(|name| folder.path().join(name));
            run(&recorder, 1, &[START, START + 1]);
            let before = fs::read(&current).unwrap();
            run(&recorder, 1, &[START + 60]);
            fs::write(&current, before).unwrap();
            if is_torn {
                open_file(&ring).unwrap().set_len(512).unwrap();
            }
            check(&recorder, [2, 0, 0]);
            run(&recorder, 2, &[START + 65]);
            check(&recorder, [2, 1, 0]);
        }
    }

    #[test]
    fn the_ring_holds_a_year_of_150_busy_vms_with_two_disks_each() {
        let requests = 500 * 3600;
        let large = 30 << 30;
        let io = Io {
            reads: requests,
            writes: requests,
            read_bytes: large,
            written_bytes: large,
            read_us: large,
            write_us: large,
        };
        let load = VmLoad { cpu_ms: 8 * HOUR_MS, received_bytes: large, sent_bytes: large };
        let hour = Hour {
            from_ms: START * MINUTE_MS,
            begun: (u32::MAX, large),
            host: Sums::default(),
            volumes: (0..300).map(|id| (100_000 + id, io)).collect(),
            vms: (0..150).map(|id| (100_000 + id, load)).collect(),
        };
        let (mut ring, _) = Ring::open(RING_BYTES, None).unwrap();
        let day = (0..24).flat_map(|_| ring.append(&hour.records())).map(|write| write.offset).max().unwrap();
        assert!(day * 365 < RING_BYTES, "{day} bytes a day");
    }
}
