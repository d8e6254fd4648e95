//! The clocks of a host, and the way by which its programs read them.
//!
//! Programs read the time from the vDSO, far too often for a stop at each reading. The simulator therefore replaces that
//! code with a copy from two variables, which it sets before each turn of a thread.

use super::calls::{Call, Outcome};
use super::processes::Process;
use super::{Kernel, sys};
use anyhow::{Context, Result};
use std::ffi::CStr;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::time::Duration;

/// Wall time at which each simulation begins: 2100-01-01 00:00:00 UTC. Files get real times, and so always seem old.
const START: Duration = Duration::from_secs(4_102_444_800);
/// Time that a host has been up before its first program starts.
const BOOT_TIME: Duration = Duration::from_secs(30);
const MILLION: u128 = 1_000_000;

/// The monotonic clock and the wall clock of a host.
#[derive(Default)]
pub struct Clock {
    /// Parts per million by which both clocks are too fast. It must not change while the host is up.
    pub drift_ppm: u32,
    /// Time by which the wall clock is set ahead.
    pub ahead: Duration,
    booted: Duration,
}

impl Clock {
    pub(super) fn boot(&mut self, now: Duration) {
        self.booted = now;
    }

    fn read(&self, id: libc::clockid_t, now: Duration) -> Duration {
        let measured = |length: Duration| length + length * self.drift_ppm / MILLION as u32;
        match id {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => START + self.ahead + measured(now),
            _ => BOOT_TIME + measured(now - self.booted),
        }
    }

    /// Returns the true time in which this clock advances by at least `measured`.
    pub(super) fn true_length(&self, measured: Duration) -> Duration {
        Duration::from_nanos_u128(
            (measured.as_nanos() * MILLION).div_ceil(MILLION + u128::from(self.drift_ppm)),
        )
    }
}

/// Encodes a `timespec` or a `timeval`.
fn encode(seconds: u64, fraction: u32) -> [u8; 16] {
    (u128::from(fraction) << 64 | u128::from(seconds)).to_le_bytes()
}

impl Kernel {
    /// Reads a `timespec`. Returns `None` for a null pointer.
    pub(super) fn read_timespec(&self, call: &Call, address: u64) -> Result<Option<Duration>> {
        if address == 0 {
            return Ok(None);
        }
        let both = u128::from_le_bytes(self.read_memory(call, address)?);
        Ok(Some(Duration::new(both as u64, (both >> 64) as u32)))
    }

    /// Returns the time until a clock shows the `timespec` at `address`.
    pub(super) fn time_until(
        &self,
        call: &Call,
        id: libc::clockid_t,
        address: u64,
    ) -> Result<Option<Duration>> {
        let shown = self.hosts[call.host].clock.read(id, self.now);
        Ok(self.read_timespec(call, address)?.map(|time| time.saturating_sub(shown)))
    }

    pub(super) fn read_clock(&mut self, call: &Call) -> Result<Outcome> {
        let id = if call.number() == libc::SYS_clock_gettime { call.int(0) } else { libc::CLOCK_REALTIME };
        let time = self.hosts[call.host].clock.read(id, self.now);
        let seconds = time.as_secs();

        let (address, bytes, result) = match call.number() {
            libc::SYS_time => (call.arguments[0], seconds.to_le_bytes().to_vec(), seconds),
            libc::SYS_gettimeofday => (call.arguments[0], encode(seconds, time.subsec_micros()).to_vec(), 0),
            _ => (call.arguments[1], encode(seconds, time.subsec_nanos()).to_vec(), 0),
        };
        if address != 0 {
            self.write_memory(call, address, &bytes)?;
        }
        Ok(Outcome::Return(result as i64))
    }
}

/// Bytes at the end of the vDSO that take the two times and then the new code. Linux has only section headers there.
const PATCH_BYTES: u64 = 128;
const TIMES_BYTES: u64 = 32;

/// The new functions. The first one finds the times directly before itself.
#[rustfmt::skip]
const FUNCTIONS: [(&CStr, &[u8]); 4] = [
    (c"__vdso_clock_gettime", &[
        0x48, 0x8d, 0x05, 0xd9, 0xff, 0xff, 0xff, // rax = the address of the wall time
        0x85, 0xff, 0x74, 0x09,                   // unless the clock is CLOCK_REALTIME
        0x83, 0xff, 0x05, 0x74, 0x04,             // or CLOCK_REALTIME_COARSE:
        0x48, 0x83, 0xc0, 0x10,                   //     rax = the address of the monotonic time
        0x0f, 0x10, 0x00, 0x0f, 0x11, 0x06,       // copy 16 bytes from rax to rsi
        0x31, 0xc0, 0xc3,                         // return 0
    ]),
    (c"__vdso_gettimeofday", &[0xb8, 96, 0, 0, 0, 0x0f, 0x05, 0xc3]),        // return the system call's result
    (c"__vdso_time", &[0xb8, 201, 0, 0, 0, 0x0f, 0x05, 0xc3]),               // return the system call's result
    (c"__vdso_getrandom", &[0x48, 0xc7, 0xc0, 0xda, 0xff, 0xff, 0xff, 0xc3]), // return -ENOSYS
];

/// The changes to the vDSO, which is the same in every process.
pub struct Vdso {
    /// Pieces of code, with their offsets.
    patches: Vec<(u64, Vec<u8>)>,
    times_offset: u64,
}

impl Vdso {
    pub fn of_this_kernel() -> Result<Self> {
        let own = Self::range("self")?;
        let times_offset = own.end - own.start - PATCH_BYTES;

        // An old function may be only five bytes long, so it becomes a jump to the new one.
        let mut patches = Vec::new();
        let mut free = times_offset + TIMES_BYTES;
        for (name, code) in FUNCTIONS {
            let Some(entry) = sys::vdso_function(name).map(|address| address - own.start) else { continue };
            let distance = (free - entry - 5) as u32;
            patches.push((entry, [&[0xe9][..], &distance.to_le_bytes()].concat()));
            patches.push((free, code.to_vec()));
            free += code.len() as u64;
        }
        anyhow::ensure!(!patches.is_empty(), "the C library does not know the vDSO");
        Ok(Self { patches, times_offset })
    }

    /// Returns the addresses of a process's vDSO.
    pub fn range(process: impl std::fmt::Display) -> Result<Range<u64>> {
        let maps = std::fs::read_to_string(format!("/proc/{process}/maps"))?;
        let line = maps.lines().find(|line| line.ends_with("[vdso]"));
        let (start, end) =
            line.and_then(|line| line.split(' ').next()?.split_once('-')).context("no vDSO")?;
        Ok(u64::from_str_radix(start, 16)?..u64::from_str_radix(end, 16)?)
    }

    pub fn patch(&self, process: &Process) -> Result<()> {
        for (offset, code) in &self.patches {
            process.memory.write_all_at(code, process.vdso + offset).context("cannot change the vDSO")?;
        }
        Ok(())
    }

    pub fn set_time(&self, process: &Process, clock: &Clock, now: Duration) -> Result<()> {
        let times = [libc::CLOCK_REALTIME, libc::CLOCK_MONOTONIC].map(|id| clock.read(id, now));
        let encoded = times.map(|time| encode(time.as_secs(), time.subsec_nanos()));
        Ok(process.memory.write_all_at(encoded.as_flattened(), process.vdso + self.times_offset)?)
    }
}
