//! Implements `init` and `join`, which turn an empty directory into a host that can be started.
//!
//! Both commands validate as much as possible before they change anything. They leave instructions for the
//! first start in `bootstrap.json`, and write `holdfast.toml` last. They neither start the daemon nor format
//! a disk.
//!
//! Setup refuses a directory that is in use, an existing file of a different size, and a disk that holds
//! data. Only the `wipe` option allows a disk to be overwritten.

use holdfast_api::disk_spec::DiskSpec;
use holdfast_api::joining::{HostPast, JOIN, JoinAnswer, JoinRequest, Rejoin};
use holdfast_api::local::{MAX_NAME, Ports, is_valid_name};
use holdfast_api::token::{AdminToken, JOIN_TOKEN_HOURS, JoinToken, Secret, to_hex};
use holdfast_api::trust::HostFingerprints;
use holdfast_api::{ApiError, Client};
use holdfast_cluster::{DEFAULT_POOL, Format};
use holdfast_consensus::StoppedControl;
use holdfast_host::callers::token_id;
use holdfast_host::config::{
    Bootstrap, BootstrapMode, Config, ConfigError, DataDir, LocalDisk, names_one_host, render,
};
use holdfast_host::random_u128;
use holdfast_net::ca::AuthorityPemError;
use holdfast_net::{Authority, CaPin, HostKey, Identity, IdentityError, Member, PkiError, Roster, join_key};
use holdfast_storage::disks::new_disk::{self, ClaimedDisk, DiskRefused, new_disk_id};
use holdfast_types::{ClusterId, HostId};
use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// Time within which a program of this host accepts a connection.
const PORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Options for `init` and `join`.
#[derive(Clone, Debug)]
pub struct SetupOptions {
    /// The data directory, which is created if it does not exist.
    pub dir: PathBuf,
    /// The address at which the other hosts reach this one.
    pub address: IpAddr,
    /// The address of the console and the API, if it is not `address`.
    pub management_address: Option<IpAddr>,
    /// The host's name.
    pub name: String,
    pub ports: Ports,
    pub disks: Vec<DiskSpec>,
    /// True to overwrite existing data on the disks.
    pub wipe: bool,
    /// True if the packaged unit will run the daemon.
    pub is_for_unit: bool,
}

/// The result of `init`.
#[derive(Clone, Debug)]
pub struct Initialized {
    /// The new cluster.
    pub cluster: ClusterId,
    /// The first join token, valid for one host and one day.
    pub token: JoinToken,
    /// Expiry time of the token, in Unix milliseconds.
    pub token_expires_ms: u64,
}

/// The result of `join`.
#[derive(Clone, Debug)]
pub struct Joined {
    pub cluster: ClusterId,
    pub cluster_name: String,
    pub host: HostId,
    /// Number of volumes with fewer copies than new ones get from now on.
    pub outgrown_volumes: usize,
    /// True if the host gets no copies until it has a failure domain.
    pub needs_domain: bool,
}

/// The reason why a host could not be set up.
#[derive(Debug, Error)]
pub enum SetupError {
    #[error("host name {0} would be taken for a host ID; choose another with --host-name")]
    NumberAsName(u16),
    /// A name is invalid.
    #[error("{what} name {name:?} must be 1 to {MAX_NAME} characters: a-z, 0-9 and inner hyphens")]
    Name {
        /// The kind of object: "host" or "cluster".
        what: &'static str,
        /// The invalid name, truncated if it is long.
        name: String,
    },
    /// The address is unspecified or multicast, so other hosts cannot reach it.
    #[error("address {address} cannot be reached by other hosts; use an address of this host")]
    Address { address: IpAddr },
    #[error("this host does not have the address {address}; `ip address` lists those that it has")]
    ForeignAddress { address: IpAddr },
    #[error(
        "another host or program listens at {address}; `ss -ltnp` names it; stop it, or use another address"
    )]
    PortTaken { address: SocketAddr },
    /// The management address is unspecified or multicast, so no link can name it.
    #[error("management address {address} must be one address of this host")]
    ManagementAddress { address: IpAddr },
    /// The data directory already belongs to a host.
    #[error(
        "{dir} is already the data directory of a host; start its daemon to use that host, or, if the host \
         was removed from its cluster, stop its daemon, rename the directory and retry"
    )]
    InUse { dir: PathBuf },
    /// A disk cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskRefused),
    /// The join request failed or was rejected by the cluster.
    #[error(transparent)]
    Refused(ApiError),
    /// The cluster's response is invalid.
    #[error("invalid response from the cluster: {0}; check that all hosts have the same Holdfast version")]
    BadResponse(BadJoinResponse),
    /// Certificates could not be made or stored.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The new identity is not usable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A file in the data directory could not be written.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A file system operation failed.
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
}

