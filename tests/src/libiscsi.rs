//! A load generator based on libiscsi. It keeps a given number of READ(16) or WRITE(16) commands in flight
//! and measures their latency. It also sends single commands of any kind.
//!
//! The declarations match iscsi.h (package libiscsi-dev), version 1.18 and later. Each context is used by one
//! thread only.
#![allow(unsafe_code)]

use crate::wait::TIMEOUT_MARK;
use std::ffi::{CStr, CString, c_char, c_int, c_uchar, c_void};
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

type Callback = extern "C" fn(*mut c_void, c_int, *mut c_void, *mut c_void);

#[link(name = "iscsi")]
// SAFETY: the signatures match iscsi.h and scsi-lowlevel.h, where enums are ints.
unsafe extern "C" {
    fn iscsi_create_context(initiator: *const c_char) -> *mut c_void;
    fn iscsi_destroy_context(iscsi: *mut c_void) -> c_int;
    fn iscsi_set_targetname(iscsi: *mut c_void, name: *const c_char) -> c_int;
    fn iscsi_set_isid_random(iscsi: *mut c_void, random: u32, qualifier: u32) -> c_int;
    fn iscsi_set_noautoreconnect(iscsi: *mut c_void, state: c_int);
    fn iscsi_set_session_type(iscsi: *mut c_void, kind: c_int) -> c_int;
    fn iscsi_full_connect_sync(iscsi: *mut c_void, portal: *const c_char, lun: c_int) -> c_int;
    fn iscsi_logout_sync(iscsi: *mut c_void) -> c_int;
    fn iscsi_logout_async(iscsi: *mut c_void, callback: Callback, private: *mut c_void) -> c_int;
    fn iscsi_nop_out_async(
        iscsi: *mut c_void,
        callback: Callback,
        data: *mut c_uchar,
        len: c_int,
        private: *mut c_void,
    ) -> c_int;
    fn iscsi_task_mgmt_abort_task_async(
        iscsi: *mut c_void,
        task: *mut c_void,
        callback: Callback,
        private: *mut c_void,
    ) -> c_int;
    fn iscsi_task_mgmt_lun_reset_async(
        iscsi: *mut c_void,
        lun: u32,
        callback: Callback,
        private: *mut c_void,
    ) -> c_int;
    fn iscsi_scsi_command_async(
        iscsi: *mut c_void,
        lun: c_int,
        task: *mut c_void,
        callback: Callback,
        data: *mut c_void,
        private: *mut c_void,
    ) -> c_int;
    fn iscsi_get_error(iscsi: *mut c_void) -> *const c_char;
    fn iscsi_get_fd(iscsi: *mut c_void) -> c_int;
    fn iscsi_which_events(iscsi: *mut c_void) -> c_int;
    fn iscsi_service(iscsi: *mut c_void, events: c_int) -> c_int;
    fn iscsi_read16_task(
        iscsi: *mut c_void,
        lun: c_int,
        lba: u64,
        len: u32,
        block: c_int,
        protect: c_int,
        dpo: c_int,
        fua: c_int,
        fua_nv: c_int,
        group: c_int,
        callback: Callback,
        private: *mut c_void,
    ) -> *mut c_void;
    fn iscsi_write16_task(
        iscsi: *mut c_void,
        lun: c_int,
        lba: u64,
        data: *mut c_uchar,
        len: u32,
        block: c_int,
        protect: c_int,
        dpo: c_int,
        fua: c_int,
        fua_nv: c_int,
        group: c_int,
        callback: Callback,
        private: *mut c_void,
    ) -> *mut c_void;
    fn iscsi_scsi_cancel_task(iscsi: *mut c_void, task: *mut c_void) -> c_int;
    fn scsi_task_add_data_in_buffer(task: *mut c_void, len: c_int, buffer: *mut c_uchar) -> c_int;
    fn scsi_task_add_data_out_buffer(task: *mut c_void, len: c_int, buffer: *mut c_uchar) -> c_int;
    fn scsi_create_task(cdb_len: c_int, cdb: *const c_uchar, direction: c_int, len: c_int) -> *mut c_void;
    fn scsi_free_scsi_task(task: *mut c_void);
}

/// The default initiator name.
pub(crate) const INITIATOR: &str = "iqn.2026-11.io.holdfast.bench:1";
const SESSION_NORMAL: c_int = 2;
const SECTOR: u64 = 512;
const BOTH: libc::c_short = libc::POLLIN | libc::POLLOUT;

