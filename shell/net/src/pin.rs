//! CA pinning. A client knows only the SHA-256 of the cluster's CA certificate, from a join token or admin
//! token. It verifies a host's certificate chain against that hash and accepts any host of the cluster.

use crate::ca::dns_names;
use crate::identity::{anonymous_client, provider, roots};
use crate::name;
use crate::signatures::signature_methods;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::{CertificateError, ClientConfig, Error};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use thiserror::Error as ThisError;

/// The SHA-256 of a CA certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CaPin(pub [u8; 32]);

/// The error for a pin that is not 64 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
#[error("not a SHA-256 of 64 hexadecimal digits")]
pub struct ParsePinError;

impl CaPin {
    /// Computes the pin of a CA certificate.
    pub fn from_certificate(authority: &CertificateDer<'_>) -> Self {
        Self(sha256(authority))
    }

    /// Returns a TLS configuration that trusts any host with a certificate from the pinned CA. It sends no
    /// client certificate.
    pub fn client(self) -> Result<Arc<ClientConfig>, Error> {
        Ok(Arc::new(anonymous_client(Arc::new(PinVerifier { pin: self }))?))
    }
}

pub fn sha256(data: &[u8]) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, data);
    let mut out = [0; 32];
    out.copy_from_slice(digest.as_ref());
    out
}

/// Returns the HMAC-SHA-256 (RFC 2104) of `data` in hexadecimal.
pub fn hmac_sha256(key: &[u8], data: &[u8]) -> String {
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key);
    ring::hmac::sign(&key, data).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Fills `out` with cryptographically secure random bytes.
pub fn random(out: &mut [u8]) {
    use ring::rand::SecureRandom;
    // getrandom(2) cannot fail with these arguments on any supported kernel. A panic is better than a
    // guessable secret.
    ring::rand::SystemRandom::new().fill(out).expect("the kernel gives random bytes");
}

/// Compares two secrets in a time that does not depend on where they differ.
pub fn same_secret(a: &[u8], b: &[u8]) -> bool {
    let a = sha256(a);
    let b = sha256(b);
    a.iter().zip(b).fold(0, |acc, (x, y)| acc | (x ^ y)) == 0
}

impl fmt::Display for CaPin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|b| write!(f, "{b:02x}"))
    }
}
impl fmt::Debug for CaPin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CaPin({self})")
    }
}
impl FromStr for CaPin {
    type Err = ParsePinError;
    fn from_str(s: &str) -> Result<Self, ParsePinError> {
        holdfast_types::hash_from_hex(s).map(Self).ok_or(ParsePinError)
    }
}

/// A verifier that finds the pinned CA in the chain and lets webpki verify the rest.
#[derive(Debug)]
struct PinVerifier {
    pin: CaPin,
}

impl PinVerifier {
    fn algorithms(&self) -> WebPkiSupportedAlgorithms {
        provider().signature_verification_algorithms
    }
}

impl ServerCertVerifier for PinVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _asked: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let authority = intermediates
            .iter()
            .find(|c| CaPin::from_certificate(c) == self.pin)
            .ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let names = dns_names(end_entity);
        let api = names
            .into_iter()
            .find(|n| name::parse_api_name(n).is_some())
            .ok_or(Error::InvalidCertificate(CertificateError::NotValidForName))?;
        let provider = Arc::new(provider());
        let roots = roots(&authority.clone().into_owned())?;
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider)
            .build()
            .map_err(|e| Error::General(e.to_string()))?;
        verifier.verify_server_cert(end_entity, &[], &name::server_name(api), ocsp, now)
    }

    signature_methods!();
}
