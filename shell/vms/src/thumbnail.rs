//! Takes a small picture of a VM's screen on request, and keeps nothing.
//!
//! QEMU only copies its frame buffer, and this daemon shrinks and compresses it. QEMU would compress in its main loop,
//! which also serves the guest's devices and the viewers of its screen. The output follows the PNG specification.

use super::LocalVms;
use base64::{Engine, engine::general_purpose::STANDARD};
use flate2::{Compression, Crc, write::ZlibEncoder};
use holdfast_api::vms::Thumbnail;
use holdfast_consensus::blocking;
use holdfast_host::rpc::host_requests;
use holdfast_types::ProcessId;
use std::io::Write;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum width and height of a thumbnail, in pixels. It bounds the answer, whatever resolution the guest chooses.
const MAX_SIDE: usize = 480;
/// Bytes of a pixel: red, green and blue.
const CHANNELS: usize = 3;
const DUMP_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which a QEMU that hangs no longer holds up the pictures of the others.
const LONGEST_TURN: Duration = Duration::from_secs(10);

host_requests! {
    /// Requests a small picture of the screen of a local VM.
    GetThumbnail { process: ProcessId } -> Result<Thumbnail, String>;
}

pub async fn take(vms: &LocalVms, process: ProcessId) -> Result<Thumbnail, String> {
    const NO_ANSWER: &str = "the VM's QEMU does not answer";
    let qemu = vms.process(process).ok_or("the VM has no process yet")?;
    if qemu.is_unresponsive() {
        return Err(NO_ANSWER.into());
    }

    // A guest chooses the size of its dump, so the host takes one at a time. That one ends even if its caller has left.
    let turn = timeout(DUMP_TIMEOUT, vms.thumbnail_turn.clone().lock_owned()).await;
    let turn = turn.map_err(|_| "the host is busy with other pictures")?;
    let work = tokio::spawn(async move {
        let _turn = turn;
        let dump = timeout(LONGEST_TURN, qemu.raw_screen()).await.map_err(|_| NO_ANSWER)?;
        let dump = dump.map_err(|error| error.to_string())?;
        Ok::<_, String>(blocking(move || Picture::from_ppm(&dump)?.thumbnail()).await)
    });

    let png = timeout(DUMP_TIMEOUT, work).await.map_err(|_| "the picture has taken too long")?;
    let png = png.map_err(|error| error.to_string())??;
    Ok(Thumbnail { base64: STANDARD.encode(png.ok_or("the VM's QEMU has written no valid picture")?) })
}

struct Picture<'a> {
    width: usize,
    height: usize,
    pixels: &'a [u8],
}

impl<'a> Picture<'a> {
    /// Reads a PPM file as QEMU writes it. A guest may have taken over QEMU, so the file is not trusted.
    fn from_ppm(file: &'a [u8]) -> Option<Self> {
        let mut lines = file.strip_prefix(b"P6\n")?.splitn(2, |byte| *byte == b'\n');
        let (width, height) = str::from_utf8(lines.next()?).ok()?.split_once(' ')?;
        let width: usize = width.parse().ok()?;
        let height: usize = height.parse().ok()?;
        let pixels = lines.next()?.strip_prefix(b"255\n")?;

        let is_complete = pixels.len() == width.checked_mul(height)?.checked_mul(CHANNELS)?;
        (is_complete && !pixels.is_empty()).then_some(Self { width, height, pixels })
    }

    /// Returns a PNG file in which each pixel is the average of a square of this picture.
    fn thumbnail(&self) -> Option<Vec<u8>> {
        let side = self.width.max(self.height).div_ceil(MAX_SIDE);
        let width = self.width.div_ceil(side);
        let row_bytes = self.width * CHANNELS;

        let mut data = ZlibEncoder::new(Vec::new(), Compression::default());
        for band in self.pixels.chunks(row_bytes * side) {
            // A row begins with its filter type, and 0 means none.
            let mut row = vec![0];
            for left in (0..self.width).step_by(side) {
                let columns = left * CHANNELS..self.width.min(left + side) * CHANNELS;
                let square = band.chunks(row_bytes).flat_map(|row| row[columns.clone()].chunks(CHANNELS));
                row.extend(average(square));
            }
            data.write_all(&row).ok()?;
        }

        // The header has the size, then 8 bits for each channel of RGB, and no interlacing.
        let size = [width, self.height.div_ceil(side)].map(|pixels| (pixels as u32).to_be_bytes());
        let header = [size.as_flattened(), &[8, 2, 0, 0, 0]].concat();
        let chunks = [chunk(b"IHDR", &header), chunk(b"IDAT", &data.finish().ok()?), chunk(b"IEND", &[])];
        Some([b"\x89PNG\r\n\x1a\n".as_slice(), &chunks.concat()].concat())
    }
}

fn average<'a>(pixels: impl Iterator<Item = &'a [u8]>) -> [u8; CHANNELS] {
    let mut sums = [0; CHANNELS];
    let mut count = 0;
    for pixel in pixels {
        sums.iter_mut().zip(pixel).for_each(|(sum, value)| *sum += u64::from(*value));
        count += 1;
    }
    sums.map(|sum| (sum / count) as u8)
}

/// Returns a chunk of a PNG file.
fn chunk(kind: &[u8; 4], data: &[u8]) -> Vec<u8> {
    let mut crc = Crc::new();
    crc.update(kind);
    crc.update(data);
    [&(data.len() as u32).to_be_bytes(), kind, data, &crc.sum().to_be_bytes()].concat()
}
