//! Tests sealed frames with a known secret, over TCP connections whose bytes the test controls.

use super::*;
use holdfast_types::{HostId, KeyHash};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

async fn channel() -> (Channel, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let far = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    far.set_nodelay(true).unwrap();
    let wire = Wire::Tcp(listener.accept().await.unwrap().0);
    let admission = Arc::new(Admission::new(HostId(1), KeyHash::default()));
    (Channel { wire, admission, keys: Keys::new(b"secret") }, far)
}

async fn seal(frames: &[Frame]) -> Vec<Vec<u8>> {
    let mut writer = SealedWriter { channel: channel().await.0, sealed: Vec::new(), sent: 0 };
    let seal = |frame: &Frame| {
        writer.seal(&frame.header, std::slice::from_ref(&frame.payload)).unwrap();
        std::mem::take(&mut writer.sealed)
    };
    frames.iter().map(seal).collect()
}

/// Returns the frames in a stream that arrives in chunks, and the error that has ended it.
async fn open(bytes: Vec<u8>, chunk_bytes: usize) -> (Vec<Frame>, Option<FrameError>) {
    let (channel, mut far) = channel().await;
    tokio::spawn(async move {
        for chunk in bytes.chunks(chunk_bytes) {
            let _ = far.write_all(chunk).await;
            tokio::task::yield_now().await;
        }
    });
    let mut reader = SealedReader { channel, received: Vec::with_capacity(RECEIVE_BYTES), taken: 0 };
    let mut frames = Vec::new();
    loop {
        match reader.read().await {
            Ok(Some(frame)) => frames.push(frame),
            end => return (frames, end.err()),
        }
    }
}

fn frame(len: usize) -> Frame {
    Frame { header: len.to_string().into(), payload: (0..len).map(|index| (index % 251) as u8).collect() }
}

/// The expected bytes were computed from docs/formats.md with OpenSSL.
#[tokio::test]
async fn frames_have_the_documented_format_before_and_after_a_change_of_the_key() {
    let sealed = seal(&vec![Frame { header: "h".into(), payload: "pp".into() }; 4098]).await;
    let hex = |number: usize| sealed[number].iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    assert_eq!(hex(1), "0100000002000000fefffffffdffffff45d518e8e711a529d75f5d28b02bd91294b137");
    assert_eq!(hex(4097), "0100000002000000fefffffffdffffffcd912956409418cada599a1d06dac126ae965a");
}

#[tokio::test]
async fn frames_of_all_sizes_arrive_however_the_stream_is_cut() {
    let frames = [0, 4096, 16_362, 16_363, 1, 131_072, 70_000, 0, 20_000, 20_000].map(frame);
    for chunk_bytes in [13, 1448, 65_536, usize::MAX] {
        let (opened, error) = open(seal(&frames).await.concat(), chunk_bytes).await;
        assert!(opened == frames && error.is_none(), "chunks of {chunk_bytes}: {error:?}");
        assert!(opened[5].payload.as_ptr().addr().is_multiple_of(BLOCK_BYTES));
    }
}

#[tokio::test]
async fn a_changed_repeated_missing_or_incomplete_frame_ends_the_connection() {
    for len in [3, LARGE_FRAME_BYTES] {
        let sealed = seal(&[len; 3].map(frame)).await;
        let after_first = async |second: &[u8]| {
            let (opened, error) = open([&sealed[0], second].concat(), usize::MAX).await;
            assert_eq!(opened.len(), 1);
            error.expect("an error")
        };
        // These lengths move a byte from the payload to the header.
        let lengths = encode_lengths(frame(len).header.len() + 1, len - 1).unwrap();
        let shifted = [&lengths, &lengths.map(|byte| !byte), &sealed[1][PREFIX_BYTES..]].concat();
        for second in [&sealed[0], &sealed[2], &shifted] {
            assert!(matches!(after_first(second).await, FrameError::Forged));
        }
        for at in (0..18).chain(sealed[1].len() - 18..sealed[1].len()) {
            let mut changed = sealed[1].clone();
            changed[at] ^= 1;
            assert!(matches!(after_first(&changed).await, FrameError::Forged), "byte {at}");
            assert!(matches!(after_first(&sealed[1][..at.max(1)]).await, FrameError::Truncated));
        }
        let huge = [[0xff; LENGTHS], [0; LENGTHS]].concat();
        assert!(matches!(after_first(&huge).await, FrameError::HeaderTooLong { .. }));
    }
}
