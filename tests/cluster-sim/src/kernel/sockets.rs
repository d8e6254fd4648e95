//! Gives a program a Unix socket when it asks for TCP, because Linux runs TCP on the real clock.
//!
//! The other end of each such socket belongs to the [`Network`]. Other sockets are real, and have no route.

use super::Kernel;
use super::calls::{Call, Outcome, fail};
use super::network::{End, Network};
use anyhow::{Context, Result};
use std::fs::File;
use std::mem::offset_of;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

/// The state of a program's TCP socket.
#[derive(Clone, Copy)]
pub enum Socket {
    New,
    Bound(SocketAddrV4),
    Connected(End),
}

impl Kernel {
    /// Returns the call's first argument, if that is a TCP socket.
    fn tcp_socket(&self, call: &Call) -> Option<(File, Socket)> {
        let file = self.descriptor(call, call.int(0))?;
        let socket = *self.sockets.get(&file.metadata().ok()?.ino())?;
        Some((file, socket))
    }

    fn set_socket(&mut self, file: &File, socket: Socket) -> Result<()> {
        self.sockets.insert(file.metadata()?.ino(), socket);
        Ok(())
    }

    /// Reads the `sockaddr_in` of the call's second argument.
    fn read_address(&self, call: &Call) -> Result<SocketAddrV4> {
        let [_, _, high, low, address @ ..] = self.read_memory::<8>(call, call.arguments[1])?;
        Ok(SocketAddrV4::new(address.into(), u16::from_be_bytes([high, low])))
    }

    fn write_address(&self, call: &Call, address: SocketAddrV4) -> Result<()> {
        if call.arguments[1] == 0 {
            return Ok(());
        }
        let family = (libc::AF_INET as u16).to_ne_bytes();
        let bytes = [&family[..], &address.port().to_be_bytes(), &address.ip().octets(), &[0; 8]].concat();
        self.write_memory(call, call.arguments[1], &bytes)?;
        self.write_memory(call, call.arguments[2], &(bytes.len() as u32).to_ne_bytes())
    }

    pub(super) fn socket(&mut self, call: &Call) -> Result<Outcome> {
        // Netlink would describe the real network.
        if call.int(0) == libc::AF_NETLINK {
            return Ok(fail(libc::EAFNOSUPPORT));
        }
        let kind = call.int(1) & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC);
        if call.int(0) != libc::AF_INET || kind != libc::SOCK_STREAM {
            return Ok(Outcome::Execute);
        }

        let number = call.execute_with([libc::AF_UNIX as u64, call.arguments[1], 0, 0, 0, 0])?;
        let file = self.descriptor(call, number as i32).context("cannot create a socket")?;
        self.set_socket(&file, Socket::New)?;
        Ok(Outcome::Return(number))
    }

    pub(super) fn bind(&mut self, call: &Call) -> Result<Outcome> {
        let Some((file, _)) = self.tcp_socket(call) else {
            // Linux does not know the hosts' addresses, so a UDP socket stays unbound.
            let family = u16::from_ne_bytes(self.read_memory(call, call.arguments[1])?);
            return Ok(if family == libc::AF_INET as u16 { Outcome::Return(0) } else { Outcome::Execute });
        };

        let address = self.read_address(call)?;
        if let Err(error) = Network::bind(&file, call.host, address) {
            return Ok(fail(error.raw_os_error()));
        }
        self.set_socket(&file, Socket::Bound(address))?;
        Ok(Outcome::Return(0))
    }

    pub(super) fn connect(&mut self, call: &Call) -> Result<Outcome> {
        let Some((file, _)) = self.tcp_socket(call) else { return Ok(Outcome::Execute) };
        let end = self.network.connect(self.now, &file, call.host, self.read_address(call)?)?;
        self.set_socket(&file, Socket::Connected(end))?;

        // The caller of a blocking `connect` waits at its first write instead.
        let is_blocking = !rustix::fs::fcntl_getfl(&file)?.contains(rustix::fs::OFlags::NONBLOCK);
        Ok(if is_blocking { Outcome::Return(0) } else { fail(libc::EINPROGRESS) })
    }

    pub(super) fn accept(&mut self, call: &Call) -> Result<Outcome> {
        let outcome = self.receive(call)?;
        if !matches!(outcome, Outcome::Execute) || self.tcp_socket(call).is_none() {
            return Ok(outcome);
        }

        let number = call.execute_with([call.arguments[0], 0, 0, call.arguments[3], 0, 0])?;
        if let Some(file) = self.descriptor(call, number as i32) {
            let end = Network::accepted_end(&file)?;
            self.set_socket(&file, Socket::Connected(end))?;
            self.write_address(call, self.network.address_of(end.peer()))?;
        }
        Ok(Outcome::Return(number))
    }

    pub(super) fn socket_address(&mut self, call: &Call) -> Result<Outcome> {
        let Some((_, socket)) = self.tcp_socket(call) else { return Ok(Outcome::Execute) };
        let address = match (socket, call.number()) {
            (Socket::Connected(end), libc::SYS_getpeername) => self.network.address_of(end.peer()),
            (_, libc::SYS_getpeername) => return Ok(fail(libc::ENOTCONN)),
            (Socket::Connected(end), _) => self.network.address_of(end),
            (Socket::Bound(address), _) => address,
            (Socket::New, _) => SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0),
        };
        self.write_address(call, address)?;
        Ok(Outcome::Return(0))
    }

    pub(super) fn setsockopt(&mut self, call: &Call) -> Result<Outcome> {
        let Some((_, socket)) = self.tcp_socket(call) else { return Ok(Outcome::Execute) };
        let value = u32::from_ne_bytes(self.read_memory(call, call.arguments[3])?).into();
        match (socket, call.int(1), call.int(2)) {
            (_, libc::SOL_SOCKET, libc::SO_RCVTIMEO | libc::SO_SNDTIMEO) => return Ok(Outcome::Execute),
            (Socket::Connected(end), libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT) => {
                self.network.set_timeout(end, Duration::from_millis(value));
            }
            (Socket::Connected(end), libc::IPPROTO_TCP, libc::TCP_KEEPIDLE) => {
                self.network.set_keepalive(end, Duration::from_secs(value));
            }
            _ => {}
        }
        Ok(Outcome::Return(0))
    }

    pub(super) fn getsockopt(&mut self, call: &Call) -> Result<Outcome> {
        let Some((file, Socket::Connected(end))) = self.tcp_socket(call) else { return Ok(Outcome::Execute) };
        let answer = call.arguments[3];
        match (call.int(1), call.int(2)) {
            (libc::SOL_SOCKET, libc::SO_ERROR) => {
                // Programs ask only after `connect`.
                let error =
                    if rustix::net::sockopt::socket_error(file)?.is_ok() { 0 } else { libc::ECONNREFUSED };
                self.write_memory(call, answer, &error.to_ne_bytes())?;
            }
            (libc::IPPROTO_TCP, libc::TCP_INFO) => {
                let (bytes, unacknowledged) = self.network.progress(end);
                let field =
                    |offset: usize, value: &[u8]| self.write_memory(call, answer + offset as u64, value);
                field(offset_of!(libc::tcp_info, tcpi_bytes_acked), &bytes.to_ne_bytes())?;
                field(offset_of!(libc::tcp_info, tcpi_unacked), &unacknowledged.to_ne_bytes())?;
                field(offset_of!(libc::tcp_info, tcpi_pmtu), &1500_u32.to_ne_bytes())?;
            }
            _ => return Ok(Outcome::Execute),
        }
        Ok(Outcome::Return(0))
    }
}
