//! A guest whose memory is full, a client for QEMU's monitor, and QEMU's own migration with TLS.

use crate::error::BenchError;
use crate::{command, interrupt};
use holdfast_tests::process::ChildGuard;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const PROGRAM: &str = "qemu-system-x86_64";
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The byte that the guest writes to its serial port when its memory is full.
const FULL: u8 = b'~';

/// Writes a disk whose boot sector fills the memory above 1 MiB with pseudo-random numbers, and then halts.
pub fn write_image(path: &Path, memory_mib: u32) -> Result<(), BenchError> {
    // The firmware keeps the queues of its devices in the last MiB.
    let [a, b, c, d] = ((memory_mib - 1) << 20).to_le_bytes();
    let code: [&[u8]; 10] = [
        &[0xfa, 0x31, 0xc0, 0x8e, 0xd8, 0x0f, 0x01, 0x16, 0x00, 0x7d], // load the table of segments below
        &[0x0f, 0x20, 0xc0, 0x0c, 0x01, 0x0f, 0x22, 0xc0],             // enter protected mode
        &[0xb8, 0x08, 0x00, 0x8e, 0xc0],                               // ES covers 4 GiB
        &[0x66, 0xbf, 0x00, 0x00, 0x10, 0x00],                         // EDI = 1 MiB
        &[0x66, 0x69, 0xdb, 0x0d, 0x66, 0x19, 0x00, 0x66, 0x43],       // EBX = EBX * 1664525 + 1
        &[0x66, 0x89, 0xd8, 0x66, 0xc1, 0xe8, 0x10, 0x66, 0x31, 0xd8], // EAX = EBX ^ EBX >> 16
        &[0x66, 0x67, 0xab],                                           // store EAX at ES:EDI, and advance
        &[0x66, 0x81, 0xff, a, b, c, d, 0x72, 0xe1],                   // repeat up to the end
        &[0xba, 0xf8, 0x03, 0xb0, FULL, 0xee],                         // write to the serial port
        &[0xf4, 0xeb, 0xfd],                                           // halt
    ];
    let mut disk = code.concat();
    disk.resize(0x100, 0);
    // The unused first entry holds the table's own size and address.
    disk.extend([0x0f, 0, 0x00, 0x7d, 0, 0, 0, 0, 0xff, 0xff, 0, 0, 0, 0x93, 0xcf, 0]);
    disk.resize(1 << 20, 0);
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    std::fs::write(path, disk).map_err(BenchError::io(path))
}

