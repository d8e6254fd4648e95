//! Reports every fork, exec and exit, and the processes that change a network interface (perf_event_open(2)).
//!
//! The kernel writes parent, name and program into a ring for each processor, so a late reader loses nothing.

use super::{field, sys, until_nul};
use crate::path::escape;
use crate::proc;
use holdfast_guard_core::{ProcessEvent, RunningProcess};
use holdfast_types::Time;
use perf_event::data::Record;
use perf_event::events::{KProbe, Software, Tracepoint};
use perf_event::{Builder, Clock, SampleFlag, Sampler};
use rustix::event::epoll;
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen};
use std::ffi::CStr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::{fs, io};

/// Memory for the rings of all processors. A short program takes about 1 KiB.
const ALL_RINGS_BYTES: usize = 8 << 20;
const MIN_RING_BYTES: usize = 64 << 10;
const MAX_RING_BYTES: usize = 2 << 20;
const SAMPLE_RING_BYTES: usize = 16 << 10;

/// A record of the kernel.
#[derive(Debug)]
pub enum PerfRecord {
    Process(ProcessEvent),
    /// The thread `tid` of the process `pid` is changing an interface, in whatever network namespace.
    LinkSample {
        pid: u32,
        tid: u32,
    },
}

/// The rings of all processors.
pub struct ProcessSensor {
    rings: Vec<Sampler>,
    /// A descriptor that becomes readable when a ring fills up.
    filling: OwnedFd,
    network: u64,
    /// Records that are held back, because another ring may still get older ones.
    held: Vec<(Time, PerfRecord)>,
}

impl ProcessSensor {
    pub fn open() -> io::Result<ProcessSensor> {
        let filling = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let mut sensor =
            ProcessSensor { rings: Vec::new(), filling, network: own_network()?, held: Vec::new() };
        let mut builder = Builder::new(Software::DUMMY);
        builder.task(true).comm(true).comm_exec(true).mmap(true).namespaces(true);
        let bytes = ALL_RINGS_BYTES / processors()?.len().next_power_of_two();
        sensor.add(builder, bytes.clamp(MIN_RING_BYTES, MAX_RING_BYTES), None)?;
        Ok(sensor)
    }

    /// Adds the samples of interface changes. Linux 6.1 has only the kprobe, and some later kernels only the tracepoint.
    pub fn sample_links(&mut self) -> io::Result<()> {
        let mut sample = |mut builder: Builder<'_>, filter| {
            builder.sample_period(1);
            self.add(builder, SAMPLE_RING_BYTES, filter)
        };
        KProbe::probe("__dev_notify_flags", 0).and_then(|probe| sample(Builder::new(probe), None)).or_else(
            |_| {
                sample(
                    Builder::new(tracepoint("notifier/notifier_run")?),
                    Some(c"cb.function == rtnetlink_event"),
                )
            },
        )
    }

    fn add(&mut self, mut builder: Builder<'_>, bytes: usize, filter: Option<&CStr>) -> io::Result<()> {
        builder.any_pid().include_kernel().include_hv().clockid(Clock::MONOTONIC).wakeup_watermark(bytes / 4);
        // These options make every record end with its time.
        builder.sample(SampleFlag::TID | SampleFlag::TIME).sample_id_all(true);
        let mut open = |processor| {
            let mut ring = builder.one_cpu(processor).build()?.sampled(bytes)?;
            filter.map_or(Ok(()), |filter| sys::set_filter(&ring, filter))?;
            ring.enable()?;
            epoll::add(
                &self.filling,
                sys::borrow(&ring),
                epoll::EventData::new_u64(0),
                epoll::EventFlags::IN,
            )?;
            Ok(ring)
        };
        let rings = processors()?.into_iter().map(&mut open).collect::<io::Result<Vec<_>>>()?;
        self.rings.extend(rings);
        Ok(())
    }

    /// Returns the records up to `until`, which must not be in the future, in the order of their times.
    pub fn read(&mut self, until: Time) -> Vec<(Time, PerfRecord)> {
        for ring in &mut self.rings {
            while let Some(record) = ring.next_record() {
                let bytes = record.to_contiguous();
                let at = Time(field(&bytes, bytes.len().saturating_sub(8)).map_or(0, u64::from_ne_bytes));
                let parsed = record
                    .parse_record()
                    .ok()
                    .and_then(|parsed| convert(parsed, record.misc(), self.network));
                self.held.extend(parsed.map(|parsed| (at, parsed)));
                if at > until {
                    break;
                }
            }
        }
        self.held.sort_by_key(|(at, _)| *at);
        let count = self.held.partition_point(|(at, _)| *at <= until);
        self.held.drain(..count).collect()
    }

    /// Lists the running processes (proc(5)).
    pub fn running(&self) -> Vec<RunningProcess> {
        proc::pids().filter_map(|pid| running_process(pid, self.network)).collect()
    }
}

