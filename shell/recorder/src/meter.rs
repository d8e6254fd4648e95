//! Reads the host's current CPU and memory use.

use crate::proc::{self, CpuTimes};
use std::fs::read_to_string;

/// The host's counters at one moment.
#[derive(Clone, Copy, Debug)]
pub struct HostReading {
    cpu: CpuTimes,
    /// Memory in bytes that the kernel cannot give to another program.
    pub memory_used: u64,
}

impl HostReading {
    /// Returns `None` if /proc cannot be read.
    pub fn take() -> Option<Self> {
        let memory = read_to_string("/proc/meminfo").ok()?;
        let bytes = |name| u64::from(proc::memory_mib(&memory, name)) << 20;
        let cpu = proc::cpu_times(&read_to_string("/proc/stat").ok()?);
        Some(Self { cpu, memory_used: bytes("MemTotal").saturating_sub(bytes("MemAvailable")) })
    }

    /// Returns the percentage of CPU time spent working since `before`, or `None` if no time has passed.
    pub fn cpu_percent_since(&self, before: &Self) -> Option<u64> {
        let busy = |cpu: CpuTimes| cpu.all - cpu.idle - cpu.iowait;
        let worked = busy(self.cpu).saturating_sub(busy(before.cpu));
        (worked * 100).checked_div(self.cpu.all.saturating_sub(before.cpu.all))
    }
}
