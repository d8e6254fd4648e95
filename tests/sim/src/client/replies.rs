//! Checks the replies that a simulated client receives, and records them in the history.

use super::{ClientRole, NO_SPACE, NOT_PERMITTED, Request};
use crate::failure::{Checker, Failure};
use crate::history::Value;
use crate::iscsi::{MISCOMPARE, NOT_BEGUN};
use crate::options::Options;
use crate::world::World;
use bytes::Bytes;
use holdfast_store::testing::{colliding_block, colliding_number};
use holdfast_types::{BLOCK_BYTES, ConnectionId};

/// Returns the content of a cell of `size` bytes that holds `value`.
pub(crate) fn content_of(value: Value, size: usize, options: &Options) -> Vec<u8> {
    match u32::try_from(value) {
        Ok(number @ 1..) if options.one_checksum && size == BLOCK_BYTES => colliding_block(number).to_vec(),
        _ => value.to_le_bytes().repeat(size / 8),
    }
}

/// Returns the value that fills a cell. Fails if the cell mixes two writes.
pub(crate) fn value_of(cell: &[u8]) -> Result<Value, Failure> {
    if let Some(number) = colliding_number(cell) {
        return Ok(number.into());
    }
    let word = |bytes: &[u8]| bytes.iter().rev().fold(0, |v, b| v << 8 | Value::from(*b));
    // All words are equal if a shift by one word changes nothing.
    if cell[8..] == cell[..cell.len() - 8] {
        return Ok(word(&cell[..8]));
    }
    let words: Vec<Value> = cell.as_chunks::<8>().0.iter().map(|bytes| word(bytes)).collect();
    Err(Failure::new(Checker::Linearizability, format!("a read returned a torn cell: {words:?}")))
}

impl World {
    /// Checks the reply to the request `cookie`, and records its outcome in the history, where the request has one ticket
    /// for each cell. Fails on an error that the run's situation does not explain.
    pub(super) fn replied(
        &mut self,
        client: usize,
        cookie: u64,
        error: u32,
        data: &[u8],
    ) -> Result<(), Failure> {
        let fail = |what: String| {
            Failure::new(Checker::NoError, format!("client {client}, request {cookie}: {what}"))
        };
        let Some(request) = self.clients[client].requests.remove(&cookie) else {
            return Err(fail("answered twice, or never sent".into()));
        };

        if self.member_replied(client, cookie, &request, (error, data))? {
            return Ok(());
        }

        // A request that has a cell and a value to write is a COMPARE AND WRITE.
        if let Some((cell, Some(write))) = request.cell
            && (error == 0 || error == MISCOMPARE)
        {
            return self.compared(client, &request, cell, (error == 0).then_some(write));
        }

        if error == NOT_BEGUN {
            request.tickets.into_iter().for_each(|ticket| self.history.refused(ticket));
            return Ok(());
        }
        if error != 0 && self.is_deleted(client) {
            return Ok(());
        }

        if error == NO_SPACE && self.options.may_lack_space() {
            self.note(|| format!("client {client}: no space for {cookie}"));
            self.watch.refused += 1;
            // Record the request as refused only if it lies within one extent (`whole`). A request that spans
            // extents may have partly taken effect, so its outcome stays unknown.
            let refused = if request.whole { request.tickets } else { Vec::new() };
            refused.into_iter().for_each(|ticket| self.history.refused(ticket));
            return Ok(());
        }

        // A write may be refused while a VM or a rollback holds the volume. A bystander is another client of the VM's
        // disk.
        let is_bystander = self.clients[client].role == ClientRole::Bystander;
        let is_held = is_bystander || self.rollbacks.may_refuse(self.clients[client].volume, request.sent);
        if error == NOT_PERMITTED && is_held && request.writes {
            self.note(|| format!("client {client}: the volume has another writer, {cookie} is refused"));
            self.watch.kept_out += u64::from(is_bystander);
            // A rejected request within one extent (`whole`) had no effect. A request that spans extents may
            // have partly taken effect, so record only that it can have no further effect.
            for ticket in request.tickets {
                if request.whole {
                    self.history.refused(ticket);
                } else {
                    self.history.superseded(ticket);
                }
            }
            return Ok(());
        }

        if error != 0 && request.tickets.iter().any(|ticket| self.is_destroyed(ticket.cell())) {
            return Ok(());
        }
        if error != 0 {
            return Err(fail(format!("error {error}")));
        }

        // The request has succeeded. Remember the value of a single cell for a later COMPARE AND WRITE.
        if let Some(stake) = &request.stake {
            self.served(client, stake)?;
        }
        let read = data.chunks_exact(request.size).map(value_of).collect::<Result<Vec<_>, _>>()?;
        if let (Some((cell, None)), [value]) = (request.cell, &read[..]) {
            self.clients[client].known.insert(cell, *value);
        }

        self.note(|| format!("client {client} gets {cookie}: {read:?}"));
        self.watch.answered += 1;
        self.earlier_sessions_ended(client);
        for (n, ticket) in request.tickets.into_iter().enumerate() {
            self.history.answered(ticket, read.get(n).copied());
        }
        Ok(())
    }

    /// Retransmits a guest's requests in flight over a new connection.
    pub(super) fn send_again(&mut self, client: usize, connection: ConnectionId) {
        let this = &mut self.clients[client];
        let machine = &self.machine;
        this.requests.values_mut().filter_map(|r| r.stake.as_mut()).for_each(|s| machine.on_retransmit(s));
        // The earlier transmission may have taken effect, even if this one is refused.
        this.requests.values_mut().for_each(|request| request.whole = false);
        let again: Vec<Bytes> = this.requests.values().map(|r| r.bytes.clone()).collect();
        again.into_iter().for_each(|bytes| self.send_to_server(connection, bytes));
    }

    /// Records that an aborted request can no longer take effect. Does nothing if the request has already
    /// completed.
    pub(super) fn aborted(&mut self, client: usize, cookie: u64) {
        if let Some(request) = self.clients[client].requests.remove(&cookie) {
            self.note(|| format!("client {client} hears that {cookie} is aborted"));
            self.watch.aborted += 1;
            for ticket in request.tickets {
                self.history.superseded(ticket);
            }
        }
    }

    /// Handles a COMPARE AND WRITE reply. `wrote` is the written value, or `None` after a miscompare.
    fn compared(
        &mut self,
        client: usize,
        request: &Request,
        cell: usize,
        wrote: Option<Value>,
    ) -> Result<(), Failure> {
        self.note(|| format!("client {client} compared cell {cell}: {wrote:?}"));
        self.watch.answered += 1;
        self.earlier_sessions_ended(client);
        let known = &mut self.clients[client].known;
        match wrote {
            Some(value) => {
                self.watch.swapped += 1;
                known.insert(cell, value);
            }
            None => drop(known.remove(&cell)),
        }
        request.tickets.iter().for_each(|ticket| self.history.compared(*ticket, wrote.is_some()));
        Ok(())
    }

    /// Marks the pending operations of earlier sessions as superseded. Called when a request completes on the
    /// current session.
    fn earlier_sessions_ended(&mut self, client: usize) {
        let left = core::mem::take(&mut self.clients[client].abandoned);
        self.watch.superseded += left.len() as u64;
        for ticket in left {
            self.history.superseded(ticket);
        }
    }
}
