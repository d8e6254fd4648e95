//! The data directory of a host and its files.
//!
//! The operator edits `holdfast.toml`, which is read at startup. Every error in it is reported with the line
//! number and the allowed values. Holdfast itself maintains `disks.json` and `bootstrap.json`. These files
//! are checksummed and replaced atomically, and the previous version is kept.
//!
//! This module never changes a file that it did not write. It knows nothing about the contents of the control
//! plane or the disks.

mod file;
mod reads;

use crate::system::host_paths::HostPaths;
use holdfast_api::local::Ports;
use holdfast_api::token::{AdminToken, from_hex, to_hex};
use holdfast_atomic::{CheckedError, Damage};
use holdfast_net::Roster;
use holdfast_replication::ReadCheck;
use holdfast_types::{ClusterId, DiskId, Duration, HostId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use thiserror::Error;

pub use file::{EXPLANATION, render};
pub use reads::Reads;

/// Default time for which the data thread polls before it sleeps.
pub const BUSY_POLL: Duration = Duration::from_micros(100);
/// Reads a file that an operator may have saved.
fn read_text(path: &Path) -> io::Result<String> {
    let not_text = |why| io::Error::other(format!("{why}; {}", holdfast_text::NotText::ADVICE));
    holdfast_text::decode(&fs::read(path)?).map(String::from).map_err(not_text)
}

/// A host's data directory, with accessors for the files in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDir(PathBuf);

impl DataDir {
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }
    pub fn path(&self) -> &Path {
        &self.0
    }
    /// Returns the path of the operator's configuration. Setup writes this file last, so its presence marks
    /// the directory as in use.
    pub fn config_file(&self) -> PathBuf {
        self.0.join("holdfast.toml")
    }
    /// Returns the directory for certificates and keys.
    pub fn identity(&self) -> PathBuf {
        self.0.join("identity")
    }
    /// Returns the directory for the Raft log and snapshots.
    pub fn control(&self) -> PathBuf {
        self.0.join("control")
    }
    pub fn events(&self) -> PathBuf {
        self.0.join("events")
    }
    /// Returns the directory for runtime files, which are valid only while the daemon runs.
    pub fn run(&self) -> PathBuf {
        self.0.join("run")
    }
    pub fn api_socket(&self) -> PathBuf {
        holdfast_api::local::api_socket(&self.0)
    }
    pub fn admin_token_file(&self) -> PathBuf {
        self.0.join("admin.token")
    }
    /// Returns the path of the file that lists this host's disks.
    pub fn disks_file(&self) -> PathBuf {
        self.0.join("disks.json")
    }
    /// Returns the directory that has one subdirectory per VM process.
    pub fn vms(&self) -> PathBuf {
        self.0.join("vms")
    }
    /// Returns the directory with copies of the small files of backup targets.
    pub fn backup_cache(&self) -> PathBuf {
        self.0.join("backup-cache")
    }
    /// Returns the directory with the pictures of the screens of rehearsals.
    pub fn rehearsals(&self) -> PathBuf {
        self.0.join("rehearsals")
    }
    /// Returns the path of the flight recorder's ring file.
    pub fn recorder(&self) -> PathBuf {
        self.0.join("recorder.ring")
    }
    /// Returns the path of the file that stores the scrub progress.
    pub fn scrub_file(&self) -> PathBuf {
        self.0.join("scrub.json")
    }
    /// Returns the path of the file that lists this host's recent boots.
    pub fn boots_file(&self) -> PathBuf {
        self.0.join("boots.json")
    }
    fn shutdown_file(&self) -> PathBuf {
        self.0.join("shutdown.json")
    }
    /// Returns the path of the file that stores the last known cluster members.
    pub fn members_file(&self) -> PathBuf {
        self.0.join("members.json")
    }
    /// Returns the path of the file in which `init` or `join` leaves instructions for the daemon's first
    /// start. The daemon deletes the file after executing them.
    pub fn bootstrap_file(&self) -> PathBuf {
        self.0.join("bootstrap.json")
    }

    /// Refuses a directory whose file system is not mounted yet.
    pub fn check_mounted(&self) -> Result<(), ConfigError> {
        match crate::system::unit::awaits_mount(&self.0) {
            true => Err(ConfigError::NotMounted { dir: self.0.clone() }),
            false => Ok(()),
        }
    }

    /// Reads and checks the operator's configuration.
    pub fn load_config(&self) -> Result<Config, ConfigError> {
        let path = self.config_file();
        let text = match read_text(&path) {
            Ok(text) => text,
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                self.check_mounted()?;
                return Err(ConfigError::NotSetUp { dir: self.0.clone() });
            }
            Err(source) => return Err(ConfigError::Io { path, source }),
        };
        file::parse(&text).map_err(|(line, reason)| ConfigError::Invalid { path, line, reason })
    }

    /// Fails if a version with another format wrote the directory. Call this before changing any file or adopting
    /// any VM, so that the other version finds everything as it left it.
    pub fn check_format(&self) -> Result<(), ConfigError> {
        for path in [self.members_file(), self.disks_file()] {
            // Other errors are left to the code that needs the file.
            if let Err(CheckedError::Corrupt { reason: Damage::Version(found), .. }) =
                holdfast_atomic::read_checked(&path)
            {
                return Err(ConfigError::OtherFormat { path, found });
            }
        }
        Ok(())
    }

    pub fn load_admin_token(&self) -> Result<AdminToken, ConfigError> {
        let path = self.admin_token_file();
        let text = read_text(&path);
        let text = text.map_err(|source| ConfigError::Io { path: path.clone(), source })?;
        text.parse().map_err(|_| ConfigError::AdminToken { path })
    }

    pub fn save_admin_token(&self, token: &AdminToken) -> Result<(), ConfigError> {
        let path = self.admin_token_file();
        let written =
            holdfast_atomic::write(&path, format!("{token}\n").as_bytes(), holdfast_atomic::PRIVATE);
        written.map_err(|source| ConfigError::Io { path, source })
    }

    /// Reads the list of this host's disks. The list is empty if the file was never written.
    pub fn load_disks(&self) -> Result<Vec<LocalDisk>, ConfigError> {
        Ok(self.load(&self.disks_file())?.unwrap_or_default())
    }
    pub fn save_disks(&self, disks: &[LocalDisk]) -> Result<(), ConfigError> {
        self.save(&self.disks_file(), &disks)
    }
    /// Reads the scrub progress. Returns `None` before the first scrub.
    pub fn load_scrub(&self) -> Result<Option<ScrubState>, ConfigError> {
        self.load(&self.scrub_file())
    }
    pub fn save_scrub(&self, state: ScrubState) -> Result<(), ConfigError> {
        self.save(&self.scrub_file(), &state)
    }
    /// Reads this host's recent boots. The list is empty before the first start.
    pub fn load_boots(&self) -> Result<Vec<Boot>, ConfigError> {
        Ok(self.load(&self.boots_file())?.unwrap_or_default())
    }
    pub fn save_boots(&self, boots: &[Boot]) -> Result<(), ConfigError> {
        self.save(&self.boots_file(), boots)
    }
    pub fn load_shutdown(&self) -> Result<holdfast_cluster::ShutdownMemory, ConfigError> {
        Ok(self.load(&self.shutdown_file())?.unwrap_or_default())
    }
    pub fn save_shutdown(&self, memory: &holdfast_cluster::ShutdownMemory) -> Result<(), ConfigError> {
        self.save(&self.shutdown_file(), memory)
    }
    /// Reads the last known cluster members.
    pub fn load_members(&self) -> Result<Option<Roster>, ConfigError> {
        self.load(&self.members_file())
    }
    pub fn save_members(&self, members: &Roster) -> Result<(), ConfigError> {
        self.save(&self.members_file(), members)
    }
    /// Reads the instructions that `init` or `join` left for the daemon's first start. Returns `None` once
    /// that start has completed.
    pub fn load_bootstrap(&self) -> Result<Option<Bootstrap>, ConfigError> {
        self.load(&self.bootstrap_file())
    }
    pub fn save_bootstrap(&self, bootstrap: &Bootstrap) -> Result<(), ConfigError> {
        self.save(&self.bootstrap_file(), bootstrap)
    }
    /// Deletes `bootstrap.json` and its previous version after the first start has completed.
    pub fn remove_bootstrap(&self) -> Result<(), ConfigError> {
        let path = self.bootstrap_file();
        for path in [holdfast_atomic::previous_path(&path), path] {
            match fs::remove_file(&path) {
                Err(source) if source.kind() != io::ErrorKind::NotFound => {
                    return Err(ConfigError::Io { path, source });
                }
                _ => {}
            }
        }
        holdfast_atomic::sync_dir(&self.0).map_err(|source| ConfigError::Io { path: self.0.clone(), source })
    }

    /// Locks the data directory, so that a second daemon cannot use it. The lock is released when the guard
    /// is dropped or the process exits for any reason.
    pub fn lock(&self) -> Result<DirLock, ConfigError> {
        let run = self.run();
        let path = run.join("lock");
        let io_error = |source| ConfigError::Io { path: path.clone(), source };
        fs::create_dir_all(&run).map_err(io_error)?;
        let file = File::options().create(true).truncate(false).write(true).open(&path).map_err(io_error)?;
        match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(DirLock { _file: file }),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(ConfigError::InUse { dir: self.0.clone() }),
            Err(e) => Err(io_error(e.into())),
        }
    }

    fn load<T: DeserializeOwned>(&self, path: &Path) -> Result<Option<T>, ConfigError> {
        let checked = match holdfast_atomic::read_checked(path) {
            Ok(checked) => checked,
            Err(CheckedError::Missing { .. }) => return Ok(None),
            Err(e) => return Err(ConfigError::Checked(e)),
        };
        if let Some(damage) = checked.fell_back {
            tracing::warn!(path = %path.display(), %damage, "the file is unusable; using its previous version");
        }
        let value = serde_json::from_str(&checked.content);
        value.map(Some).map_err(|source| ConfigError::Content { path: path.into(), source })
    }

    fn save<T: Serialize + ?Sized>(&self, path: &Path, value: &T) -> Result<(), ConfigError> {
        let text = serde_json::to_string_pretty(value);
        let text = text.map_err(|source| ConfigError::Content { path: path.into(), source })?;
        let written = holdfast_atomic::write_checked(path, &text, holdfast_atomic::PRIVATE);
        written.map_err(|source| ConfigError::Io { path: path.into(), source })
    }
}

