//! Tests the transfer of one socket over several real streams.

use crate::relayed::{Host, cluster};
use holdfast_net::stripes::{Carriers, Limit, THREADS, Transfer};
use holdfast_net::{HostStream, Purpose, dial, dial_relayed};
use holdfast_types::HostId;
use std::num::NonZeroU64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// Returns both ends of the streams between two hosts. The second stream is relayed.
async fn streams(hosts: &[Host]) -> (Vec<HostStream>, Vec<HostStream>) {
    let from = &hosts[0].identity;
    let address = hosts[1].listener.address();
    let mut pairs = Vec::new();
    for number in 0..THREADS {
        let dialled = match number {
            1 => dial_relayed(from, HostId(2), address, Purpose::Memory).await,
            _ => dial(from, HostId(2), address, Purpose::Memory).await,
        };
        pairs.push((dialled.expect("[timeout] it connects").stream, hosts[1].listener.accept().await.stream));
    }
    pairs.into_iter().unzip()
}

fn carry(carriers: &Carriers, streams: Vec<HostStream>, limit: Limit) -> (UnixStream, Transfer) {
    let (own, carried) = UnixStream::pair().unwrap();
    (own, carriers.carry(carried.into_std().unwrap(), streams, limit).unwrap())
}

async fn rest(socket: &mut UnixStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    socket.read_to_end(&mut bytes).await.unwrap();
    bytes
}

#[tokio::test]
async fn bytes_arrive_in_order_in_both_directions() {
    let hosts = cluster(3).await;
    let carriers = Carriers::default();
    let (near, far) = streams(&hosts).await;
    let (mut a, first) = carry(&carriers, near, NonZeroU64::new(32_000_000));
    let (mut b, second) = carry(&carriers, far, None);
    let bytes = Vec::from_iter((0..500_000_u32).flat_map(u32::to_le_bytes));
    let pass = async |from: &mut UnixStream, to: &mut UnixStream| {
        let send = async { from.write_all(&bytes).await.and(from.shutdown().await).unwrap() };
        assert!(tokio::join!(send, rest(to)).1 == bytes);
    };
    pass(&mut a, &mut b).await;
    pass(&mut b, &mut a).await;
    first.finish().await.unwrap();
    second.finish().await.unwrap();
}

#[tokio::test]
async fn a_broken_or_invalid_stream_ends_the_socket_and_no_later_chunk_passes() {
    let hosts = cluster(3).await;
    let carriers = Carriers::default();
    for is_closed in [true, false] {
        let (mut near, far) = streams(&hosts).await;
        let (mut socket, transfer) = carry(&carriers, far, None);
        for number in [3, 1, 0] {
            near[number].write_all(&[0, 0, 0, 1, number as u8]).await.unwrap();
        }
        assert_eq!(socket.read_u16().await.unwrap().to_be_bytes(), [0, 1]);
        match is_closed {
            true => drop(near.remove(2)),
            false => near[2].write_u32(u32::MAX).await.unwrap(),
        }
        assert!(rest(&mut socket).await.is_empty());
        assert!(transfer.finish().await.is_err());
    }
}

#[tokio::test]
async fn a_dropped_transfer_closes_the_sockets_of_both_hosts() {
    let hosts = cluster(3).await;
    let carriers = Carriers::default();
    let (near, far) = streams(&hosts).await;
    let (mut a, first) = carry(&carriers, near, None);
    let (mut b, _second) = carry(&carriers, far, None);
    a.write_u8(7).await.unwrap();
    assert_eq!(b.read_u8().await.unwrap(), 7);
    drop(first);
    assert!(rest(&mut a).await.is_empty() && rest(&mut b).await.is_empty());
}
