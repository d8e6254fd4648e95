//! The cluster's certificate authority (CA). `init` creates its self-signed certificate, and the CA issues
//! the host certificates. All keys are ECDSA P-256.
//!
//! Every host holds the CA key, so any host can admit another or renew its own certificate while the others
//! are down. Anyone who can read `ca.key` can therefore issue certificates. The file is as sensitive as the
//! disks, which the same user could read anyway.

use crate::name;
use crate::roster::PUBLIC_KEY_BYTES;
use holdfast_atomic as atomic;
use holdfast_types::{ClusterId, HostId, KeyHash};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData, SignatureAlgorithm, SigningKey,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;
use time::{Duration, OffsetDateTime};

/// Lifetime of the CA certificate.
const AUTHORITY_DAYS: i64 = 3650;
/// Lifetime of a host certificate. `Identity::renew_if_due` renews the certificate when a third remains.
pub const HOST_DAYS: i64 = 365;
/// Start of every certificate's validity. It does not depend on the issuer's clock, because a clock that is
/// ahead would otherwise produce a certificate that no other host accepts.
const VALID_FROM: OffsetDateTime = OffsetDateTime::UNIX_EPOCH.saturating_add(Duration::DAY);

/// An error in creating, reading or writing a certificate or key.
#[derive(Debug, Error)]
pub enum PkiError {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// A file does not have the expected kind of content.
    #[error("{path}: not {expected}")]
    Malformed {
        path: PathBuf,
        /// A description of the expected content.
        expected: &'static str,
    },
    /// `ca.key` does not match `ca.pem`, or `host.key` does not match `host.pem`.
    #[error("{path}: this key belongs to another certificate")]
    KeyMismatch {
        /// The key file.
        path: PathBuf,
    },
    /// A public key is not an uncompressed P-256 point.
    #[error("the public key is not a P-256 point")]
    PublicKey,
    /// `rcgen` could not generate the certificate or key.
    #[error("cannot create a certificate: {0}")]
    Make(#[from] rcgen::Error),
}

/// The algorithm of every key. The default of rcgen changes between its versions.
static ALGORITHM: &SignatureAlgorithm = &rcgen::PKCS_ECDSA_P256_SHA256;

/// The validity period of a certificate, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub from: OffsetDateTime,
    pub until: OffsetDateTime,
}

impl Validity {
    /// Returns a period that has begun on every clock, and ends in `days` days.
    pub fn days_from_now(days: i64) -> Self {
        Self { from: VALID_FROM, until: OffsetDateTime::now_utc() + Duration::days(days) }
    }
}

/// A host's private key. It never leaves the host.
pub struct HostKey(KeyPair);

impl HostKey {
    pub fn generate() -> Result<Self, PkiError> {
        Ok(Self(KeyPair::generate_for(ALGORITHM)?))
    }
    /// Returns the public key, which a joining host sends to obtain its certificate.
    pub fn public(&self) -> &[u8] {
        self.0.public_key_raw()
    }
    /// Returns the hash by which the roster knows this key.
    pub fn hash(&self) -> KeyHash {
        crate::roster::key_hash(self.public())
    }
    pub(crate) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, PkiError> {
        Ok(self.0.sign(message)?)
    }
    /// Returns the private key as PEM.
    pub fn to_pem(&self) -> String {
        self.0.serialize_pem()
    }
    /// Loads a key in the format of [`HostKey::to_pem`].
    pub fn load(path: &Path) -> Result<Self, PkiError> {
        let pem = read_text(path)?;
        let malformed = || PkiError::Malformed { path: path.into(), expected: "a private key in PEM" };
        Ok(Self(KeyPair::from_pem(&pem).map_err(|_| malformed())?))
    }
}

/// Another host's public key, as received over the network.
struct PublicPoint<'a>(&'a [u8]);

impl PublicKeyData for PublicPoint<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }
    fn algorithm(&self) -> &'static SignatureAlgorithm {
        ALGORITHM
    }
}

/// The cluster's certificate authority, with its key.
pub struct Authority {
    cluster: ClusterId,
    certificate: CertificateDer<'static>,
    certificate_pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates the CA for a new cluster, or for a trust reset.
    pub fn create(cluster: ClusterId) -> Result<Self, PkiError> {
        let key = KeyPair::generate_for(ALGORITHM)?;
        let params = authority_params(cluster);
        let certificate = params.self_signed(&key)?;
        Ok(Self {
            cluster,
            certificate: certificate.der().clone(),
            certificate_pem: certificate.pem(),
            issuer: Issuer::new(params, key),
        })
    }

    /// Reads `ca.pem` and `ca.key` from an identity directory.
    pub fn load(folder: &Path) -> Result<Self, PkiError> {
        let path = folder.join("ca.pem");
        let pem = read_text(&path)?;
        let key_path = folder.join("ca.key");
        let key_pem = read_text(&key_path)?;
        Self::from_pem(&pem, &key_pem).map_err(|e| match e {
            AuthorityPemError::Certificate => PkiError::Malformed { path, expected: "a CA certificate" },
            AuthorityPemError::Key => {
                PkiError::Malformed { path: key_path, expected: "a private key in PEM" }
            }
            AuthorityPemError::Mismatch => PkiError::KeyMismatch { path: key_path },
        })
    }

