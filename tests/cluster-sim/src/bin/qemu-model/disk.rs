//! QEMU's NBD client: it reconnects without end, and repeats its request. Source: the NBD protocol, "Transmission".

use parking_lot::Mutex;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(16);
const FIXED_NEWSTYLE_WITHOUT_ZEROES: u32 = 3;
const OPTION_EXPORT_NAME: u32 = 1;
const REQUEST_MAGIC: u32 = 0x2560_9513;

/// A connection to a volume.
pub struct Disk {
    pub size: u64,
    export: String,
    /// `None` after `yank`, which fails all requests.
    stream: Mutex<Option<UnixStream>>,
}

impl Disk {
    pub fn open(export: &str) -> Self {
        let (stream, size) = connect(export);
        Self { size, export: export.into(), stream: Mutex::new(Some(stream)) }
    }

    pub fn yank(&self) {
        *self.stream.lock() = None;
    }

    pub fn read(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.request(offset, &[], len)
    }

    pub fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.request(offset, data, 0).map(drop)
    }

    /// Fails only if the server says so.
    fn request(&self, offset: u64, data: &[u8], to_read: usize) -> io::Result<Vec<u8>> {
        let mut stream = self.stream.lock();
        let stream = stream.as_mut().ok_or(io::Error::from_raw_os_error(libc::EIO))?;
        loop {
            match exchange(stream, offset, data, to_read) {
                Ok(answer) => return answer,
                Err(_) => (*stream, _) = connect(&self.export),
            }
        }
    }
}

fn connect(export: &str) -> (UnixStream, u64) {
    let mut delay = Duration::from_secs(1);
    loop {
        if let Ok(connected) = handshake(export) {
            return connected;
        }
        std::thread::sleep(delay);
        delay = MAX_RECONNECT_DELAY.min(delay * 2);
    }
}

fn take<const N: usize>(stream: &mut UnixStream) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).map(|()| bytes)
}

fn handshake(export: &str) -> io::Result<(UnixStream, u64)> {
    let mut stream = UnixStream::connect("disks.sock")?;
    take::<18>(&mut stream)?;

    let [flags, option, len] =
        [FIXED_NEWSTYLE_WITHOUT_ZEROES, OPTION_EXPORT_NAME, export.len() as u32].map(u32::to_be_bytes);
    stream.write_all(&[&flags[..], b"IHAVEOPT", &option, &len, export.as_bytes()].concat())?;
    let [size @ .., _, _] = take::<10>(&mut stream)?;
    Ok((stream, u64::from_be_bytes(size)))
}

/// Returns the server's answer, or the error of the connection.
fn exchange(
    stream: &mut UnixStream,
    offset: u64,
    data: &[u8],
    to_read: usize,
) -> io::Result<io::Result<Vec<u8>>> {
    let is_write = !data.is_empty();
    let [magic, command, len] =
        [REQUEST_MAGIC, is_write.into(), (data.len() + to_read) as u32].map(u32::to_be_bytes);
    stream.write_all(&[&magic[..], &command, &[0; 8], &offset.to_be_bytes(), &len, data].concat())?;

    // A reply has a magic number, the error and the request's handle.
    let error = (u128::from_be_bytes(take(stream)?) >> 64) as i32;
    if error != 0 {
        return Ok(Err(io::Error::from_raw_os_error(error)));
    }
    let mut read = vec![0; to_read];
    stream.read_exact(&mut read)?;
    Ok(Ok(read))
}
