//! Reads processes and sockets from /proc (proc_pid_stat(5), proc_net(5)). A process may exit at any moment, so a
//! missing file is no error.

use crate::path::escape;
use holdfast_guard_core::{Author, Certainty, Process};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::iter::successors;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// USER_HZ, the unit of the times in a process's `stat`.
pub const TICKS_PER_SECOND: u64 = 100;
/// Maximum length of a program's path in a lineage.
const MAX_PROGRAM_BYTES: usize = 256;
const MAX_PARENTS: usize = 24;
/// Maximum number of one process's descriptors that are looked at.
const MAX_DESCRIPTORS: usize = 4096;
const MAX_ARGUMENT_BYTES: u64 = 4096;
/// The path that stands for one which is too long to read.
pub const UNNAMED: &str = "/...";
const LISTEN: &str = "0A";

/// The identity of a process. IDs are reused, but not within one tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProcessId {
    pub pid: u32,
    /// The start, in ticks since boot.
    pub start: u64,
}

/// The fields of a process's `stat` that the guard uses.
#[derive(Clone, Debug)]
pub struct Stat {
    pub id: ProcessId,
    pub name: String,
    /// True if the main thread has exited. Other threads may still run.
    pub is_zombie: bool,
    pub parent: u32,
    pub session: u32,
    pub cpu_ticks: u64,
}

/// The protocol of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Tcp,
    Udp,
    Raw,
    Packet,
}

/// A socket that a process holds.
#[derive(Clone, Copy, Debug)]
pub struct Socket {
    pub descriptor: u32,
    pub inode: u64,
    pub protocol: Protocol,
}

/// A line of a table such as /proc/net/tcp.
#[derive(Clone, Copy, Debug)]
pub struct Endpoint {
    pub local: SocketAddr,
    pub remote: SocketAddr,
    pub inode: u64,
    is_listening: bool,
}

pub fn path(pid: u32, name: &str) -> PathBuf {
    format!("/proc/{pid}/{name}").into()
}

pub fn pids() -> impl Iterator<Item = u32> {
    numbers_in(Path::new("/proc"))
}

pub fn numbers_in(folder: &Path) -> impl Iterator<Item = u32> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

pub fn stat(pid: u32) -> Option<Stat> {
    let stat = fs::read(path(pid, "stat")).ok()?;
    // The name may contain parentheses and spaces.
    let open = stat.iter().position(|b| *b == b'(')?;
    let close = stat.iter().rposition(|b| *b == b')')?;
    let fields = Vec::from_iter(str::from_utf8(&stat[close + 1..]).ok()?.split_whitespace());
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    Some(Stat {
        id: ProcessId { pid, start: field(22)? },
        name: escape(stat.get(open + 1..close)?),
        is_zombie: fields.first() == Some(&"Z"),
        parent: field(4)? as u32,
        session: field(6)? as u32,
        cpu_ticks: field(14)? + field(15)?,
    })
}

/// Returns a process and its present parents.
pub fn ancestry(pid: u32) -> impl Iterator<Item = Stat> {
    successors(stat(pid), |child| stat(child.parent)).take(MAX_PARENTS)
}

/// Returns the folder of a thread that still runs, and its program. The process's own folder is empty once its first
/// thread has exited.
pub fn folder(pid: u32) -> Option<(PathBuf, PathBuf)> {
    let with_program = |folder: PathBuf| match fs::read_link(folder.join("exe")) {
        Err(error) if error.raw_os_error() == Some(libc::ENAMETOOLONG) => Some((UNNAMED.into(), folder)),
        link => Some((link.ok()?, folder)),
    };
    let of_thread = || {
        // The task folder has two links, and one more for each thread. Give up if the process has only one thread.
        fs::metadata(path(pid, "task")).ok().filter(|about| about.nlink() > 3)?;
        numbers_in(&path(pid, "task")).find_map(|tid| with_program(path(pid, &format!("task/{tid}"))))
    };
    with_program(path(pid, "")).or_else(of_thread).map(|(program, folder)| (folder, program))
}

/// Returns the real user of a process.
pub fn user(pid: u32) -> Option<u32> {
    let status = fs::read(path(pid, "status")).ok()?;
    let line = status.split(|byte| *byte == b'\n').find_map(|line| line.strip_prefix(b"Uid:"))?;
    str::from_utf8(line).ok()?.split_whitespace().next()?.parse().ok()
}

/// Returns the user whose login a process belongs to (pam_loginuid(8)).
pub fn login_user(pid: u32) -> Option<u32> {
    fs::read_to_string(path(pid, "loginuid")).ok()?.parse().ok().filter(|uid| *uid != u32::MAX)
}

