//! The kernel's knowledge of whether its clock follows a time server.
#![allow(unsafe_code)]

/// The maximum error in microseconds that the kernel reports for a clock which nobody adjusts.
const UNSYNCHRONISED_ERROR: libc::c_long = 16_000_000;

/// Returns true if a program such as chrony adjusts the clock. `timedatectl` makes the same test (adjtimex(2)).
pub fn is_clock_synchronised() -> bool {
    // SAFETY: The struct holds only integers. With its `modes` at zero, the call only fills it in.
    unsafe {
        let mut clock: libc::timex = std::mem::zeroed();
        libc::adjtimex(&mut clock) >= 0 && clock.maxerror < UNSYNCHRONISED_ERROR
    }
}
