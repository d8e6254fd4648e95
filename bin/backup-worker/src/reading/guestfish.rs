//! Runs `guestfish`, whose appliance mounts a guest's file systems inside a VM of its own (guestfs-security(1)).
//!
//! The guest may control the appliance, so all output is hostile and limited. No argument can become a command.

use holdfast_api::backup_files::escape;
use std::fs::DirBuilder;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, chown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const PROGRAM: &str = "guestfish";
/// The user and group of the appliance. Neither Debian nor systemd gives this ID to an account.
const APPLIANCE_ID: u32 = 65_528;
/// A script that waits until its input closes, which also happens when the worker is killed. It then kills the rest
/// of its process group, and deletes the folder.
const CLEAN_UP: &str =
    r#"trap '' HUP INT TERM; read -r _; setsid -w sh -c 'kill -9 "-$1"; rm -rf "$0"' "$0" $$ & wait"#;
const NAMESPACES: [&str; 5] = ["--net", "--ipc", "--pid", "--kill-child", "--mount-proc"];
/// The environment variables that `guestfish` inherits. Other variables may contain a proxy's password.
const INHERITED: [&str; 6] = [
    "PATH",
    "SUPERMIN_KERNEL",
    "SUPERMIN_MODULES",
    "LIBGUESTFS_PATH",
    "LIBGUESTFS_APPEND",
    "LIBGUESTFS_BACKEND_SETTINGS",
];
/// Time without output after which the appliance counts as hung. A start without KVM can take minutes.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Maximum size of a command's output, which is enough for the names of a million files.
const OUTPUT_BYTES_MAX: usize = 64 << 20;
const COMPLAINT_BYTES_MAX: usize = 500;
/// Maximum length of a command. `guestfish` would run the rest of a line above 8 KiB as another command.
const LINE_BYTES_MAX: usize = 8000;

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    /// The request has failed, but others may work.
    #[error("{0}")]
    Refused(String),
    /// The appliance or the client is lost.
    #[error("the backup was closed: {0}")]
    Broken(#[from] io::Error),
}

impl Fault {
    /// Turns a refusal into `None`.
    pub(super) fn optional<T>(result: Result<T, Self>) -> Result<Option<T>, Self> {
        match result {
            Err(Self::Refused(_)) => Ok(None),
            other => other.map(Some),
        }
    }
}

/// A running `guestfish`. When this value is dropped or this process ends, it is killed and its files are deleted.
pub(super) struct Guestfish {
    connection: UnixStream,
    complaints: UnixStream,
    socket: String,
    _cleaner: Child,
}

impl Guestfish {
    /// Starts the program. Returns it with the listener on which its appliance expects an NBD server.
    ///
    /// The appliance is the small VM in which `guestfish` mounts the file systems.
    pub(super) fn start() -> Result<(Self, UnixListener), Fault> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        if !std::env::split_paths(&path).any(|folder| folder.join(PROGRAM).exists()) {
            return Err(Fault::Refused(format!(
                "reading files needs {PROGRAM} on the host; run `apt-get install --no-install-recommends {PROGRAM}` there"
            )));
        }

        // The appliance's user cannot enter the data directory.
        let folder = format!("/tmp/holdfast-files-{}", random_word());
        let socket = format!("{folder}/nbd");
        DirBuilder::new().mode(0o700).create(&folder)?;

        // The cleaner waits until its input closes. It then kills its process group, which `guestfish` joins, and deletes
        // the folder.
        let mut cleaner = Command::new("sh");
        cleaner.args(["-c", CLEAN_UP, &folder]).current_dir("/").process_group(0);
        let cleaner = cleaner.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
        let listener = UnixListener::bind(&socket)?;

        let mut command = confined([&socket, &folder])?;
        command.arg(PROGRAM).current_dir(&folder).process_group(cleaner.id() as i32).env_clear();
        // libguestfs uses any `/dev/kvm`, even one on which its kernel never boots.
        if !holdfast_qemu::has_kvm() {
            command.env("LIBGUESTFS_BACKEND_SETTINGS", "force_tcg");
        }
        command.envs(INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
        command.envs(["TMPDIR", "XDG_RUNTIME_DIR", "HOME"].map(|name| (name, &folder)));
        command.envs([("LIBGUESTFS_BACKEND", "direct"), ("LIBGUESTFS_CACHEDIR", "/var/tmp")]);

        // One socket pair carries the commands and their output, and the other carries the error messages.
        let (connection, far) = UnixStream::pair()?;
        let (complaints, errors) = UnixStream::pair()?;
        connection.set_read_timeout(Some(SILENCE_TIMEOUT))?;
        complaints.set_nonblocking(true)?;
        let far = OwnedFd::from(far);
        command.stdin(far.try_clone()?).stdout(far).stderr(OwnedFd::from(errors)).spawn()?;
        Ok((Self { connection, complaints, socket, _cleaner: cleaner }, listener))
    }