/// Returns the first words of a command line, after the program's name.
pub fn arguments(folder: &Path) -> Vec<Vec<u8>> {
    let mut line = Vec::new();
    _ = File::open(folder.join("cmdline"))
        .and_then(|file| file.take(MAX_ARGUMENT_BYTES).read_to_end(&mut line));
    line.split(|byte| *byte == 0).skip(1).map(<[u8]>::to_vec).collect()
}

/// Returns a process's place in the unified hierarchy, such as `/system.slice/cron.service`.
pub fn cgroup(pid: u32) -> Option<String> {
    let lines = fs::read(path(pid, "cgroup")).ok()?;
    Some(escape(lines.split(|byte| *byte == b'\n').find_map(|line| line.strip_prefix(b"0::"))?))
}

/// Returns the folder in which the unified hierarchy of control groups is mounted.
pub fn hierarchy() -> Option<&'static Path> {
    ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"]
        .map(Path::new)
        .into_iter()
        .find(|path| path.join("cgroup.controllers").exists())
}

/// Returns true if a process is in the same namespace as the guard. `kind` is a name such as `pid`.
pub fn shares_namespace(folder: &Path, kind: &str) -> bool {
    let namespace = |folder: &Path| fs::read_link(folder.join("ns").join(kind)).ok();
    namespace(folder) == namespace(Path::new("/proc/self"))
}

/// Returns a program's path as a lineage has it.
pub fn program(path: &[u8]) -> String {
    escape(&path[..path.len().min(MAX_PROGRAM_BYTES)])
}

impl Stat {
    pub fn process(&self) -> Process {
        // A kernel thread has no program.
        let exe = folder(self.id.pid).map(|(_, program)| program).unwrap_or_default();
        Process {
            pid: self.id.pid,
            name: self.name.clone(),
            program: program(exe.as_os_str().as_bytes()),
            started_ms: self.id.start * (1000 / TICKS_PER_SECOND),
        }
    }
}

/// Returns a process with its present parents, which lack those that have exited.
pub fn author(pid: u32) -> Author {
    let processes = Vec::from_iter(ancestry(pid).map(|stat| stat.process()));
    Author { certainty: Certainty::Seen, running: processes.len(), processes, ..Author::UNKNOWN }
}

/// Returns the network sockets of the process with this folder. The flag is true if the list is complete.
pub fn sockets(folder: &Path) -> (Vec<Socket>, bool) {
    let socket = |descriptor: u32| {
        let link = folder.join(format!("fd/{descriptor}"));
        let inode =
            fs::read_link(&link).ok()?.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()?;
        let protocol = match xattr::get_deref(&link, "system.sockprotoname").ok()??.as_slice() {
            b"TCP\0" | b"TCPv6\0" | b"MPTCP\0" | b"MPTCPv6\0" => Protocol::Tcp,
            b"UDP\0" | b"UDPv6\0" => Protocol::Udp,
            b"RAW\0" | b"RAWv6\0" => Protocol::Raw,
            b"PACKET\0" => Protocol::Packet,
            _ => return None,
        };
        Some(Socket { descriptor, inode, protocol })
    };
    let mut descriptors = numbers_in(&folder.join("fd"));
    (descriptors.by_ref().take(MAX_DESCRIPTORS).filter_map(socket).collect(), descriptors.next().is_none())
}

/// Returns the lines of one table of this network namespace, such as `udp6`.
pub fn endpoints(table: &str) -> impl Iterator<Item = Endpoint> + use<> {
    let lines = File::open(format!("/proc/self/net/{table}"))
        .into_iter()
        .flat_map(|file| BufReader::new(file).lines());
    lines.skip(1).map_while(|line| endpoint(&line.ok()?))
}

pub fn tcp_listeners() -> impl Iterator<Item = Endpoint> {
    // The kernel lists the listeners first. The rest is slow to read on a host with many connections.
    ["tcp", "tcp6"].into_iter().flat_map(|table| endpoints(table).take_while(|it| it.is_listening))
}

fn endpoint(line: &str) -> Option<Endpoint> {
    let [_, local, remote, state, _, _, _, _, _, inode, ..] = Vec::from_iter(line.split_whitespace())[..]
    else {
        return None;
    };
    let local = address(local)?;
    let remote = address(remote)?;
    let inode = inode.parse().ok()?;
    Some(Endpoint { local, remote, inode, is_listening: state == LISTEN })
}

fn address(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    // The address consists of 32-bit words in the host's byte order.
    let words = hex::decode(address).ok()?;
    let bytes =
        Vec::from_iter(words.as_chunks().0.iter().flat_map(|word| u32::from_be_bytes(*word).to_ne_bytes()));
    let address = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(v4) => Ipv4Addr::from(v4).into(),
        Err(_) => Ipv6Addr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?).into(),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}
