//! Checks the key of an ESXi host, and starts OpenSSH's client for it.
//!
//! The password or the private key is only in a file in memory. No configuration or key of this host is used.

use super::invalid;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use futures::future::BoxFuture;
use holdfast_api::imports::{ESXI_SCHEME, ImportVms, SourceKeys};
use holdfast_api::programs::in_memory;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_host::callers::Caller;
use holdfast_host::system::host_paths::{descriptor_path, only_at_socket};
use holdfast_host::system::unit::spawn_job;
use holdfast_image_files::fetch::is_local;
use holdfast_image_files::folder::SOURCE_UNREACHABLE;
use std::fs::{File, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use tokio::process::{Child, Command};

const DEFAULT_PORT: u16 = 22;
/// The sign in a client's error output that it has fetched the password. OpenSSH escapes it in a server's messages.
pub(super) const PASSWORD_MARK: char = '\x06';
/// The options of every connection. A second try of a password would only bring ESXi closer to locking the account.
const OPTIONS: &str = "HostKeyAlias=source StrictHostKeyChecking=yes GlobalKnownHostsFile=/dev/null CheckHostIP=no \
    UpdateHostKeys=no IdentityAgent=none IdentitiesOnly=yes NumberOfPasswordPrompts=1 ConnectTimeout=20 \
    ServerAliveInterval=10 ServerAliveCountMax=6 LogLevel=ERROR";

/// The parts of an `esxi://` source.
#[derive(Debug, PartialEq)]
pub(super) struct Address {
    user: String,
    pub(super) host: String,
    port: u16,
    /// The path below the folder of the datastores. It is not decoded, because ESXi's own names contain `%`.
    pub(super) path: String,
}

struct HostKey {
    kind: String,
    base64: String,
    fingerprint: String,
}

impl Address {
    fn parse(source: &str) -> Option<Self> {
        let rest = source.strip_prefix(ESXI_SCHEME)?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, server) = authority.rsplit_once('@')?;
        let (host, port) = match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (server, DEFAULT_PORT),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_plain = |text: &str, signs: &str| {
            text.starts_with(|c| c != '-')
                && text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
        };
        let path = path.strip_prefix("vmfs/volumes").unwrap_or(path).trim_matches('/');
        (is_plain(user, "._-@\\") && is_plain(host, "._-:") && path.split('/').all(|part| part != ".."))
            .then(|| Self { user: user.into(), host: host.into(), port, path: path.into() })
    }

    fn new(source: &str) -> Result<Self, ApiError> {
        // The message does not repeat the source, which may contain a password.
        Self::parse(source).ok_or_else(|| {
            invalid("the source does not have the form esxi://USER@HOST[:PORT]/DATASTORE/FOLDER/FILE")
                .hint("the path may end earlier; give a password with `password`")
                .field("source")
        })
    }

    /// Returns the first of the host's addresses that answers, and its keys.
    async fn scan(&self, caller: &Caller) -> Result<(SocketAddr, Vec<HostKey>), ApiError> {
        let Self { host, port, .. } = self;
        let found = tokio::net::lookup_host((host.as_str(), *port)).await;
        let found =
            found.map_err(|error| invalid(format!("cannot resolve {host}: {error}")).field("source"))?;

        for server in found {
            if !caller.is_at_socket && is_local(server.ip()) {
                return Err(only_at_socket(format!("connect to {host}, which has a local address")));
            }

            let mut command = Command::new("ssh-keyscan");
            command.args([
                "-T20",
                "-t",
                "rsa,ecdsa,ed25519",
                "-p",
                &port.to_string(),
                &server.ip().to_string(),
            ]);
            let output = match holdfast_subprocess::output(&mut command).await {
                Err(error) if error.kind() == io::ErrorKind::TimedOut => continue,
                output => output.map_err(not_installed)?,
            };

            let keys = Vec::from_iter(String::from_utf8_lossy(&output.stdout).lines().filter_map(host_key));
            if !keys.is_empty() {
                return Ok((server, keys));
            }
        }

        Err(ApiError::new(ErrorKind::Refused, format!("no SSH server answers at {host}, port {port}"))
            .code(SOURCE_UNREACHABLE)
            .hint("start the service TSM-SSH on the ESXi host, and check its firewall"))
    }
}

/// Parses a line of `ssh-keyscan`.
fn host_key(line: &str) -> Option<HostKey> {
    let (kind, base64) = line.split_once(' ').filter(|(host, _)| *host != "#")?.1.split_once(' ')?;
    let digest = STANDARD_NO_PAD.encode(holdfast_net::pin::sha256(&STANDARD.decode(base64).ok()?));
    Some(HostKey { kind: kind.into(), base64: base64.into(), fingerprint: format!("SHA256:{digest}") })
}

fn not_installed(error: io::Error) -> ApiError {
    ApiError::new(ErrorKind::Refused, format!("this host cannot use SSH: {error}"))
        .hint("run `apt-get install openssh-client`")
}

/// Returns the fingerprints that the server of an `esxi://` source presents.
pub async fn source_keys(caller: &Caller, source: &str) -> Result<SourceKeys, ApiError> {
    let (_, keys) = Address::new(source)?.scan(caller).await?;
    Ok(SourceKeys { fingerprints: keys.into_iter().map(|key| (key.kind, key.fingerprint)).collect() })
}

