//! Sequence numbers: the StatSN of the target's responses, and the window of CmdSNs that the initiator may
//! use.
//!
//! Source: RFC 7143 4.2.2.

use crate::pdu::Header;

/// Maximum number of outstanding commands per session.
pub(crate) const QUEUE_DEPTH: u32 = 128;

/// The result of checking a command's CmdSN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// The command is the next in sequence.
    InOrder,
    /// The command is outside the window and must be ignored.
    Outside,
    /// An earlier command is missing. On a single ordered connection it will never arrive.
    Gap,
}

/// The sequence numbers of a connection.
#[derive(Debug)]
pub(crate) struct Sequence {
    stat_sn: u32,
    expected: u32,
    max: u32,
}

impl Sequence {
    /// Starts the command window at the CmdSN of the login.
    pub(crate) fn new(command_sn: u32) -> Self {
        Self { stat_sn: 1, expected: command_sn, max: command_sn.wrapping_add(QUEUE_DEPTH - 1) }
    }

    //= RFC 7143 4.2.2.1
    /// Checks a CmdSN and advances ExpCmdSN if it is in order. Immediate commands do not consume a number.
    pub(crate) fn arrived(&mut self, command_sn: u32, immediate: bool) -> Arrival {
        if immediate {
            return Arrival::InOrder;
        }
        let ahead = command_sn.wrapping_sub(self.expected);
        // Compute the size of the command window in serial number arithmetic (RFC 1982). It is zero when
        // `max` is `expected - 1`.
        let room = self.max.wrapping_add(1).wrapping_sub(self.expected);
        if ahead >= room {
            return Arrival::Outside;
        }
        if ahead > 0 {
            return Arrival::Gap;
        }
        self.expected = self.expected.wrapping_add(1);
        Arrival::InOrder
    }

    /// Advances MaxCmdSN to allow `room` more commands. MaxCmdSN never moves backwards.
    pub(crate) fn open(&mut self, room: u32) {
        let max = self.expected.wrapping_add(room.min(QUEUE_DEPTH)).wrapping_sub(1);
        if (max.wrapping_sub(self.max) as i32) > 0 {
            self.max = max;
        }
    }

    /// Writes StatSN, ExpCmdSN and MaxCmdSN into `header`, and advances StatSN.
    pub(crate) fn stamp(&mut self, header: &mut Header) {
        self.stamp_without_status(header);
        header.set_u32(24, self.stat_sn);
        self.stat_sn = self.stat_sn.wrapping_add(1);
    }

    /// Writes StatSN, ExpCmdSN and MaxCmdSN into `header`, without advancing StatSN.
    pub(crate) fn stamp_unnumbered(&mut self, header: &mut Header) {
        self.stamp_without_status(header);
        header.set_u32(24, self.stat_sn);
    }

    /// Writes ExpCmdSN and MaxCmdSN into a header that has no StatSN.
    pub(crate) fn stamp_without_status(&mut self, header: &mut Header) {
        header.set_u32(28, self.expected);
        header.set_u32(32, self.max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_numbers_wrap_around() {
        let mut sequence = Sequence::new(u32::MAX);
        assert_eq!(sequence.arrived(u32::MAX, false), Arrival::InOrder);
        assert_eq!(sequence.arrived(0, false), Arrival::InOrder);
        assert_eq!(sequence.arrived(0, false), Arrival::Outside, "a repeat is ignored");
        assert_eq!(sequence.arrived(2, false), Arrival::Gap);
    }

    #[test]
    fn a_full_window_takes_nothing_until_it_is_opened() {
        let mut sequence = Sequence::new(10);
        for sn in 10..10 + QUEUE_DEPTH {
            assert_eq!(sequence.arrived(sn, false), Arrival::InOrder);
        }
        let next = 10 + QUEUE_DEPTH;
        assert_eq!(sequence.arrived(next, false), Arrival::Outside);
        sequence.open(0);
        assert_eq!(sequence.arrived(next, false), Arrival::Outside);
        sequence.open(1);
        assert_eq!(sequence.arrived(next, false), Arrival::InOrder);
    }

    #[test]
    fn an_immediate_command_takes_no_number() {
        let mut sequence = Sequence::new(5);
        assert_eq!(sequence.arrived(5, true), Arrival::InOrder);
        assert_eq!(sequence.arrived(5, false), Arrival::InOrder);
    }
}
