//! Samples the host once per second and produces the records to write.

use crate::kernel::Kernel;
use crate::proc::{self, CpuTimes, DiskTotals};
use crate::record::{DiskUse, Link, Record, RecordData, Vitals};
use crate::recorder::SampleSource;
use rustix::fs::{FileType, fstatvfs, major, minor, stat};
use rustix::time::{ClockId, clock_gettime};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, read_link, read_to_string};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Maximum number of peers or disks per record, so that the record fits in a block.
const MAX_ENTRIES_PER_RECORD: usize = 32;
/// Maximum number of network interfaces to sample. A host can have many, because each VM adds an interface.
const MAX_LINKS: usize = 64;
/// Interval at which an unchanged network interface is recorded again, so that its state remains known after
/// the ring overwrites older records.
const LINK_REFRESH_MS: u64 = 600_000;
/// Minimum interval between records of an interface when only its error counters change.
const COUNTER_INTERVAL_MS: u64 = 10_000;

/// The state that is kept between samples of the host.
pub(crate) struct Sampler<S> {
    source: S,
    /// The data directory, kept open to avoid path lookups on a hung disk.
    folder: Option<File>,
    files: Files,
    /// Reader for kernel messages. `None` until the writer thread reports which messages the ring file
    /// already contains.
    kernel: Option<Kernel>,
    /// The kernel's boot ID. This field and the next two are copied into every [`Vitals`] record.
    boot: u32,
    started_ms: u64,
    pub(crate) lost: u32,
    before: Counters,
    /// Time and content of the last record of each interface, by name.
    links: BTreeMap<String, (u64, Link)>,
    disks: BTreeMap<String, DiskTotals>,
    /// Paths of Holdfast's disks, and the names of their block devices.
    data_disks: (Vec<PathBuf>, BTreeSet<String>),
}

/// Cumulative counters. Each sample is the difference between two readings.
#[derive(Default)]
struct Counters {
    up_ms: u64,
    cpu: CpuTimes,
    cpu_us: u64,
    io_us: u64,
    memory_us: u64,
}

/// Files in /proc that stay open because they are read every second.
struct Files {
    text: String,
    open: BTreeMap<&'static str, File>,
}

impl Files {
    /// Returns the contents of a file. The result is empty if the file is unreadable, for example because the
    /// kernel lacks the feature.
    fn read(&mut self, path: &'static str) -> &str {
        self.text.clear();
        if !self.open.contains_key(path)
            && let Ok(file) = File::open(path)
        {
            self.open.insert(path, file);
        }
        if let Some(file) = self.open.get(path) {
            let _ = FromStart { file, at: 0 }.read_to_string(&mut self.text);
        }
        &self.text
    }
}

/// A reader that rereads an open file from the start.
struct FromStart<'a> {
    file: &'a File,
    at: u64,
}

impl Read for FromStart<'_> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let length = self.file.read_at(into, self.at)?;
        self.at += length as u64;
        Ok(length)
    }
}

/// Reads a clock, in milliseconds.
pub(crate) fn clock_ms(clock: ClockId) -> u64 {
    let now = clock_gettime(clock);
    now.tv_sec.max(0).unsigned_abs() * 1000 + now.tv_nsec.max(0).unsigned_abs() / 1_000_000
}

/// Returns the first 32 bits of the kernel's random boot ID, or zero if it is unavailable.
pub(crate) fn boot() -> u32 {
    let id = read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    id.get(..8).and_then(|start| u32::from_str_radix(start, 16).ok()).unwrap_or_default()
}

impl<S: SampleSource> Sampler<S> {
    /// Creates a sampler. `folder` is the host's data directory.
    pub(crate) fn new(source: S, folder: &Path) -> Self {
        let now = clock_ms(ClockId::Boottime);
        let mut sampler = Self {
            source,
            folder: File::open(folder).ok(),
            files: Files { text: String::new(), open: BTreeMap::new() },
            kernel: None,
            boot: boot(),
            started_ms: now,
            lost: 0,
            before: Counters::default(),
            links: BTreeMap::new(),
            disks: BTreeMap::new(),
            data_disks: Default::default(),
        };
        // Read the cumulative counters once and discard the results, so that the first sample has a baseline
        // to subtract.
        sampler.vitals(now);
        sampler.disks();
        sampler
    }

