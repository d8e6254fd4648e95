//! A host's identity: its certificate, its key and the CA that it trusts. They are read from `identity/` in
//! the data directory. The certificate is the only source of the host ID and cluster ID.
//!
//! Peers use TLS 1.3 with mutual authentication. Session resumption is disabled, so every connection is fully
//! verified.

use crate::ca::{Authority, HostKey, PkiError, dns_names, read_text, write};
use crate::console_certificate::ApiCertificates;
use crate::paths::Paths;
use crate::peer_verifier::PeerVerifier;
use crate::roster::{Members, key_of};
use crate::{CaPin, name, replacement, x509};
use holdfast_atomic as atomic;
use holdfast_types::{ClusterId, HostId, KeyHash};
use parking_lot::{Mutex, RwLock};
use rustls::client::ResolvesClientCert;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig, SignatureScheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use thiserror::Error;

/// Remaining validity below which a certificate is renewed.
const RENEW_BEFORE: Duration = Duration::from_secs(crate::ca::HOST_DAYS as u64 * 24 * 3600 / 3);

/// The reason why an identity cannot be used.
#[derive(Debug, Error)]
pub enum IdentityError {
    /// A file could not be read, written or understood.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The certificate does not name a host of a cluster.
    #[error("{path}: the certificate names no host of a cluster")]
    NoName {
        /// The certificate file.
        path: PathBuf,
    },
    /// The certificate and the CA belong to different clusters.
    #[error("{path}: the certificate belongs to cluster {certificate}, but the CA belongs to {authority}")]
    OtherCluster {
        /// The certificate file.
        path: PathBuf,
        /// The cluster named in the host certificate.
        certificate: ClusterId,
        /// The cluster named in the CA certificate.
        authority: ClusterId,
    },
    /// TLS cannot be set up with these files.
    #[error("the identity in {folder} is not usable for TLS: {source}")]
    Tls {
        /// The identity directory.
        folder: PathBuf,
        source: rustls::Error,
    },
}

/// This host's credentials for connections with its peers. Cheap to clone.
#[derive(Clone)]
pub struct Identity(Arc<Inner>);

struct Inner {
    folder: PathBuf,
    cluster: ClusterId,
    host: HostId,
    /// Held while the files change.
    writing: Mutex<()>,
    current: Arc<CurrentKey>,
    connector: Arc<ClientConfig>,
    acceptor: Arc<ServerConfig>,
    api_certificates: Arc<ApiCertificates>,
    members: Members,
    paths: Paths,
}

impl Identity {
    /// Creates a new identity in `folder`: the host's key and certificate, and the CA's key and certificate.
    pub fn create(folder: &Path, authority: &Authority, host: HostId) -> Result<Self, IdentityError> {
        let key = HostKey::generate()?;
        let certificate = authority.issue(host, key.public())?;
        authority.save(folder)?;
        Self::store(folder, &key, &certificate)?;
        Self::load(folder)
    }

    /// Writes the host's key and certificate into `folder`, which must already contain the CA.
    pub fn store(folder: &Path, key: &HostKey, certificate_pem: &str) -> Result<(), IdentityError> {
        write(&folder.join("host.key"), &key.to_pem(), atomic::PRIVATE)?;
        write(&folder.join("host.pem"), certificate_pem, atomic::PUBLIC)?;
        Ok(())
    }

    /// Reads the fingerprints of the authority and of the host's key. A daemon may be running.
    pub fn fingerprints(folder: &Path) -> Result<(CaPin, KeyHash), IdentityError> {
        let authority = read_certificate(&folder.join("ca.pem"))?;
        Ok((CaPin::from_certificate(&authority), HostKey::load(&folder.join("host.key"))?.hash()))
    }

