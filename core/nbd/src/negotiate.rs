//! Handles the options that a client sends before it opens a volume ("Newstyle negotiation", "Option types").

use crate::{
    input::Fields,
    reply::option_reply,
    wire::{self, answer, info, option},
};
use alloc::{string::String, vec::Vec};
use bytes::{BufMut, Bytes};
use holdfast_types::{
    CloseReason, Export, ExportQuery, Exports, NOT_JOINED, ProcessId, SessionOutput, VolumeId,
};

/// Maximum number of `NBD_OPT_LIST` requests per connection. The limit bounds the output, because each
/// request takes only a few bytes but causes one reply per volume.
pub(crate) const MAX_LISTS: usize = 16;
/// The same text serves both causes, so that a client cannot probe for the names of other volumes.
pub(crate) const UNKNOWN_EXPORT: &str =
    "no such volume, or it is not open to this client; see `holdfast volume show`";

/// The options negotiated so far.
#[derive(Debug, Default)]
pub(crate) struct Negotiation {
    /// See [`crate::SessionConfig::for_vms`].
    for_vms: bool,
    /// See [`crate::Session::read_only`].
    is_read_only: bool,
    no_zeroes: bool,
    structured: bool,
    lists: usize,
    /// The export for which `base:allocation` was chosen.
    allocation_of: Option<String>,
}

/// The result of negotiation, used in the transmission phase.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Agreement {
    name: String,
    pub(crate) volume: VolumeId,
    pub(crate) process: Option<ProcessId>,
    pub(crate) structured: bool,
    pub(crate) allocation: bool,
}

impl Agreement {
    /// Returns the export, or `None` if it was deleted. Tries the name first, because a search by ID visits all volumes.
    pub(crate) fn export(&self, exports: &Exports) -> Option<Export> {
        exports
            .named(&self.name)
            .filter(|export| export.volume == self.volume)
            .or_else(|| exports.by_id(self.volume))
    }
}

/// The session's next step after an option.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// More options follow.
    Stay,
    /// The transmission phase begins.
    Transmit(Agreement),
    /// The connection ends.
    Close(CloseReason),
}

/// The export that a client's export name resolves to.
struct ResolvedExport<'a> {
    name: &'a str,
    export: Export,
    process: Option<ProcessId>,
}

/// Resolves an export name. An empty name selects the only volume, if there is exactly one.
///
/// A VM's process identifies itself with `VOLUME@VM.PROCESS`. This form matches only if `for_vms` is true. It cannot be
/// confused with `VOLUME@SNAPSHOT`, because names have no dot.
///
/// `NAME=ID` matches only the volume or snapshot with that ID, and never a later one with the same name.
/// A VM's process omits `NAME`, so that it finds its disks again after they were renamed.
fn find<'a>(exports: &'a Exports, name: &'a [u8], for_vms: bool) -> Option<ResolvedExport<'a>> {
    if name.is_empty() && exports.volumes.len() == 1 {
        let (name, export) = exports.volumes.first_key_value()?;
        return Some(ResolvedExport { name, export: *export, process: None });
    }
    let name = core::str::from_utf8(name).ok()?;
    let client = name.split_once('@').and_then(|(volume, client)| Some((volume, client.rsplit_once('.')?.1)));
    let (name, process) = match client {
        Some(_) if !for_vms => return None,
        Some((volume, process)) => (volume, Some(ProcessId(process.parse().ok()?))),
        None => (name, None),
    };
    let (name, id) = match name.split_once('=') {
        Some((name, id)) => (name, Some(VolumeId(id.parse().ok()?))),
        None => (name, None),
    };
    if name.is_empty() && process.is_some() {
        let (name, export) = exports.volumes.iter().find(|(_, export)| Some(export.volume) == id)?;
        return Some(ResolvedExport { name, export: *export, process });
    }
    let export = exports.named(name)?;
    id.is_none_or(|id| id == export.volume).then_some(ResolvedExport { name, export, process })
}

/// Checks whether an option must wait for an up-to-date cluster map. Returns the reason if so: the option
/// names an unknown volume, or lists the volumes.
pub(crate) fn needed_lookup(
    number: u32,
    data: &Bytes,
    exports: &Exports,
    for_vms: bool,
) -> Option<ExportQuery> {
    let name = match number {
        _ if exports.not_joined => return None,
        option::LIST => return Some(ExportQuery::List),
        option::EXPORT_NAME => data.clone(),
        option::INFO | option::GO | option::LIST_META_CONTEXT | option::SET_META_CONTEXT => {
            Fields(data.clone()).string()?
        }
        _ => return None,
    };
    find(exports, &name, for_vms).is_none().then_some(ExportQuery::Volume)
}

