//! Runs `qemu-img`, and confines it while it parses a foreign image (docs/design/security.md#host-files).
//!
//! A confined `qemu-img` could open neither the image nor the volume. It inherits a connection to each. `qemu-nbd`
//! serves these as raw bytes, and exits when its connection closes.

use crate::{last_line, last_stderr_line};
use holdfast_consensus::blocking;
use holdfast_disk::confine;
use holdfast_host::system::host_paths::descriptor_path;
use holdfast_host::{Shared, random_u128};
use holdfast_nbd_client::TRUSTED_SOCKET;
use serde_json::{Value, json};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

pub const PROGRAM: &str = "qemu-img";
/// The format that needs no parser.
pub const RAW: &str = "raw";
/// The user and group of the parser. Neither Debian nor systemd gives this ID to an account.
const PARSER_ID: u64 = 65_529;
/// A script that passes its standard input to a program as a listening socket (sd_listen_fds(3)).
const LISTEN_ON_STDIN: &str = r#"export LISTEN_FDS=1 LISTEN_PID=$$; exec "$@" 3<&0 </dev/null"#;
/// A script that passes its standard error to a program as descriptor 3. Errors go to the standard output.
const STDERR_AS_THIRD: &str = r#"exec "$@" 3<&2 2>&1"#;
/// Time for a server to exit after its client has failed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The exit code of a shell that has not found a program.
const NOT_FOUND: i32 = 127;
/// The paths that the parser and the programs that start it may read.
const SYSTEM_FILES: [&str; 9] = [
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/local/lib",
    "/lib",
    "/lib64",
    "/etc/ld.so.cache",
    "/dev/urandom",
    "/proc/sys/kernel/cap_last_cap",
];
const PARSER_MEMORY_BYTES: u64 = 2 << 30;
/// Maximum size of a query's JSON, which is enough for two million fragments.
const ANSWER_BYTES: u64 = 256 << 20;
/// Maximum size of error messages and progress lines.
const MESSAGE_BYTES: u64 = 64 << 10;
const QUERY_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Time for a copy to advance by one per cent.
const STEP_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// Bytes that `qemu-img` reads or writes.
pub struct Medium {
    /// The name of the export, or that of the file for messages.
    pub name: String,
    /// QEMU's options (`BlockdevOptions`).
    options: Value,
}

impl Medium {
    /// Describes an export of the trusted socket.
    pub fn export(name: String) -> Self {
        let server = json!({ "type": "unix", "path": TRUSTED_SOCKET });
        Self { options: json!({ "driver": "nbd", "server": server, "export": name }), name }
    }

    /// Describes the file at `path`.
    pub fn file(name: &str, path: &str, is_device: bool) -> Self {
        let driver = if is_device { "host_device" } else { "file" };
        let image = json!({ "driver": driver, "filename": path });
        // Only this filter makes `qemu-nbd` lock a raw file against writers.
        let options = json!({ "driver": "blkdebug", "unshare-child-perms": ["write"], "image": image });
        Self { name: name.into(), options }
    }

    fn inherited(&self, descriptor: &str) -> Self {
        let options = json!({ "driver": "nbd", "server": { "type": "fd", "str": descriptor } });
        Self { name: self.name.clone(), options }
    }

    /// Returns the file name for QEMU's programs. It makes them ignore a backing file.
    fn argument(&self) -> String {
        format!("json:{}", json!({ "file": self.options, "backing": null }))
    }

    /// Replaces the internal names in a message of QEMU.
    fn reword(&self, message: &str) -> String {
        let path = self.options["image"]["filename"].as_str().map(str::to_owned);
        let arguments = [self.argument(), self.inherited("0").argument(), self.inherited("3").argument()];
        arguments
            .into_iter()
            .chain(path)
            .fold(message.into(), |text: String, own| text.replace(&own, &self.name))
    }
}

/// Runs `info` or `map`, and returns its JSON. Without a `format`, `qemu-img` detects it.
pub async fn query(
    shared: &Shared,
    action: &str,
    source: &Medium,
    format: Option<&str>,
) -> Result<Vec<u8>, String> {
    // Any format but raw needs a parser, which a hostile image could exploit. The parser therefore runs confined, and
    // reads the image from a server through its standard input, descriptor 0.
    let (mut command, argument, server) = match format {
        Some(RAW) => (trusted(shared, PROGRAM), source.argument(), None),
        _ => {
            let (server, connection) = serve(shared, source, "--read-only").await?;
            let mut command = confined().await?;
            command.arg(PROGRAM).stdin(connection);
            (command, source.inherited("0").argument(), Some(server))
        }
    };

    command
        .args([action, "--output=json"])
        .args(format.into_iter().flat_map(|format| ["-f", format]))
        .arg(argument);

    let mut child = spawn(command).await?;
    let answer = read_limited(child.stdout.take(), ANSWER_BYTES);
    let messages = read_limited(child.stderr.take(), MESSAGE_BYTES);
    let exit = async { child.wait().await.map_err(|e| e.to_string()) };
    let (answer, messages, status) =
        in_time(QUERY_TIMEOUT, futures::future::try_join3(answer, messages, exit)).await??;

    match status.success() {
        true => Ok(answer),
        false => Err(source.reword(&failure_of(server).await.unwrap_or_else(|| last_line(&messages)))),
    }
}

