//! The process between QEMU and `swtpm`.
//!
//! QEMU's main loop blocks on the control channel, so that channel never waits for the volume. The data channel has
//! the guest's commands, and QEMU waits for it in a thread.
//!
//! Source: swtpm_ioctls(3), and part 1, section 18 of the TPM 2.0 Library specification.

use super::stored::{self, AREA_BYTES, MAX_STATE_BYTES};
use super::{EMULATOR, RELAY_COMMAND, STATE};
use crate::host::PROGRAM;
use crate::variables::VARIABLES_BYTES;
use holdfast_nbd_client::Nbd;
use holdfast_vm::DISKS;
use parking_lot::Mutex;
use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags,
};
use rustix::process::{Resource, Rlimit};
use std::convert::Infallible;
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// The control command that passes the data channel, `CMD_SET_DATAFD`. It is the first command that QEMU sends.
const SET_DATA_CHANNEL: [u8; 4] = 16_u32.to_be_bytes();
/// The header of a command or an answer has a tag (2 bytes), the whole length (4) and a code (4).
const HEADER_BYTES: usize = 10;
/// The size of the emulator's buffer, which is larger than that of the guest's device.
const MAX_MESSAGE_BYTES: usize = 4096;
/// The answer `TPM_RC_FAILURE`, from a TPM that is broken or not initialised.
const FAILURE: [u8; HEADER_BYTES] = [0x80, 1, 0, 0, 0, 10, 0, 0, 1, 1];
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Starts the relay, and replaces this process with QEMU. Their standard inputs are the ends of the control channel.
pub fn exec_with_tpm(export: &str, arguments: &[String]) -> io::Result<Infallible> {
    let (of_qemu, of_relay) = UnixStream::pair()?;
    Command::new("/proc/self/exe")
        .arg0("holdfast")
        .args([RELAY_COMMAND, export])
        .stdin(OwnedFd::from(of_relay))
        .spawn()?;
    Err(Command::new(PROGRAM).args(arguments).stdin(OwnedFd::from(of_qemu)).exec())
}

/// Runs the emulator for the QEMU process that is connected to the standard input, until either process ends.
pub fn relay_tpm(export: String) -> io::Result<()> {
    // A core dump would hold the TPM's keys.
    rustix::process::setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;

    let qemu = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let Some(qemu_data) = receive_data_channel(&qemu)? else { return Ok(()) };
    let (emulator, emulator_end) = UnixStream::pair()?;
    let data = Channel { qemu: qemu_data, emulator: send_data_channel(&emulator)? };
    let relay = Arc::new(Relay { export, control: Channel { qemu, emulator }, data, turn: Mutex::default() });

    let mut child = Command::new(EMULATOR)
        .args(["socket", "--tpm2", "--terminate", "--ctrl", "type=unixio,clientfd=0"])
        .args(["--tpmstate", &format!("backend-uri=file://{STATE}")])
        .stdin(OwnedFd::from(emulator_end))
        .stdout(Stdio::null())
        .spawn()
        .map_err(|error| io::Error::other(format!("cannot start {EMULATOR}: {error}")))?;

    let (ended, first_end) = mpsc::channel();
    for part in [Relay::pass_control_commands, Relay::pass_control_answers, Relay::pass_guest_commands] {
        let relay = Arc::clone(&relay);
        let ended = ended.clone();
        std::thread::spawn(move || ended.send(part(&relay)));
    }

    let result = first_end.recv().map_err(io::Error::other)?;
    child.kill()?;
    child.wait()?;
    result
}

/// Returns `None` if QEMU has ended before it used the TPM.
fn receive_data_channel(qemu: &UnixStream) -> io::Result<Option<UnixStream>> {
    let mut command = [0; 4];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut passed = RecvAncillaryBuffer::new(&mut space);
    let received = rustix::net::recvmsg(
        qemu,
        &mut [IoSliceMut::new(&mut command)],
        &mut passed,
        RecvFlags::CMSG_CLOEXEC,
    )?;
    match passed.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(mut files)) if command == SET_DATA_CHANNEL => {
            Ok(files.next().map(UnixStream::from))
        }
        _ if received.bytes == 0 => Ok(None),
        _ => Err(io::Error::other("QEMU did not pass the TPM's data channel")),
    }
}