    /// Reads the identity in `folder`, after it has finished an interrupted replacement.
    pub fn load(folder: &Path) -> Result<Self, IdentityError> {
        replacement::finish(folder)?;
        let authority = read_certificate(&folder.join("ca.pem"))?;
        let (certificate, key) = read_pair(folder)?;

        // The certificate names the cluster and the host. The authority must belong to the same cluster.
        let path = folder.join("host.pem");
        let names = dns_names(&certificate);
        let (cluster, host) = names
            .iter()
            .find_map(|n| name::parse_host_name(n))
            .ok_or_else(|| IdentityError::NoName { path: path.clone() })?;
        let authority_cluster = crate::ca::authority_cluster(&authority);
        if let Some(a) = authority_cluster.filter(|a| *a != cluster) {
            return Err(IdentityError::OtherCluster { path, certificate: cluster, authority: a });
        }

        // Both directions of TLS share the current key and the members, so that later changes reach both.
        let tls = |source| IdentityError::Tls { folder: folder.into(), source };
        let provider = Arc::new(peer_provider());
        let certified = certified_key(&provider, certificate, &authority, &key).map_err(tls)?;
        let current = Arc::new(CurrentKey(RwLock::new(Arc::new(certified))));
        let members = Members::default();
        let verifier = Arc::new(PeerVerifier::new(provider.clone(), current.clone(), members.clone()));
        let connector = client_config(&provider, verifier.clone(), current.clone()).map_err(tls)?;
        let acceptor = peer_server_config(&provider, verifier, current.clone()).map_err(tls)?;

        Ok(Self(Arc::new(Inner {
            folder: folder.into(),
            cluster,
            host,
            writing: Mutex::default(),
            api_certificates: Arc::new(ApiCertificates::new(current.clone())),
            current,
            connector: Arc::new(connector),
            acceptor: Arc::new(acceptor),
            members,
            paths: Paths::default(),
        })))
    }

    /// Issues a new certificate for the same key if the current one expires soon or is not valid yet.
    /// Returns true if it did. New connections use the new certificate. Call this often, because the clock may
    /// be corrected at any time. It reads no file unless a renewal is due.
    pub fn renew_if_due(&self, now: SystemTime) -> Result<bool, IdentityError> {
        if !self.0.current.due(now) {
            return Ok(false);
        }
        self.change_files(|folder| {
            let key = HostKey::load(&folder.join("host.key"))?;
            let pem = Authority::load(folder)?.issue(self.0.host, key.public())?;
            write(&folder.join("host.pem"), &pem, atomic::PUBLIC)
        })?;
        Ok(true)
    }

    /// Stores another key, and presents it on new connections.
    pub fn replace_key(&self, key: &HostKey) -> Result<(), IdentityError> {
        self.change_files(|folder| replacement::replace(folder, &Authority::load(folder)?, self.0.host, key))
    }

    /// Stores another authority, and presents a certificate from it on new connections.
    pub fn replace_authority(&self, authority: &Authority) -> Result<(), IdentityError> {
        self.change_files(|folder| {
            replacement::replace(folder, authority, self.0.host, &HostKey::load(&folder.join("host.key"))?)
        })
    }

    fn change_files(&self, change: impl FnOnce(&Path) -> Result<(), PkiError>) -> Result<(), IdentityError> {
        let _writing = self.0.writing.lock();
        let folder = &self.0.folder;
        replacement::finish(folder)?;
        change(folder)?;
        let authority = read_certificate(&folder.join("ca.pem"))?;
        let (certificate, key) = read_pair(folder)?;
        let certified = certified_key(&provider(), certificate, &authority, &key)
            .map_err(|source| IdentityError::Tls { folder: folder.clone(), source })?;
        self.0.current.replace(certified);
        Ok(())
    }

    /// Returns the expiry time of the current certificate.
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.0.current.get().cert.first().and_then(validity).map(|(_, end)| end)
    }

    pub fn cluster(&self) -> ClusterId {
        self.0.cluster
    }
    pub fn host(&self) -> HostId {
        self.0.host
    }
    /// Returns the hash of this host's public key.
    pub fn key(&self) -> KeyHash {
        key_of(&self.0.current.get().cert[0])
    }
    /// Returns this host's view of the cluster membership.
    pub fn members(&self) -> &Members {
        &self.0.members
    }
    /// Returns the paths to the other hosts.
    pub fn paths(&self) -> &Paths {
        &self.0.paths
    }
    /// Returns the hash of the CA certificate.
    pub fn pin(&self) -> CaPin {
        CaPin::from_certificate(&self.0.current.authority())
    }
    /// Returns the TLS configuration for connecting to peers.
    pub fn connector(&self) -> Arc<ClientConfig> {
        self.0.connector.clone()
    }
    /// Returns the TLS configuration for accepting peers, which must present a certificate of this cluster.
    pub fn acceptor(&self) -> Arc<ServerConfig> {
        self.0.acceptor.clone()
    }
    /// Returns the certificates from which [`Self::api_acceptor`] chooses.
    pub fn api_certificates(&self) -> &ApiCertificates {
        &self.0.api_certificates
    }
    /// Returns the TLS configuration for the API server. Its certificate chain includes the CA certificate,
    /// so a client that knows only the CA's hash can verify the server. Clients authenticate with a token.
    pub fn api_acceptor(&self) -> Result<Arc<ServerConfig>, IdentityError> {
        let tls = |source| IdentityError::Tls { folder: self.0.folder.clone(), source };
        let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(tls)?
            .with_no_client_auth()
            .with_cert_resolver(self.0.api_certificates.clone());
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}

