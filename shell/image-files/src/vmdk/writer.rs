//! Writes the chunks of a disk to its new volume.

use super::within;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_consensus::blocking;
use holdfast_host::system::host_paths::descriptor_path;
use holdfast_nbd_client::{Nbd, TRUSTED_SOCKET};
use parking_lot::Mutex;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Number of connections, each of which takes a thread while it writes.
const CONNECTIONS: usize = 16;
/// The shortest run of zeros that is not written as data. Shorter ones would cost more requests than they save.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// The connections to a new volume.
pub struct Writer {
    vms_dir: PathBuf,
    export: String,
    turns: Semaphore,
    /// The number of chunks with data that may still be written, or `None` if the space for all is claimed.
    pub allowance: Option<Semaphore>,
    idle: Mutex<Vec<Nbd>>,
}

impl Writer {
    pub fn new(vms_dir: PathBuf, export: String, is_claimed: bool) -> Arc<Self> {
        let allowance = (!is_claimed).then(|| Semaphore::new(0));
        Arc::new(Self {
            vms_dir,
            export,
            allowance,
            turns: Semaphore::new(CONNECTIONS),
            idle: Mutex::default(),
        })
    }

    /// Writes the `parts` of a chunk whose `data` begins at the byte `start`. They are durable afterwards. Zeros are
    /// skipped unless the chunk `is_over_data`.
    pub(super) async fn write(
        self: &Arc<Self>,
        start: u64,
        data: Vec<u8>,
        parts: Vec<Range<u64>>,
        is_over_data: bool,
    ) -> Result<(), ApiError> {
        let has_data = |part: &Range<u64>| {
            data[within(part, start)].chunks(ZEROS.len()).any(|it| !ZEROS.starts_with(it))
        };
        if let Some(allowance) = self.allowance.as_ref().filter(|_| parts.iter().any(has_data))
            && let Ok(permit) = allowance.acquire().await
        {
            permit.forget();
        }

        let _turn = self.turns.acquire().await;
        let writer = self.clone();
        let write = move || {
            let idle = writer.idle.lock().pop();
            let mut connection = idle.map_or_else(|| writer.connect(), Ok)?;
            for part in joined(parts) {
                write_part(&mut connection, part.start, &data[within(&part, start)], is_over_data)?;
            }
            writer.idle.lock().push(connection);
            io::Result::Ok(())
        };
        let written = blocking(write).await;
        written
            .map_err(|error| ApiError::new(ErrorKind::Refused, format!("cannot write the volume: {error}")))
    }

    fn connect(&self) -> io::Result<Nbd> {
        // The descriptor keeps the socket's path short.
        let folder = std::fs::File::open(&self.vms_dir)?;
        Nbd::connect_to(&format!("{}/{TRUSTED_SOCKET}", descriptor_path(&folder)), &self.export)
    }
}

/// Returns the ranges in ascending order, with those that touch each other as one.
fn joined(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, last| {
        let touches = next.start == last.end;
        if touches {
            last.end = next.end;
        }
        touches
    });
    ranges
}

fn write_part(connection: &mut Nbd, start: u64, data: &[u8], is_over_data: bool) -> io::Result<()> {
    let are_zeros = Vec::from_iter(data.chunks(ZEROS.len()).map(|part| ZEROS.starts_with(part)));
    let mut at = 0;
    for run in are_zeros.chunk_by(|a, b| a == b) {
        let end = (at + run.len() * ZEROS.len()).min(data.len());
        if !run[0] {
            connection.write(start + at as u64, &data[at..end])?;
        } else if is_over_data {
            connection.write_zeros(start + at as u64, (end - at) as u32)?;
        }
        at = end;
    }
    Ok(())
}
