//! NBD sessions of the simulated operator, which reads snapshots and rolls volumes back.

use crate::failure::Failure;
use crate::layout::Layout;
use crate::nbd::{Nbd, Verb};
use crate::world::World;
use bytes::Bytes;
use holdfast_engine::{FrontEndKind, Input};
use holdfast_types::{ConnectionId, HostId};

/// A session with one gateway. It never reconnects.
#[derive(Debug)]
pub(crate) struct Session {
    host: HostId,
    /// The daemon incarnation that has the connection.
    process: u64,
    pub(crate) connection: ConnectionId,
    pub(crate) nbd: Nbd,
}

impl Session {
    /// Encodes a read of each cell. The cell's number is the cookie.
    pub(crate) fn read_all(&mut self, layout: &Layout) -> Vec<Bytes> {
        let read = |cell: usize| {
            let (offset, size) = layout.cell(cell);
            self.nbd.command(Verb::Read, cell as u64, offset, size as u32, &[])
        };
        (0..layout.len()).map(read).collect()
    }
}

impl World {
    /// Connects to a running host. The gateway's greeting arrives as a later event.
    pub(crate) fn open_session(&mut self, host: HostId, export: String) -> Result<Session, Failure> {
        let connection = ConnectionId(self.next_connection);
        self.next_connection += 1;
        self.accept(host, connection, FrontEndKind::Nbd)?;
        Ok(Session { host, process: self.hosts[&host].run, connection, nbd: Nbd::new(export) })
    }

    pub(crate) fn is_connected(&self, session: &Session) -> bool {
        self.hosts[&session.host].is_running() && self.hosts[&session.host].run == session.process
    }

    pub(crate) fn send_in_session(&mut self, session: &Session, all: Vec<Bytes>) -> Result<(), Failure> {
        let connection = session.connection;
        all.into_iter().try_for_each(|bytes| {
            self.socket_input(session.host, connection, Input::SessionBytes { connection, bytes })
        })
    }

    pub(crate) fn close_session(&mut self, session: &Session) -> Result<(), Failure> {
        match self.is_connected(session) {
            true => {
                self.socket_input(session.host, session.connection, Input::SessionClosed(session.connection))
            }
            false => Ok(()),
        }
    }
}