    /// Boots the appliance. Its writes, such as the replay of a journal, go to temporary files.
    pub(super) fn boot(&mut self, exports: impl Iterator<Item = String>) -> Result<(), Fault> {
        let server = format!("server:unix:{}", self.socket);
        for export in exports {
            self.ask(
                "add-drive",
                &[&export, &server, "protocol:nbd", "format:raw", "readonly:true"].map(str::as_bytes),
            )?;
        }
        self.ask("run", &[]).map(drop).map_err(|fault| {
            Fault::Refused(format!("{PROGRAM} did not start ({fault}); `libguestfs-test-tool`, run on the host by a user other than root, shows why"))
        })
    }

    /// Runs a command, and returns its output.
    pub(super) fn ask(&mut self, command: &str, arguments: &[&[u8]]) -> Result<Vec<u8>, Fault> {
        let mut output = Vec::new();
        self.stream(command, arguments, &mut |piece| {
            output.extend_from_slice(piece);
            match output.len() > OUTPUT_BYTES_MAX {
                true => {
                    Err(io::Error::other("a folder has too many entries; restore the whole disk instead"))
                }
                false => Ok(()),
            }
        })?;
        Ok(output)
    }

    /// Runs a command, and passes its output on in pieces.
    pub(super) fn stream(
        &mut self,
        command: &str,
        arguments: &[&[u8]],
        take: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<(), Fault> {
        let line = command_line(command, arguments)?;
        // This word marks the end of the output. The appliance never sees it, so no file can contain it.
        let end = random_word() + "\n";
        self.connection.write_all(format!("{line}\necho {end}").as_bytes())?;
        let mut pending = Vec::new();
        let mut buffer = vec![0; 64 << 10];
        while pending != end.as_bytes() {
            let Ok(count @ 1..) = self.connection.read(&mut buffer) else {
                let why = self.complaint().unwrap_or_else(|| "no message".into());
                return Err(io::Error::other(format!("{PROGRAM} has ended or hangs ({why})")).into());
            };
            pending.extend_from_slice(&buffer[..count]);
            take(pending.drain(..pending.len().saturating_sub(end.len())).as_slice())?;
        }
        self.complaint().map_or(Ok(()), |why| Err(Fault::Refused(why)))
    }

    /// Returns the first error since the last call. `guestfish` has no other sign of a failed command.
    fn complaint(&mut self) -> Option<String> {
        let mut bytes = Vec::new();
        // The read ends with `WouldBlock`.
        let _ = (&self.complaints).take(OUTPUT_BYTES_MAX as u64).read_to_end(&mut bytes);
        let mut lines = bytes.split(|byte| *byte == b'\n');
        let line = lines.find(|line| !line.is_empty() && !line.starts_with(b"libguestfs: warning: "))?;
        let line = escape(&line[..line.len().min(COMPLAINT_BYTES_MAX)]);
        Some(line.split_once("libguestfs: error: ").map_or(&*line, |(_, rest)| rest).into())
    }
}

/// Returns a command that runs its further arguments with few rights, and gives `files` to its user.
fn confined(files: [&str; 2]) -> io::Result<Command> {
    let mut command = Command::new("setpriv");
    if rustix::process::geteuid().is_root() {
        // Root in a container may lack the right to create namespaces.
        if Command::new("unshare")
            .args(NAMESPACES)
            .arg("true")
            .output()
            .is_ok_and(|done| done.status.success())
        {
            command = Command::new("unshare");
            command.args(NAMESPACES).arg("setpriv");
        }

        command.arg("--bounding-set=-all");
        match files.iter().try_for_each(|file| chown(file, Some(APPLIANCE_ID), Some(APPLIANCE_ID))) {
            Ok(()) => {
                let kvm = std::fs::metadata("/dev/kvm").ok().map(|kvm| kvm.gid()).filter(|group| *group != 0);
                command.args([format!("--reuid={APPLIANCE_ID}"), format!("--regid={APPLIANCE_ID}")]);
                command.arg(format!("--groups={}", kvm.unwrap_or(APPLIANCE_ID)));
            }
            // A user namespace may lack the ID.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
            Err(error) => return Err(error),
        }
    }

    command.args(["--inh-caps=-all", "--no-new-privs", "--"]);
    Ok(command)
}

/// Quotes a command (guestfish(1), "QUOTING"). The leading hyphen keeps `guestfish` running after an error.
fn command_line(command: &str, arguments: &[&[u8]]) -> Result<String, Fault> {
    let quote = |byte: &u8| match byte.is_ascii_alphanumeric() || b"/._-:".contains(byte) {
        true => char::from(*byte).to_string(),
        false => format!("\\x{byte:02x}"),
    };
    let mut line = format!("-{command}");
    line.extend(
        arguments.iter().map(|argument| format!(" \"{}\"", argument.iter().map(quote).collect::<String>())),
    );
    if line.len() > LINE_BYTES_MAX || arguments.iter().any(|argument| argument.contains(&0)) {
        return Err(Fault::Refused("the path is too long, or has a zero byte".into()));
    }
    Ok(line)
}

fn random_word() -> String {
    let mut random = [0; 16];
    holdfast_net::pin::random(&mut random);
    format!("{:032x}", u128::from_be_bytes(random))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_become_a_command() {
        assert_eq!(command_line("ls", &[b"/\"|a\n!b"]).expect("a line"), r#"-ls "/\x22\x7ca\x0a\x21b""#);
        assert!(command_line("ls", &[&[b'!'; 2048]]).is_err());
    }
}
