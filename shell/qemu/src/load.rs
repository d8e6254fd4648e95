//! The CPU, disk and network usage of a QEMU process.

use crate::monitor::CommandError;
use crate::process::Process;
use holdfast_vm::LaunchNetwork;
use std::fs::read_to_string;

/// Cumulative resource usage of a process since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// CPU time used by the guest and by QEMU itself.
    pub cpu_ms: u64,
    /// Bytes that the guest received from this host's bridges.
    pub received_bytes: u64,
    /// Bytes that the guest sent to this host's bridges.
    pub sent_bytes: u64,
}

impl Process {
    /// Returns the number of bytes that the guest has read from its most-read disk.
    pub async fn most_read_bytes(&self) -> Result<u64, CommandError> {
        let disks = self.execute("query-blockstats", serde_json::Value::Null).await?;
        let read =
            disks.as_array().into_iter().flatten().filter_map(|disk| disk["stats"]["rd_bytes"].as_u64());
        Ok(read.max().unwrap_or_default())
    }

    /// Returns the bytes of the host's memory that the process occupies, or `None` if it has stopped.
    pub fn resident_bytes(&self) -> Option<u64> {
        let sizes = read_to_string(format!("/proc/{}/statm", self.pid()?)).ok()?;
        let pages: u64 = sizes.split_whitespace().nth(1)?.parse().ok()?;
        Some(pages * rustix::param::page_size() as u64)
    }

    /// Returns the resource usage so far, or `None` if the process has stopped.
    pub fn load(&self) -> Option<Load> {
        let pid = self.pid().filter(|_| self.state().borrow().is_alive())?;
        let cpu_ms = cpu_ms(&read_to_string(format!("/proc/{pid}/stat")).ok()?)?;
        let mut load = Load { cpu_ms, ..Load::default() };
        for interface in &self.launch().interfaces {
            let LaunchNetwork::Tap { name, .. } = &interface.network else { continue };
            let count = |what| {
                let text = read_to_string(format!("/sys/class/net/{name}/statistics/{what}_bytes"));
                text.ok().and_then(|count| count.trim().parse::<u64>().ok()).unwrap_or_default()
            };
            // Tap counters show the host's view: `rx` counts bytes that the guest sent.
            load.sent_bytes += count("rx");
            load.received_bytes += count("tx");
        }
        Some(load)
    }
}

/// Returns user plus system time from `/proc/PID/stat` (proc_pid_stat(5)). Fields are counted from the last
/// `)`, because the process name before it may contain spaces and parentheses.
fn cpu_ms(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some((ticks()? + ticks()?) * 1000 / rustix::param::clock_ticks_per_second())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_parsed_whatever_the_process_name_is() {
        let stat = "7 (qemu (a) b) S 1 7 7 0 -1 4194560 1 0 0 0 250 50 0 0 20 0 5 0 100 200";
        assert_eq!(cpu_ms(stat), Some(300 * 1000 / rustix::param::clock_ticks_per_second()));
        assert_eq!(cpu_ms("nothing"), None);
    }
}