    /// Parses the contents of `ca.pem` and `ca.key`. A joining host receives the CA in this form.
    pub fn from_pem(certificate_pem: &str, key_pem: &str) -> Result<Self, AuthorityPemError> {
        let certificate = CertificateDer::from_pem_slice(certificate_pem.as_bytes());
        let certificate = certificate.map_err(|_| AuthorityPemError::Certificate)?.into_owned();
        let cluster = authority_cluster(&certificate).ok_or(AuthorityPemError::Certificate)?;
        let key = KeyPair::from_pem(key_pem).map_err(|_| AuthorityPemError::Key)?;
        if !certificate_has_key(&certificate, &key) {
            return Err(AuthorityPemError::Mismatch);
        }
        let issuer = Issuer::new(authority_params(cluster), key);
        Ok(Self { cluster, certificate, certificate_pem: certificate_pem.to_owned(), issuer })
    }

    /// Writes `ca.pem` and `ca.key` into an identity directory.
    pub fn save(&self, folder: &Path) -> Result<(), PkiError> {
        write(&folder.join("ca.key"), &self.key_pem(), atomic::PRIVATE)?;
        write(&folder.join("ca.pem"), &self.certificate_pem, atomic::PUBLIC)
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }
    pub fn pin(&self) -> crate::CaPin {
        crate::CaPin::from_certificate(&self.certificate)
    }
    /// Returns the CA's private key as PEM. The result is secret.
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Derives a secret specific to `purpose` from the CA key. All hosts get the same value.
    pub fn secret_for(&self, purpose: &str) -> String {
        crate::pin::hmac_sha256(self.issuer.key().serialized_der(), purpose.as_bytes())
    }

    /// Issues a PEM certificate for `host` and its public key ([`HostKey::public`]).
    pub fn issue(&self, host: HostId, public_key: &[u8]) -> Result<String, PkiError> {
        self.issue_for(host, public_key, Validity::days_from_now(HOST_DAYS))
    }

    /// Issues a certificate like [`Self::issue`], with an explicit validity period.
    pub fn issue_for(&self, host: HostId, public_key: &[u8], validity: Validity) -> Result<String, PkiError> {
        if public_key.len() != PUBLIC_KEY_BYTES || public_key[0] != 4 {
            return Err(PkiError::PublicKey);
        }
        let host_name = name::host_name(self.cluster, host);
        let mut params = CertificateParams::new([host_name.clone(), name::api_name(self.cluster)])?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, host_name);
        params.not_before = validity.from;
        params.not_after = validity.until;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params.signed_by(&PublicPoint(public_key), &self.issuer)?.pem())
    }
}

/// An error in parsing a CA from PEM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum AuthorityPemError {
    #[error("not a CA certificate")]
    Certificate,
    #[error("not a private key in PEM")]
    Key,
    /// The key does not match the certificate.
    #[error("the key belongs to another certificate")]
    Mismatch,
}

fn authority_params(cluster: ClusterId) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Holdfast cluster");
    params.distinguished_name.push(DnType::CommonName, cluster.to_string());
    params.subject_alt_names =
        vec![rcgen::SanType::DnsName(name::api_name(cluster).try_into().expect("a DNS name is ASCII"))];
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    let validity = Validity::days_from_now(AUTHORITY_DAYS);
    params.not_before = validity.from;
    params.not_after = validity.until;
    params
}

/// Returns the cluster ID in a CA certificate.
pub(crate) fn authority_cluster(certificate: &CertificateDer<'_>) -> Option<ClusterId> {
    dns_names(certificate).iter().find_map(|n| name::parse_api_name(n))
}

/// Returns the DNS names in a certificate, or an empty list if it cannot be parsed.
pub(crate) fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    match webpki::EndEntityCert::try_from(certificate) {
        Ok(cert) => cert.valid_dns_names().map(str::to_owned).collect(),
        Err(_) => Vec::new(),
    }
}

/// Returns true if the certificate's public key matches `key`.
pub(crate) fn certificate_has_key(certificate: &CertificateDer<'_>, key: &KeyPair) -> bool {
    match webpki::EndEntityCert::try_from(certificate) {
        // `SubjectPublicKeyInfo` ends with the raw curve point.
        Ok(cert) => cert.subject_public_key_info().ends_with(key.public_key_raw()),
        Err(_) => false,
    }
}

impl HostKey {
    /// Returns true if `certificate` was issued for this key.
    pub(crate) fn is_key_of(&self, certificate: &CertificateDer<'_>) -> bool {
        certificate_has_key(certificate, &self.0)
    }
}

pub(crate) fn read_text(path: &Path) -> Result<String, PkiError> {
    std::fs::read_to_string(path).map_err(|source| PkiError::Io { path: path.into(), source })
}

pub(crate) fn write(path: &Path, content: &str, mode: u32) -> Result<(), PkiError> {
    atomic::write(path, content.as_bytes(), mode).map_err(|source| PkiError::Io { path: path.into(), source })
}
