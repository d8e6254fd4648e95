//! The operator's certificate for the console and the API. No response contains the key.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to install or replace the certificate on all hosts.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetCertificate {
    /// DNS name under which browsers reach the console.
    pub name: String,
    /// The server's certificate and its intermediate certificates in PEM, in any order.
    #[serde(deserialize_with = "crate::text::pem")]
    pub chain: String,
    /// The unencrypted private key in PEM.
    #[serde(deserialize_with = "crate::text::pem")]
    pub key: String,
}

/// The console's address and certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateStatus {
    /// URL with which login links and the links in notifications start.
    pub url: String,
    /// The installed certificate. Null if the hosts use only the cluster's own certificates.
    pub certificate: Option<Certificate>,
}

/// The public details of an installed certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Certificate {
    /// DNS name for which the hosts present the certificate.
    pub name: String,
    /// SHA-256 of the server's certificate, as OpenSSL prints it.
    pub fingerprint: String,
    /// Number of certificates in the chain, including the server's.
    pub chain_length: usize,
    /// Earliest expiry time in the chain.
    pub expires_ms: u64,
}

pub const CERTIFICATE: Endpoint<(), Empty, Empty, CertificateStatus> =
    Endpoint::get("/v1/certificate", "Get the address and certificate of the console");
pub const SET_CERTIFICATE: Endpoint<(), Empty, SetCertificate, CertificateStatus> =
    Endpoint::put("/v1/certificate", Role::Admin, "Install a certificate for the console and the API")
        .dry_run()
        .harmless();
pub const REMOVE_CERTIFICATE: Endpoint<(), Empty, Empty, Empty> =
    Endpoint::delete("/v1/certificate", Role::Admin, "Remove the installed certificate").dangerous(&[
        Danger::disruptive("Browsers will warn, and scripts that verify the certificate will fail."),
    ]);
