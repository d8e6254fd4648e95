//! A host's part in `holdfast cluster test`: the counters of its disks, the speed of its links, and test data.

use anyhow::Context;
use holdfast_api::ApiError;
use holdfast_host::Shared;
use holdfast_host::rpc::host_requests;
use holdfast_host::tasks::worker;
use holdfast_net::{HostStream, Purpose, connect};
use holdfast_types::{ExtentIndex, HostId, ProcessIncarnation, VolumeId};
use holdfast_worker::{Priority, VolumeJob};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

/// Time for which a link is loaded. Guests share it with one more TCP connection, as in a migration.
const LINK_TIME: Duration = Duration::from_secs(2);
pub const LINK_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_BYTES: usize = 64 << 10;

host_requests! {
    /// Requests the counters of the host's disks, and of its clients' reads from one volume.
    GetCounters { volume: Option<VolumeId> } -> Option<Counters>;
    MeasureLink { to: HostId } -> Result<Link, String>;
}

/// A host's counters since its daemon started.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Counters {
    /// The number of durable writes of each disk's journal, and their total time in microseconds, by disk ID.
    pub flushes: BTreeMap<String, (u64, u64)>,
    /// The bytes that this host's clients have read from the volume.
    pub read_bytes: u64,
}

/// The measurement of one direction of a link.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Link {
    pub bits_per_second: u64,
    pub packets: holdfast_types::Packets,
    pub mtu: u32,
}

pub async fn counters(shared: &Shared, volume: Option<VolumeId>) -> Option<Counters> {
    let status = shared.data.status().await?;
    let flushes = status
        .disks
        .iter()
        .map(|(disk, _, usage)| (disk.to_string(), (usage.journal.batches, usage.journal.flush.as_micros())));
    let read =
        status.traffic.iter().filter(|(id, _)| Some(*id) == volume).map(|(_, traffic)| traffic.reads.bytes);
    Some(Counters { flushes: flushes.collect(), read_bytes: read.sum() })
}

/// Sends chunks of zeros straight to a host, and then one that begins with a 1, which that host answers.
pub async fn link(shared: &Shared, to: HostId) -> anyhow::Result<Link> {
    let address = shared.map().hosts.get(&to).context("the host was removed")?.address.parse()?;
    let mut stream =
        connect(&shared.identity, to, address, Purpose::Throughput, ProcessIncarnation(0)).await?;

    let began = Instant::now();
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut bits = 0;
    let send = async {
        while chunk[0] == 0 {
            chunk[0] = u8::from(began.elapsed() >= LINK_TIME);
            stream.write_all(&chunk).await?;
            bits += 8 * CHUNK_BYTES as u64;
        }
        stream.flush().await?;
        stream.read_u8().await
    };
    timeout(LINK_TIMEOUT, send).await.context("the data did not arrive in time")??;

    let delivery = stream.delivery().context("the kernel has no figures for the connection")?;
    Ok(Link {
        bits_per_second: (bits as f64 / began.elapsed().as_secs_f64()) as u64,
        packets: delivery.packets,
        mtu: delivery.mtu,
    })
}

/// Receives the chunks that [`link`] sends, and answers the last one.
pub async fn receive(mut stream: HostStream) -> std::io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    while chunk[0] == 0 {
        timeout(LINK_TIMEOUT, stream.read_exact(&mut chunk)).await??;
    }
    stream.write_u8(1).await?;
    stream.flush().await
}

/// Overwrites the start of temporary volumes, one durable block after the other.
pub async fn write_test_data(shared: &Shared, volumes: &[VolumeId]) -> Result<(), ApiError> {
    let map = shared.newest_map().await;
    let export = |volume: &VolumeId| {
        worker::task_export(&map, *volume).or_else(|_| worker::volume_export(&map, *volume))
    };
    worker::run(
        shared,
        &VolumeJob::WriteTestData(volumes.iter().map(export).collect::<Result<_, _>>()?),
        Priority::Normal,
        None,
    )
    .await
}

/// Returns true unless the place of the test data reads as zeros.
pub async fn has_test_data(shared: &Shared, volume: VolumeId) -> Result<bool, ApiError> {
    let export = worker::volume_export(&*shared.newest_map().await, volume)?;
    let job = VolumeJob::FindZeros { export, segment: 0, extents: vec![ExtentIndex(0)] };
    Ok(worker::run::<Vec<ExtentIndex>>(shared, &job, Priority::Normal, None).await?.is_empty())
}