/// Copies `source` to a volume that reads as zeros. `tell` receives the progress in per cent.
pub async fn convert(
    shared: &Shared,
    source: &Medium,
    format: &str,
    target: &Medium,
    tell: impl Fn(f64),
) -> Result<(), String> {
    // Any format but raw needs a parser, which runs confined. It reaches the source and the target only through two
    // servers, on its descriptors 0 and 3.
    let (mut command, arguments, servers) = match format {
        RAW => (trusted(shared, PROGRAM), [source.argument(), target.argument()], Vec::new()),
        _ => {
            let (reader, from) = serve(shared, source, "--read-only").await?;
            let (writer, to) = serve(shared, target, "--discard=unmap").await?;
            let mut command = confined().await?;
            command.args(["sh", "-c", STDERR_AS_THIRD, "sh", PROGRAM]).stdin(from).stderr(to);
            (
                command,
                [source.inherited("0").argument(), target.inherited("3").argument()],
                vec![reader, writer],
            )
        }
    };

    // `-p` prints the progress, `-n` uses the existing target, and `-W` allows writes out of order.
    command.args(["convert", "-p", "-n", "--target-is-zero", "-W", "-O", RAW, "-f", format]).args(arguments);
    let mut child = spawn(command).await?;

    // Each progress report ends with a carriage return. Any other output is an error message.
    let mut complaint = None;
    if let Some(stdout) = child.stdout.take() {
        let mut parts = BufReader::new(stdout.take(MESSAGE_BYTES)).split(b'\r');
        while let Ok(Some(part)) = in_time(STEP_TIMEOUT, parts.next_segment()).await? {
            match per_cent(&part) {
                Some(done) => tell(done),
                None if part.trim_ascii().is_empty() => {}
                None => complaint = Some(last_line(&part)),
            }
        }
    }

    // Drain stderr before waiting, because a full pipe would keep the child from exiting.
    let why = complaint.unwrap_or(last_stderr_line(&mut child).await);
    let status = in_time(STEP_TIMEOUT, child.wait()).await?.map_err(|e| e.to_string())?;
    if status.success() {
        return Ok(());
    }

    // If a server has failed, that is the cause, and the complaint of `qemu-img` is only its effect.
    let why = failure_of(servers).await.unwrap_or(why);
    Err(target.reword(&source.reword(&why)))
}

/// Overwrites a range of a volume with zeros.
pub async fn erase(shared: &Shared, target: &Medium, range: Range<u64>) -> Result<(), String> {
    let mut command = trusted(shared, "qemu-io");
    let write = format!("write -q -z -u {} {}", range.start, range.end - range.start);
    command.args(["-f", RAW, "-d", "unmap", "-c", &write, "-c", "flush"]).arg(target.argument());
    let output =
        in_time(STEP_TIMEOUT, spawn(command).await?.wait_with_output()).await?.map_err(|e| e.to_string())?;
    match output.status.success() {
        true => Ok(()),
        false => Err(target.reword(&last_line(&[output.stdout, output.stderr].concat()))),
    }
}

fn piped(program: &str) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Returns a command with the daemon's rights, which reaches the trusted socket.
fn trusted(shared: &Shared, program: &str) -> Command {
    let mut command = piped(program);
    command.current_dir(shared.dir.vms());
    command
}