/// Parameters of a workload.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// True for writes, false for reads.
    pub write: bool,
    /// True for random offsets, false for sequential ones.
    pub random: bool,
    /// Size of each request.
    pub bytes: u32,
    /// Number of requests in flight.
    pub depth: usize,
    /// Size of the accessed range in bytes.
    pub span: u64,
    /// Duration of the workload.
    pub time: Duration,
}

/// A logged-in iSCSI session. The session is unusable after an error.
pub struct Session {
    context: *mut c_void,
    // `slots` and `data` must outlive `context`. libiscsi holds pointers to both while requests are in
    // flight. It also runs the callbacks of pending requests when `context` is destroyed.
    slots: Vec<Slot>,
    data: Vec<u8>,
    // Response to the last non-SCSI request: 0 on success, otherwise an error code.
    answer: Box<Option<c_int>>,
}

/// Handle of a submitted command. Valid until its response has been processed.
#[derive(Clone, Copy, Debug)]
pub struct Task(*mut c_void);

/// The data of a command.
pub(crate) enum Transfer {
    None,
    /// The number of bytes to receive at most.
    In(usize),
    Out(Vec<u8>),
}

/// The beginning of `struct scsi_task`.
#[repr(C)]
struct TaskHead {
    _command: [c_int; 9],
    _residual: usize,
    _sense_format: c_uchar,
    sense_key: c_int,
    sense_code: c_int,
}

/// The outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Good,
    Conflict,
    /// A unit attention with its additional sense code and qualifier.
    Attention(c_int),
    /// Any other status of SCSI or of libiscsi, with the sense key and the additional sense code.
    Other(c_int, (c_int, c_int)),
}

/// State of one request, updated by its completion callback.
#[derive(Clone, Copy)]
enum Slot {
    Idle,
    InFlight { start: Instant },
    Done { status: c_int, sense: (c_int, c_int), took: Duration },
}

extern "C" fn on_command_done(_: *mut c_void, status: c_int, task: *mut c_void, slot: *mut c_void) {
    // SAFETY: `slot` is the pointer that was passed with the task. The session owns the `Slot`, which
    // outlives the context and does not move while requests are in flight. The only thread holds no reference
    // to it during libiscsi calls.
    let slot = unsafe { &mut *slot.cast::<Slot>() };
    if let Slot::InFlight { start } = *slot {
        // SAFETY: a task that is not null is a valid `struct scsi_task` until it is freed below.
        let head = unsafe { task.cast::<TaskHead>().as_ref() };
        let sense = head.map_or((0, 0), |head| (head.sense_key, head.sense_code));
        *slot = Slot::Done { status, sense, took: start.elapsed() };
    }
    if !task.is_null() {
        // SAFETY: libiscsi hands the finished task over to its callback, which frees it once.
        unsafe { scsi_free_scsi_task(task) };
    }
}

extern "C" fn on_response(_: *mut c_void, status: c_int, _: *mut c_void, answer: *mut c_void) {
    // SAFETY: `answer` points to the boxed `Session::answer`, which outlives the libiscsi context and does
    // not move. The session's only thread holds no reference to it during libiscsi calls.
    unsafe { *answer.cast::<Option<c_int>>() = Some(status) };
}

extern "C" fn on_task_management_response(
    _: *mut c_void,
    status: c_int,
    response: *mut c_void,
    answer: *mut c_void,
) {
    // SAFETY: `answer` is valid as in `on_response`. For a task management request, a non-null `response`
    // points to a `uint32_t`.
    unsafe {
        let response = if response.is_null() { status } else { *response.cast::<u32>() as c_int };
        *answer.cast::<Option<c_int>>() = Some(if status == 0 { response } else { status });
    }
}

fn no_answer(limit: Duration) -> String {
    format!("{TIMEOUT_MARK} no answer within {limit:?}")
}

impl Session {
    /// Logs in to logical unit 0 of a target.
    pub fn login(portal: &str, target: &str) -> Result<Session, String> {
        Self::login_with(INITIATOR, portal, target, None)
    }

    /// Logs in with the given initiator session ID (ISID). The target treats the session as the successor of
    /// any earlier session with that ISID. Automatic reconnection is disabled.
    pub fn login_as(portal: &str, target: &str, isid: u32) -> Result<Session, String> {
        Self::login_with(INITIATOR, portal, target, Some(isid))
    }

