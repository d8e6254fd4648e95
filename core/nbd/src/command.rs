//! Validates NBD commands, turns them into block requests, and turns the results into replies ("Transmission
//! phase").

use crate::{
    negotiate::Agreement,
    reply,
    wire::{self, NbdError, command_flag, request},
};
use alloc::vec::Vec;
use bytes::{Buf, Bytes};
use holdfast_types::{
    BlockError, BlockReply, BlockRequest, BlockResult, CloseReason, DequeMap, Exports, SECTOR_BYTES,
    SessionOutput, VolumeId,
};

/// Amount of read and write data in flight at which the session stops accepting commands.
const IN_FLIGHT_BYTES_MAX: u64 = 8 << 20;
/// Number of commands in flight at which the session stops accepting more.
const IN_FLIGHT_COMMANDS_MAX: usize = 1024;

/// The header of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub(crate) flags: u16,
    pub(crate) kind: u16,
    pub(crate) cookie: u64,
    pub(crate) offset: u64,
    pub(crate) len: u32,
}

impl Header {
    /// Parses a header. Returns `None` if the magic number is wrong.
    pub(crate) fn parse(bytes: &[u8; wire::REQUEST_LEN]) -> Option<Header> {
        let mut bytes = bytes.as_slice();
        (bytes.get_u32() == wire::REQUEST_MAGIC).then(|| Header {
            flags: bytes.get_u16(),
            kind: bytes.get_u16(),
            cookie: bytes.get_u64(),
            offset: bytes.get_u64(),
            len: bytes.get_u32(),
        })
    }

    /// Returns the number of data bytes that follow the header.
    pub(crate) fn payload(&self) -> usize {
        if self.kind == request::WRITE { self.len as usize } else { 0 }
    }
}

/// A command that is waiting for the volume.
#[derive(Debug)]
struct Pending {
    header: Header,
    /// Bytes counted against `IN_FLIGHT_BYTES_MAX`.
    bytes: u64,
}

/// The state of a connection in the transmission phase.
#[derive(Debug)]
pub(crate) struct Transmission {
    agreed: Agreement,
    pending: DequeMap<u64, Pending>,
    pending_bytes: u64,
    last_tag: u64,
    /// True once the client has sent `NBD_CMD_DISC`. Commands in flight still get their replies.
    disconnecting: bool,
    /// True while the client is not reading its replies. No new command starts, so that no more output
    /// accumulates.
    pub(crate) output_blocked: bool,
}

impl Transmission {
    pub(crate) fn new(agreed: Agreement) -> Self {
        Self {
            agreed,
            pending: DequeMap::default(),
            pending_bytes: 0,
            last_tag: 0,
            disconnecting: false,
            output_blocked: false,
        }
    }

    pub(crate) fn volume(&self) -> VolumeId {
        self.agreed.volume
    }

    /// Returns true if another command may be accepted.
    pub(crate) fn can_accept_command(&self) -> bool {
        !self.disconnecting
            && !self.output_blocked
            && self.pending_bytes < IN_FLIGHT_BYTES_MAX
            && self.pending.len() < IN_FLIGHT_COMMANDS_MAX
    }

    /// Returns a reason if the connection should close at this point.
    pub(crate) fn close_reason(&self, exports: &Exports) -> Option<CloseReason> {
        if !self.pending.is_empty() {
            None
        } else if self.disconnecting {
            Some(CloseReason::Logout)
        } else if self.agreed.export(exports).is_none() {
            Some(CloseReason::VolumeGone)
        } else {
            None
        }
    }

    /// Handles a command and its payload.
    pub(crate) fn command(
        &mut self,
        header: Header,
        data: Vec<Bytes>,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        if header.kind == request::DISC {
            self.disconnecting = true;
            return;
        }
        match self.check(&header, exports) {
            Err(error) => out.push(self.failure(&header, error)),
            // Prefetching has no benefit here, so succeed without doing anything.
            Ok(()) if header.kind == request::CACHE => out.push(reply::simple(header.cookie, None)),
            Ok(()) => self.submit(header, data, out),
        }
    }

    fn submit(&mut self, header: Header, data: Vec<Bytes>, out: &mut Vec<SessionOutput>) {
        let offset = header.offset;
        let len = header.len;
        let request = match header.kind {
            request::READ => BlockRequest::Read { offset, len },
            request::WRITE => BlockRequest::Write { offset, data },
            request::TRIM | request::WRITE_ZEROES => {
                BlockRequest::Zero { offset, len: u64::from(len), is_discard: header.kind == request::TRIM }
            }
            request::BLOCK_STATUS => BlockRequest::Status { offset, len: u64::from(len) },
            _ => BlockRequest::Flush,
        };
        let bytes = match header.kind {
            request::READ | request::WRITE => u64::from(len),
            _ => 0,
        };
        self.last_tag += 1;
        self.pending_bytes += bytes;
        self.pending.insert(self.last_tag, Pending { header, bytes });
        out.push(SessionOutput::Submit { tag: self.last_tag, volume: self.agreed.volume, request });
    }