/// Returns a command that runs its further arguments with as few rights as the daemon can arrange.
///
/// As root, it leaves the host's network and IPC namespaces, drops all capabilities, and changes to the user `PARSER_ID`,
/// as far as the system allows. Its memory is limited for any user. The files that it may read are limited too, if the
/// kernel has Landlock.
async fn confined() -> Result<Command, String> {
    const NAMESPACES: [&str; 2] = ["--net", "--ipc"];
    let mut command = piped("setpriv");
    if rustix::process::geteuid().is_root() {
        // Root in a container may lack the right to create namespaces.
        if holdfast_subprocess::unlimited_output(piped("unshare").args(NAMESPACES).arg("true"))
            .await
            .is_ok_and(|it| it.status.success())
        {
            command = piped("unshare");
            command.args(NAMESPACES).arg("setpriv");
        }

        command.arg("--bounding-set=-all");
        if tokio::fs::read_to_string("/proc/self/uid_map").await.ok().is_none_or(|map| has_parser_id(&map)) {
            command.args([
                &format!("--reuid={PARSER_ID}"),
                &format!("--regid={PARSER_ID}"),
                "--clear-groups",
            ]);
        }
    }

    command.args(["--inh-caps=-all", "--no-new-privs", "--"]).current_dir("/");
    // The environment may have a proxy's password.
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));

    blocking(move || {
        let mut readable = Vec::from(SYSTEM_FILES.map(PathBuf::from));
        for folder in std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()) {
            readable.extend([PROGRAM, "setpriv", "sh", "unshare"].map(|program| folder.join(program)));
        }

        confine::limit_memory(command.as_std_mut(), PARSER_MEMORY_BYTES);
        if !confine::limit_files(command.as_std_mut(), &readable)
            .map_err(|e| format!("cannot confine {PROGRAM}: {e}"))?
        {
            tracing::warn!("the kernel lacks Landlock, so an image can make its parser read other files");
        }
        Ok(command)
    })
    .await
}

/// Reads a pipe to its end, and fails after `most` bytes.
async fn read_limited(pipe: Option<impl AsyncRead + Unpin>, most: u64) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(most + 1).read_to_end(&mut bytes).await.map_err(|e| e.to_string())?;
    }
    if bytes.len() as u64 > most { Err(over_limit("output")) } else { Ok(bytes) }
}

async fn in_time<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, String> {
    timeout(limit, work).await.map_err(|_| over_limit("time"))
}

fn over_limit(what: &str) -> String {
    format!(
        "{PROGRAM} exceeded its {what} limit; if you trust the image, rewrite it with `{PROGRAM} convert`"
    )
}

/// Returns false in a user namespace that lacks the parser's user (user_namespaces(7)).
fn has_parser_id(uid_map: &str) -> bool {
    uid_map.lines().any(|line| {
        let numbers: Vec<u64> = line.split_whitespace().flat_map(str::parse).collect();
        matches!(numbers[..], [first, _, count] if (first..first + count).contains(&PARSER_ID))
    })
}

/// Starts a command, and closes the daemon's copies of its connections.
async fn spawn(mut command: Command) -> Result<Child, String> {
    let name = command.as_std().get_program().display().to_string();
    holdfast_host::system::unit::spawn_job("import", &mut command)
        .await
        .map_err(|error| not_installed(&format!("{name}: {error}")))
}

fn not_installed(why: &str) -> String {
    format!("cannot run {PROGRAM} on this host ({why}); run `apt-get install qemu-utils util-linux`")
}

/// Starts a server for `medium`, and returns it with its only connection.
async fn serve(shared: &Shared, medium: &Medium, option: &str) -> Result<(Child, OwnedFd), String> {
    let sockets = shared.with_dir(|dir| {
        // Only the daemon can enter this folder. Its descriptor keeps the socket's path short.
        let folder = File::open(dir.vms().join(TRUSTED_SOCKET).with_file_name(""))?;
        let path = format!("{}/{:x}", descriptor_path(&folder), random_u128());
        let listener = UnixListener::bind(&path)?;
        let connection = UnixStream::connect(&path);
        std::fs::remove_file(&path)?;
        io::Result::Ok((listener, connection?))
    });
    let (listener, connection) = sockets
        .await
        .map_err(|e| format!("cannot create a socket in {}: {e}", shared.dir.vms().display()))?;
    let mut command = trusted(shared, "sh");
    command.args(["-c", LISTEN_ON_STDIN, "sh", "qemu-nbd", "-f", RAW, option, &medium.argument()]);
    command.stdin(OwnedFd::from(listener));
    Ok((spawn(command).await?, connection.into()))
}

/// Returns the message of a server that has failed. Its client has only seen the connection close.
async fn failure_of(servers: impl IntoIterator<Item = Child>) -> Option<String> {
    for server in servers {
        let Ok(Ok(output)) = timeout(EXIT_TIMEOUT, server.wait_with_output()).await else { continue };
        match output.status.code() {
            Some(0) => {}
            Some(NOT_FOUND) => return Some(not_installed(&last_line(&output.stderr))),
            _ => return Some(last_line(&output.stderr)),
        }
    }
    None
}

/// Parses the percentage from a progress line such as `(12.50/100%)`.
fn per_cent(part: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(part).ok()?;
    text.trim().strip_prefix('(')?.split('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_read_from_what_the_program_prints() {
        assert_eq!(per_cent(b"    (12.50/100%)"), Some(12.5));
        assert_eq!(per_cent(b"\n"), None);
    }
}
