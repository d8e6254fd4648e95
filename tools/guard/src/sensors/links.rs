//! Reports the network interfaces that are raised or lowered (rtnetlink(7)). A change of the carrier has no author,
//! and belongs to the flight recorder.

use super::{field, until_nul};
use crate::path::escape;
use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recvfrom, socket_with, sockopt};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

const READ_BYTES: usize = 32 << 10;
const QUEUE_BYTES: usize = 4 << 20;
/// Maximum number of reads in a row, so that a flood of events does not starve the other sensors.
const MAX_READS: usize = 1000;
/// Size of an `nlmsghdr` and an `ifinfomsg`.
const HEADERS_BYTES: usize = 32;

/// A notification of the kernel.
#[derive(Debug, PartialEq, Eq)]
pub enum LinkEvent {
    Switched {
        link: String,
        is_up: bool,
    },
    /// Something else changed about an interface.
    Other,
    /// The queue has overflowed.
    Lost,
}

/// A socket that receives the notifications of the guard's network namespace.
pub struct LinkSensor(OwnedFd);

impl LinkSensor {
    pub fn open() -> io::Result<LinkSensor> {
        let socket = socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
            None,
        )?;
        // Without root's rights, the socket keeps its default buffer size.
        _ = sockopt::set_socket_recv_buffer_size_force(&socket, QUEUE_BYTES);
        bind(&socket, &SocketAddrNetlink::new(0, libc::RTMGRP_LINK as u32))?;
        Ok(LinkSensor(socket))
    }

    /// Returns the notifications that have arrived, without waiting.
    pub fn read(&self) -> Vec<LinkEvent> {
        let mut events = Vec::new();
        let mut buffer = vec![0; READ_BYTES];
        for _ in 0..MAX_READS {
            match recvfrom(&self.0, &mut buffer, RecvFlags::empty()) {
                Ok((length, _, sender)) => {
                    if sender
                        .and_then(|sender| SocketAddrNetlink::try_from(sender).ok())
                        .is_some_and(|sender| sender.pid() == 0)
                    {
                        events.push(switched(&buffer[..length]).unwrap_or(LinkEvent::Other));
                    }
                }
                Err(Errno::NOBUFS) => events.push(LinkEvent::Lost),
                Err(_) => break,
            }
        }
        events
    }
}

fn switched(message: &[u8]) -> Option<LinkEvent> {
    let flags = u32::from_ne_bytes(field(message, 24)?);
    let changed = u32::from_ne_bytes(field(message, 28)?);
    let up = libc::IFF_UP as u32;
    // All flags of a new interface count as changed.
    let is_new_and_down = changed == u32::MAX && flags & up == 0;
    if u16::from_ne_bytes(field(message, 4)?) != libc::RTM_NEWLINK || changed & up == 0 || is_new_and_down {
        return None;
    }
    let mut attributes = message.get(HEADERS_BYTES..)?;
    loop {
        let length = usize::from(u16::from_ne_bytes(field(attributes, 0)?));
        let value = attributes.get(4..length)?;
        if u16::from_ne_bytes(field(attributes, 2)?) == libc::IFLA_IFNAME {
            return Some(LinkEvent::Switched { link: escape(until_nul(value)), is_up: flags & up != 0 });
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

impl AsFd for LinkSensor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