    /// Checks that the command and its flags are supported and that its range is valid.
    fn check(&self, header: &Header, exports: &Exports) -> Result<(), NbdError> {
        let allowed = match header.kind {
            request::READ if self.agreed.structured => command_flag::DF,
            request::WRITE_ZEROES => command_flag::NO_HOLE,
            request::BLOCK_STATUS if self.agreed.allocation => command_flag::REQ_ONE,
            request::BLOCK_STATUS => return Err(NbdError::Invalid),
            request::READ | request::WRITE | request::TRIM | request::CACHE => 0,
            request::FLUSH => 0,
            _ => return Err(NbdError::Invalid),
        };
        // FUA is allowed on every command. It has no effect, because every acknowledged write is durable.
        if header.flags & !(allowed | command_flag::FUA) != 0 {
            return Err(NbdError::Invalid);
        }

        let size = self.agreed.export(exports).ok_or(NbdError::Shutdown)?.size;
        if header.kind == request::FLUSH {
            return Ok(());
        }

        let len = u64::from(header.len);
        let sector = SECTOR_BYTES as u64;
        if len == 0 || !len.is_multiple_of(sector) || !header.offset.is_multiple_of(sector) {
            return Err(NbdError::Invalid);
        }
        if header.kind == request::READ && header.len > wire::MAX_PAYLOAD_BYTES {
            let whole = header.flags & command_flag::DF != 0;
            return Err(if whole { NbdError::Overflow } else { NbdError::Invalid });
        }

        match header.offset.checked_add(len) {
            Some(end) if end <= size => Ok(()),
            _ => Err(out_of_range(header.kind)),
        }
    }

    /// Handles the result of a request, ignoring unknown tags. Returns a reason if the connection must close
    /// immediately.
    pub(crate) fn completed(
        &mut self,
        tag: u64,
        result: BlockResult,
        out: &mut Vec<SessionOutput>,
    ) -> Option<CloseReason> {
        let Pending { header, bytes } = self.pending.remove(&tag)?;
        self.pending_bytes -= bytes;
        match result {
            // This session is fenced, so close the connection instead of reporting an error. The client
            // continues on another gateway, where the command may still succeed.
            Err(BlockError::Fenced) => {
                return Some(CloseReason::Protocol("the session was taken over by another gateway"));
            }
            Err(error) => out.push(self.failure(&header, error_value(error, header.kind))),
            Ok(reply) => self.success(&header, reply, out),
        }
        None
    }

    fn success(&self, header: &Header, reply: BlockReply, out: &mut Vec<SessionOutput>) {
        match (header.kind, reply) {
            (request::READ, BlockReply::Data(data))
                if data.iter().map(Bytes::len).sum::<usize>() == header.len as usize =>
            {
                if self.agreed.structured {
                    reply::structured_data(header.cookie, header.offset, data, out);
                } else {
                    out.push(reply::simple(header.cookie, None));
                    out.extend(data.into_iter().filter(|d| !d.is_empty()).map(SessionOutput::Send));
                }
            }
            (request::BLOCK_STATUS, BlockReply::Status(runs)) => {
                let one = header.flags & command_flag::REQ_ONE != 0;
                let told = reply::block_status(header.cookie, header.len, one, &runs);
                out.push(told.unwrap_or_else(|| self.failure(header, NbdError::Io)));
            }
            // The volume's reply has the wrong kind or length for this command. Fail rather than return wrong
            // data.
            (request::READ | request::BLOCK_STATUS, _) => out.push(self.failure(header, NbdError::Io)),
            _ => out.push(reply::simple(header.cookie, None)),
        }
    }

    /// Builds an error reply. If structured replies were negotiated, read and block status errors must use
    /// them.
    fn failure(&self, header: &Header, error: NbdError) -> SessionOutput {
        let structured = matches!(header.kind, request::READ | request::BLOCK_STATUS);
        if structured && self.agreed.structured {
            reply::structured_error(header.cookie, error)
        } else {
            reply::simple(header.cookie, Some(error))
        }
    }
}

/// Returns the error for access beyond the end of the volume: `ENOSPC` for writes, otherwise `EINVAL` (NBD
/// protocol, "Error values").
fn out_of_range(kind: u16) -> NbdError {
    match kind {
        request::WRITE | request::WRITE_ZEROES => NbdError::NoSpace,
        _ => NbdError::Invalid,
    }
}

fn error_value(error: BlockError, kind: u16) -> NbdError {
    match error {
        BlockError::NoSpace => NbdError::NoSpace,
        BlockError::OutOfRange => out_of_range(kind),
        BlockError::Unreadable => NbdError::Io,
        BlockError::Gone | BlockError::Fenced => NbdError::Shutdown,
        BlockError::InUse | BlockError::Reservation(_) => NbdError::Permission,
        BlockError::Invalid | BlockError::Miscompare { .. } => NbdError::Invalid,
    }
}
