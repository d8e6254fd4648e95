//! The operator's certificate for the console and the API. No response contains the key.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::{ApiError, ErrorKind};
use crate::routes::Routes;
use crate::token::now_seconds;
use crate::why::format_utc;
use holdfast_cluster::{ConsoleCertificate, UnixSeconds};
pub use holdfast_net::console_certificate::MAX_PEM_BYTES;
use holdfast_net::console_certificate::{CertificateError, Validated, validate};
use holdfast_net::pin::sha256;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// A request to install or replace the certificate on all nodes.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetCertificate {
    /// DNS name under which browsers reach the console.
    pub name: String,
    /// The server's certificate and its intermediate certificates in PEM, in any order.
    pub chain: String,
    /// The unencrypted private key in PEM.
    pub key: String,
}

impl SetCertificate {
    /// Validates the request, and returns the record for the cluster map.
    pub fn validate(&self) -> Result<ConsoleCertificate, ApiError> {
        let Validated { name, chain, key, valid_from, expires } =
            validate(&self.name, &self.chain, &self.key, UnixSeconds(now_seconds())).map_err(refusal)?;
        Ok(ConsoleCertificate { name, chain, key, valid_from, expires })
    }
}

fn refusal(error: CertificateError) -> ApiError {
    use CertificateError as E;
    let (field, hint): (_, &str) = match &error {
        E::BadName => ("name", "use a name like hf.example.org, without a port or a wildcard"),
        E::OtherName { .. } => ("name", "use a certificate that has the name in its subjectAltName"),
        E::ChainTooLong | E::Unrelated { .. } => {
            ("chain", "include only the server's certificate and all its intermediate certificates")
        }
        E::BadChain => ("chain", "convert a DER file with `openssl x509 -inform der -in FILE`"),
        E::Expired { at, .. } => {
            ("chain", &format!("it was valid until {}, so renew it", format_utc(at.as_millis())))
        }
        E::NotYetValid { from, .. } => {
            ("chain", &format!("check the node's clock, or wait until {}", format_utc(from.as_millis())))
        }
        E::BadKey | E::EncryptedKey => ("key", "convert it with `openssl pkey -in FILE`"),
        E::UnsupportedKey => ("key", "use RSA with 2048, 3072 or 4096 bits, or ECDSA with P-256 or P-384"),
        E::KeyMismatch => ("key", "use the key with which the certificate was requested"),
    };
    ApiError::new(ErrorKind::Invalid, error.to_string()).hint(hint).field(field)
}

/// The console's address and certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateStatus {
    /// URL with which login links and the links in notifications start.
    pub url: String,
    /// The installed certificate. Null if the nodes use only the cluster's own certificates.
    pub certificate: Option<Certificate>,
}

/// The public details of an installed certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Certificate {
    /// DNS name for which the nodes present the certificate.
    pub name: String,
    /// SHA-256 of the server's certificate, as OpenSSL prints it.
    pub fingerprint: String,
    /// Number of certificates in the chain, including the server's.
    pub chain_length: usize,
    /// Earliest expiry time in the chain.
    pub expires_ms: u64,
}

impl CertificateStatus {
    /// Describes the console of the node that listens on `api`.
    pub fn new(installed: Option<&ConsoleCertificate>, api: SocketAddr) -> Self {
        let fingerprint = |der: &Vec<u8>| sha256(der).map(|byte| format!("{byte:02X}")).join(":");
        let certificate = installed.map(|installed| Certificate {
            name: installed.name.clone(),
            fingerprint: installed.chain.first().map(fingerprint).unwrap_or_default(),
            chain_length: installed.chain.len(),
            expires_ms: installed.expires.as_millis(),
        });
        Self { url: console_url(installed, api), certificate }
    }
}

/// Returns the start of all links to the console, without a final slash.
pub fn console_url(installed: Option<&ConsoleCertificate>, api: SocketAddr) -> String {
    match installed {
        Some(certificate) => format!("https://{}:{}", certificate.name, api.port()),
        None => format!("https://{api}"),
    }
}

const SHOW: Endpoint<(), Empty, Empty, CertificateStatus> =
    Endpoint::get("/v1/certificate", "Get the address and certificate of the console");
const SET: Endpoint<(), Empty, SetCertificate, CertificateStatus> =
    Endpoint::put("/v1/certificate", Role::Admin, "Install a certificate for the console and the API")
        .dry_run();
const REMOVE: Endpoint<(), Empty, Empty, Empty> =
    Endpoint::delete("/v1/certificate", Role::Admin, "Remove the installed certificate");

/// Operations on the console's certificate.
pub trait Certificates {
    fn certificate(&self) -> Answer<'_, CertificateStatus>;
    fn set_certificate(&self, request: SetCertificate) -> Answer<'_, CertificateStatus>;
    /// Removes the certificate. Succeeds if none is installed.
    fn remove_certificate(&self) -> Answer<'_, ()>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&SHOW, |ask| async move { ask.node.certificate().await })
        .on(&SET, |ask| async move { ask.node.set_certificate(ask.body).await })
        .on(&REMOVE, |ask| async move { ask.node.remove_certificate().await.map(done) })
}

impl Client {
    pub async fn certificate(&self) -> Result<CertificateStatus, ApiError> {
        self.ask(&SHOW, ()).await
    }
    pub async fn set_certificate(&self, request: &SetCertificate) -> Result<CertificateStatus, ApiError> {
        self.send(&SET, (), request).await
    }
    pub async fn remove_certificate(&self) -> Result<Empty, ApiError> {
        self.ask(&REMOVE, ()).await
    }
}
