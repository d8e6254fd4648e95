//! Sends and receives Ethernet frames on a tap device, as a guest or a physical switch would.
#![allow(unsafe_code)]

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;

/// The far end of a tap device.
pub struct Tap(File);

impl Tap {
    /// Opens a tap device, and creates it if necessary. A device that was created here disappears on drop.
    pub fn open(name: &str) -> Tap {
        let file = File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun");
        let file = file.expect("the kernel has tap devices");
        let mut request = [0_u8; size_of::<libc::ifreq>()];
        request[..name.len()].copy_from_slice(name.as_bytes());
        request[libc::IFNAMSIZ..][..2]
            .copy_from_slice(&((libc::IFF_TAP | libc::IFF_NO_PI) as u16).to_ne_bytes());
        // SAFETY: the kernel reads and writes one `ifreq`, and `request` has that size.
        let result = unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) };
        assert_eq!(result, 0, "cannot open {name}: {}", std::io::Error::last_os_error());
        Tap(file)
    }

    /// Sends a frame. A device that is down discards it.
    pub fn send(&self, frame: &[u8]) {
        let _ = (&self.0).write(frame);
    }

    /// Returns the frames that have arrived since the last call.
    pub fn receive(&self) -> Vec<Vec<u8>> {
        let mut buffer = [0; 2048];
        std::iter::from_fn(|| (&self.0).read(&mut buffer).ok().map(|length| buffer[..length].to_vec()))
            .collect()
    }
}