/// The means to log in to a server whose key the operator has confirmed.
pub(super) struct Login {
    pub(super) address: Address,
    server: SocketAddr,
    known_hosts: File,
    secret: File,
    /// The script that prints the secret, if that is a password.
    askpass: Option<File>,
}

impl Login {
    pub(super) async fn new(caller: &Caller, request: &ImportVms) -> Result<Self, ApiError> {
        let address = Address::new(&request.source)?;
        let (server, keys) = address.scan(caller).await?;
        let given = request.fingerprint.as_deref().map(|text| text.trim().trim_end_matches('='));
        let Some(key) = keys.iter().find(|key| Some(&*key.fingerprint) == given) else {
            let shown = Vec::from_iter(keys.iter().map(|key| format!("{} ({})", key.fingerprint, key.kind)));
            let fault = if given.is_some() { "has no key with that fingerprint" } else { "is not confirmed" };
            return Err(invalid(format!("{} {fault}; it presents {}", address.host, shown.join(", ")))
                .hint("compare one with \"View Support Information\" on the host's own screen, and give it as `fingerprint`")
                .field("fingerprint"));
        };
        let Some(secret) = request.password.as_ref().xor(request.ssh_key.as_ref()) else {
            let what = format!("the login to {} needs either `password` or `ssh_key`", address.host);
            return Err(invalid(what).field("password"));
        };
        if request
            .ssh_key
            .as_ref()
            .is_some_and(|key| key.starts_with(holdfast_text::ssh_keys::PUTTY_PRIVATE_KEY))
        {
            return Err(invalid("OpenSSH cannot use a key in PuTTY's format (.ppk)")
                .hint("choose \"Export OpenSSH key\" in PuTTYgen, or run `puttygen FILE -O private-openssh -o NEW`")
                .field("ssh_key"));
        }
        let secret = private_file(&secret.replace("\r\n", "\n"))?;
        let script =
            format!("#!/bin/sh\nprintf '{PASSWORD_MARK}' >&2\nexec cat {}", descriptor_path(&secret));
        let askpass = request.password.as_ref().map(|_| private_file(&script)).transpose()?;
        let known_hosts = private_file(&format!("source {} {}", key.kind, key.base64))?;
        Ok(Self { address, server, known_hosts, secret, askpass })
    }

    fn command(&self) -> Command {
        let mut command = Command::new("ssh");
        command.args(["-F", "/dev/null"]).args(OPTIONS.split(' ').map(|option| format!("-o{option}")));
        command.arg(format!("-oUserKnownHostsFile={}", descriptor_path(&self.known_hosts)));
        match &self.askpass {
            Some(script) => command
                .arg("-oPreferredAuthentications=keyboard-interactive,password")
                .env("SSH_ASKPASS", descriptor_path(script))
                .env("SSH_ASKPASS_REQUIRE", "force"),
            None => command
                .args(["-oPreferredAuthentications=publickey", "-oBatchMode=yes", "-i"])
                .arg(descriptor_path(&self.secret)),
        };
        command.args(["-l", &self.address.user, "-p", &self.server.port().to_string()]);
        command.args(["-s", "--", &self.server.ip().to_string(), "sftp"]).stderr(Stdio::piped());
        command
    }
}

/// A way to reach an SFTP server.
pub(super) trait Client: Send + Sync {
    /// Starts a program that connects `stream` to the server. It exits when the stream closes.
    fn start(&self, stream: UnixStream) -> BoxFuture<'_, io::Result<Child>>;
}

impl Client for Login {
    fn start(&self, stream: UnixStream) -> BoxFuture<'_, io::Result<Child>> {
        Box::pin(async {
            let mut command = self.command();
            command.stdin(OwnedFd::from(stream.try_clone()?)).stdout(OwnedFd::from(stream));
            spawn_job("import", &mut command).await
        })
    }
}

fn private_file(lines: &str) -> Result<File, ApiError> {
    in_memory("ssh", format!("{lines}\n").as_bytes())
        .and_then(|file| file.set_permissions(Permissions::from_mode(0o500)).map(|()| file))
        .map_err(|error| {
            ApiError::new(ErrorKind::Internal, format!("cannot create a file in memory: {error}"))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_carries_no_option_and_no_password() {
        let parse = |rest: &str| {
            let Address { user, host, port, path } = Address::parse(&format!("esxi://{rest}"))?;
            Some(format!("{user}|{host}|{port}|{path}"))
        };
        assert_eq!(parse("root@esx1").unwrap(), "root|esx1|22|");
        assert_eq!(parse("a@corp@[fd00::1]:2/ds (1)/a%2f@b/").unwrap(), "a@corp|fd00::1|2|ds (1)/a%2f@b");
        assert_eq!(parse("a@[::1]/vmfs/volumes/ds").unwrap(), "a|::1|22|ds");
        for bad in
            ["h", "@h", "a@", "-oX@h", "a@-oX", "a:secret@h", "a:se/cret@h", "a b@h", "a@h:x", "a@h/../etc"]
        {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
