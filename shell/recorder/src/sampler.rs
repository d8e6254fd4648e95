//! Looks at the host once a second and says what there is to note.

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

/// So many entries make one record, which has to find room in a block.
const MAX_ENTRIES_PER_RECORD: usize = 32;
/// Interfaces that are looked at: there is one more for each virtual machine.
const MAX_LINKS: usize = 64;
/// An interface is noted at least so often, so that its state is known when earlier notes are written over.
const LINK_REFRESH_MS: u64 = 600_000;
/// One that does nothing but count errors is noted so often at most.
const COUNTER_INTERVAL_MS: u64 = 10_000;

/// See the module's text.
pub(crate) struct Sampler<S> {
    source: S,
    /// Open, so that a disk that hangs is not asked where it is.
    folder: Option<File>,
    files: Files,
    /// None before it is known which messages are in the ring already.
    kernel: Option<Kernel>,
    /// See [`Vitals`].
    boot: u32,
    began_ms: u64,
    pub(crate) lost: u32,
    before: Counters,
    /// By their names, with when they were noted.
    links: BTreeMap<String, (u64, Link)>,
    disks: BTreeMap<String, DiskTotals>,
    /// Holdfast's disks, and the devices that they are on.
    data_disks: (Vec<PathBuf>, BTreeSet<String>),
}

/// What only counts up: a second is the difference of two.
#[derive(Default)]
struct Counters {
    up_ms: u64,
    cpu: CpuTimes,
    cpu_us: u64,
    io_us: u64,
    memory_us: u64,
}

/// Files of /proc that are read each second, and so stay open.
struct Files {
    text: String,
    open: BTreeMap<&'static str, File>,
}

impl Files {
    /// What is in one; empty: it cannot be read, as where the kernel has no such thing.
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

/// Reads an open file once more.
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

/// A clock in milliseconds.
pub(crate) fn clock_ms(clock: ClockId) -> u64 {
    let now = clock_gettime(clock);
    now.tv_sec.max(0).unsigned_abs() * 1000 + now.tv_nsec.max(0).unsigned_abs() / 1_000_000
}

/// The start of the kernel's random number for this boot; zero where it tells none.
pub(crate) fn boot() -> u32 {
    let id = read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    id.get(..8).and_then(|start| u32::from_str_radix(start, 16).ok()).unwrap_or_default()
}

impl<S: SampleSource> Sampler<S> {
    /// Of the host whose data folder that is.
    pub(crate) fn new(source: S, folder: &Path) -> Self {
        let now = clock_ms(ClockId::Boottime);
        let mut sampler = Self {
            source,
            folder: File::open(folder).ok(),
            files: Files { text: String::new(), open: BTreeMap::new() },
            kernel: None,
            boot: boot(),
            began_ms: now,
            lost: 0,
            before: Counters::default(),
            links: BTreeMap::new(),
            disks: BTreeMap::new(),
            data_disks: Default::default(),
        };
        // The first second has one before it.
        sampler.vitals(now);
        sampler.disks();
        sampler
    }

    /// The kernel's messages are noted from that number on.
    pub(crate) fn start_kernel_log(&mut self, next_message: u64) {
        self.kernel = Some(Kernel::new(next_message));
    }

    /// What there is to note now. The vitals come last: so the newest block has some, whatever came before them.
    pub(crate) fn sample(&mut self) -> Vec<Record> {
        let (at_ms, up_ms) = (clock_ms(ClockId::Realtime), clock_ms(ClockId::Boottime));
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
        records.extend(notes.into_iter().map(|what| Record { at_ms, what }));
        records
    }

    fn messages(&mut self, at_ms: u64) -> Vec<Record> {
        let Some(kernel) = &mut self.kernel else { return Vec::new() };
        let (messages, left_out) = kernel.poll();
        let now_ms = clock_ms(ClockId::Monotonic);
        let note = |(at_us, message)| Record {
            at_ms: at_ms.saturating_sub(now_ms.saturating_sub(at_us / 1000)),
            what: RecordData::Kernel(message),
        };
        let left_out = (left_out > 0).then_some(Record { at_ms, what: RecordData::KernelLeftOut(left_out) });
        messages.into_iter().map(note).chain(left_out).collect()
    }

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
        let of = |name| proc::memory_mib(memory, name);
        let (memory_free_mib, swap_used_mib) =
            (of("MemAvailable"), of("SwapTotal").saturating_sub(of("SwapFree")));
        let room = self.folder.as_ref().and_then(|folder| fstatvfs(folder).ok());
        let room = room.map_or(0, |room| (room.f_bavail * room.f_frsize) >> 20);
        let before = std::mem::replace(&mut self.before, now);
        let (now, cpu) = (&self.before, self.before.cpu);
        let share = |part: u64, of: u64| (part.saturating_mul(1000) / of.max(1)).min(1000) as u16;
        let ticks = cpu.all.saturating_sub(before.cpu.all);
        let passed_us = now.up_ms.saturating_sub(before.up_ms).saturating_mul(1000);
        let rested = (cpu.idle + cpu.iowait).saturating_sub(before.cpu.idle + before.cpu.iowait);
        Vitals {
            boot: self.boot,
            up_ms,
            began_ms: self.began_ms,
            next_message: self.kernel.as_ref().map_or(0, |kernel| kernel.next),
            load,
            busy: share(ticks.saturating_sub(rested), ticks),
            waiting: share(cpu.iowait.saturating_sub(before.cpu.iowait), ticks),
            memory_free_mib,
            swap_used_mib,
            cpu_pressure: share(now.cpu_us.saturating_sub(before.cpu_us), passed_us),
            io_pressure: share(now.io_us.saturating_sub(before.io_us), passed_us),
            memory_pressure: share(now.memory_us.saturating_sub(before.memory_us), passed_us),
            room_mib: u32::try_from(room).unwrap_or(u32::MAX),
            lost: self.lost,
        }
    }

    /// Devices that had something to do.
    fn disks(&mut self) -> Vec<DiskUse> {
        let paths = self.source.disks();
        if paths != self.data_disks.0 {
            let devices = paths.iter().filter_map(|path| device_of(path)).collect();
            self.data_disks = (paths, devices);
        }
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
            let least = |n: u64| u32::try_from(n).unwrap_or(u32::MAX);
            uses.push(DiskUse {
                name: name.to_owned(),
                is_ours: self.data_disks.1.contains(name),
                answered: least(answered),
                took_us: least(took_us),
                queue: now.queue,
            });
        }
        uses
    }

    /// Interfaces that there is something new about.
    fn links(&mut self, up_ms: u64) -> Vec<Link> {
        let counts = proc::link_counts(self.files.read("/proc/net/dev"));
        let mut news = Vec::new();
        for (&name, &(errors, dropped)) in counts.iter().filter(|(name, _)| **name != "lo").take(MAX_LINKS) {
            let state = read_to_string(format!("/sys/class/net/{name}/operstate")).unwrap_or_default();
            // Interfaces that are made of software do not know, and carry all the same.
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

/// The name of the device that a file is on, or that it is.
fn device_of(path: &Path) -> Option<String> {
    let found = stat(path).ok()?;
    let is_device = FileType::from_raw_mode(found.st_mode) == FileType::BlockDevice;
    let device = if is_device { found.st_rdev } else { found.st_dev };
    let link = read_link(format!("/sys/dev/block/{}:{}", major(device), minor(device))).ok()?;
    Some(link.file_name()?.to_string_lossy().into_owned())
}