    pub(crate) fn login_with(
        initiator: &str,
        portal: &str,
        target: &str,
        isid: Option<u32>,
    ) -> Result<Session, String> {
        let text = |s: &str| CString::new(s).map_err(|e| e.to_string());
        let initiator = text(initiator)?;
        let portal = text(portal)?;
        let target = text(target)?;
        // SAFETY: the strings outlive the calls, and libiscsi copies them.
        let context = unsafe { iscsi_create_context(initiator.as_ptr()) };
        if context.is_null() {
            return Err("libiscsi has no memory".to_owned());
        }
        let session = Session { context, slots: Vec::new(), data: Vec::new(), answer: Box::new(None) };
        // SAFETY: the context is not null, and the strings outlive the calls.
        let failed = unsafe {
            if let Some(isid) = isid {
                iscsi_set_isid_random(context, isid, 0);
                iscsi_set_noautoreconnect(context, 1);
            }
            iscsi_set_targetname(context, target.as_ptr()) != 0
                || iscsi_set_session_type(context, SESSION_NORMAL) != 0
                || iscsi_full_connect_sync(context, portal.as_ptr(), 0) != 0
        };
        if failed { Err(session.error()) } else { Ok(session) }
    }

    fn error(&self) -> String {
        // SAFETY: libiscsi owns the returned string, which is valid until the next call on the context.
        unsafe { CStr::from_ptr(iscsi_get_error(self.context)) }.to_string_lossy().into_owned()
    }

    /// Runs a workload and returns the latency of each request.
    /// The accessed range begins at byte `start`. Each call uses other random offsets.
    ///
    /// Each of the `load.depth` slots holds one request in flight. Every pass collects the finished requests and refills
    /// their slots, until the time is over and all are done.
    pub fn run(&mut self, load: Load, start: u64) -> Result<Vec<Duration>, String> {
        self.allocate_slots(load.depth)?;
        self.data = vec![0xa5; load.bytes as usize];

        let mut times = Vec::new();
        let mut random = RandomState::new().hash_one(start) | 1;
        let mut count = 0;
        let places = load.span / u64::from(load.bytes);
        let end = Instant::now() + load.time;

        loop {
            let has_time_left = Instant::now() < end;
            let mut in_flight = 0;
            for slot in 0..self.slots.len() {
                if let Slot::Done { status, took, .. } = self.slots[slot] {
                    if status != 0 {
                        return Err(format!("SCSI status {status:#x}: {}", self.error()));
                    }
                    times.push(took);
                    self.slots[slot] = Slot::Idle;
                }

                if has_time_left && matches!(self.slots[slot], Slot::Idle) {
                    random = crate::pattern::next(random);
                    count += 1;
                    let place = if load.random { random } else { count } % places;
                    self.submit(load, (start + place * u64::from(load.bytes)) / SECTOR, slot)?;
                }
                in_flight += usize::from(matches!(self.slots[slot], Slot::InFlight { .. }));
            }

            if in_flight == 0 && !has_time_left {
                return Ok(times);
            }
            self.serve(BOTH, 1000)?;
        }
    }

    /// Allocates slots for `count` concurrent requests. Fails if any slot is still in use.
    fn allocate_slots(&mut self, count: usize) -> Result<(), String> {
        if self.slots.iter().any(|s| !matches!(s, Slot::Idle)) {
            return Err("the session failed before, or an answer is not taken".to_owned());
        }
        self.slots = vec![Slot::Idle; count];
        Ok(())
    }

    /// Sends a write and waits for the response.
    pub fn write(&mut self, offset: u64, data: &[u8], limit: Duration) -> Result<(), String> {
        self.begin_write(offset, data)?;
        self.wait_response(limit)
    }

    pub fn read(&mut self, offset: u64, len: usize, limit: Duration) -> Result<Vec<u8>, String> {
        self.allocate_slots(1)?;
        self.data = vec![0; len];
        let bytes = len as u32;
        let span = len as u64;
        let load = Load { write: false, random: false, bytes, depth: 1, span, time: Duration::ZERO };
        let task = self.submit(load, offset / SECTOR, 0)?;
        // SAFETY: the task is in flight. The session owns the buffer, which does not move until the task
        // completes.
        if unsafe { scsi_task_add_data_in_buffer(task.0, len as c_int, self.data.as_mut_ptr()) } != 0 {
            return Err("libiscsi has no memory".to_owned());
        }
        self.wait_response(limit)?;
        Ok(std::mem::take(&mut self.data))
    }

    /// Sends a write without waiting for the response.
    pub fn begin_write(&mut self, offset: u64, data: &[u8]) -> Result<Task, String> {
        self.allocate_slots(1)?;
        self.data = data.to_vec();
        let bytes = data.len() as u32;
        let span = data.len() as u64;
        let load = Load { write: true, random: false, bytes, depth: 1, span, time: Duration::ZERO };
        let task = self.submit(load, offset / SECTOR, 0)?;
        self.send_queued()?;
        Ok(task)
    }

