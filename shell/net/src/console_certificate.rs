//! Validates and serves the operator's certificate for the console and the API.
//!
//! A client gets this certificate only if it asks for its name (SNI, RFC 6066 3). All other clients get the host's
//! certificate, so tokens keep their pin. The client decides whether it trusts the issuer; this module does not.
//! No error quotes the PEM input, which may contain the key.

use crate::ca::dns_names;
use crate::{name, x509};
use holdfast_types::UnixSeconds;
use parking_lot::RwLock;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, DnsName, PrivateKeyDer, ServerName};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use thiserror::Error;

/// Maximum size of the chain, and of the key. Usual chains have less than 8 KiB.
pub const MAX_PEM_BYTES: usize = 32 << 10;

/// The reason why a certificate cannot be installed. Positions count the certificates of the input from 1.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CertificateError {
    #[error("the name is not a DNS name of your own")]
    BadName,
    #[error("the certificate is not valid for {name}; its alternative names are [{}]", names.join(", "))]
    OtherName { name: String, names: Vec<String> },
    #[error("the chain is longer than {MAX_PEM_BYTES} bytes")]
    ChainTooLong,
    #[error("the chain is not a list of certificates in PEM")]
    BadChain,
    #[error("certificate {position} of the chain is not an issuer of the server's certificate")]
    Unrelated { position: usize },
    #[error("certificate {position} of the chain has expired")]
    Expired { position: usize, at: UnixSeconds },
    #[error("certificate {position} of the chain is not valid yet")]
    NotYetValid { position: usize, from: UnixSeconds },
    #[error("the key is not a private key in PEM of at most {MAX_PEM_BYTES} bytes")]
    BadKey,
    #[error("the key is encrypted")]
    EncryptedKey,
    #[error("the type or size of the key is not supported")]
    UnsupportedKey,
    #[error("the key belongs to no X.509 v3 certificate of the chain")]
    KeyMismatch,
}

/// The result of [`validate`].
pub struct Validated {
    /// The name in lower case, without a final dot.
    pub name: String,
    /// Certificates in DER. The server's comes first, and each is followed by its issuer.
    pub chain: Vec<Vec<u8>>,
    /// The private key in DER.
    pub key: Vec<u8>,
    /// Start of the period in which the whole chain is valid.
    pub valid_from: UnixSeconds,
    pub expires: UnixSeconds,
}

/// Checks that the chain and the key can serve `name` now. The chain may be in any order.
pub fn validate(
    name: &str,
    chain_pem: &str,
    key_pem: &str,
    now: UnixSeconds,
) -> Result<Validated, CertificateError> {
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    let dns_name = DnsName::try_from(name.clone()).ok().filter(|_| name::parse_api_name(&name).is_none());
    let server_name = ServerName::DnsName(dns_name.ok_or(CertificateError::BadName)?);

    let given = read_chain(chain_pem)?;
    let key = read_key(key_pem)?;
    let fields: Option<Vec<_>> = given.iter().map(|der| x509::fields(der)).collect();
    let fields = fields.ok_or(CertificateError::BadChain)?;

    // The server's certificate is the one that matches the key. It must be valid for the name.
    let signer = signer(&key)?;
    let has_key = |der: &CertificateDer<'static>| {
        CertifiedKey::new(vec![der.clone()], signer.clone()).keys_match().is_ok()
    };
    let server = given.iter().position(has_key).ok_or(CertificateError::KeyMismatch)?;
    webpki::EndEntityCert::try_from(&given[server])
        .and_then(|certificate| certificate.verify_is_valid_for_subject_name(&server_name))
        .map_err(|_| CertificateError::OtherName { name: name.clone(), names: dns_names(&given[server]) })?;

    // Build the chain by following the issuers from the server's certificate.
    let mut chain: Vec<Vec<u8>> = Vec::new();
    let mut valid_from = UnixSeconds(0);
    let mut expires = UnixSeconds(u64::MAX);
    let is_in = |chain: &[Vec<u8>], index: usize| chain.iter().any(|der| *der == *given[index]);
    let mut next = Some(server);
    while let Some(index) = next {
        let position = index + 1;
        let from = seconds(fields[index].valid_from);
        let at = seconds(fields[index].expires);
        if at < now {
            return Err(CertificateError::Expired { position, at });
        }
        if now < from {
            return Err(CertificateError::NotYetValid { position, from });
        }

        valid_from = valid_from.max(from);
        expires = expires.min(at);
        chain.push(given[index].to_vec());
        next = (0..given.len()).find(|i| fields[*i].subject == fields[index].issuer && !is_in(&chain, *i));
    }

    // Every given certificate must be part of the chain.
    match (0..given.len()).find(|index| !is_in(&chain, *index)) {
        Some(index) => Err(CertificateError::Unrelated { position: index + 1 }),
        None => Ok(Validated { name, chain, key, valid_from, expires }),
    }
}

fn read_chain(pem: &str) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    if pem.len() > MAX_PEM_BYTES {
        return Err(CertificateError::ChainTooLong);
    }
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    chain.ok().filter(|chain| !chain.is_empty()).ok_or(CertificateError::BadChain)
}

fn read_key(pem: &str) -> Result<Vec<u8>, CertificateError> {
    // RFC 7468 11 and RFC 1421 4.6.1.1 define these markers.
    if pem.contains("BEGIN ENCRYPTED PRIVATE KEY") || pem.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(CertificateError::EncryptedKey);
    }
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok().filter(|_| pem.len() <= MAX_PEM_BYTES);
    Ok(key.ok_or(CertificateError::BadKey)?.secret_der().to_vec())
}

fn signer(key: &[u8]) -> Result<Arc<dyn SigningKey>, CertificateError> {
    let key = PrivateKeyDer::try_from(key).map_err(|_| CertificateError::BadKey)?;
    any_supported_type(&key).map_err(|_| CertificateError::UnsupportedKey)
}

fn seconds(time: SystemTime) -> UnixSeconds {
    UnixSeconds(time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()))
}

/// The certificates of the API server. A change applies to new connections.
#[derive(Debug)]
pub struct ApiCertificates {
    host: Arc<dyn ResolvesServerCert>,
    installed: RwLock<Option<(String, Arc<CertifiedKey>)>>,
}

impl ApiCertificates {
    pub(crate) fn new(host: Arc<dyn ResolvesServerCert>) -> Self {
        Self { host, installed: RwLock::default() }
    }

    /// Serves a [`Validated`] certificate, even if it has expired since.
    pub fn install(&self, name: &str, chain: &[Vec<u8>], key: &[u8]) -> Result<(), CertificateError> {
        let certified = CertifiedKey::new(chain.iter().cloned().map(Into::into).collect(), signer(key)?);
        *self.installed.write() = Some((name.into(), Arc::new(certified)));
        Ok(())
    }

    /// Serves the host's certificate to all clients.
    pub fn remove(&self) {
        *self.installed.write() = None;
    }
}

impl ResolvesServerCert for ApiCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        match &*self.installed.read() {
            // rustls has converted the client's name to lower case.
            Some((name, key)) if hello.server_name() == Some(name) => Some(key.clone()),
            _ => self.host.resolve(hello),
        }
    }
}
