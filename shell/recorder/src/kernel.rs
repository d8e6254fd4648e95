//! The kernel's messages, by /dev/kmsg (Documentation/ABI/testing/dev-kmsg): each once, from the last one known on. Where it cannot be
//! read there are none. A kernel that says more than the ring can keep is heard in part, the worst first.

use crate::record::KernelMessage;
use rustix::fs::{Mode, OFlags, open};
use rustix::io::Errno;
use std::os::fd::OwnedFd;

/// A longer message is cut.
const MAX_TEXT_BYTES: usize = 1000;
/// The kernel gives a message whole or not at all.
const BUFFER: usize = 8192;
/// Messages that are looked at in one go.
const MAX_MESSAGES_PER_POLL: usize = 2000;
/// What may be kept: so much at once, and then so much a second. A day of that is a sixth of the ring.
const BURST: usize = 512 << 10;
const BYTES_PER_SECOND: usize = 128;
/// The last warning: what is less waits for its turn while little room is left.
const WARNING: u8 = 4;

/// A message with its time, in microseconds since the boot.
pub(crate) type TimedMessage = (u64, KernelMessage);

/// Reads the kernel's messages.
pub(crate) struct Kernel {
    device: Option<OwnedFd>,
    /// The number that the next message has at least.
    pub(crate) next: u64,
    budget_bytes: usize,
    buffer: Vec<u8>,
}

impl Kernel {
    /// Those from `next` on.
    pub(crate) fn new(next: u64) -> Self {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let device = open("/dev/kmsg", flags, Mode::empty()).ok();
        Self { device, next, budget_bytes: BURST, buffer: vec![0; BUFFER] }
    }

    /// What it said in the last second, and how many messages were left out.
    pub(crate) fn poll(&mut self) -> (Vec<TimedMessage>, u32) {
        self.budget_bytes = (self.budget_bytes + BYTES_PER_SECOND).min(BURST);
        let (mut news, mut left_out) = (Vec::new(), 0);
        for _ in 0..MAX_MESSAGES_PER_POLL {
            let Some(device) = &self.device else { break };
            let length = match rustix::io::read(device, &mut self.buffer[..]) {
                Ok(length) if length > 0 => length,
                // It has written over the next ones.
                Err(Errno::PIPE | Errno::INTR) => continue,
                _ => break,
            };
            let Some((at, message)) = parse(&self.buffer[..length]).filter(|(_, m)| m.sequence >= self.next)
            else {
                continue;
            };
            self.next = message.sequence.saturating_add(1);
            let reserve = if message.level <= WARNING { 0 } else { BURST / 2 };
            match self.budget_bytes.checked_sub(message.text.len()).filter(|left| *left >= reserve) {
                Some(left) => {
                    self.budget_bytes = left;
                    news.push((at, message));
                }
                None => left_out += 1,
            }
        }
        (news, left_out)
    }
}

/// `6,1249,14909771680,-;the message`, then lines that belong to it.
fn parse(bytes: &[u8]) -> Option<TimedMessage> {
    let text = String::from_utf8_lossy(bytes);
    let (head, message) = text.split_once(';')?;
    let mut numbers = head.split(',').map(|number| number.parse::<u64>().ok());
    let (priority, sequence, at) = (numbers.next()??, numbers.next()??, numbers.next()??);
    let line = message.lines().next().unwrap_or_default();
    let text = line.chars().take(MAX_TEXT_BYTES / 4).collect();
    // The other bits say which part of the system spoke.
    Some((at, KernelMessage { sequence, level: (priority & 7) as u8, text }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_and_others_passed_over() {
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