impl Negotiation {
    pub(crate) fn new(client_flags: u32, for_vms: bool, is_read_only: bool) -> Option<Negotiation> {
        let known = u32::from(wire::FLAG_FIXED_NEWSTYLE | wire::FLAG_NO_ZEROES);
        let no_zeroes = client_flags & u32::from(wire::FLAG_NO_ZEROES) != 0;
        (client_flags & !known == 0).then_some(Negotiation {
            for_vms,
            is_read_only,
            no_zeroes,
            ..Self::default()
        })
    }

    /// Handles an option and its data.
    pub(crate) fn option(
        &mut self,
        number: u32,
        data: Bytes,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) -> Step {
        let mut answer = |kind| out.push(option_reply(number, kind, &[]));
        match number {
            option::EXPORT_NAME if exports.not_joined => return Step::Close(CloseReason::NotReady),
            option::LIST
            | option::INFO
            | option::GO
            | option::LIST_META_CONTEXT
            | option::SET_META_CONTEXT
                if exports.not_joined =>
            {
                // Reply with `ERR_POLICY` rather than `ERR_UNKNOWN`. This host has not joined a cluster, so
                // it cannot know whether the export exists.
                out.push(option_reply(number, answer::ERR_POLICY, NOT_JOINED.as_bytes()));
            }
            option::EXPORT_NAME => return self.export_name(&data, exports, out),
            option::ABORT => {
                answer(answer::ACK);
                return Step::Close(CloseReason::Logout);
            }
            option::LIST if self.lists == MAX_LISTS => {
                return Step::Close(CloseReason::Protocol("too many requests for the export list"));
            }
            option::LIST if data.is_empty() => {
                self.lists += 1;
                list(exports, out);
            }
            option::STRUCTURED_REPLY if data.is_empty() => {
                self.structured = true;
                answer(answer::ACK);
            }
            option::LIST | option::STRUCTURED_REPLY => answer(answer::ERR_INVALID),
            option::INFO | option::GO => return self.info(number, Fields(data), exports, out),
            option::LIST_META_CONTEXT | option::SET_META_CONTEXT => {
                let kind = self.meta_context(number, Fields(data), exports, out);
                out.push(option_reply(number, kind, &[]));
            }
            _ => answer(answer::ERR_UNSUP),
        }
        Step::Stay
    }

    fn agreement(&self, found: &ResolvedExport<'_>) -> Agreement {
        let allocation = self.structured && self.allocation_of.as_deref() == Some(found.name);
        let volume = found.export.volume;
        let process = found.process;
        Agreement { name: found.name.into(), volume, process, structured: self.structured, allocation }
    }

    /// Handles the legacy `NBD_OPT_EXPORT_NAME`. It has no error reply, so a failure closes the connection.
    fn export_name(&mut self, name: &[u8], exports: &Exports, out: &mut Vec<SessionOutput>) -> Step {
        let Some(found) = find(exports, name, self.for_vms) else {
            return Step::Close(CloseReason::NoSuchTarget);
        };
        let mut reply = Vec::with_capacity(134);
        reply.put_u64(found.export.size);
        reply.put_u16(wire::transmission::flags(
            self.structured,
            self.is_read_only || found.export.is_read_only(),
        ));
        if !self.no_zeroes {
            reply.put_bytes(0, 124);
        }
        out.push(SessionOutput::Send(reply.into()));
        Step::Transmit(self.agreement(&found))
    }

