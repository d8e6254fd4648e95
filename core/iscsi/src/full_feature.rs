//! The full feature phase. Dispatches each PDU to its handler and holds the state that the handlers share.
//!
//! Source: RFC 7143 4.2, 11.

use crate::{
    command::Tasks,
    login::Established,
    params::{Params, SessionKind},
    pdu::{DIGEST_BYTES, Header, NO_TAG, Pdu, encode, request, response},
    sequence::{Arrival, QUEUE_DEPTH, Sequence},
    task_management::PendingManagement,
};
use alloc::{string::String, sync::Arc, vec, vec::Vec};
use bytes::Bytes;
use holdfast_scsi::{Attentions, LogicalUnit, Reservations, Response, Sense, SenseCode};
use holdfast_types::{
    ClientOrigin, CloseReason, Export, Exports, ReservationChange, SessionOutput, Time, VolumeId,
};

const _: () = assert!(DIGEST_BYTES == 4, "digests fill whole words");

//= RFC 7143 11.17.1
/// The reason code of a Reject PDU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RejectReason {
    DataDigest = 0x02,
    Snack = 0x03,
    Protocol = 0x04,
    NotSupported = 0x05,
    TooManyImmediate = 0x06,
    TaskInProgress = 0x07,
    InvalidField = 0x09,
}

/// The target that a session is logged in to, and its volume.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) volume: VolumeId,
    /// The last known volume size in bytes, used to detect a resize.
    size: u64,
    pub(crate) attentions: Attentions,
    /// The name of the initiator port.
    pub(crate) nexus: String,
    pub(crate) reservations: Arc<Reservations>,
}

impl Target {
    /// Returns the export, or `None` if it was deleted. Tries the name first, because a search by ID visits all volumes.
    fn export(&self, exports: &Exports) -> Option<Export> {
        let named = self.name.strip_prefix(crate::IQN_PREFIX).and_then(|name| exports.named(name));
        named.filter(|export| export.volume == self.volume).or_else(|| exports.by_id(self.volume))
    }
}

/// A session in full feature phase.
#[derive(Debug)]
pub(crate) struct FullFeature {
    pub(crate) params: Params,
    pub(crate) kind: SessionKind,
    pub(crate) sequence: Sequence,
    /// The longest data segment that the initiator may send.
    pub(crate) max_receive_bytes: u32,
    pub(crate) target: Option<Target>,
    /// The initiator's origin and its CHAP account, which decide the targets that it may list.
    pub(crate) origin: ClientOrigin,
    pub(crate) chap_user: Option<String>,
    pub(crate) tasks: Tasks,
    /// Task management requests and logouts that have not been answered yet.
    pub(crate) pending_management: Vec<PendingManagement>,
    /// The reason to close the session once `pending_management` is answered. Until then, only pings are handled.
    pub(crate) closing: Option<CloseReason>,
    /// The partially received text request. `text_out` is the unsent rest of the text response.
    pub(crate) text_in: Vec<u8>,
    pub(crate) text_out: Bytes,
    pub(crate) last_received: Time,
    pub(crate) ping_outstanding: bool,
}

impl FullFeature {
    pub(crate) fn new(now: Time, established: Established, exports: &Exports) -> Self {
        let target = established.target.map(|(name, volume)| Target {
            name,
            volume,
            size: exports.by_id(volume).map_or(0, |e| e.size),
            attentions: Attentions::power_on(),
            nexus: established.login.nexus,
            reservations: Arc::default(),
        });

        Self {
            params: established.params,
            kind: established.kind,
            sequence: established.sequence,
            max_receive_bytes: established.max_receive_bytes,
            target,
            origin: established.origin,
            chap_user: established.login.chap_user,
            tasks: Tasks::default(),
            pending_management: Vec::new(),
            closing: None,
            text_in: Vec::new(),
            text_out: Bytes::new(),
            last_received: now,
            ping_outstanding: false,
        }
    }

    /// Returns the number of bytes that are buffered or in flight to the volume.
    pub(crate) fn held_bytes(&self) -> usize {
        self.tasks.held_bytes() + self.text_in.len() + self.text_out.len()
    }

    /// Handles a PDU. Returns a reason if the session must close.
    pub(crate) fn pdu(
        &mut self,
        now: Time,
        pdu: Pdu,
        portal: &str,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) -> Option<CloseReason> {
        self.last_received = now;
        self.ping_outstanding = false;

        let opcode = pdu.header.opcode();
        if pdu.data_damaged {
            return self.on_data_digest_error(&pdu, exports, out);
        }

        let numbered = matches!(
            opcode,
            request::NOP_OUT
                | request::SCSI_COMMAND
                | request::TASK_MANAGEMENT
                | request::TEXT
                | request::LOGOUT
        );
        if numbered {
            match self.sequence.arrived(pdu.header.command_sn(), pdu.header.immediate()) {
                Arrival::InOrder => self.open_window(),
                //= RFC 7143 4.2.2.1
                Arrival::Outside => return None,
                Arrival::Gap => return Some(CloseReason::Protocol("a command is missing")),
            }
        }

        match opcode {
            request::NOP_OUT => self.nop_out(pdu, out),
            _ if self.closing.is_some() => {}
            request::SCSI_COMMAND => self.command(pdu, exports, out),
            request::TASK_MANAGEMENT => self.task_management(&pdu, exports, out),
            request::TEXT => self.text(&pdu, portal, exports, out),
            request::DATA_OUT => self.data_out(pdu, exports, out),
            request::LOGOUT => self.logout(&pdu, out),
            request::SNACK => self.reject(&pdu.header, RejectReason::Snack, out),
            request::LOGIN => self.reject(&pdu.header, RejectReason::Protocol, out),
            _ => self.reject(&pdu.header, RejectReason::NotSupported, out),
        }
        self.finished()
    }