/// Guard that holds the exclusive lock on the data directory.
#[derive(Debug)]
pub struct DirLock {
    _file: File,
}

/// An error in accessing a file of the data directory.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// The configuration file does not exist.
    #[error(
        "{dir} is not the data directory of a host; set up this host with `holdfast init` or `holdfast join`"
    )]
    NotSetUp { dir: PathBuf },
    /// The directory is an empty mount point, which may hide a host's data.
    #[error(
        "{dir} is not mounted, although /etc/fstab lists it; mount it, or see \"Unlock a host\" in the manual if it is \
         encrypted"
    )]
    NotMounted { dir: PathBuf },
    /// Another daemon has locked the directory.
    #[error("{dir} is in use by a running daemon; stop that daemon first")]
    InUse { dir: PathBuf },
    /// A version with another format wrote the directory.
    #[error(
        "{path} has format {found}, which this version of Holdfast cannot read; run the version that wrote it, \
         or start a new cluster with an empty data directory"
    )]
    OtherFormat { path: PathBuf, found: u32 },
    /// The configuration contains an error.
    #[error("{path}, line {line}: {reason}")]
    Invalid {
        path: PathBuf,
        /// Line number, starting at 1.
        line: usize,
        /// Description of the error and the allowed values.
        reason: String,
    },
    #[error(
        "[listen] in holdfast.toml names the account {account:?}, which this host lacks; correct or remove it"
    )]
    UnknownAccount { account: String },
    #[error(
        "this host lacks {address}, its address in holdfast.toml, without which the daemon serves nothing; \
         bring the network up, or correct the file and restart the daemon"
    )]
    MissingAddress { address: IpAddr },
    /// `admin.token` does not contain a valid token.
    #[error("{path}: not an admin token; copy the file from another host")]
    AdminToken { path: PathBuf },
    /// A checksummed file is damaged.
    #[error(transparent)]
    Checked(CheckedError),
    /// A file has a valid checksum, but this version cannot parse its content.
    #[error("{path}: {source}; it was written by another version")]
    Content { path: PathBuf, source: serde_json::Error },
    /// A file system operation failed.
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
}