/// Gives the emulator a data channel, and returns the other end. The emulator's answer is the one that QEMU awaits.
fn send_data_channel(emulator: &UnixStream) -> io::Result<UnixStream> {
    let (own, other) = UnixStream::pair()?;
    let files = [other.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut passed = SendAncillaryBuffer::new(&mut space);
    passed.push(SendAncillaryMessage::ScmRights(&files));
    rustix::net::sendmsg(emulator, &[IoSlice::new(&SET_DATA_CHANNEL)], &mut passed, SendFlags::empty())?;
    Ok(own)
}

struct Channel {
    qemu: UnixStream,
    emulator: UnixStream,
}

struct Relay {
    export: String,
    control: Channel,
    data: Channel,
    /// Keeps a control command from changing the state file while the relay reads it.
    turn: Mutex<()>,
}

impl Relay {
    fn pass_control_commands(&self) -> io::Result<()> {
        each_piece(&self.control.qemu, |piece| {
            let _turn = self.turn.lock();
            (&self.control.emulator).write_all(piece)
        })
    }

    fn pass_control_answers(&self) -> io::Result<()> {
        each_piece(&self.control.emulator, |piece| (&self.control.qemu).write_all(piece))
    }

    fn pass_guest_commands(&self) -> io::Result<()> {
        let mut saved = Vec::new();
        // QEMU sends a command in one piece, and then waits. The length in its header is the guest's, and may be wrong.
        each_piece(&self.data.qemu, |command| {
            let file = File::open(STATE)?;
            let (answer, state) = self.execute(command, &file)?;
            // QEMU probes the TPM before it initialises it. A migration target has no state then.
            if answer != FAILURE && state != saved {
                self.save_patiently(&state);
                saved = state;
            }
            // The time serves only an alarm, so an error must not end the TPM.
            let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
            let _ = futimens(&file, &Timestamps { last_access: now, last_modification: now });
            (&self.data.qemu).write_all(&answer)
        })
    }

    /// Returns the emulator's answer to a command, and its state afterwards.
    fn execute(&self, command: &[u8], file: &File) -> io::Result<(Vec<u8>, Vec<u8>)> {
        if stated_length(command) != Some(command.len()) {
            // The emulator would wait for the rest of the command.
            return Ok((FAILURE.into(), Vec::new()));
        }
        let _turn = self.turn.lock();
        let mut emulator = &self.data.emulator;
        emulator.write_all(command)?;
        let mut answer = vec![0; HEADER_BYTES];
        let mut state = Vec::new();
        emulator.read_exact(&mut answer)?;
        answer.resize(stated_length(&answer).ok_or(io::ErrorKind::InvalidData)?, 0);
        emulator.read_exact(&mut answer[HEADER_BYTES..])?;
        if file.take(MAX_STATE_BYTES as u64 + 1).read_to_end(&mut state)? > MAX_STATE_BYTES {
            return Err(io::Error::other("the TPM's state is too large for its volume"));
        }
        Ok((answer, state))
    }

    /// Saves the state, and returns when it is durable. Like a disk write, the save waits for the daemon, for quorum and
    /// for space.
    fn save_patiently(&self, state: &[u8]) {
        let Err(error) = self.save(state) else { return };
        // A full disk under the log must not end the TPM.
        let _ = writeln!(io::stderr(), "warning: the TPM waits until its state can be saved: {error}");
        while self.save(state).is_err() {
            std::thread::sleep(RETRY_INTERVAL);
        }
    }

    fn save(&self, state: &[u8]) -> io::Result<()> {
        let mut volume = Nbd::connect_to(DISKS, &self.export)?;
        let mut area = vec![0; AREA_BYTES];
        volume.read(VARIABLES_BYTES as u64, &mut area)?;
        for (at, bytes) in stored::writes(&area, state) {
            volume.write((VARIABLES_BYTES + at) as u64, &bytes)?;
            volume.flush()?;
        }
        Ok(())
    }
}

/// Returns the length that the header of a message states, if a message can have it.
fn stated_length(message: &[u8]) -> Option<usize> {
    let length = u32::from_be_bytes(*message.get(2..)?.first_chunk()?) as usize;
    (HEADER_BYTES..=MAX_MESSAGE_BYTES).contains(&length).then_some(length)
}

/// Handles the bytes from a socket as they arrive, until it closes.
fn each_piece(mut from: &UnixStream, mut handle: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut piece = [0; MAX_MESSAGE_BYTES];
    loop {
        match from.read(&mut piece)? {
            0 => return Ok(()),
            count => handle(&piece[..count])?,
        }
    }
}
