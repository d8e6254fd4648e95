//! Reads kernel messages from /dev/kmsg (Documentation/ABI/testing/dev-kmsg), resuming after the last
//! recorded message. If the device is unreadable, no messages are recorded. A rate limit keeps a flood of
//! messages from overwriting the other records in the ring file. Severe messages have priority.

use crate::record::KernelMessage;
use rustix::fs::{Mode, OFlags, open};
use rustix::io::Errno;
use std::os::fd::OwnedFd;

/// Maximum message length in bytes. Longer messages are truncated.
const MAX_TEXT_BYTES: usize = 1000;
/// Size of the read buffer. The kernel returns a message only if it fits completely.
const BUFFER: usize = 8192;
/// Maximum number of messages read per poll.
const MAX_MESSAGES_PER_POLL: usize = 2000;
/// Burst size of the rate limit for kernel messages, in bytes. At the sustained rate of `BYTES_PER_SECOND`,
/// one day of messages fills a sixth of the ring file.
const BURST: usize = 512 << 10;
const BYTES_PER_SECOND: usize = 128;
/// Kernel log level of warnings. Less severe messages are dropped when less than half of the burst budget
/// remains.
const WARNING: u8 = 4;

/// A message with its timestamp in microseconds since boot.
pub(crate) type TimedMessage = (u64, KernelMessage);

/// A rate-limited reader of kernel messages.
pub(crate) struct Kernel {
    device: Option<OwnedFd>,
    /// Lowest sequence number that has not been read yet.
    pub(crate) next: u64,
    budget_bytes: usize,
    buffer: Vec<u8>,
}

impl Kernel {
    /// Creates a reader that starts at sequence number `next`.
    pub(crate) fn new(next: u64) -> Self {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let device = open("/dev/kmsg", flags, Mode::empty()).ok();
        Self { device, next, budget_bytes: BURST, buffer: vec![0; BUFFER] }
    }

    /// Returns the new messages and the number dropped by the rate limit. Expects one call per second.
    pub(crate) fn poll(&mut self) -> (Vec<TimedMessage>, u32) {
        self.budget_bytes = (self.budget_bytes + BYTES_PER_SECOND).min(BURST);
        let mut messages = Vec::new();
        let mut left_out = 0;

        for _ in 0..MAX_MESSAGES_PER_POLL {
            let Some(device) = &self.device else { break };
            let length = match rustix::io::read(device, &mut self.buffer[..]) {
                Ok(length) if length > 0 => length,
                // Retry the read. `EPIPE` only means that the kernel has overwritten some unread messages.
                Err(Errno::PIPE | Errno::INTR) => continue,
                _ => break,
            };

            let Some((at, message)) = parse(&self.buffer[..length]).filter(|(_, m)| m.sequence >= self.next)
            else {
                continue;
            };
            self.next = message.sequence.saturating_add(1);

            // Half of the budget is reserved for warnings and errors.
            let reserve = if message.level <= WARNING { 0 } else { BURST / 2 };
            match self.budget_bytes.checked_sub(message.text.len()).filter(|left| *left >= reserve) {
                Some(left) => {
                    self.budget_bytes = left;
                    messages.push((at, message));
                }
                None => left_out += 1,
            }
        }

        (messages, left_out)
    }
}

/// Parses an entry such as `6,1249,14909771680,-;the message`. Continuation lines are ignored.
fn parse(bytes: &[u8]) -> Option<TimedMessage> {
    let text = String::from_utf8_lossy(bytes);
    let (head, message) = text.split_once(';')?;
    let mut numbers = head.split(',').map(|number| number.parse::<u64>().ok());
    let priority = numbers.next()??;
    let sequence = numbers.next()??;
    let at = numbers.next()??;
    let line = message.lines().next().unwrap_or_default();
    let text = line.chars().take(MAX_TEXT_BYTES / 4).collect();
    // The log level is the lowest three bits of the priority. The upper bits are the syslog facility.
    Some((at, KernelMessage { sequence, level: (priority & 7) as u8, text }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_messages_are_parsed_and_other_lines_are_skipped() {
        let message = KernelMessage { sequence: 1249, level: 3, text: "Out of memory; killed".into() };
        let bytes = b"11,1249,14909771680,-;Out of memory; killed\n SUBSYSTEM=block\n";
        assert_eq!(parse(bytes), Some((14_909_771_680, message)));
        for other in [&b""[..], b";", b"a,b,c;d", b"6,1;x", b"\xff\xff;"] {
            assert_eq!(parse(other), None);
        }
        let long = [b"6,1,1,-;".to_vec(), "\u{e9}".repeat(BUFFER).into_bytes()].concat();
        assert!(parse(&long).is_some_and(|(_, message)| message.text.len() <= MAX_TEXT_BYTES));
    }
}