    /// Starts recording kernel messages from sequence number `next_message`.
    pub(crate) fn start_kernel_log(&mut self, next_message: u64) {
        self.kernel = Some(Kernel::new(next_message));
    }

    /// Takes a sample and returns its records. The vitals come last, because `RingFile::open` looks for them
    /// in the newest block after a restart.
    pub(crate) fn sample(&mut self) -> Vec<Record> {
        let at_ms = clock_ms(ClockId::Realtime);
        let up_ms = clock_ms(ClockId::Boottime);
        let mut records = self.messages(at_ms);
        let mut notes: Vec<RecordData> = Vec::new();
        notes.extend(
            self.source.peers().chunks(MAX_ENTRIES_PER_RECORD).map(|peers| RecordData::Peers(peers.to_vec())),
        );
        notes.extend(
            self.disks().chunks(MAX_ENTRIES_PER_RECORD).map(|disks| RecordData::Disks(disks.to_vec())),
        );
        notes.extend(self.links(up_ms).into_iter().map(RecordData::Link));
        notes.extend(self.source.take_records());
        notes.push(RecordData::Vitals(self.vitals(up_ms)));
        records.extend(notes.into_iter().map(|data| Record { at_ms, data }));
        records
    }

    fn messages(&mut self, at_ms: u64) -> Vec<Record> {
        let Some(kernel) = &mut self.kernel else { return Vec::new() };
        let (messages, left_out) = kernel.poll();
        let now_ms = clock_ms(ClockId::Monotonic);
        let note = |(at_us, message)| Record {
            at_ms: at_ms.saturating_sub(now_ms.saturating_sub(at_us / 1000)),
            data: RecordData::Kernel(message),
        };
        let left_out = (left_out > 0).then_some(Record { at_ms, data: RecordData::KernelLeftOut(left_out) });
        messages.into_iter().map(note).chain(left_out).collect()
    }

    /// Samples the host's processor, memory and free space at the uptime `up_ms`. The kernel's counters only grow, so each
    /// share is their increase since the previous sample, in thousandths.
    fn vitals(&mut self, up_ms: u64) -> Vitals {
        let files = &mut self.files;
        let now = Counters {
            up_ms,
            cpu: proc::cpu_times(files.read("/proc/stat")),
            cpu_us: proc::stalled_us(files.read("/proc/pressure/cpu")),
            io_us: proc::stalled_us(files.read("/proc/pressure/io")),
            memory_us: proc::stalled_us(files.read("/proc/pressure/memory")),
        };

        let load = proc::load(files.read("/proc/loadavg"));
        let memory = files.read("/proc/meminfo");
        let mib_of = |name| proc::memory_mib(memory, name);
        let memory_free_mib = mib_of("MemAvailable");
        let swap_used_mib = mib_of("SwapTotal").saturating_sub(mib_of("SwapFree"));

        let file_system = self.folder.as_ref().and_then(|folder| fstatvfs(folder).ok());
        let room = file_system.map_or(0, |stats| (stats.f_bavail * stats.f_frsize) >> 20);

        let before = std::mem::replace(&mut self.before, now);
        let now = &self.before;
        let cpu = self.before.cpu;
        let per_mille = |part: u64, whole: u64| (part.saturating_mul(1000) / whole.max(1)).min(1000) as u16;
        let ticks = cpu.all.saturating_sub(before.cpu.all);
        let passed_us = now.up_ms.saturating_sub(before.up_ms).saturating_mul(1000);
        let idle_ticks = (cpu.idle + cpu.iowait).saturating_sub(before.cpu.idle + before.cpu.iowait);

        Vitals {
            boot: self.boot,
            up_ms,
            started_ms: self.started_ms,
            next_message: self.kernel.as_ref().map_or(0, |kernel| kernel.next),
            load,
            busy: per_mille(ticks.saturating_sub(idle_ticks), ticks),
            waiting: per_mille(cpu.iowait.saturating_sub(before.cpu.iowait), ticks),
            memory_free_mib,
            swap_used_mib,
            cpu_pressure: per_mille(now.cpu_us.saturating_sub(before.cpu_us), passed_us),
            io_pressure: per_mille(now.io_us.saturating_sub(before.io_us), passed_us),
            memory_pressure: per_mille(now.memory_us.saturating_sub(before.memory_us), passed_us),
            room_mib: u32::try_from(room).unwrap_or(u32::MAX),
            lost: self.lost,
        }
    }