/// The current key, with the host's certificate and then the CA's. A renewal or a trust reset replaces them.
#[derive(Debug)]
pub(crate) struct CurrentKey(RwLock<Arc<CertifiedKey>>);

impl CurrentKey {
    pub(crate) fn authority(&self) -> CertificateDer<'static> {
        self.get().cert[1].clone()
    }
    fn get(&self) -> Arc<CertifiedKey> {
        self.0.read().clone()
    }
    fn replace(&self, key: CertifiedKey) {
        *self.0.write() = Arc::new(key);
    }
    fn due(&self, now: SystemTime) -> bool {
        self.get()
            .cert
            .first()
            .and_then(validity)
            .is_none_or(|(start, end)| now < start || end < now + RENEW_BEFORE)
    }
}

impl ResolvesServerCert for CurrentKey {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }
}

impl ResolvesClientCert for CurrentKey {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }
    fn has_certs(&self) -> bool {
        true
    }
}

/// Returns the start and the end of a certificate's validity.
fn validity(certificate: &CertificateDer<'static>) -> Option<(SystemTime, SystemTime)> {
    x509::fields(certificate).map(|fields| (fields.valid_from, fields.expires))
}

fn read_certificate(path: &Path) -> Result<CertificateDer<'static>, PkiError> {
    let text = read_text(path)?;
    let malformed = |_| PkiError::Malformed { path: path.into(), expected: "a certificate in PEM" };
    CertificateDer::from_pem_slice(text.as_bytes()).map_err(malformed)
}

fn read_pair(folder: &Path) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), PkiError> {
    let certificate = read_certificate(&folder.join("host.pem"))?;
    let path = folder.join("host.key");
    if !HostKey::load(&path)?.is_key_of(&certificate) {
        return Err(PkiError::KeyMismatch { path });
    }
    let text = read_text(&path)?;
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes());
    Ok((certificate, key.map_err(|_| PkiError::Malformed { path, expected: "a private key in PEM" })?))
}

fn certified_key(
    provider: &CryptoProvider,
    certificate: CertificateDer<'static>,
    authority: &CertificateDer<'static>,
    key: &PrivateKeyDer<'static>,
) -> Result<CertifiedKey, rustls::Error> {
    let signer = provider.key_provider.load_private_key(key.clone_key())?;
    Ok(CertifiedKey::new(vec![certificate, authority.clone()], signer))
}

pub(crate) fn roots(authority: &CertificateDer<'static>) -> Result<Arc<RootCertStore>, rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add(authority.clone())?;
    Ok(Arc::new(roots))
}

/// Returns the crypto provider for all of TLS.
#[expect(deprecated, reason = "ring has no post-quantum key exchange (docs/design/build.md#libraries)")]
pub(crate) fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Returns the crypto provider for connections between hosts. It prefers AES-128, which is secure enough and
/// cheaper per replicated byte than AES-256.
fn peer_provider() -> CryptoProvider {
    use ring::cipher_suite::{TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384};
    let cipher_suites = vec![TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384];
    CryptoProvider { cipher_suites, ..provider() }
}

fn client_config(
    provider: &Arc<CryptoProvider>,
    verifier: Arc<PeerVerifier>,
    current: Arc<CurrentKey>,
) -> Result<ClientConfig, rustls::Error> {
    let mut config = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(current);
    config.resumption = rustls::client::Resumption::disabled();
    Ok(config)
}

/// Returns a TLS client configuration without a client certificate. `verifier` checks the server.
pub(crate) fn anonymous_client(verifier: Arc<dyn ServerCertVerifier>) -> Result<ClientConfig, rustls::Error> {
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.resumption = rustls::client::Resumption::disabled();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

fn peer_server_config(
    provider: &Arc<CryptoProvider>,
    verifier: Arc<PeerVerifier>,
    current: Arc<CurrentKey>,
) -> Result<ServerConfig, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(current);
    config.send_tls13_tickets = 0;
    Ok(config)
}
