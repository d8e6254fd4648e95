//! The watchdog's own process. It ends when it has neither guests nor a daemon.
//!
//! The main thread needs only the clock, signals and locked memory, so it works while the host's disks hang.

use super::{Guest, SOCKET};
use holdfast_agent::Deadline;
use holdfast_data::boot_time;
use holdfast_types::{ProcessId, Time};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(100);
/// Time for which a new watchdog waits for its daemon.
const START_TIMEOUT: Duration = Duration::from_secs(10);

enum Message {
    /// A daemon has connected. The channel takes the frozen processes.
    Connected(SyncSender<Vec<ProcessId>>),
    Leases(Vec<Guest>),
    Disconnected,
}

struct Watched {
    pidfd: OwnedFd,
    deadline: Deadline,
    /// `None` if an earlier watchdog may have frozen the process.
    is_frozen: Option<bool>,
}

/// Watches the guests of the host whose VMs have their directories in `folder`.
///
/// The daemon connects and sends the guests' leases, and a guest whose lease has ended is frozen. Returns when no guest is
/// left and the daemon has disconnected, or has not connected within `START_TIMEOUT`.
pub fn run(folder: &Path) -> io::Result<()> {
    let lock = File::open(folder)?;
    lock.try_lock().map_err(|_| io::Error::other(format!("{} has a watchdog already", folder.display())))?;

    // Rename the process, so that `killall holdfast` spares it. The watchdog also works if that fails.
    _ = std::fs::write("/proc/self/comm", "hf-watchdog");

    let (sender, messages) = sync_channel(1);
    std::thread::Builder::new().spawn(move || listen(&lock, &sender))?;
    if let Err(error) = holdfast_disk::lock_memory() {
        tracing::warn!(%error, "cannot lock the memory of the watchdog, so a disk that hangs may delay it");
    }

    let mut guests = BTreeMap::<ProcessId, Watched>::new();
    // This is `None` until the daemon connects for the first time.
    let mut is_connected = None;
    let began = Instant::now();
    while !guests.is_empty() || is_connected.unwrap_or(began.elapsed() < START_TIMEOUT) {
        match messages.recv_timeout(TICK) {
            Ok(Message::Connected(greeting)) => {
                is_connected = Some(true);
                let frozen = guests.iter().filter(|(_, guest)| guest.is_frozen == Some(true));
                _ = greeting.try_send(frozen.map(|(process, _)| *process).collect());
            }
            Ok(Message::Leases(leases)) => leases.into_iter().for_each(|lease| update(&mut guests, lease)),
            Ok(Message::Disconnected) => is_connected = Some(false),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Err(io::Error::other("its listener has ended")),
        }

        // Forget the guests that have exited, which makes their pidfd readable.
        let within_seconds = 0;
        guests.retain(|_, guest| !is_readable(&guest.pidfd, within_seconds));
        for (process, guest) in guests.iter_mut().filter(|(_, guest)| guest.deadline.has_passed(boot_time()))
        {
            // The signal is repeated, in case somebody has continued the process. It fails only after its exit.
            _ = pidfd_send_signal(&guest.pidfd, Signal::STOP);
            let was_frozen = guest.is_frozen == Some(true);
            guest.is_frozen = Some(true);
            if !was_frozen {
                tracing::warn!(
                    process = process.0,
                    "a guest is frozen, because another host may restart its VM"
                );
            }
        }
    }
    Ok(())
}

fn update(guests: &mut BTreeMap<ProcessId, Watched>, Guest { process, pid, lease_ends }: Guest) {
    let guest = match guests.entry(process) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(new) => {
            let Some(pidfd) = pid.and_then(open_qemu) else { return };
            new.insert(Watched { pidfd, deadline: Deadline::PASSED, is_frozen: None })
        }
    };
    guest.deadline.update(lease_ends.map(Time));
    if lease_ends.is_some() && !guest.deadline.has_passed(boot_time()) && guest.is_frozen != Some(false) {
        _ = pidfd_send_signal(&guest.pidfd, Signal::CONT);
        if guest.is_frozen.replace(false).is_some() {
            tracing::info!(process = process.0, "a guest runs again");
        }
    }
}

/// Opens a process, unless its ID has passed to another program since the daemon last looked.
fn open_qemu(pid: u32) -> Option<OwnedFd> {
    let pidfd = pidfd_open(Pid::from_raw(i32::try_from(pid).ok()?)?, PidfdFlags::empty()).ok()?;
    std::fs::read_link(format!("/proc/{pid}/exe"))
        .ok()?
        .file_name()?
        .to_str()?
        .starts_with("qemu")
        .then_some(pidfd)
}

/// Serves one daemon after the other. Creates the socket again if somebody deletes it, because otherwise no guest could
/// ever be thawed.
fn listen(folder: &File, messages: &SyncSender<Message>) -> Option<()> {
    let socket = Path::new("/proc/self/fd").join(folder.as_raw_fd().to_string()).join(SOCKET);
    loop {
        // Ignore the error. If an old socket remains, the binding below fails.
        _ = std::fs::remove_file(&socket);
        let Ok(listener) = UnixListener::bind(&socket) else {
            std::thread::sleep(TICK);
            continue;
        };

        while socket.exists() {
            let Some(Ok((stream, _))) = is_readable(&listener, 1).then(|| listener.accept()) else {
                continue;
            };

            let (greeting, frozen) = sync_channel(1);
            messages.send(Message::Connected(greeting)).ok()?;
            // The daemon may be gone already.
            _ = writeln!(&stream, "{}", serde_json::to_string(&frozen.recv().ok()?).ok()?);

            for leases in
                BufReader::new(stream).lines().map_while(|line| serde_json::from_str(&line.ok()?).ok())
            {
                messages.send(Message::Leases(leases)).ok()?;
            }
            messages.send(Message::Disconnected).ok()?;
        }
    }
}

fn is_readable(fd: &impl AsFd, within_seconds: i64) -> bool {
    poll(&mut [PollFd::new(fd, PollFlags::IN)], Some(&Timespec { tv_sec: within_seconds, tv_nsec: 0 }))
        == Ok(1)
}