/// A defect in the response to a join request.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BadJoinResponse {
    /// The certificate authority cannot be parsed.
    #[error("{0}")]
    Authority(AuthorityPemError),
    /// The certificate authority does not match the fingerprint in the join token.
    #[error("its certificate authority does not match the token")]
    OtherAuthority,
    /// The named field is malformed.
    #[error("field {0} is garbled")]
    Field(&'static str),
}

impl SetupError {
    /// Returns the process exit code for this error: 2 for invalid input, otherwise 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            SetupError::Name { .. }
            | SetupError::NumberAsName(_)
            | SetupError::Address { .. }
            | SetupError::ForeignAddress { .. }
            | SetupError::ManagementAddress { .. } => 2,
            SetupError::Refused(e) => e.kind.exit_code(),
            _ => 1,
        }
    }
}

/// Sets up a single-host cluster. `progress` receives the bytes reserved so far for file-backed disks, and
/// the total.
pub fn init(
    options: &SetupOptions,
    cluster_name: &str,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Initialized, SetupError> {
    check_name("cluster", cluster_name)?;
    let (dir, claimed) = check(options)?;
    let disks = prepare(&dir, options, &claimed, progress)?;

    let cluster = ClusterId(random_u128());
    let authority = Authority::create(cluster)?;
    let identity = Identity::create(&dir.identity(), &authority, HostId(1))?;
    let pin = identity.pin();

    let config = config(options);
    let token = JoinToken { address: config.join_address(), pin, secret: Secret::generate() };
    let token_expires_ms =
        holdfast_host::unix_ms() + Duration::from_secs(JOIN_TOKEN_HOURS * 3600).as_millis() as u64;

    // Nothing runs yet. The bootstrap record tells the daemon's first run how to create the cluster map.
    let start = BootstrapMode::Init {
        host_name: options.name.clone(),
        token_hash: to_hex(&token.secret.hash()),
        token_expires_ms,
    };
    let bootstrap = Bootstrap {
        cluster,
        cluster_name: cluster_name.to_owned(),
        host: HostId(1),
        disks,
        pool: DEFAULT_POOL.into(),
        start,
    };

    let first = Member { address: config.host_address().to_string(), key: identity.key(), next_key: None };
    let members = Roster { version: 0, next_host: 2, members: [(HostId(1), first)].into() };
    finish(&dir, &config, &AdminToken { pin, secret: Secret::generate() }, &members, &bootstrap, claimed)?;
    Ok(Initialized { cluster, token, token_expires_ms })
}

/// Joins this host to the cluster that issued `token`.
///
/// It sends the public half of a new key to a member, which answers with a certificate and the cluster's secrets. These
/// are stored in the data directory for the daemon's first run. An interrupted join can be repeated with the same
/// token and directory.
pub async fn join(
    options: &SetupOptions,
    token: &JoinToken,
    tie_breaker: bool,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Joined, SetupError> {
    let (dir, claimed) = check(options)?;
    let disks = prepare(&dir, options, &claimed, progress)?;

    let identity = dir.identity();
    let key = join_key::load_or_create(&identity, &token_id(&token.secret.hash()))?;
    let request = JoinRequest {
        secret: token.secret.to_hex(),
        name: options.name.clone(),
        address: options.address.to_string(),
        host_port: options.ports.host,
        public_key: to_hex(key.public()),
        formats: supported_formats(),
        disks_to_wipe: claimed.iter().filter_map(|disk| Some(disk.formatted_as()?.to_string())).collect(),
        proof: None,
        rejoin: None,
        tie_breaker,
    };

    let answer = ask_to_join(token, &key, request).await?;
    let admitted = Admitted::read(&answer, token)?;

    admitted.authority.save(&identity)?;
    Identity::store(&identity, &key, &answer.certificate)?;
    let loaded = Identity::load(&identity)?;
    if loaded.host() != admitted.host || loaded.cluster() != admitted.authority.cluster() {
        return Err(SetupError::BadResponse(BadJoinResponse::Field("certificate")));
    }

    let bootstrap = Bootstrap {
        cluster: loaded.cluster(),
        cluster_name: answer.cluster_name.clone(),
        host: admitted.host,
        disks,
        pool: DEFAULT_POOL.into(),
        start: BootstrapMode::Join,
    };
    let config = config(options);
    let members = admitted.roster(&config, &key);
    finish(&dir, &config, &admitted.admin_token, &members, &bootstrap, claimed)?;
    // The host has joined, so a failure must not be reported. A key that stays is as private as `host.key`.
    let _ = join_key::remove_all(&identity);

    Ok(Joined {
        cluster: loaded.cluster(),
        cluster_name: answer.cluster_name,
        host: admitted.host,
        outgrown_volumes: answer.outgrown_volumes,
        needs_domain: answer.needs_domain,
    })
}

/// Sends a join request. If the token is spent, an earlier attempt may have spent it, so this proves the key.
async fn ask_to_join(
    token: &JoinToken,
    key: &HostKey,
    request: JoinRequest,
) -> Result<JoinAnswer, SetupError> {
    let client = Client::without_token(token.address, token.pin);
    // The proof lets this host repeat a request that has spent the token.
    let proof = Some(to_hex(&join_key::prove(key, &token.secret.hash())?));
    client.send(&JOIN, (), &JoinRequest { proof, ..request }).await.map_err(SetupError::Refused)
}

/// Gives a stopped host a new key, and the cluster's current authority, admin token and members. The host keeps its ID
/// and its disks. After an interruption, the operator repeats this with another token.
pub async fn rejoin(dir: &DataDir, token: &JoinToken) -> Result<(), SetupError> {
    let config = dir.load_config()?;
    dir.check_format()?;
    let _lock = dir.lock()?;
    make_private(&dir.control())?;

    let old = Identity::load(&dir.identity())?;
    let key = HostKey::generate()?;
    let request = JoinRequest {
        secret: token.secret.to_hex(),
        address: config.address.to_string(),
        public_key: to_hex(key.public()),
        formats: supported_formats(),
        rejoin: Some(Rejoin {
            cluster: old.cluster().to_string(),
            host: old.host().0,
            past: past(dir, old.host()),
        }),
        ..JoinRequest::default()
    };

    let client = Client::without_token(token.address, token.pin);
    let answer = client.send(&JOIN, (), &request).await.map_err(SetupError::Refused)?;
    let admitted = Admitted::read(&answer, token)?;
    if (admitted.host, admitted.authority.cluster()) != (old.host(), old.cluster()) {
        return Err(SetupError::BadResponse(BadJoinResponse::Field("host")));
    }

    // This host has trusted the expelled hosts until now, so they may have written its Raft log. The key comes last,
    // so that the host never returns with that log.
    let aside = dir.path().join(format!("control.before-rejoin-{}", holdfast_host::unix_ms()));
    std::fs::rename(dir.control(), &aside).map_err(|source| SetupError::Io { path: aside, source })?;
    make_private(&dir.control())?;

    let mut members = Roster { version: answer.map_version, ..admitted.roster(&config, &key) };
    // A daemon announces its address through other members if the roster has another one.
    if let Some((own, listed)) = members.members.get_mut(&old.host()).zip(admitted.members.get(&old.host())) {
        own.address.clone_from(&listed.address);
    }
    dir.save_members(&members)?;
    dir.save_admin_token(&admitted.admin_token)?;
    Ok(holdfast_net::replacement::replace(&dir.identity(), &admitted.authority, old.host(), &key)?)
}

fn supported_formats() -> Vec<u8> {
    (0..=u8::MAX).filter(|format| Format(*format).is_supported()).collect()
}

fn past(dir: &DataDir, host: HostId) -> Option<HostPast> {
    let control = StoppedControl::open(&dir.control(), host).ok()?;
    let map = control.map();
    let (incarnation, boot_nonce) =
        map.hosts.get(&host).map_or((0, 0), |it| (it.incarnation.0, it.boot_nonce));
    Some(HostPast {
        incarnation,
        boot_nonce,
        incarnations: map.incarnations().map(|(id, n)| (id.0, n)).collect(),
    })
}

/// Reads the fingerprints from a host's own files.
pub fn fingerprints(dir: &DataDir) -> Result<HostFingerprints, SetupError> {
    let (authority, key) = Identity::fingerprints(&dir.identity())?;
    Ok(HostFingerprints { authority: authority.to_string(), key: key.to_string() })
}

/// The validated response to a join request.
struct Admitted {
    host: HostId,
    authority: Authority,
    admin_token: AdminToken,
    members: BTreeMap<HostId, Member>,
}

impl Admitted {
    fn read(answer: &JoinAnswer, token: &JoinToken) -> Result<Self, SetupError> {
        let bad = SetupError::BadResponse;
        let authority = Authority::from_pem(&answer.authority, &answer.authority_key)
            .map_err(|e| bad(BadJoinResponse::Authority(e)))?;
        if CaPin::from_certificate(authority.certificate()) != token.pin {
            return Err(bad(BadJoinResponse::OtherAuthority));
        }
        let admin_token: AdminToken =
            answer.admin_token.parse().map_err(|_| bad(BadJoinResponse::Field("admin_token")))?;
        let mut members = BTreeMap::new();
        for (host, peer) in &answer.peers {
            let address: SocketAddr =
                peer.address.parse().map_err(|_| bad(BadJoinResponse::Field("peers")))?;
            members.insert(
                HostId(*host),
                Member { address: address.to_string(), key: peer.key, next_key: None },
            );
        }
        if answer.host == 0 || !is_valid_name(&answer.cluster_name) {
            return Err(bad(BadJoinResponse::Field("host")));
        }
        Ok(Self { host: HostId(answer.host), authority, admin_token, members })
    }

    /// Returns the members, including this host.
    fn roster(&self, config: &Config, key: &HostKey) -> Roster {
        let mut members = self.members.clone();
        members.insert(
            self.host,
            Member { address: config.host_address().to_string(), key: key.hash(), next_key: None },
        );
        let next_host = members.keys().map(|n| n.0.saturating_add(1)).max().unwrap_or(1);
        Roster { version: 0, next_host, members }
    }
}

fn check_name(what: &'static str, name: &str) -> Result<(), SetupError> {
    if is_valid_name(name) {
        return Ok(());
    }
    let shown = match name.chars().count() > MAX_NAME + 1 {
        true => name.chars().take(MAX_NAME).chain(['…']).collect(),
        false => name.to_owned(),
    };
    Err(SetupError::Name { what, name: shown })
}

/// Validates the options and locks the disks, without changing anything.
fn check(options: &SetupOptions) -> Result<(DataDir, Vec<ClaimedDisk>), SetupError> {
    check_name("host", &options.name)?;
    if let Ok(number) = options.name.parse() {
        return Err(SetupError::NumberAsName(number));
    }
    if !names_one_host(options.address) {
        return Err(SetupError::Address { address: options.address });
    }
    if let Some(address) = options.management_address.filter(|address| !names_one_host(*address)) {
        return Err(SetupError::ManagementAddress { address });
    }
    if holdfast_net::listen::host_lacks(options.address) {
        return Err(SetupError::ForeignAddress { address: options.address });
    }

    let path = std::path::absolute(&options.dir)
        .map_err(|source| SetupError::Io { path: options.dir.clone(), source })?;
    let dir = DataDir::new(path);
    dir.check_mounted()?;
    if dir.config_file().exists() {
        return Err(SetupError::InUse { dir: dir.path().into() });
    }

    if options.is_for_unit {
        options.disks.iter().try_for_each(new_disk::check_for_unit)?;
    }
    let claimed =
        options.disks.iter().map(|spec| new_disk::claim(spec, options.wipe)).collect::<Result<_, _>>()?;

    // Something that accepts a connection there already uses the daemon's port.
    let address = config(options).host_address();
    if TcpStream::connect_timeout(&address, PORT_TIMEOUT).is_ok() {
        return Err(SetupError::PortTaken { address });
    }
    Ok((dir, claimed))
}

/// Creates the directories and file-backed disks, and generates an ID for every disk.
fn prepare(
    dir: &DataDir,
    options: &SetupOptions,
    claimed: &[ClaimedDisk],
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Vec<LocalDisk>, SetupError> {
    for folder in [dir.path(), &dir.identity(), &dir.control(), &dir.events(), &dir.run()] {
        make_private(folder)?;
    }
    let total: u64 = options.disks.iter().filter_map(|d| d.size).sum();
    let mut done = 0;
    let mut disks = Vec::new();
    for (spec, disk) in options.disks.iter().zip(claimed) {
        let path = disk.allocate(&mut |bytes| progress(done + bytes, total))?;
        done += spec.size.unwrap_or(0);
        disks.push(LocalDisk::new(path, new_disk_id()));
    }
    Ok(disks)
}

fn make_private(folder: &Path) -> Result<(), SetupError> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    made.map_err(|source| SetupError::Io { path: folder.into(), source })
}

fn config(options: &SetupOptions) -> Config {
    let api = options.management_address.unwrap_or(options.address);
    Config { ports: options.ports, api, ..Config::new(options.address) }
}

/// Writes the host's files and wipes its disks. Writes `holdfast.toml` last, because its presence marks the
/// data directory as set up.
fn finish(
    dir: &DataDir,
    config: &Config,
    admin_token: &AdminToken,
    members: &Roster,
    bootstrap: &Bootstrap,
    claimed: Vec<ClaimedDisk>,
) -> Result<(), SetupError> {
    let write = |path: PathBuf, text: String, mode| {
        holdfast_atomic::write(&path, text.as_bytes(), mode).map_err(|source| SetupError::Io { path, source })
    };
    dir.save_admin_token(admin_token)?;
    dir.save_members(members)?;
    dir.save_bootstrap(bootstrap)?;
    claimed.into_iter().try_for_each(ClaimedDisk::wipe)?;
    write(dir.config_file(), render(config), holdfast_atomic::PUBLIC)
}

#[cfg(test)]
mod tests;
