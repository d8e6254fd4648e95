//! Text requests in the full feature phase: `SendTargets`, and `MaxRecvDataSegmentLength`, the only key that
//! may change during a session.
//!
//! Source: RFC 7143 11.10, 11.11, appendix C.

use crate::{
    IQN_PREFIX, PORTAL_GROUP,
    full_feature::{FullFeature, RejectReason},
    params::{KeyResponse, SessionKind, pairs, push_pair},
    pdu::{FINAL, Header, NO_TAG, Pdu, response},
};
use alloc::{format, string::String, vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{ConnectedClient, Exports, SessionOutput};

/// Maximum total text length of a request that spans several PDUs.
const MAX_TEXT_BYTES: usize = 64 << 10;
const CONTINUE: u8 = 0x40;
/// The transfer tag of an unfinished text exchange.
const EXCHANGE_TAG: u32 = 2;

impl FullFeature {
    /// Handles a Text Request. Both the request and its response may span several PDUs: `text_in` collects the request,
    /// and `text_out` holds the unsent rest of the response.
    pub(crate) fn text(&mut self, pdu: &Pdu, portal: &str, exports: &Exports, out: &mut Vec<SessionOutput>) {
        let request_continues = pdu.header.flags() & CONTINUE != 0;
        let has_contradictory_flags = request_continues && pdu.header.is_final();
        let is_too_long = self.text_in.len() + pdu.header.data_bytes() > MAX_TEXT_BYTES;
        if has_contradictory_flags || is_too_long {
            self.text_in = Vec::new();
            return self.reject(&pdu.header, RejectReason::InvalidField, out);
        }

        if pdu.header.transfer_tag() == NO_TAG {
            // A new exchange discards any unfinished one.
            self.text_in = Vec::new();
            self.text_out = Bytes::new();
        }

        // An empty request asks for the next part of the response.
        let continues_response = pdu.header.data_bytes() == 0 && !self.text_out.is_empty();
        if continues_response {
            return self.send_text(pdu, request_continues, out);
        }

        // Collect the request. Until it is complete, a response only asks for its next part.
        self.text_in.extend(pdu.text());
        if request_continues {
            return self.send_text(pdu, request_continues, out);
        }

        // Refuse a repeated `SendTargets`. Each one lists all volumes, so the response could take gigabytes.
        let asks_once =
            |pairs: &Vec<(String, String)>| pairs.iter().filter(|(key, _)| key == "SendTargets").count() <= 1;
        let Some(pairs) = pairs(&core::mem::take(&mut self.text_in)).filter(asks_once) else {
            return self.reject(&pdu.header, RejectReason::InvalidField, out);
        };

        let mut answer = Vec::new();
        for (key, value) in pairs {
            self.answer(&key, &value, portal, exports, &mut answer);
        }
        self.text_out = Bytes::from(answer);
        self.send_text(pdu, request_continues, out);
    }

    fn answer(&mut self, key: &str, value: &str, portal: &str, exports: &Exports, answer: &mut Vec<u8>) {
        match key {
            "SendTargets" => self.send_targets(value, portal, exports, answer),
            //= RFC 7143 13.12
            "MaxRecvDataSegmentLength" => {
                if self.params.negotiate(key, value, self.kind) == KeyResponse::Invalid {
                    push_pair(answer, key, "Reject");
                }
            }
            _ => push_pair(answer, key, "NotUnderstood"),
        }
    }

    //= RFC 7143 C
    fn send_targets(&self, which: &str, portal: &str, exports: &Exports, answer: &mut Vec<u8>) {
        let own = self.target.as_ref().map(|target| target.name.as_str());
        let all = which == "All" && self.kind == SessionKind::Discovery;
        let connected = ConnectedClient { origin: &self.origin, chap_user: self.chap_user.as_deref() };
        for volume in exports.open_to(connected).volumes.keys() {
            let name = format!("{IQN_PREFIX}{volume}");
            let wanted =
                all || which.eq_ignore_ascii_case(&name) || (which.is_empty() && own == Some(name.as_str()));
            if wanted {
                push_pair(answer, "TargetName", &name);
                push_pair(answer, "TargetAddress", &format!("{portal},{PORTAL_GROUP}"));
            }
        }
        if which == "All" && !all {
            push_pair(answer, "SendTargets", "Reject");
        }
    }

    /// Sends as much text as fits in one PDU. The rest waits for the initiator's next request.
    fn send_text(&mut self, pdu: &Pdu, request_goes_on: bool, out: &mut Vec<SessionOutput>) {
        let len = self.text_out.len().min(self.params.max_send_bytes as usize);
        let data = self.text_out.split_to(len);
        let rest = !self.text_out.is_empty();
        let mut header = Header::new(response::TEXT);
        header.0[1] = match (rest, request_goes_on) {
            (true, _) => CONTINUE,
            (false, true) => 0,
            (false, false) => FINAL,
        };
        header.set(8, &pdu.header.lun());
        header.set(16, &pdu.header.0[16..20]);
        header.set_u32(20, if rest || request_goes_on { EXCHANGE_TAG } else { NO_TAG });
        self.sequence.stamp(&mut header);
        self.send(header, vec![data], out);
    }
}