/// Returns false for an address on which no host can listen. A link-local IPv6 address would need its interface.
fn is_usable(address: IpAddr) -> bool {
    !address.is_multicast() && !matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

/// Returns true if others can connect to `address`, as they must to a host's own address and its management address.
pub fn names_one_host(address: IpAddr) -> bool {
    is_usable(address) && !address.is_unspecified()
}

/// The validated configuration of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The address at which other hosts reach this host.
    pub address: IpAddr,
    /// The method by which a segment owner on this host confirms that it is still the owner before it serves
    /// a read. `None` leaves the choice to [`Reads`].
    pub reads: Option<ReadCheck>,
    pub ports: Ports,
    /// Listen address for the console and the API: the management address, or else `address`.
    pub api: IpAddr,
    /// Listen address for iSCSI.
    pub iscsi: IpAddr,
    /// Listen address for NBD.
    pub nbd: IpAddr,
    /// Accounts of this host that may use iSCSI and NBD, besides root and the daemon's user.
    pub local_users: Vec<String>,
    /// Accounts of this host that may read the metrics page, besides root and the daemon's user.
    pub metrics_users: Vec<String>,
    /// Maximum time for which the data thread polls before it sleeps. Zero disables polling.
    pub busy_poll: Duration,
    /// Number of data threads. `None` chooses it by the host's disks and processors.
    pub shards: Option<u8>,
    /// Share of the host's memory for the page caches of all disks.
    pub metadata_cache_percent: u64,
    /// New addresses of hosts that could not announce them yet.
    pub moved: BTreeMap<HostId, IpAddr>,
    pub paths: HostPaths,
}