    /// Returns a reason if the session has sent its last response and must close.
    pub(crate) fn finished(&self) -> Option<CloseReason> {
        self.closing.filter(|_| self.pending_management.is_empty())
    }

    //= RFC 7143 7.8
    /// Handles a data digest error. A damaged Data-Out PDU fails only its command. Any other damaged PDU
    /// closes the session, because error recovery level 0 has no retransmission.
    fn on_data_digest_error(
        &mut self,
        pdu: &Pdu,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) -> Option<CloseReason> {
        self.reject(&pdu.header, RejectReason::DataDigest, out);
        if pdu.header.opcode() != request::DATA_OUT {
            return Some(CloseReason::Protocol("data digest differs"));
        }
        let sense =
            Sense::new(holdfast_scsi::SenseKey::AbortedCommand, SenseCode::PROTOCOL_SERVICE_CRC_ERROR);
        self.fail_receiving(pdu.header.task_tag(), sense, exports, out);
        None
    }

    pub(crate) fn send(&self, header: Header, data: Vec<Bytes>, out: &mut Vec<SessionOutput>) {
        out.extend(encode(header, data, self.params.digests).into_iter().map(SessionOutput::Send));
    }

    /// Extends the command window to match the free slots in the task table.
    pub(crate) fn open_window(&mut self) {
        self.sequence.open(QUEUE_DEPTH.saturating_sub(self.tasks.len() as u32));
    }

    //= RFC 7143 11.17
    pub(crate) fn reject(&mut self, rejected: &Header, reason: RejectReason, out: &mut Vec<SessionOutput>) {
        let mut header = Header::new(response::REJECT);
        header.0[2] = reason as u8;
        header.set_u32(16, NO_TAG);
        self.sequence.stamp(&mut header);
        self.send(header, vec![Bytes::copy_from_slice(&rejected.0)], out);
    }

    //= RFC 7143 11.14, 11.15
    /// Handles a Logout Request, which closes the session. A logout for connection recovery is declined, and one with an
    /// unknown reason is rejected.
    fn logout(&mut self, pdu: &Pdu, out: &mut Vec<SessionOutput>) {
        const REMOVE_FOR_RECOVERY: u8 = 2;
        const RECOVERY_NOT_SUPPORTED: u8 = 2;
        let reason = pdu.header.flags() & 0x7f;
        if reason > REMOVE_FOR_RECOVERY {
            return self.reject(&pdu.header, RejectReason::InvalidField, out);
        }

        let mut header = Header::new(response::LOGOUT);

        // Echo the task tag of the request.
        header.set(16, &pdu.header.0[16..20]);
        if reason == REMOVE_FOR_RECOVERY {
            header.0[2] = RECOVERY_NOT_SUPPORTED;
            return self.send_response(header, out);
        }

        // The end of the session ends its commands, and nothing may follow the response.
        self.tasks.drain();
        self.pending_management.clear();
        self.closing = Some(CloseReason::Logout);

        let holds_reserve6 = self
            .target
            .as_ref()
            .is_some_and(|target| target.reservations.reserve6_holder() == Some(&target.nexus));
        if !holds_reserve6 {
            return self.send_response(header, out);
        }

        // This session holds RESERVE (6). Release it before responding, because another initiator may try to reserve the
        // volume as soon as the logout is confirmed.
        self.tasks.report_aborts(out);
        self.submit_change(ReservationChange::NexusLoss, out);
        let release = self.tasks.last_request();
        let waits_for_reads = true;
        self.answer_after(header, release..=release, waits_for_reads, out);
    }

    /// Returns the current logical unit, or `None` if the volume was deleted.
    pub(crate) fn unit<'a>(
        target: &'a mut Target,
        exports: &Exports,
    ) -> Option<(LogicalUnit<'a>, &'a mut Attentions)> {
        let export = target.export(exports)?;
        let unit = LogicalUnit {
            export,
            target_name: &target.name,
            port: crate::PORTAL_GROUP,
            nexus: &target.nexus,
            reservations: &target.reservations,
        };
        Some((unit, &mut target.attentions))
    }

    /// Handles a change of the exported volumes. Returns a reason if the session must close.
    pub(crate) fn exports_changed(
        &mut self,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) -> Option<CloseReason> {
        let target = self.target.as_mut()?;
        match target.export(exports) {
            Some(export) if export.size == target.size => None,
            Some(export) => {
                target.size = export.size;
                target.attentions.raise(SenseCode::CAPACITY_CHANGED);
                None
            }
            None => {
                let gone = Response::check(Sense::illegal(SenseCode::LOGICAL_UNIT_NOT_SUPPORTED));
                for (tag, about) in self.tasks.drain() {
                    self.respond(tag, about, gone.clone(), out);
                }
                Some(CloseReason::VolumeGone)
            }
        }
    }
}
