//! Serves the disks of a backup on one NBD connection, read-only.

use super::Disks;
use bytes::Bytes;
use holdfast_nbd::{Session, SessionConfig};
use holdfast_types::{
    BlockError, BlockReply, BlockRequest, BlockResult, Export, Exports, SessionId, SessionOutput, Time,
    VolumeId,
};
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;

/// Returns the export name of a disk, counted from zero.
pub(super) fn name(disk: usize) -> String {
    format!("disk-{:02}", disk + 1)
}

/// Answers a client until it disconnects.
///
/// Each disk of the backup is a read-only NBD export, whose volume ID is the disk's position in the backup.
pub(super) fn serve(disks: &Disks<'_>, mut client: &UnixStream) -> io::Result<()> {
    let export = |(disk, size)| (name(disk), Export { volume: VolumeId(disk as _), size, unique_id: 0 });
    let exports = Exports { volumes: disks.sizes().enumerate().map(export).collect(), ..Exports::default() };

    // The client is authenticated already, so the handshake needs no timeout and the session no clock.
    let now = Time(0);
    let mut session = Session::new(now, SessionId(0), SessionConfig::default()).read_only();
    let mut out = Vec::new();
    let mut buffer = [0; 4096];
    session.start(&mut out);

    loop {
        for output in std::mem::take(&mut out) {
            match output {
                SessionOutput::Send(bytes) => client.write_all(&bytes)?,
                SessionOutput::Submit { tag, volume, request } => {
                    session.completed(
                        now,
                        tag,
                        execute(disks, volume.0 as usize, &request),
                        &exports,
                        &mut out,
                    );
                }
                SessionOutput::RefreshExports => {
                    // The disks of a backup never change.
                    let is_up_to_date = true;
                    session.lookup_finished(now, is_up_to_date, &exports, &mut out);
                }
                SessionOutput::Close(_) => return Ok(()),
                SessionOutput::Abandon { .. }
                | SessionOutput::Reservations { .. }
                | SessionOutput::LoggedIn(_) => {}
            }
        }

        // Read from the client only when the session has no more outputs.
        if out.is_empty() {
            match client.read(&mut buffer)? {
                0 => return Ok(()),
                count => session.received(now, Bytes::copy_from_slice(&buffer[..count]), &exports, &mut out),
            }
        }
    }
}

fn execute(disks: &Disks<'_>, disk: usize, request: &BlockRequest) -> BlockResult {
    match *request {
        BlockRequest::Read { offset, len } => disks.read(disk, offset, len.into()).map(BlockReply::Data),
        BlockRequest::Status { offset, len } => disks.status(disk, offset, len).map(BlockReply::Status),
        BlockRequest::Flush => Ok(BlockReply::Done),
        // The client sees EPERM.
        _ => Err(BlockError::InUse),
    }
}