pub fn wait_for<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> Result<T, BenchError> {
    let began = Instant::now();
    loop {
        match look() {
            Some(found) => return Ok(found),
            None if interrupt::is_requested() => return Err(BenchError::Interrupted),
            None if began.elapsed() > TIMEOUT => {
                return Err(BenchError::Timeout { what: what.into(), seconds: TIMEOUT.as_secs() });
            }
            None => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Waits until the guest of the process in `folder` has filled its memory.
pub fn wait_until_full(folder: &Path) -> Result<(), BenchError> {
    let log = || std::fs::read(folder.join("console.log")).ok();
    wait_for("the guest fills its memory", || log()?.contains(&FULL).then_some(()))
}

/// A connection to QEMU's second monitor, which Holdfast uses only at host shutdown.
pub struct Monitor(BufReader<UnixStream>);

impl Monitor {
    pub fn connect(folder: &Path) -> Result<Self, BenchError> {
        // Reach the socket through the opened folder, because the full path may be too long for a socket address.
        let opened = File::open(folder).map_err(BenchError::io(folder))?;
        let path = format!("/proc/self/fd/{}/host.sock", opened.as_raw_fd());
        let socket = wait_for("QEMU listens", || UnixStream::connect(&path).ok())?;
        socket.set_read_timeout(Some(TIMEOUT)).map_err(BenchError::io(folder))?;
        let mut monitor = Self(BufReader::new(socket));
        monitor.execute("qmp_capabilities", json!({}))?;
        Ok(monitor)
    }

    fn read_until(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Result<Value, BenchError> {
        loop {
            let mut line = String::new();
            self.0.read_line(&mut line).map_err(BenchError::io(PROGRAM))?;
            let message: Value =
                serde_json::from_str(&line).map_err(|_| BenchError::Output { program: PROGRAM.into() })?;
            if message["error"].is_object()
                || matches!(message["data"]["status"].as_str(), Some("failed" | "cancelled"))
            {
                return Err(BenchError::Failed { program: PROGRAM.into(), said: line });
            } else if is_wanted(&message) {
                return Ok(message);
            }
        }
    }

    fn execute(&mut self, name: &str, arguments: Value) -> Result<Value, BenchError> {
        let request = json!({ "execute": name, "arguments": arguments }).to_string();
        self.0.get_mut().write_all(request.as_bytes()).map_err(BenchError::io(PROGRAM))?;
        Ok(self.read_until(|message| !message["return"].is_null())?["return"].take())
    }

    /// Waits until a migration has reached `status`, and returns QEMU's time of that event in seconds.
    pub fn time_of(&mut self, status: &str) -> Result<f64, BenchError> {
        let event = self.read_until(|message| message["data"]["status"] == status)?;
        let part = |name: &str| event["timestamp"][name].as_f64().unwrap_or(f64::NAN);
        Ok(part("seconds") + part("microseconds") / 1e6)
    }
}

/// A guest in a QEMU process that Holdfast does not know.
pub struct Plain {
    _process: ChildGuard,
    monitor: Monitor,
    folder: tempfile::TempDir,
    /// The folder with the certificates and `guest.img`.
    parent: PathBuf,
    memory_mib: u32,
}

impl Plain {
    /// Creates certificates in `parent`, and boots the `guest.img` there.
    pub fn boot(parent: &Path, memory_mib: u32) -> Result<Self, BenchError> {
        let script = r#"cd "$0"
            new() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -keyout "$1-key.pem" -out "$1-cert.pem" $2; }
            new ca
            new server "-CA ca-cert.pem -CAkey ca-key.pem -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1""#;
        command::run("sh", &["-ec", script, &parent.to_string_lossy()])?;
        let guest = Self::start(parent, memory_mib, &[])?;
        wait_until_full(guest.folder.path())?;
        Ok(guest)
    }

    fn start(parent: &Path, memory_mib: u32, more: &[&str]) -> Result<Self, BenchError> {
        let folder = tempfile::tempdir_in(parent).map_err(BenchError::io(parent))?;
        let has_kvm = File::options().write(true).open("/dev/kvm").is_ok();
        let options = "-machine q35 -nodefaults -display none -serial file:console.log \
            -qmp unix:host.sock,server=on,wait=off -drive file=../guest.img,format=raw,if=virtio,readonly=on \
            -object tls-creds-x509,id=client,endpoint=client,dir=.. \
            -object tls-creds-x509,id=server,endpoint=server,dir=..,verify-peer=off";
        let mut qemu = interrupt::child(PROGRAM);
        qemu.current_dir(&folder).args(options.split(' ')).args(more);
        qemu.args(["-m", &memory_mib.to_string(), "-accel", if has_kvm { "kvm" } else { "tcg" }]);
        let _process =
            ChildGuard(qemu.spawn().map_err(|source| BenchError::Start { program: PROGRAM.into(), source })?);
        Ok(Self {
            _process,
            monitor: Monitor::connect(folder.path())?,
            folder,
            parent: parent.into(),
            memory_mib,
        })
    }

    /// Migrates the guest to a new process, and returns the seconds that this took.
    pub fn migrate(&mut self, streams: u8) -> Result<f64, BenchError> {
        let mut target = Self::start(&self.parent, self.memory_mib, &["-incoming", "defer"])?;
        for (monitor, role) in [(&mut self.monitor, "client"), (&mut target.monitor, "server")] {
            let capabilities =
                [("events", role == "client"), ("return-path", true), ("multifd", streams > 1)]
                    .map(|(name, state)| json!({ "capability": name, "state": state }));
            monitor.execute("migrate-set-capabilities", json!({ "capabilities": capabilities }))?;
            let parameters =
                json!({ "tls-creds": role, "multifd-channels": streams, "max-bandwidth": 100_u64 << 30 });
            monitor.execute("migrate-set-parameters", parameters)?;
        }
        target.monitor.execute("migrate-incoming", json!({ "uri": "tcp:127.0.0.1:0" }))?;
        let state = target.monitor.execute("query-migrate", json!({}))?;
        let port = state["socket-address"][0]["port"].as_str().unwrap_or_default();
        self.monitor.execute("migrate", json!({ "uri": format!("tcp:127.0.0.1:{port}") }))?;
        let began = self.monitor.time_of("active")?;
        let seconds = self.monitor.time_of("completed")? - began;
        target.monitor.read_until(|message| message["event"] == "RESUME")?;
        *self = target;
        Ok(seconds)
    }
}