impl AsFd for ProcessSensor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.filling.as_fd()
    }
}

fn convert(record: Record<'_>, misc: u16, network: u64) -> Option<PerfRecord> {
    /// PERF_RECORD_MISC_COMM_EXEC, which tells an exec from a process that renames itself.
    const IS_EXEC: u16 = 1 << 13;
    Some(PerfRecord::Process(match record {
        Record::Fork(fork) if fork.pid != fork.tid => {
            ProcessEvent::ThreadStarted { pid: fork.pid, tid: fork.tid }
        }
        Record::Fork(fork) => ProcessEvent::Forked { pid: fork.pid, parent: fork.ppid },
        // All processes outside the guard's PID namespace have the ID 0. They would merge into one false parent.
        Record::Comm(comm) if misc & IS_EXEC != 0 && comm.pid != 0 => {
            ProcessEvent::Executed { pid: comm.pid, name: escape(until_nul(&comm.comm)) }
        }
        // The library leaves the record's padding and trailer in the name.
        Record::Mmap(map) => {
            ProcessEvent::Mapped { pid: map.pid, path: proc::program(until_nul(&map.filename)) }
        }
        Record::Exit(exit) => ProcessEvent::Exited { pid: exit.pid, tid: exit.tid },
        Record::Namespaces(spaces) => {
            ProcessEvent::JoinedNetwork { tid: spaces.tid, is_local: spaces.network()?.inode == network }
        }
        Record::Lost(_) => ProcessEvent::Lost,
        Record::Sample(sample) => {
            return Some(PerfRecord::LinkSample { pid: sample.pid()?, tid: sample.tid()? });
        }
        _ => return None,
    }))
}

fn running_process(pid: u32, network: u64) -> Option<RunningProcess> {
    let stat = proc::stat(pid)?;
    let is_local = |tid: &u32| {
        fs::metadata(proc::path(pid, &format!("task/{tid}/ns/net"))).is_ok_and(|net| net.ino() == network)
    };
    // The kernel lists a main thread that has exited until the whole process is gone.
    let threads = Vec::from_iter(
        proc::numbers_in(&proc::path(pid, "task")).filter(|tid| *tid != pid || !stat.is_zombie),
    );
    let local_threads = threads.iter().copied().filter(is_local).collect();
    Some(RunningProcess { process: stat.process(), parent: stat.parent, threads, local_threads })
}

fn own_network() -> io::Result<u64> {
    Ok(fs::metadata("/proc/self/ns/net")?.ino())
}

/// Returns the processors that are online, from a list such as `0-3,6`.
fn processors() -> io::Result<Vec<usize>> {
    let list = fs::read_to_string("/sys/devices/system/cpu/online")?;
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    Ok(list.trim().split(',').filter_map(range).flatten().collect())
}

/// Looks a tracepoint up in a private mount of tracefs, which need not be mounted on the host.
fn tracepoint(name: &str) -> io::Result<Tracepoint> {
    let context = fsopen("tracefs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_create(&context)?;
    let mount = fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::MOUNT_ATTR_RDONLY)?;
    let id = fs::read_to_string(format!("/proc/self/fd/{}/events/{name}/id", mount.as_raw_fd()))?;
    Ok(Tracepoint::with_id(id.trim().parse().map_err(io::Error::other)?))
}