impl Config {
    /// Returns the number of data threads with which this host starts if it has `disks` disks.
    pub fn shards_for(&self, disks: usize) -> u8 {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        self.shards.unwrap_or(holdfast_engine::shards::default_count(disks, processors))
    }

    /// Creates a configuration with default values for all optional settings.
    pub fn new(address: IpAddr) -> Self {
        let local = local_address(address);
        Self {
            address,
            reads: None,
            ports: Ports::default(),
            api: address,
            iscsi: local,
            nbd: local,
            local_users: Vec::new(),
            metrics_users: Vec::new(),
            busy_poll: BUSY_POLL,
            shards: None,
            metadata_cache_percent: file::CACHE_PER_CENT,
            moved: BTreeMap::new(),
            paths: HostPaths::new(Vec::new(), None),
        }
    }
    /// Returns the address at which other hosts reach this host.
    pub fn host_address(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.ports.host)
    }
    pub fn api_address(&self) -> SocketAddr {
        SocketAddr::new(self.api, self.ports.api)
    }
    /// Returns the address in join tokens. A new host may have no route to the management address.
    pub fn join_address(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.ports.api)
    }
    /// Returns the address of the metrics page, which is always a loopback address.
    pub fn metrics_address(&self) -> SocketAddr {
        SocketAddr::new(local_address(self.address), self.ports.metrics)
    }
    pub fn iscsi_address(&self) -> SocketAddr {
        SocketAddr::new(self.iscsi, self.ports.iscsi)
    }
    pub fn nbd_address(&self) -> SocketAddr {
        SocketAddr::new(self.nbd, self.ports.nbd)
    }
    /// Returns a `[listen]` address, followed by the address of this host's own clients unless both are local.
    pub fn with_local_address(&self, listen: SocketAddr) -> Vec<SocketAddr> {
        match listen.ip().is_loopback() {
            true => vec![listen],
            false => vec![listen, SocketAddr::new(local_address(self.address), listen.port())],
        }
    }
    /// Fails if `[listen]` names an account that this host does not know.
    pub fn check_accounts(&self) -> Result<(), ConfigError> {
        let mut accounts = self.local_users.iter().chain(&self.metrics_users);
        let unknown = accounts.find(|account| holdfast_net::local_users::user_id(account).is_none());
        unknown.map_or(Ok(()), |account| Err(ConfigError::UnknownAccount { account: account.clone() }))
    }
    /// Fails if this host lacks its configured address.
    pub fn check_address(&self) -> Result<(), ConfigError> {
        match holdfast_net::listen::host_lacks(self.address) {
            true => Err(ConfigError::MissingAddress { address: self.address }),
            false => Ok(()),
        }
    }
    /// Returns the addresses for clients that this host lacks.
    pub fn missing_listen_addresses(&self) -> std::collections::BTreeSet<IpAddr> {
        [self.api, self.iscsi, self.nbd]
            .into_iter()
            .filter(|it| holdfast_net::listen::host_lacks(*it))
            .collect()
    }
    /// Returns true if other hosts can reach iSCSI, in which case CHAP is required.
    pub fn iscsi_needs_chap(&self) -> bool {
        !self.iscsi.is_loopback()
    }
}

