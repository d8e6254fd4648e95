//! The guest. It writes numbered records to a ring of blocks on its first disk, and checks each before it overwrites it.
//!
//! At a boot, the ring must hold consecutive records. A disk that mixes two points in time does not.

use crate::agent::Agent;
use crate::disk::Disk;
use crate::machine::{Machine, State, Status};
use anyhow::Result;
use holdfast_cluster_sim::guest::{BULK_BYTES, Experience, PANIC_KEY, POWER_OFF_KEY, RING_BLOCKS};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::thread::sleep;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(500);
const WRITE_INTERVAL: Duration = Duration::from_secs(2);
const BUSY_WRITE_INTERVAL: Duration = Duration::from_millis(250);
/// Size of the system that a guest loads. Holdfast takes that much reading for a boot.
pub const SYSTEM_BYTES: usize = 4 << 20;
const BLOCK_BYTES: usize = 4096;
/// Distance between the blocks of the ring, which puts each into an extent of its own.
const RING_STRIDE: u64 = 1 << 20;
const FIRST_DISK: &str = "disk0";

/// The state of the guest, which a migration carries and a reset clears.
#[derive(Default, Serialize, Deserialize)]
pub struct Memory {
    /// The time for which the guest has executed.
    pub uptime: Duration,
    pub agent: Agent,
    /// `None` until the guest has booted.
    last_record: Option<u64>,
    powers_off_at: Option<Duration>,
}

/// Advances the guest's timers while it runs.
pub fn execute(machine: &Machine) -> ! {
    loop {
        let mut state = machine.lock_when(State::is_running);
        machine.report(Experience::Ran);
        state.memory.uptime += TICK;
        crate::agent::work(machine, &mut state);

        // A shutdown must unmount the file systems.
        let can_write = !state.has_request_in_flight && !state.memory.agent.is_frozen();
        if can_write && state.memory.powers_off_at.is_some_and(|time| time <= state.memory.uptime) {
            power_off(machine, &mut state);
        }
        drop(state);
        sleep(TICK);
    }
}

pub fn press_power_button(machine: &Machine, memory: &mut Memory) {
    machine.report(Experience::AskedToPowerOff);
    let due =
        machine.behaviour().shutdown_seconds.map(|seconds| memory.uptime + Duration::from_secs(seconds));
    memory.powers_off_at = memory.powers_off_at.or(due);
}

fn power_off(machine: &Machine, state: &mut State) {
    machine.report(Experience::PoweredOff { was_asked: state.memory.powers_off_at.is_some() });
    state.emit("SHUTDOWN", json!({ "guest": true, "reason": "guest-shutdown" }));
    state.set_status(Status::Shutdown);
}

/// Echoes each key after a read of the disk, like the guest in the tests of the real QEMU.
pub fn serve_console(machine: &Machine, console: UnixStream) -> Result<()> {
    let mut log = std::fs::File::options().append(true).create(true).open("console.log")?;
    for key in BufReader::new(&console).bytes() {
        match key? {
            POWER_OFF_KEY => power_off(machine, &mut machine.lock_when(State::is_running)),
            PANIC_KEY => {
                let mut state = machine.lock_when(State::is_running);
                state.emit("GUEST_PANICKED", json!({ "action": "pause" }));
                state.set_status(Status::GuestPanicked);
            }
            key => {
                while !with_disk(machine, |disk, last| disk.read(0, BLOCK_BYTES).map(|_| last)) {}
                log.write_all(&[key])?;
                (&console).write_all(&[key])?;
            }
        }
    }
    Ok(())
}

pub fn use_disk(machine: &Machine) {
    while machine.is_observed() {
        let is_busy = machine.behaviour().is_busy;
        let has_succeeded = with_disk(machine, |disk, last| match last {
            None => boot(machine, disk).map(Some),
            Some(last) => {
                if is_busy {
                    write_bulk(disk, last)?;
                }
                append(machine, disk, last + 1).map(Some)
            }
        });
        if has_succeeded {
            sleep(if is_busy { BUSY_WRITE_INTERVAL } else { WRITE_INTERVAL });
        }
    }
}

/// Lets `work` use the disk, and replace the number of the last record. An error pauses the guest, and returns false.
fn with_disk(machine: &Machine, work: impl Fn(&Disk, Option<u64>) -> io::Result<Option<u64>>) -> bool {
    let may_write = |state: &State| state.is_running() && !state.memory.agent.is_frozen();
    let mut state = machine.lock_when(|state| may_write(state) && state.nodes.contains_key(FIRST_DISK));
    state.has_request_in_flight = true;
    let disk = state.nodes[FIRST_DISK].clone();
    let last = state.memory.last_record;
    drop(state);

    let result = work(&disk, last);

    let mut state = machine.lock();
    state.has_request_in_flight = false;
    match &result {
        Ok(last) => state.memory.last_record = *last,
        Err(error) if state.is_running() => {
            state.emit(
                "BLOCK_IO_ERROR",
                json!({ "node-name": FIRST_DISK, "reason": error.to_string(), "action": "stop" }),
            );
            state.set_status(Status::IoError);
        }
        Err(_) => {}
    }
    result.is_ok()
}

fn offset_of(record: u64) -> u64 {
    record % RING_BLOCKS * RING_STRIDE
}

fn block_of(record: u64) -> Vec<u8> {
    record.to_le_bytes().repeat(BLOCK_BYTES / 8)
}

/// Returns the record in the place of this one. A blank block holds record 0.
fn read_place_of(machine: &Machine, disk: &Disk, record: u64) -> io::Result<u64> {
    let block = disk.read(offset_of(record), BLOCK_BYTES)?;
    let found = block.first_chunk().copied().map_or(0, u64::from_le_bytes);
    if block != block_of(found) {
        machine.report(Experience::WrongData(format!("the block at byte {} is damaged", offset_of(record))));
    }
    Ok(found)
}

fn boot(machine: &Machine, disk: &Disk) -> io::Result<u64> {
    disk.read(0, SYSTEM_BYTES)?;
    let mut ring: Vec<u64> =
        (0..RING_BLOCKS).map(|place| read_place_of(machine, disk, place)).collect::<Result<_, _>>()?;
    ring.sort_unstable_by(|a, b| b.cmp(a));

    let record = ring[0];
    if ring.windows(2).any(|pair| pair[1] != pair[0].saturating_sub(1)) {
        machine.report(Experience::WrongData(format!("it boots from a disk with the records {ring:?}")));
    }
    machine.report(Experience::Booted { record });
    Ok(record)
}

/// Fills the space behind the ring, piece by piece.
fn write_bulk(disk: &Disk, record: u64) -> io::Result<()> {
    let offset = RING_BLOCKS * RING_STRIDE + record * BULK_BYTES as u64 % RING_STRIDE;
    disk.write(offset, &block_of(record).repeat(BULK_BYTES / BLOCK_BYTES))
}

fn append(machine: &Machine, disk: &Disk, record: u64) -> io::Result<u64> {
    // An earlier attempt may have written the record, although it failed.
    let expected = record.saturating_sub(RING_BLOCKS);
    let found = read_place_of(machine, disk, record)?;
    if found != expected && found != record {
        machine.report(Experience::WrongData(format!("it reads record {found} instead of {expected}")));
    }

    disk.write(offset_of(record), &block_of(record))?;
    machine.report(Experience::Wrote { record });
    Ok(record)
}