    /// Returns the activity of the block devices that were not idle.
    ///
    /// The activity is the increase of the kernel's totals since the previous call, so a new device is reported from its
    /// second sample on.
    fn disks(&mut self) -> Vec<DiskUse> {
        // `data_disks` caches the paths of Holdfast's disks and the names of their devices.
        let paths = self.source.disks();
        let (cached_paths, _) = &self.data_disks;
        if paths != *cached_paths {
            let devices = paths.iter().filter_map(|path| device_of(path)).collect();
            self.data_disks = (paths, devices);
        }

        let (_, our_devices) = &self.data_disks;
        let mut uses = Vec::new();
        for (name, now) in proc::disk_totals(self.files.read("/proc/diskstats")) {
            let Some(before) = self.disks.get_mut(name) else {
                self.disks.insert(name.to_owned(), now);
                continue;
            };

            let answered = now.answered.saturating_sub(before.answered);
            let took_us = now.took_ms.saturating_sub(before.took_ms).saturating_mul(1000) / answered.max(1);
            *before = now;
            if answered == 0 && now.queue == 0 {
                continue;
            }

            let saturate = |n: u64| u32::try_from(n).unwrap_or(u32::MAX);
            uses.push(DiskUse {
                name: name.to_owned(),
                is_ours: our_devices.contains(name),
                answered: saturate(answered),
                took_us: saturate(took_us),
                queue: now.queue,
            });
        }
        uses
    }

    /// Returns the interfaces that changed or are due for a periodic record.
    fn links(&mut self, up_ms: u64) -> Vec<Link> {
        let counts = proc::link_counts(self.files.read("/proc/net/dev"));
        let mut news = Vec::new();
        for (&name, &(errors, dropped)) in counts.iter().filter(|(name, _)| **name != "lo").take(MAX_LINKS) {
            let state = read_to_string(format!("/sys/class/net/{name}/operstate")).unwrap_or_default();
            // Treat `unknown` as up, because virtual interfaces report that state even when they work.
            let up = matches!(state.trim(), "up" | "unknown");
            let link = Link { name: name.to_owned(), up, errors, dropped };
            let is_due = self.links.get(name).is_none_or(|(at, before)| {
                let passed = up_ms.saturating_sub(*at);
                let is_new = before.up != up || passed >= COUNTER_INTERVAL_MS && *before != link;
                is_new || passed >= LINK_REFRESH_MS
            });
            if is_due {
                self.links.insert(name.to_owned(), (up_ms, link.clone()));
                news.push(link);
            }
        }
        let is_gone = |name: &String, _: &mut (u64, Link)| !counts.contains_key(name.as_str());
        news.extend(self.links.extract_if(.., is_gone).map(|(_, (_, link))| Link { up: false, ..link }));
        news
    }
}

/// Returns the name of the block device at `path`, or of the device that holds the file at `path`.
fn device_of(path: &Path) -> Option<String> {
    let found = stat(path).ok()?;
    let is_device = FileType::from_raw_mode(found.st_mode) == FileType::BlockDevice;
    let device = if is_device { found.st_rdev } else { found.st_dev };
    let link = read_link(format!("/sys/dev/block/{}:{}", major(device), minor(device))).ok()?;
    Some(link.file_name()?.to_string_lossy().into_owned())
}