    /// Answers `NBD_OPT_INFO` or `NBD_OPT_GO`, as `number` says, with the properties of the requested export. `NBD_OPT_GO`
    /// also ends the negotiation.
    fn info(
        &mut self,
        number: u32,
        mut fields: Fields,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) -> Step {
        let Some((name, wanted)) = info_request(&mut fields) else {
            out.push(option_reply(number, answer::ERR_INVALID, &[]));
            return Step::Stay;
        };
        let Some(found) = find(exports, &name, self.for_vms) else {
            out.push(option_reply(number, answer::ERR_UNKNOWN, UNKNOWN_EXPORT.as_bytes()));
            return Step::Stay;
        };

        let mut send_info = |kind: u16, content: &dyn Fn(&mut Vec<u8>)| {
            let mut data = Vec::with_capacity(16);
            data.put_u16(kind);
            content(&mut data);
            out.push(option_reply(number, answer::INFO, &data));
        };

        let structured = self.structured;
        send_info(info::EXPORT, &|data| {
            data.put_u64(found.export.size);
            data.put_u16(wire::transmission::flags(
                structured,
                self.is_read_only || found.export.is_read_only(),
            ));
        });

        // Send the block size limits even if the client did not ask for them, because requests that violate
        // them are refused.
        send_info(info::BLOCK_SIZE, &|data| {
            data.put_u32(wire::MIN_BLOCK_BYTES);
            data.put_u32(wire::PREFERRED_BLOCK_BYTES);
            data.put_u32(wire::MAX_PAYLOAD_BYTES);
        });

        if wanted.contains(&info::NAME) {
            send_info(info::NAME, &|data| data.put_slice(found.name.as_bytes()));
        }
        if wanted.contains(&info::DESCRIPTION) {
            send_info(info::DESCRIPTION, &|data| data.put_slice(b"Holdfast volume"));
        }

        out.push(option_reply(number, answer::ACK, &[]));
        if number == option::GO { Step::Transmit(self.agreement(&found)) } else { Step::Stay }
    }

    /// Lists or selects metadata contexts. Returns the type of the final reply.
    ///
    /// A context is a kind of block status that the client may query. This server has only `base:allocation`.
    fn meta_context(
        &mut self,
        number: u32,
        mut fields: Fields,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) -> u32 {
        let is_selection = number == option::SET_META_CONTEXT;
        if is_selection {
            // `NBD_OPT_SET_META_CONTEXT` clears any earlier selection, even if the option then fails.
            self.allocation_of = None;
            if !self.structured {
                return answer::ERR_INVALID;
            }
        }

        let Some((name, queries)) = meta_request(&mut fields) else { return answer::ERR_INVALID };
        let Some(ResolvedExport { name, .. }) = find(exports, &name, self.for_vms) else {
            return answer::ERR_UNKNOWN;
        };

        let context_name = wire::ALLOCATION_CONTEXT.as_bytes();
        let found = match is_selection {
            true => queries.iter().any(|query| query == context_name),
            // A list request may also query all contexts or a whole namespace.
            false => {
                queries.is_empty() || queries.iter().any(|query| query == context_name || query == "base:")
            }
        };

        if found {
            let id = if is_selection { wire::ALLOCATION_ID } else { 0 };
            let mut data = Vec::with_capacity(4 + context_name.len());
            data.put_u32(id);
            data.put_slice(context_name);
            out.push(option_reply(number, answer::META_CONTEXT, &data));
        }

        if is_selection && found {
            self.allocation_of = Some(name.into());
        }
        answer::ACK
    }
}

fn list(exports: &Exports, out: &mut Vec<SessionOutput>) {
    for name in exports.volumes.keys() {
        let mut data = Vec::with_capacity(4 + name.len());
        data.put_u32(name.len() as u32);
        data.put_slice(name.as_bytes());
        out.push(option_reply(option::LIST, answer::SERVER, &data));
    }
    out.push(option_reply(option::LIST, answer::ACK, &[]));
}

/// Parses the export name and information types of `NBD_OPT_INFO` and `NBD_OPT_GO`.
fn info_request(fields: &mut Fields) -> Option<(Bytes, Vec<u16>)> {
    let name = fields.string().filter(|name| name.len() <= wire::MAX_NAME_BYTES)?;
    let count = fields.u16()?;
    let wanted = (0..count).map(|_| fields.u16()).collect::<Option<Vec<u16>>>()?;
    fields.is_empty().then_some((name, wanted))
}

/// Parses the export name and queries of `NBD_OPT_LIST_META_CONTEXT` and `NBD_OPT_SET_META_CONTEXT`.
fn meta_request(fields: &mut Fields) -> Option<(Bytes, Vec<Bytes>)> {
    let name = fields.string().filter(|name| name.len() <= wire::MAX_NAME_BYTES)?;
    let count = fields.u32()?;
    let mut queries = Vec::new();
    // Each query consumes input, so the data length bounds the loop even if `count` is wrong.
    for _ in 0..count {
        queries.push(fields.string()?);
    }
    fields.is_empty().then_some((name, queries))
}