/// Returns the listen address for host-local services. A host with a loopback address uses that address, so
/// that several daemons can share one machine.
fn local_address(address: IpAddr) -> IpAddr {
    if address.is_loopback() { address } else { IpAddr::V4(Ipv4Addr::LOCALHOST) }
}

/// A boot of this host during which the daemon ran.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boot {
    /// The kernel's boot ID.
    pub id: String,
    /// Time of the first daemon start during this boot, in Unix seconds.
    pub began: u64,
    /// True if the last daemon incarnation of this boot shut down cleanly.
    pub ended_well: bool,
}

/// The scrub progress of this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScrubState {
    /// Time up to which all scheduled scrubs are complete.
    pub through_unix_seconds: u64,
}

/// A disk of this host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalDisk {
    /// The block device or file.
    pub path: PathBuf,
    /// The disk ID, which is also stored in the disk's superblocks.
    #[serde(with = "hex_disk")]
    pub id: DiskId,
    /// The marks of the device or file that held the disk last ([`holdfast_disk::medium_ids`]). `None` until it is opened.
    #[serde(default)]
    pub medium: Option<Vec<String>>,
    /// The UUIDs of the LUKS devices that lay below the disk at its last opening. They reveal the disk while it is locked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub luks_uuids: Vec<String>,
}

impl LocalDisk {
    pub fn new(path: PathBuf, id: DiskId) -> Self {
        Self { path, id, medium: None, luks_uuids: Vec::new() }
    }
}

/// Instructions that `init` or `join` leaves for the daemon's first start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bootstrap {
    #[serde(with = "hex_cluster")]
    pub cluster: ClusterId,
    pub cluster_name: String,
    pub host: HostId,
    /// Disks that the daemon must format and then add to `disks.json`. If a disk's superblock already holds
    /// the ID listed here, an interrupted first start has formatted that disk.
    pub disks: Vec<LocalDisk>,
    /// The pool to which `disks` are added.
    pub pool: String,
    /// Whether the host creates a cluster or joins one.
    pub start: BootstrapMode,
}

/// The way in which a new host becomes a cluster member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum BootstrapMode {
    /// The host creates a new cluster.
    Init {
        /// The host's first name. Afterwards, only the cluster map has the name.
        host_name: String,
        /// SHA-256 hash of the first join token's secret, in hexadecimal.
        token_hash: String,
        /// Expiry time of the join token, in Unix milliseconds.
        token_expires_ms: u64,
    },
    /// The host joins the existing members listed in `members.json`.
    Join,
}

macro_rules! hex_serde {
    ($module:ident, $type:ident) => {
        mod $module {
            use super::*;
            pub(crate) fn serialize<S: serde::Serializer>(id: &$type, s: S) -> Result<S::Ok, S::Error> {
                s.serialize_str(&to_hex(&id.0.to_be_bytes()))
            }
            pub(crate) fn deserialize<'d, D: serde::Deserializer<'d>>(d: D) -> Result<$type, D::Error> {
                let text = String::deserialize(d)?;
                let bytes: Option<[u8; 16]> = from_hex(&text).and_then(|b| b.try_into().ok());
                let bytes =
                    bytes.ok_or_else(|| serde::de::Error::custom("not an ID of 32 hexadecimal digits"))?;
                Ok($type(u128::from_be_bytes(bytes)))
            }
        }
    };
}

hex_serde!(hex_disk, DiskId);

hex_serde!(hex_cluster, ClusterId);

/// Options for starting a host.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// The data directory.
    pub dir: PathBuf,
    /// Time for which a host may be down before its copies are rebuilt on other hosts.
    pub replace_after: std::time::Duration,
    /// Time for which a disk must be slow before it is evacuated. Zero disables all automatic evacuations.
    pub evacuate_after: std::time::Duration,
    /// Time for which a VM must run on a host before copies follow it there. Zero disables these moves.
    pub localize_after: std::time::Duration,
    /// Period within which the scrub reads and compares the copies of every segment once. Zero disables
    /// scrubbing.
    pub scrub_every: std::time::Duration,
    /// The socket on which this host's guard serves its summary. It need not exist.
    pub guard_socket: PathBuf,
    /// See [`crate::Shared::is_demo`].
    pub is_demo: bool,
}

#[cfg(test)]
mod tests;