    /// Sends any command without waiting for the response.
    pub(crate) fn begin_command(&mut self, cdb: &[u8], transfer: Transfer) -> Result<(), String> {
        assert!(cdb.len() <= 16, "a task has no room for this command");
        self.allocate_slots(1)?;

        // These are libiscsi's numbers for the direction: 0 for no data, 1 for reading and 2 for writing.
        let direction;
        (direction, self.data) = match transfer {
            Transfer::None => (0, Vec::new()),
            Transfer::In(len) => (1, vec![0; len]),
            Transfer::Out(data) => (2, data),
        };
        let add_buffer =
            if direction == 1 { scsi_task_add_data_in_buffer } else { scsi_task_add_data_out_buffer };

        self.slots[0] = Slot::InFlight { start: Instant::now() };
        let slot = self.slots.as_mut_ptr().cast();
        let len = self.data.len() as c_int;
        // SAFETY: libiscsi copies the command. The session owns the data and the slot, which do not move until the
        // task completes.
        let failed = unsafe {
            let task = scsi_create_task(cdb.len() as c_int, cdb.as_ptr(), direction, len);
            task.is_null()
                || len > 0 && add_buffer(task, len, self.data.as_mut_ptr()) != 0
                || iscsi_scsi_command_async(
                    self.context,
                    0,
                    task,
                    on_command_done,
                    std::ptr::null_mut(),
                    slot,
                ) != 0
        };
        if failed { Err(self.error()) } else { self.send_queued() }
    }

    /// Waits for the single command in flight, and returns its status and buffer. The session stays usable after
    /// any status.
    pub fn wait_status(&mut self, limit: Duration) -> Result<(Status, Vec<u8>), String> {
        let failure = self.wait_response(limit).err();
        let status = match (failure, &self.slots[..]) {
            (None, _) => Status::Good,
            (_, [Slot::Done { status: 0x18, .. }]) => Status::Conflict,
            (_, [Slot::Done { status: 2, sense: (6, code), .. }]) => Status::Attention(*code),
            (_, [Slot::Done { status, sense, .. }]) => Status::Other(*status, *sense),
            (Some(failure), _) => return Err(failure),
        };
        self.slots.clear();
        Ok((status, std::mem::take(&mut self.data)))
    }

    /// Resets the logical unit and waits for the target's confirmation.
    pub fn reset(&mut self, limit: Duration) -> Result<(), String> {
        // SAFETY: the context is not null.
        self.request(limit, |context, answer| unsafe {
            iscsi_task_mgmt_lun_reset_async(context, 0, on_task_management_response, answer)
        })
    }

    /// Aborts a write started by `begin_write` and waits for the target's confirmation.
    pub fn abort(&mut self, task: Task, limit: Duration) -> Result<(), String> {
        // SAFETY: the context is not null. The task is still valid, because its response has not been
        // processed.
        self.request(limit, |context, answer| unsafe {
            iscsi_task_mgmt_abort_task_async(context, task.0, on_task_management_response, answer)
        })?;
        // An aborted task gets no response, so cancel it locally. SAFETY: context and task are valid as
        // above. The task is not used after this call.
        let failed = unsafe { iscsi_scsi_cancel_task(self.context, task.0) } != 0;
        self.slots.clear();
        if failed { Err("the aborted write was answered".to_owned()) } else { Ok(()) }
    }

    /// Sends a NOP and waits for the response.
    pub fn nop(&mut self, limit: Duration) -> Result<(), String> {
        // SAFETY: the context is not null, and a NOP of length 0 needs no buffer.
        self.request(limit, |context, answer| unsafe {
            iscsi_nop_out_async(context, on_response, std::ptr::null_mut(), 0, answer)
        })
    }

    /// Logs out, even with commands in flight, and waits for the response.
    pub fn logout(&mut self, limit: Duration) -> Result<(), String> {
        // SAFETY: the context is not null.
        self.request(limit, |context, answer| unsafe { iscsi_logout_async(context, on_response, answer) })
    }

    /// Sends a non-SCSI request (NOP, logout or task management) and waits for the response.
    fn request(
        &mut self,
        limit: Duration,
        send: impl FnOnce(*mut c_void, *mut c_void) -> c_int,
    ) -> Result<(), String> {
        let end = Instant::now() + limit;
        *self.answer = None;
        if send(self.context, std::ptr::from_mut(&mut *self.answer).cast()) != 0 {
            return Err(self.error());
        }
        loop {
            match *self.answer {
                Some(0) => return Ok(()),
                Some(answer) => return Err(format!("answer {answer:#x}: {}", self.error())),
                None if Instant::now() >= end => return Err(no_answer(limit)),
                None => self.serve(BOTH, 20)?,
            }
        }
    }

    /// Waits for the response to the single command in flight.
    pub fn wait_response(&mut self, limit: Duration) -> Result<(), String> {
        let end = Instant::now() + limit;
        loop {
            match self.slots[..] {
                [Slot::Done { status: 0, .. }] => {
                    self.slots.clear();
                    return Ok(());
                }
                [Slot::Done { status, .. }] => {
                    return Err(format!("SCSI status {status:#x}: {}", self.error()));
                }
                _ if Instant::now() >= end => return Err(no_answer(limit)),
                _ => self.serve(BOTH, 20)?,
            }
        }
    }

    /// Queues a READ(16) or WRITE(16) of `load.bytes` at sector `lba`, whose completion is reported in `slot`.
    fn submit(&mut self, load: Load, lba: u64, slot: usize) -> Result<Task, String> {
        self.slots[slot] = Slot::InFlight { start: Instant::now() };
        let private = std::ptr::from_mut(&mut self.slots[slot]).cast::<c_void>();
        let block = SECTOR as c_int;
        let lun = 0;
        // The command uses no protection information, no cache flags and no group number.
        let [protect, dpo, fua, fua_nv, group] = [0; 5];

        // SAFETY: the session owns the data and the slot, which do not move while requests are in flight.
        // `run` replaces them only when every slot is idle.
        let task = unsafe {
            if load.write {
                let data = self.data.as_mut_ptr();
                iscsi_write16_task(
                    self.context,
                    lun,
                    lba,
                    data,
                    load.bytes,
                    block,
                    protect,
                    dpo,
                    fua,
                    fua_nv,
                    group,
                    on_command_done,
                    private,
                )
            } else {
                iscsi_read16_task(
                    self.context,
                    lun,
                    lba,
                    load.bytes,
                    block,
                    protect,
                    dpo,
                    fua,
                    fua_nv,
                    group,
                    on_command_done,
                    private,
                )
            }
        };
        if task.is_null() { Err(self.error()) } else { Ok(Task(task)) }
    }

    /// Sends `count` reads at offset 0 without reading any response.
    pub fn begin_reads(&mut self, count: usize, bytes: u32) -> Result<(), String> {
        self.allocate_slots(count)?;
        let depth = count;
        let span = u64::from(bytes);
        let load = Load { write: false, random: false, bytes, depth, span, time: Duration::ZERO };
        (0..count).try_for_each(|slot| self.submit(load, 0, slot).map(drop))?;
        self.send_queued()
    }

    /// Waits for the responses to `begin_reads`. All must arrive within `limit`.
    pub fn end_reads(&mut self, limit: Duration) -> Result<(), String> {
        let end = Instant::now() + limit;
        while self.slots.iter().any(|s| matches!(s, Slot::InFlight { .. })) {
            if Instant::now() >= end {
                return Err(no_answer(limit));
            }
            self.serve(BOTH, 20)?;
        }
        let failed = self.slots.iter().any(|s| !matches!(s, Slot::Done { status: 0, .. }));
        self.slots.clear();
        if failed { Err(self.error()) } else { Ok(()) }
    }

    /// Writes all queued output to the socket without reading from it.
    fn send_queued(&mut self) -> Result<(), String> {
        // SAFETY: the context is not null.
        while unsafe { iscsi_which_events(self.context) } & c_int::from(libc::POLLOUT) != 0 {
            self.serve(libc::POLLOUT, 1000)?;
        }
        Ok(())
    }

    /// Polls the socket and lets libiscsi process the events.
    fn serve(&mut self, wanted: libc::c_short, milliseconds: c_int) -> Result<(), String> {
        // SAFETY: the context is not null; poll gets one valid entry.
        let failed = unsafe {
            let events = iscsi_which_events(self.context) as libc::c_short & wanted;
            let mut wait = libc::pollfd { fd: iscsi_get_fd(self.context), events, revents: 0 };
            libc::poll(&raw mut wait, 1, milliseconds);
            iscsi_service(self.context, c_int::from(wait.revents & (wanted | libc::POLLERR | libc::POLLHUP)))
                != 0
        };
        if failed { Err(self.error()) } else { Ok(()) }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let idle = self.slots.iter().all(|s| matches!(s, Slot::Idle));
        // SAFETY: the context came from iscsi_create_context and is destroyed once.
        unsafe {
            if idle {
                iscsi_logout_sync(self.context);
            }
            iscsi_destroy_context(self.context);
        }
    }
}
